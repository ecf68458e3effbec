# Traffic to Services is not Egress traffic, so the agents must know their networks.
- op: add
  path: /rules/-
  value:
    apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
