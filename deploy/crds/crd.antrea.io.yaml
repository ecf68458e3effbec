# Written by `holdfast crds`.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  labels:
    holdfast.dev/crds: standalone
  name: bgppolicies.crd.antrea.io
spec:
  group: crd.antrea.io
  names:
    kind: BGPPolicy
    plural: bgppolicies
    singular: bgppolicy
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - description: The Nodes' AS number
      jsonPath: .spec.localASN
      name: Local ASN
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Number of Nodes that the policy applies to
      jsonPath: .status.effectiveNodes
      name: Nodes
      type: integer
    - description: Whether the spec is in effect
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
      name: Accepted
      type: string
    - description: Whether Holdfast supports all fields in use
      jsonPath: .status.conditions[?(@.type=="Supported")].status
      name: Supported
      type: string
    - description: Why the spec is not in effect
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: BGPPolicy makes the selected Nodes advertise their egress IPs to BGP peers.
        properties:
          spec:
            properties:
              advertisements:
                properties:
                  egress:
                    description: If set ({}), each Node advertises its routed egress IPs and floating IPs.
                    type: object
                  pod:
                    description: Ignored by Holdfast, which advertises only egress IPs and floating IPs.
                    type: object
                  service:
                    description: Ignored by Holdfast, which advertises only egress IPs and floating IPs.
                    properties:
                      ipTypes:
                        items:
                          enum:
                          - ClusterIP
                          - LoadBalancerIP
                          - ExternalIP
                          type: string
                        type: array
                    type: object
                type: object
              bgpPeers:
                description: The routers that each selected Node connects to. Their passwords are in the Secret antrea-bgp-passwords in the controller's Namespace, under the keys ADDRESS-ASN, with - for each colon.
                items:
                  properties:
                    address:
                      description: The router's IP.
                      maxLength: 45
                      oneOf:
                      - format: ipv4
                      - format: ipv6
                      type: string
                    asn:
                      description: The router's AS number.
                      format: int64
                      maximum: 4294967295
                      minimum: 1
                      type: integer
                    bfd:
                      description: Ignored by Holdfast, which has no BFD.
                      properties:
                        enabled:
                          type: boolean
                        minReceiveInterval:
                          format: int32
                          maximum: 60000
                          minimum: 10
                          type: integer
                        minTransmitInterval:
                          format: int32
                          maximum: 60000
                          minimum: 10
                          type: integer
                        multiplier:
                          format: int32
                          maximum: 255
                          minimum: 2
                          type: integer
                      required:
                      - enabled
                      type: object
                    gracefulRestartTimeSeconds:
                      default: 120
                      description: Ignored by Holdfast, which takes the restart time from the agent's --restart-lease.
                      format: int32
                      maximum: 3600
                      minimum: 1
                      type: integer
                    holdTimeSeconds:
                      description: "The hold time to offer: 3 by default, and at least."
                      format: int32
                      maximum: 65535
                      minimum: 0
                      type: integer
                    keepaliveTimeSeconds:
                      description: Ignored by Holdfast, which derives it from the hold time.
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                    multihopTTL:
                      default: 1
                      description: The IP TTL of the session's packets. For iBGP, 1 means no limit.
                      format: int32
                      maximum: 255
                      minimum: 1
                      type: integer
                    port:
                      default: 179
                      description: The router's TCP port.
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                  required:
                  - address
                  - asn
                  type: object
                type: array
              confederation:
                description: Ignored by Holdfast, which always uses localASN.
                properties:
                  identifier:
                    format: int64
                    maximum: 4294967295
                    minimum: 1
                    type: integer
                  memberASNs:
                    items:
                      format: int64
                      maximum: 4294967295
                      minimum: 1
                      type: integer
                    type: array
                type: object
              listenPort:
                default: 179
                description: Ignored by Holdfast, which connects to its peers and never listens.
                format: int32
                maximum: 65535
                minimum: 1
                type: integer
              localASN:
                description: The AS number of the selected Nodes.
                format: int64
                maximum: 4294967295
                minimum: 1
                type: integer
              nodeSelector:
                description: Selects Nodes. If several policies select a Node, the oldest applies.
                properties:
                  matchExpressions:
                    items:
                      properties:
                        key:
                          type: string
                        operator:
                          enum:
                          - In
                          - NotIn
                          - Exists
                          - DoesNotExist
                          type: string
                        values:
                          items:
                            pattern: ^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$
                            type: string
                          type: array
                      type: object
                    type: array
                  matchLabels:
                    additionalProperties:
                      pattern: ^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$
                      type: string
                    type: object
                type: object
            required:
            - nodeSelector
            - localASN
            type: object
          status:
            properties:
              conditions:
                description: The Accepted, Supported, Authenticated, AppliedToAll and SessionsAllowed conditions.
                items:
                  properties:
                    lastTransitionTime:
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      description: The metadata.generation that the condition is based on.
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              effectiveNodes:
                description: Number of selected Nodes that no older policy selects.
                type: integer
              selectedNodes:
                description: Number of Nodes that nodeSelector matches.
                type: integer
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  labels:
    holdfast.dev/crds: standalone
  name: egresses.crd.antrea.io
