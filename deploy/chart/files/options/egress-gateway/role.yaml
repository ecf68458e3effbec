# `cargo xtask generate` copies this from deploy/options/egress-gateway/role.yaml.
# Traffic to Services is exempt from SNAT, so the agents must know the Service CIDRs.
- op: add
  path: /rules/-
  value:
    apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
# So is traffic to Pods. Calico and Cilium keep their ranges in objects of their own.
- op: add
  path: /rules/-
  value:
    apiGroups: [crd.projectcalico.org, projectcalico.org]
    resources: [ippools]
    verbs: [list]
- op: add
  path: /rules/-
  value:
    apiGroups: [""]
    resources: [configmaps]
    resourceNames: [cilium-config]
    verbs: [get, list]
# That ConfigMap and these objects say whether the CNI bypasses the gateway.
- op: add
  path: /rules/-
  value:
    apiGroups: [crd.projectcalico.org, projectcalico.org]
    resources: [felixconfigurations]
    verbs: [list]
- op: add
  path: /rules/-
  value:
    apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [calico-node, ovnkube-node]
    verbs: [list]
# The controller sets the gateway of a Cilium policy that names a pool.
- op: add
  path: /rules/-
  value:
    apiGroups: [cilium.io]
    resources: [ciliumegressgatewaypolicies]
    verbs: [get, patch]
