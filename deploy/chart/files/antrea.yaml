# `cargo xtask generate` copies this from deploy/antrea/rbac.yaml.
# The minimal RBAC permissions of the controller in mode `antrea`.
# They are the part of deploy/standalone/rbac.yaml that concerns StatefulSets, IPPools and Reservations.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast
rules:
  # The controller watches these. Before it releases the IPs of an object that is missing from a list, it confirms with
  # a GET.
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
  # The controller writes its own entries in a list that Antrea's agents and controller also write.
  - apiGroups: [crd.antrea.io]
    resources: [ippools/status]
    verbs: [update]
  # The controller maintains a Reservation for each StatefulSet with reserved IPs. It changes the owner reference if IPs
  # must outlive the StatefulSet.
  - apiGroups: [holdfast.dev]
    resources: [reservations]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [holdfast.dev]
    resources: [reservations/status]
    verbs: [update]
  # A repeated Event is patched to raise its count.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # The controller checks that the CRDs are Antrea's.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [ippools.crd.antrea.io, externalippools.crd.antrea.io, egresses.crd.antrea.io]
    verbs: [get]
  # Only the controller that holds this Lease in kube-system reconciles the cluster.
  # It creates the Lease with an update, so that the create permission can be limited to this name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [holdfast]
    verbs: [get, create, update]
