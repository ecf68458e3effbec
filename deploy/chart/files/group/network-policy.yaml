# `cargo xtask generate` copies this from deploy/group/network-policy.yaml.
# Only the gRPC port is reachable from other machines, and it requires TLS and authentication.
# It is open to all sources because a NetworkPolicy cannot select hostNetwork Pods.
# Kubelet probes are not subject to the policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: holdfast
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 7601