spec:
  group: crd.antrea.io
  names:
    kind: Egress
    plural: egresses
    shortNames:
    - eg
    singular: egress
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - description: Source IP of the selected Pods' outbound traffic
      jsonPath: .status.egressIP
      name: EgressIP
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Node that hosts the egress IP
      jsonPath: .status.egressNode
      name: Node
      type: string
    - description: Whether the Egress gateway hosts every egress IP
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Number of non-terminated Pods that the Egress applies to
      jsonPath: .status.selectedPods
      name: Pods
      type: integer
    - description: All egress IPs, if there are several
      jsonPath: .spec.egressIPs
      name: EgressIPs
      priority: 1
      type: string
    - description: Nodes that host the egress IPs, or why none does
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      priority: 1
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Egress sets the source IP (SNAT) of traffic that leaves the cluster from the selected Pods.
        properties:
          spec:
            properties:
              appliedTo:
                description: Selects the Pods whose outbound traffic is SNATed to the egress IP. An empty value ({}) selects no Pods.
                properties:
                  namespaceSelector:
                    properties:
                      matchExpressions:
                        items:
                          properties:
                            key:
                              type: string
                            operator:
                              enum:
                              - In
                              - NotIn
                              - Exists
                              - DoesNotExist
                              type: string
                            values:
                              items:
                                pattern: ^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$
                                type: string
                              type: array
                          type: object
                        type: array
                      matchLabels:
                        additionalProperties:
                          pattern: ^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$
                          type: string
                        type: object
                    type: object
                  podSelector:
                    properties:
                      matchExpressions:
                        items:
                          properties:
                            key:
                              type: string
                            operator:
                              enum:
                              - In
                              - NotIn
                              - Exists
                              - DoesNotExist
                              type: string
                            values:
                              items:
                                pattern: ^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$
                                type: string
                              type: array
                          type: object
                        type: array
                      matchLabels:
                        additionalProperties:
                          pattern: ^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$
                          type: string
                        type: object
                    type: object
                type: object
              bandwidth:
                description: "Rate limit for egress traffic: rate in bits per second, burst in bits."
                properties:
                  burst:
                    type: string
                  rate:
                    type: string
                required:
                - rate
                - burst
                type: object
                x-kubernetes-validations:
                - message: rate must be a quantity, such as 100M
                  rule: isQuantity(self.rate)
                - message: burst must be a quantity, such as 200M
                  rule: isQuantity(self.burst)
              egressIP:
                description: The egress (SNAT) IP. If omitted, it is allocated from externalIPPool.
                maxLength: 45
                oneOf:
                - format: ipv4
                - format: ipv6
                type: string
              egressIPs:
                description: Multiple egress IPs. Each belongs to the pool at the same index in externalIPPools. An empty entry is allocated from that pool.
                items:
                  maxLength: 45
                  oneOf:
                  - maxLength: 0
                  - format: ipv4
                  - format: ipv6
                  type: string
                maxItems: 16
                type: array
              externalIPPool:
                description: The ExternalIPPool that egressIP belongs to. If omitted, egressIP is static.
                type: string
              externalIPPools:
                description: The ExternalIPPools that egressIPs belong to, without duplicates.
                items:
                  type: string
                maxItems: 16
                type: array
            required:
            - appliedTo
            type: object
            x-kubernetes-validations:
            - message: set egressIP, externalIPPool, egressIPs or externalIPPools
              rule: has(self.egressIP) || has(self.externalIPPool) || has(self.egressIPs) || has(self.externalIPPools)
            - message: set externalIPPool or externalIPPools, but not both
              rule: "!(has(self.externalIPPool) && has(self.externalIPPools))"
            - message: use egressIP with externalIPPool, or egressIPs with externalIPPools
              optionalOldSelf: true
              rule: oldSelf.hasValue() || !((has(self.egressIP) && has(self.egressIPs)) || (has(self.egressIP) && has(self.externalIPPools)) || (has(self.egressIPs) && has(self.externalIPPool)))
          status:
            properties:
              conditions:
                description: Whether the egress IPs are allocated (IPAllocated), assigned to Nodes (IPAssigned) and in use (Ready).
                items:
                  properties:
                    lastTransitionTime:
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      description: The metadata.generation that the condition is based on.
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              egressIP:
                description: The first egress IP that is assigned to a Node.
                type: string
              egressIPs:
                description: All allocated egress IPs and their Nodes, in spec order.
                items:
                  properties:
                    ip:
                      type: string
                    node:
                      description: The hosting Node, or empty if none.
                      type: string
                  type: object
                type: array
              egressNode:
                description: The Node that hosts egressIP.
                type: string
              holdfast:
                description: The ledger version that this status reflects.
                properties:
                  cluster:
                    description: ID of the Holdfast Raft cluster.
                    type: string
                  index:
                    description: Index of the last Raft log entry that changed this status.
                    format: int64
                    type: integer
                  term:
                    description: Raft term of the leader that recorded the agents' reports in this status.
                    format: int64
                    type: integer
                type: object
              selectedPods:
                description: Number of non-terminated Pods that this Egress applies to. Set only by the Egress gateway.
                type: integer
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  labels:
    holdfast.dev/crds: standalone
  name: externalippools.crd.antrea.io
