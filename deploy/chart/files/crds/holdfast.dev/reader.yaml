# `cargo xtask generate` copies this from deploy/crds/holdfast.dev/reader.yaml.
# Whoever may view, edit or administer a Namespace may read its Reservations.
# To let somebody read them and nothing else, bind this role in the Namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-reservations-reader
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [holdfast.dev]
    resources: [reservations]
    verbs: [get, list, watch]
