# The minimal RBAC permissions of the controller in mode `standalone`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast
rules:
  # The controller watches these. Before it releases the IPs of an object that is missing from a list, it confirms with
  # a GET.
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
  # A Multus network names pools in its CNI configuration.
  - apiGroups: [k8s.cni.cncf.io]
    resources: [network-attachment-definitions]
    verbs: [list, watch]
  # An IPAMClaim has the IPs of a VM, and shows them in its status.
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims]
    verbs: [get, list, watch]
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims/status]
    verbs: [update]
  # A Cilium policy may name a pool. Only with the Egress gateway may the controller write it.
  - apiGroups: [cilium.io]
    resources: [ciliumegressgatewaypolicies]
    verbs: [list, watch]
  # The LoadBalancer and external IPs of Services are excluded from the pools.
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  # The controller records IPs in the annotation holdfast.dev/recorded-ips, for backup tools. The status subresource
  # accepts annotations, but no change of what a workload runs.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  - apiGroups: [apps]
    resources: [statefulsets/status]
    verbs: [patch]
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims]
    verbs: [patch]
  # The controller writes an Egress's allocated IP into its spec, and removes one that was revoked.
  - apiGroups: [crd.antrea.io]
    resources: [egresses]
    verbs: [patch]
  # The status shows the state of the ledger.
  - apiGroups: [crd.antrea.io]
    resources: [ippools/status, externalippools/status, egresses/status]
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
  # The controller checks whose CRDs are installed, and whether antrea-controller runs in this cluster.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [ippools.crd.antrea.io, externalippools.crd.antrea.io, egresses.crd.antrea.io]
    verbs: [get]
  - apiGroups: [crd.antrea.io]
    resources: [antreacontrollerinfos]
    resourceNames: [antrea-controller]
    verbs: [get]
  # Only the controller that holds this Lease in kube-system reconciles the cluster.
  # It creates the Lease with an update, so that the create permission can be limited to this name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [holdfast]
    verbs: [get, create, update]
  # antrea-controller may keep running if its configuration disables the features that write pools and Egresses.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [antrea-config]
    verbs: [get]