spec:
  group: crd.antrea.io
  names:
    kind: ExternalIPPool
    plural: externalippools
    shortNames:
    - eip
    singular: externalippool
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - description: Number of allocatable addresses
      jsonPath: .status.usage.total
      name: Total
      type: integer
    - description: Number of allocated or reserved addresses
      jsonPath: .status.usage.used
      name: Used
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Number of free addresses
      jsonPath: .status.usage.free
      name: Free
      type: integer
    - description: Size of the largest contiguous block that a StatefulSet can get
      jsonPath: .status.usage.largestFreeRun
      name: Largest-Free-Run
      type: integer
    - description: Whether the ranges in the spec are in effect
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Reason of the Ready condition
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: ExternalIPPool defines IP ranges from which egress IPs are allocated.
        properties:
          spec:
            properties:
              ipRanges:
                items:
                  description: Either cidr, or start and end (both inclusive).
                  oneOf:
                  - required:
                    - cidr
                  - required:
                    - start
                    - end
                  properties:
                    cidr:
                      format: cidr
                      maxLength: 49
                      type: string
                    end:
                      maxLength: 45
                      oneOf:
                      - format: ipv4
                      - format: ipv6
                      type: string
                    start:
                      maxLength: 45
                      oneOf:
                      - format: ipv4
                      - format: ipv6
                      type: string
                  type: object
                  x-kubernetes-validations:
                  - message: start and end must be of the same IP family
                    rule: "!(has(self.start) && has(self.end)) || ip(self.start).family() == ip(self.end).family()"
                  - message: start must not be greater than end
                    rule: "!(has(self.start) && has(self.end) && ip(self.start).family() == 4 && ip(self.end).family() == 4) || (int(self.start.split('.')[0]) * 16777216 + int(self.start.split('.')[1]) * 65536 + int(self.start.split('.')[2]) * 256 + int(self.start.split('.')[3]) * 1) <= (int(self.end.split('.')[0]) * 16777216 + int(self.end.split('.')[1]) * 65536 + int(self.end.split('.')[2]) * 256 + int(self.end.split('.')[3]) * 1)"
                maxItems: 256
                type: array
              nodeSelector:
                description: Selects the Nodes that may host the pool's egress IPs. An empty selector ({}) matches all Nodes.
                properties:
                  matchExpressions:
                    items:
                      properties:
                        key:
                          type: string
                        operator:
                          enum:
                          - In
                          - NotIn
                          - Exists
                          - DoesNotExist
                          type: string
                        values:
                          items:
                            pattern: ^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$
                            type: string
                          type: array
                      type: object
                    type: array
                  matchLabels:
                    additionalProperties:
                      pattern: ^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$
                      type: string
                    type: object
                type: object
              subnetInfo:
                properties:
                  gateway:
                    description: The subnet's gateway. This address is never allocated.
                    maxLength: 45
                    oneOf:
                    - format: ipv4
                    - format: ipv6
                    type: string
                  prefixLength:
                    maximum: 127
                    minimum: 1
                    type: integer
                  vlan:
                    maximum: 4094
                    minimum: 0
                    type: integer
                required:
                - gateway
                - prefixLength
                type: object
                x-kubernetes-validations:
                - message: prefixLength must be at most 31 with an IPv4 gateway
                  rule: ip(self.gateway).family() == 6 || self.prefixLength <= 31
            required:
            - ipRanges
            - nodeSelector
            type: object
            x-kubernetes-validations:
            - message: all ranges must be of the same IP family
              rule: "self.ipRanges.all(r, (has(r.cidr) ? cidr(r.cidr).ip().family() : ip(r.start).family()) == (has(self.ipRanges[0].cidr) ? cidr(self.ipRanges[0].cidr).ip().family() : ip(self.ipRanges[0].start).family()))"
            - message: every range must lie inside the subnet of gateway and prefixLength
              rule: "!has(self.subnetInfo) || ip(self.subnetInfo.gateway).family() == 4 && self.subnetInfo.prefixLength > 31 || [cidr(self.subnetInfo.gateway + '/' + (self.subnetInfo.prefixLength >= 100 ? '1' : '') + (self.subnetInfo.prefixLength >= 10 ? '0123456789'.substring(self.subnetInfo.prefixLength / 10 % 10, self.subnetInfo.prefixLength / 10 % 10 + 1) : '') + '0123456789'.substring(self.subnetInfo.prefixLength % 10, self.subnetInfo.prefixLength % 10 + 1))].all(s, self.ipRanges.all(r, has(r.cidr) ? s.containsCIDR(r.cidr) : s.containsIP(r.start) && s.containsIP(r.end)))"
          status:
            properties:
              conditions:
                description: The Ready and Exhausted conditions.
                items:
                  properties:
                    lastTransitionTime:
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      description: The metadata.generation that the condition is based on.
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              holdfast:
                description: The ledger version that this status reflects.
                properties:
                  cluster:
                    description: ID of the Holdfast Raft cluster.
                    type: string
                  index:
                    description: Index of the last Raft log entry that changed this status.
                    format: int64
                    type: integer
                type: object
              usage:
                properties:
                  free:
                    description: Number of free addresses. Capped at 2^53 - 1; `holdfast pool` shows the exact number.
                    format: int64
                    type: integer
                  largestFreeRun:
                    description: Size of the largest contiguous free block within one range. Capped at 2^53 - 1; `holdfast pool` shows the exact number.
                    format: int64
                    type: integer
                  total:
                    description: Number of allocatable addresses. Capped at 2^53 - 1; `holdfast pool` shows the exact number.
                    format: int64
                    type: integer
                  used:
                    description: Number of allocated or reserved addresses. Capped at 2^53 - 1; `holdfast pool` shows the exact number.
                    format: int64
                    type: integer
                type: object
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  labels:
    holdfast.dev/crds: standalone
  name: ippools.crd.antrea.io
