# `cargo xtask generate` copies this from deploy/group/people.yaml.
# Roles for users of `holdfast --kubernetes` or `kubectl holdfast`.
# Each Role allows finding the replicas, port-forwarding to them, and reading that role's client certificate:
#   kubectl create rolebinding alice -n holdfast --role=holdfast-operator --user=alice
# They are limited to the replicas' Pods, because a port-forward to an agent would reach its Node's loopback.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-viewer
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
  # The CA bundle, for clients that authenticate with a token.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [holdfast-ca.crt]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [holdfast-viewer]
    verbs: [get]
  # deploy/agent and the chart remove this last rule if the replicas use the host network.
  # Kubernetes 1.35 and later also require `create`.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames: [holdfast-0, holdfast-1, holdfast-2, holdfast-3, holdfast-4]
    verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-operator
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
  # Kubernetes 1.35 and later also require `create`.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames: [holdfast-0, holdfast-1, holdfast-2, holdfast-3, holdfast-4]
    verbs: [get, create]
  # The CA bundle, for clients that authenticate with a token.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [holdfast-ca.crt]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [holdfast-operator]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-admin
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
  # Kubernetes 1.35 and later also require `create`.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames: [holdfast-0, holdfast-1, holdfast-2, holdfast-3, holdfast-4]
    verbs: [get, create]
  # The CA bundle, for clients that authenticate with a token.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [holdfast-ca.crt]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [holdfast-admin]
    verbs: [get]
