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
# A stopping agent takes up to 5 s more to get a restart lease or to release its egress IPs.
- op: replace
  path: /spec/template/spec/terminationGracePeriodSeconds
  value: 20
