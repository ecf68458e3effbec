# `cargo xtask generate` copies this from deploy/group/account.yaml.
# The replicas' ServiceAccount. Each mode defines its own role named `holdfast`.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast
subjects:
  - kind: ServiceAccount
    name: holdfast
---
# Lets the replicas authenticate the tokens of Kubernetes users and ServiceAccounts with TokenReview.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-tokens
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:auth-delegator
subjects:
  - kind: ServiceAccount
    name: holdfast
---
# An empty replica checks whether its PVC has had a ledger: see docs/operations/failure-modes.md#empty-replicas.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-own-volume
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [data-holdfast-0, data-holdfast-1, data-holdfast-2, data-holdfast-3, data-holdfast-4]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-own-volume
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-own-volume
subjects:
  - kind: ServiceAccount
    name: holdfast