spec:
  group: crd.antrea.io
  names:
    kind: IPPool
    plural: ippools
    shortNames:
    - ipp
    singular: ippool
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - description: Number of allocatable addresses
      jsonPath: .status.usage.total
      name: Total
      type: integer
    - description: Number of allocated or reserved addresses
      jsonPath: .status.usage.used
      name: Used
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Number of free addresses
      jsonPath: .status.usage.free
      name: Free
      type: integer
    - description: Size of the largest contiguous block that a StatefulSet can get
      jsonPath: .status.usage.largestFreeRun
      name: Largest-Free-Run
      type: integer
    - description: Whether the ranges in the spec are in effect
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Reason of the Ready condition
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: IPPool defines IP ranges from which Pod addresses are allocated.
        properties:
          spec:
            properties:
              ipRanges:
                items:
                  description: Either cidr, or start and end (both inclusive).
                  oneOf:
                  - required:
                    - cidr
                  - required:
                    - start
                    - end
                  properties:
                    cidr:
                      format: cidr
                      maxLength: 49
                      type: string
                    end:
                      maxLength: 45
                      oneOf:
                      - format: ipv4
                      - format: ipv6
                      type: string
                    start:
                      maxLength: 45
                      oneOf:
                      - format: ipv4
                      - format: ipv6
                      type: string
                  type: object
                  x-kubernetes-validations:
                  - message: start and end must be of the same IP family
                    rule: "!(has(self.start) && has(self.end)) || ip(self.start).family() == ip(self.end).family()"
                  - message: start must not be greater than end
                    rule: "!(has(self.start) && has(self.end) && ip(self.start).family() == 4 && ip(self.end).family() == 4) || (int(self.start.split('.')[0]) * 16777216 + int(self.start.split('.')[1]) * 65536 + int(self.start.split('.')[2]) * 256 + int(self.start.split('.')[3]) * 1) <= (int(self.end.split('.')[0]) * 16777216 + int(self.end.split('.')[1]) * 65536 + int(self.end.split('.')[2]) * 256 + int(self.end.split('.')[3]) * 1)"
                maxItems: 256
                type: array
              subnetInfo:
                properties:
                  gateway:
                    description: The subnet's gateway. This address is never allocated.
                    maxLength: 45
                    oneOf:
                    - format: ipv4
                    - format: ipv6
                    type: string
                    x-kubernetes-validations:
                    - message: gateway cannot be changed
                      rule: self == oldSelf
                  prefixLength:
                    maximum: 127
                    minimum: 1
                    type: integer
                    x-kubernetes-validations:
                    - message: prefixLength cannot be changed
                      rule: self == oldSelf
                  vlan:
                    maximum: 4094
                    minimum: 0
                    type: integer
                required:
                - gateway
                - prefixLength
                type: object
                x-kubernetes-validations:
                - message: prefixLength must be at most 31 with an IPv4 gateway
                  rule: ip(self.gateway).family() == 6 || self.prefixLength <= 31
            required:
            - ipRanges
            - subnetInfo
            type: object
            x-kubernetes-validations:
            - message: all ranges must be of the same IP family
              rule: "self.ipRanges.all(r, (has(r.cidr) ? cidr(r.cidr).ip().family() : ip(r.start).family()) == (has(self.ipRanges[0].cidr) ? cidr(self.ipRanges[0].cidr).ip().family() : ip(self.ipRanges[0].start).family()))"
            - message: every range must lie inside the subnet of gateway and prefixLength
              rule: "!has(self.subnetInfo) || ip(self.subnetInfo.gateway).family() == 4 && self.subnetInfo.prefixLength > 31 || [cidr(self.subnetInfo.gateway + '/' + (self.subnetInfo.prefixLength >= 100 ? '1' : '') + (self.subnetInfo.prefixLength >= 10 ? '0123456789'.substring(self.subnetInfo.prefixLength / 10 % 10, self.subnetInfo.prefixLength / 10 % 10 + 1) : '') + '0123456789'.substring(self.subnetInfo.prefixLength % 10, self.subnetInfo.prefixLength % 10 + 1))].all(s, self.ipRanges.all(r, has(r.cidr) ? s.containsCIDR(r.cidr) : s.containsIP(r.start) && s.containsIP(r.end)))"
          status:
            properties:
              conditions:
                description: The Ready and Exhausted conditions.
                items:
                  properties:
                    lastTransitionTime:
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      description: The metadata.generation that the condition is based on.
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      type: string
                    type:
                      type: string
                  type: object
                type: array
              holdfast:
                description: The ledger version that this status reflects.
                properties:
                  cluster:
                    description: ID of the Holdfast Raft cluster.
                    type: string
                  index:
                    description: Index of the last Raft log entry that changed this status.
                    format: int64
                    type: integer
                type: object
              ipAddresses:
                description: Allocated and reserved addresses, in ascending order. Truncated if the list is too large.
                items:
                  properties:
                    ipAddress:
                      type: string
                    owner:
                      properties:
                        name:
                          description: The owner's name, if it is neither a Pod nor a StatefulSet.
                          type: string
                        pod:
                          description: The Pod that uses the address.
                          properties:
                            containerID:
                              type: string
                            ifName:
                              type: string
                            name:
                              type: string
                            namespace:
                              type: string
                          type: object
                        statefulSet:
                          description: The StatefulSet and ordinal that the address is reserved for.
                          properties:
                            index:
                              type: integer
                            name:
                              type: string
                            namespace:
                              type: string
                          type: object
                      type: object
                    phase:
                      description: "Reserved: belongs to a StatefulSet ordinal that has no Pod. Allocated: in use."
                      type: string
                  type: object
                type: array
              usage:
                properties:
                  free:
                    description: Number of free addresses. Capped at 2^53 - 1; `holdfast pool` shows the exact number.
                    format: int64
                    type: integer
                  largestFreeRun:
                    description: Size of the largest contiguous free block within one range. Capped at 2^53 - 1; `holdfast pool` shows the exact number.
                    format: int64
                    type: integer
                  total:
                    description: Number of allocatable addresses. Capped at 2^53 - 1; `holdfast pool` shows the exact number.
                    format: int64
                    type: integer
                  used:
                    description: Number of allocated or reserved addresses. Capped at 2^53 - 1; `holdfast pool` shows the exact number.
                    format: int64
                    type: integer
                type: object
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
