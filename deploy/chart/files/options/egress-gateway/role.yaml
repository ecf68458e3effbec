# `cargo xtask generate` copies this from deploy/options/egress-gateway/role.yaml.
# Traffic to Services is exempt from SNAT, so the agents must know the Service CIDRs.
- op: add
  path: /rules/-
  value:
    apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
