# These are exactly the rights that the bridge uses.
# It reads the objects that the ledger depends on, and writes only what the ledger decides.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast
rules:
  # The bridge watches these. Before it releases the addresses of an object that a list no longer shows, it GETs that
  # object.
  - apiGroups: [""]
    resources: [pods, nodes]
    verbs: [get, list, watch]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch]
  - apiGroups: [crd.antrea.io]
    resources: [ippools, externalippools, egresses]
    verbs: [get, list, watch]
  # A Namespace may name pools in an annotation.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # Load-balancer addresses are adopted on the first start and followed until released.
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
  # The bridge sets the address that the ledger chose for an Egress, and removes one that was taken away.
  - apiGroups: [crd.antrea.io]
    resources: [egresses]
    verbs: [patch]
  # The status shows the state of the ledger.
  - apiGroups: [crd.antrea.io]
    resources: [ippools/status, externalippools/status, egresses/status]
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
  # The bridge checks whose CRDs are installed, and whether Antrea's controller runs in this cluster.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [ippools.crd.antrea.io, externalippools.crd.antrea.io, egresses.crd.antrea.io]
    verbs: [get]
  - apiGroups: [crd.antrea.io]
    resources: [antreacontrollerinfos]
    resourceNames: [antrea-controller]
    verbs: [get]
  # Of several groups, only the one that holds this Lease in the Namespace kube-system follows the Kubernetes API.
  # The bridge creates it with an update, so that the right to create covers no other name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [holdfast]
    verbs: [get, create, update]
  # Antrea's controller may run if its configuration turns off the features by which it writes pools and Egresses.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [antrea-config]
    verbs: [get]
