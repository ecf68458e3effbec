# For deploy/agent and deploy/gateway: lets the Role holdfast-viewer port-forward to the replicas.
# They use the host network, so viewers then reach every loopback port of the replicas' Nodes.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: Role
      name: holdfast-viewer
    patch: |-
      - op: add
        path: /rules/-
        value:
          apiGroups: [""]
          resources: [pods/portforward]
          resourceNames: [holdfast-0, holdfast-1, holdfast-2, holdfast-3, holdfast-4]
          verbs: [get, create]
