# An Egress SNATs the outbound traffic of the selected Pods to one IP. Holdfast allocates the IP and assigns it to a
# Node.
#
# This one names only a pool. Holdfast allocates an IP from it and writes it to `spec.egressIP`.
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata:
  name: web
spec:
  appliedTo:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: shop
  externalIPPool: uplink
---
# This Egress requests a specific IP. If another owner had it, the Egress would wait for it.
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata:
  name: payments
spec:
  appliedTo:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: shop}
    podSelector:
      matchLabels: {app: postgres}
  egressIP: 203.0.113.20
  externalIPPool: uplink
  bandwidth:
    rate: 100M
    burst: 200M
---
# This Egress has one IP from each of two pools. `egressIPs[i]` belongs to `externalIPPools[i]`, and Holdfast allocates
# the one that is `""`. The IPs go to different Nodes if two are eligible.
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata:
  name: mirror
spec:
  appliedTo:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: shop}
    podSelector:
      matchLabels: {app: kafka}
  egressIPs: ["", 198.51.100.35]
  externalIPPools: [uplink, anywhere]
---
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata:
  name: backup
spec:
  appliedTo:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: cache}
    podSelector:
      matchLabels: {app: redis}
  externalIPPool: anywhere
---
# This Egress gets an IP from the pool `lab` but no Node, because the only Node that the pool selects is not ready.
# `holdfast explain egress lab-tests` shows why each Node is ineligible.
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata:
  name: lab-tests
spec:
  appliedTo:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: shop}
    podSelector:
      matchLabels: {app: lab}
  externalIPPool: lab
---
# A static Egress has no pool: its IP was configured on a Node by hand. Holdfast only records it.
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata:
  name: legacy
spec:
  appliedTo:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: shop}
    podSelector:
      matchLabels: {app: legacy}
  egressIP: 192.0.2.200
