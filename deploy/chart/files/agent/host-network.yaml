# `cargo xtask generate` copies this from deploy/agent/host-network.yaml.
# A patch for Pods that must run before the Pod network exists, while their Node is still NotReady.
- op: add
  path: /spec/template/spec/hostNetwork
  value: true
- op: add
  path: /spec/template/spec/dnsPolicy
  value: ClusterFirstWithHostNet
- op: add
  path: /spec/template/spec/tolerations
  value:
    - key: node.kubernetes.io/not-ready
      operator: Exists
    - key: node.kubernetes.io/network-unavailable
      operator: Exists
