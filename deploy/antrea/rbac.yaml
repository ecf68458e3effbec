# These are exactly the rights that the bridge uses in mode `antrea`.
# They are the part of deploy/standalone/rbac.yaml that concerns StatefulSets, IPPools and Reservations.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast
rules:
  # The bridge watches these. Before it releases the addresses of an object that a list no longer shows, it GETs that
  # object.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch]
  - apiGroups: [crd.antrea.io]
    resources: [ippools]
    verbs: [get, list, watch]
  # A Namespace may name pools in an annotation.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # The bridge writes its entries of a list that Antrea's agents and controller write, too.
  - apiGroups: [crd.antrea.io]
    resources: [ippools/status]
    verbs: [update]
  # For each StatefulSet that has a reservation, the bridge keeps a Reservation that shows it. It changes the owner if
  # something is to be kept after the StatefulSet.
  - apiGroups: [holdfast.dev]
    resources: [reservations]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [holdfast.dev]
    resources: [reservations/status]
    verbs: [update]
  # An Event is created once. Repetitions raise its count.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # The bridge checks that the CRDs are Antrea's.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [ippools.crd.antrea.io, externalippools.crd.antrea.io, egresses.crd.antrea.io]
    verbs: [get]
  # Of several groups, only the one that holds this Lease in the Namespace kube-system follows the Kubernetes API.
  # The bridge creates it with an update, so that the right to create covers no other name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [holdfast]
    verbs: [get, create, update]
