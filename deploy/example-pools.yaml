# The pools of agent/example without its workloads. Use free IPs of the Nodes' LAN, and the LAN's router as the gateway.
apiVersion: crd.antrea.io/v1beta1
kind: IPPool
metadata:
  name: lan
spec:
  ipRanges:
    - {start: 10.88.100.10, end: 10.88.100.250}
  subnetInfo:
    gateway: 10.88.0.1
    prefixLength: 16
---
apiVersion: crd.antrea.io/v1beta1
kind: ExternalIPPool
metadata:
  name: lan
spec:
  ipRanges:
    - {start: 10.88.200.10, end: 10.88.200.19}
  nodeSelector: {}
