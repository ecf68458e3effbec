# Enables the Egress gateway in the agents of deploy/agent: see docs/egress-gateway.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
labels:
  - pairs:
      app.kubernetes.io/name: holdfast
resources:
  - bgp.yaml
replacements:
  # The Secret is in the replicas' namespace.
  - source:
      kind: StatefulSet
      name: holdfast
      fieldPath: metadata.namespace
    targets:
      - select:
          name: holdfast-bgp
        reject:
          - kind: ClusterRole
          - kind: ClusterRoleBinding
        fieldPaths:
          - metadata.namespace
        options:
          create: true
patches:
  - path: agents.yaml
    target:
      kind: DaemonSet
      name: holdfast-agent
  - path: replicas.yaml
    target:
      kind: StatefulSet
      name: holdfast
  - path: role.yaml
    target:
      kind: ClusterRole
      name: holdfast
