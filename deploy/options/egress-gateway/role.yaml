# Traffic to Services is exempt from SNAT, so the agents must know the Service CIDRs.
- op: add
  path: /rules/-
  value:
    apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
# The controller sets the gateway of a Cilium policy that names a pool.
- op: add
  path: /rules/-
  value:
    apiGroups: [cilium.io]
    resources: [ciliumegressgatewaypolicies]
    verbs: [get, patch]
