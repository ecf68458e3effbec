# `cargo xtask generate` copies this from deploy/options/egress-gateway/agents.yaml.
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: HOLDFAST_AGENT_GATEWAY
    value: "true"
# NET_ADMIN is for addresses, routes, nftables and conntrack. NET_RAW is for ARP and neighbour discovery.
# This replaces the list, so it repeats the DAC_OVERRIDE of IPAM.
- op: add
  path: /spec/template/spec/containers/0/securityContext/capabilities/add
  value: [DAC_OVERRIDE, NET_ADMIN, NET_RAW]
# The container runtime records here which Pod is behind each interface.
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value:
    name: cni-results
    mountPath: /var/lib/cni/results
    readOnly: true
- op: add
  path: /spec/template/spec/volumes/-
  value:
    name: cni-results
    hostPath:
      path: /var/lib/cni/results
      type: DirectoryOrCreate
# A stopping agent takes up to 5 s more to get a restart lease or to release its egress IPs.
- op: replace
  path: /spec/template/spec/terminationGracePeriodSeconds
  value: 20
