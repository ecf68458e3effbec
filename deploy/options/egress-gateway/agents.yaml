- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: HOLDFAST_AGENT_GATEWAY
    value: "true"
# NET_ADMIN is for addresses, routes, nftables and conntrack. NET_RAW is for ARP and neighbour discovery.
- op: add
  path: /spec/template/spec/containers/0/securityContext/capabilities/add
  value: [NET_ADMIN, NET_RAW]
# An agent takes up to 5 s to get a lease for its successor, or to give up its addresses.
- op: replace
  path: /spec/template/spec/terminationGracePeriodSeconds
  value: 10
# A Node must never have two agents. The next Node's turn comes when the new agent has a lease.
- op: add
  path: /spec/updateStrategy
  value:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 1
