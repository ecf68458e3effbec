# `cargo xtask generate` copies this from deploy/group/namespace.yaml.
# Pod Security Admission enforces the `restricted` level in this namespace.
apiVersion: v1
kind: Namespace
metadata:
  name: holdfast
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/audit: restricted
    pod-security.kubernetes.io/warn: restricted
