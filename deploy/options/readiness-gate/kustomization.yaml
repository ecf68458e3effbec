# Gives Pods with a floating IP the readiness gate. It needs Kubernetes 1.36: see docs/floating-ips.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
labels:
  - pairs:
      app.kubernetes.io/name: holdfast
resources:
  - policy.yaml
