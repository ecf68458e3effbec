# Use free IPs of the Nodes' LAN.
apiVersion: crd.antrea.io/v1beta1
kind: ExternalIPPool
metadata:
  name: lan
spec:
  ipRanges:
    - {start: 10.88.200.10, end: 10.88.200.19}
  nodeSelector: {}
---
# Outbound traffic of the Pods in db.yaml is SNATed to one IP of that pool.
apiVersion: crd.antrea.io/v1beta1
kind: Egress
metadata:
  name: db
spec:
  appliedTo:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: default}
    podSelector:
      matchLabels: {app: db}
  externalIPPool: lan
