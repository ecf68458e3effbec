# The gRPC port requires TLS and authentication.
# It is open to all sources because a NetworkPolicy cannot select hostNetwork Pods.
# The metrics port is open to Prometheus, with or without its Operator.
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
    - from:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: prometheus
      ports:
        - port: 7680
