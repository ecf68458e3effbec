# `cargo xtask generate` copies this from deploy/group/disruption-budget.yaml.
# Two of the three replicas are needed for a quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast
