# `cargo xtask generate` copies this from deploy/options/egress-gateway/bgp.yaml.
# The RBAC permissions for BGPPolicies. The gateway works without them, but configures no BGP speaker.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-bgp
rules:
  - apiGroups: [crd.antrea.io]
    resources: [bgppolicies]
    verbs: [list, watch]
  - apiGroups: [crd.antrea.io]
    resources: [bgppolicies/status]
    verbs: [update]
  # Before it turns all speakers off, the controller confirms that the CRD is missing.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [bgppolicies.crd.antrea.io]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-bgp
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast-bgp
subjects:
  - kind: ServiceAccount
    name: holdfast
---
# The peers' passwords. With resourceNames, only a list or watch that selects this name is allowed.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-bgp
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [antrea-bgp-passwords]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-bgp
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-bgp
subjects:
  - kind: ServiceAccount
    name: holdfast
