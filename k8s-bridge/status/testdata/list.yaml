apiVersion: v1
kind: List
items:
- apiVersion: crd.antrea.io/v1beta1
  kind: Egress
  metadata:
    name: web
  spec:
    appliedTo:
      podSelector:
        matchLabels:
          app: web
    egressIP: "1.1.1.1"
    externalIPPool: p
    bandwidth:
      rate: 10M
      burst: 20M
  status:
    egressNode: node-a
    egressIP: "1.1.1.1"
    egressIPs:
    - ip: "1.1.1.1"
      node: node-a
    conditions:
    - type: IPAllocated
      status: "True"
      lastTransitionTime: "2026-11-30T08:00:06Z"
      reason: Allocated
      message: the address is allocated
    - type: IPAssigned
      status: "True"
      lastTransitionTime: "2026-11-30T08:00:07Z"
      reason: Assigned
      message: assigned to Node node-a, not confirmed by an agent
    holdfast:
      cluster: cluster-1
      index: 6
- apiVersion: crd.antrea.io/v1beta1
  kind: ExternalIPPool
  metadata:
    name: p
  spec:
    ipRanges:
    - cidr: 1.1.1.0/29
    nodeSelector: {}
  status:
    usage:
      total: 6
      used: 1
      free: 5
      largestFreeRun: 5
    conditions:
    - type: Exhausted
      status: "False"
      lastTransitionTime: "2026-11-30T08:00:01Z"
      reason: Free
      message: 5 of 6 addresses are free
    - type: Ready
      status: "True"
      lastTransitionTime: "2026-11-30T08:00:01Z"
      reason: InForce
      message: the IP ranges are in effect
    holdfast:
      cluster: cluster-1
      index: 1
- apiVersion: crd.antrea.io/v1beta1
  kind: IPPool
  metadata:
    name: pods
  spec:
    ipRanges:
    - cidr: 10.0.0.0/28
    subnetInfo:
      gateway: "10.0.0.1"
      prefixLength: 24
      vlan: 7
  status:
    ipAddresses:
    - ipAddress: "10.0.0.2"
      phase: Allocated
      owner:
        pod:
          name: pg-0
          namespace: db
        statefulSet:
          name: pg
          namespace: db
          index: 0
    - ipAddress: "10.0.0.3"
      phase: Reserved
      owner:
        statefulSet:
          name: pg
          namespace: db
          index: 1
    usage:
      total: 14
      used: 2
      free: 12
      largestFreeRun: 12
    conditions:
    - type: Exhausted
      status: "False"
      lastTransitionTime: "2026-11-30T08:00:01Z"
      reason: Free
      message: 12 of 14 addresses are free
    - type: Ready
      status: "True"
      lastTransitionTime: "2026-11-30T08:00:01Z"
      reason: InForce
      message: the IP ranges are in effect
    holdfast:
      cluster: cluster-1
      index: 1
