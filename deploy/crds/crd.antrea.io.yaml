# Written by `holdfast crds`.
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
    - description: The source address of the selected Pods' traffic
      jsonPath: .status.egressIP
      name: EgressIP
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: The Node that carries the address
      jsonPath: .status.egressNode
      name: Node
      type: string
    - description: Whether each address has a Node
      jsonPath: .status.conditions[?(@.type=="IPAssigned")].status
      name: Ready
      type: string
    - description: How many unfinished Pods it applies to
      jsonPath: .status.selectedPods
      name: Pods
      type: integer
    - description: The source addresses, if there are several
      jsonPath: .spec.egressIPs
      name: EgressIPs
      priority: 1
      type: string
    - description: Which Nodes carry them, or why none does
      jsonPath: .status.conditions[?(@.type=="IPAssigned")].message
      name: Message
      priority: 1
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: One source address, or several, for the traffic of some Pods to the outside.
        properties:
          spec:
            oneOf:
            - anyOf:
              - required:
                - egressIP
              - required:
                - externalIPPool
            - anyOf:
              - required:
                - egressIPs
              - required:
                - externalIPPools
            properties:
              appliedTo:
                description: The Pods whose traffic it is; {} selects none.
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
                description: The most traffic, in bits a second and bits in a burst.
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
                description: The source address; chosen from externalIPPool if it is not given.
                maxLength: 45
                oneOf:
                - format: ipv4
                - format: ipv6
                type: string
              egressIPs:
                description: Several source addresses. The i-th is of the i-th pool, which also gives one that is empty.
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
                description: The pool of egressIP. Without one, the address is static.
                type: string
              externalIPPools:
                description: The pools of egressIPs, each once.
                items:
                  type: string
                maxItems: 16
                type: array
            required:
            - appliedTo
            type: object
          status:
            properties:
              conditions:
                description: Whether it has its addresses and whether Nodes carry them.
                items:
                  properties:
                    lastTransitionTime:
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      description: The metadata.generation that the condition tells of.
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
                description: The first address that has a Node.
                type: string
              egressIPs:
                description: Every address granted, in the order of the spec, and its Node.
                items:
                  properties:
                    ip:
                      type: string
                    node:
                      description: Empty while no Node carries it.
                      type: string
                  type: object
                type: array
              egressNode:
                description: The Node of the first address that has one.
                type: string
              holdfast:
                description: Which state of which ledger this status shows.
                properties:
                  cluster:
                    description: The id of the group of replicas.
                    type: string
                  index:
                    description: The index of the last entry of its log that changed what this status shows.
                    format: int64
                    type: integer
                  term:
                    description: The term of the leader that wrote what agents have realised.
                    format: int64
                    type: integer
                type: object
              selectedPods:
                description: How many unfinished Pods it applies to. Set by the Egress gateway.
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
    - description: The number of addresses that can be given
      jsonPath: .status.usage.total
      name: Total
      type: integer
    - description: The number of addresses held
      jsonPath: .status.usage.used
      name: Used
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: The number of addresses that are not held
      jsonPath: .status.usage.free
      name: Free
      type: integer
    - description: The largest block of addresses that a StatefulSet can get
      jsonPath: .status.usage.largestFreeRun
      name: Largest-Free-Run
      type: integer
    - description: Whether the ranges are in force as they are written
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Why they are in force, or are not
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Addresses for Egress.
        properties:
          spec:
            properties:
              ipRanges:
                items:
                  description: Either cidr, or start and end, both of which belong to the range.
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
                  - message: start and end must be of one family
                    rule: "!(has(self.start) && has(self.end)) || ip(self.start).family() == ip(self.end).family()"
                  - message: start must not be above end
                    rule: "!(has(self.start) && has(self.end) && ip(self.start).family() == 4 && ip(self.end).family() == 4) || (int(self.start.split('.')[0]) * 16777216 + int(self.start.split('.')[1]) * 65536 + int(self.start.split('.')[2]) * 256 + int(self.start.split('.')[3]) * 1) <= (int(self.end.split('.')[0]) * 16777216 + int(self.end.split('.')[1]) * 65536 + int(self.end.split('.')[2]) * 256 + int(self.end.split('.')[3]) * 1)"
                maxItems: 256
                type: array
              nodeSelector:
                description: The Nodes that may carry the addresses; {} matches every Node.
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
                    description: Its address is never given to anyone.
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
            - message: all ranges must be of one family
              rule: "self.ipRanges.all(r, (has(r.cidr) ? cidr(r.cidr).ip().family() : ip(r.start).family()) == (has(self.ipRanges[0].cidr) ? cidr(self.ipRanges[0].cidr).ip().family() : ip(self.ipRanges[0].start).family()))"
            - message: every range must lie inside the subnet of gateway and prefixLength
              rule: "!has(self.subnetInfo) || ip(self.subnetInfo.gateway).family() == 4 && self.subnetInfo.prefixLength > 31 || [cidr(self.subnetInfo.gateway + '/' + (self.subnetInfo.prefixLength >= 100 ? '1' : '') + (self.subnetInfo.prefixLength >= 10 ? '0123456789'.substring(self.subnetInfo.prefixLength / 10 % 10, self.subnetInfo.prefixLength / 10 % 10 + 1) : '') + '0123456789'.substring(self.subnetInfo.prefixLength % 10, self.subnetInfo.prefixLength % 10 + 1))].all(s, self.ipRanges.all(r, has(r.cidr) ? s.containsCIDR(r.cidr) : s.containsIP(r.start) && s.containsIP(r.end)))"
          status:
            properties:
              conditions:
                description: Ready and Exhausted.
                items:
                  properties:
                    lastTransitionTime:
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      description: The metadata.generation that the condition tells of.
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
                description: Which state of which ledger this status shows.
                properties:
                  cluster:
                    description: The id of the group of replicas.
                    type: string
                  index:
                    description: The index of the last entry of its log that changed what this status shows.
                    format: int64
                    type: integer
                type: object
              usage:
                properties:
                  free:
                    description: Addresses that can be given and are not held, at most 2^53 - 1 here; the whole number is in `holdfast pool`.
                    format: int64
                    type: integer
                  largestFreeRun:
                    description: The longest run of free addresses in one range, at most 2^53 - 1 here; the whole number is in `holdfast pool`.
                    format: int64
                    type: integer
                  total:
                    description: Addresses that can be given, at most 2^53 - 1 here; the whole number is in `holdfast pool`.
                    format: int64
                    type: integer
                  used:
                    description: Addresses held, at most 2^53 - 1 here; the whole number is in `holdfast pool`.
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
    - description: The number of addresses that can be given
      jsonPath: .status.usage.total
      name: Total
      type: integer
    - description: The number of addresses held
      jsonPath: .status.usage.used
      name: Used
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: The number of addresses that are not held
      jsonPath: .status.usage.free
      name: Free
      type: integer
    - description: The largest block of addresses that a StatefulSet can get
      jsonPath: .status.usage.largestFreeRun
      name: Largest-Free-Run
      type: integer
    - description: Whether the ranges are in force as they are written
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: Why they are in force, or are not
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Addresses for Pods.
        properties:
          spec:
            properties:
              ipRanges:
                items:
                  description: Either cidr, or start and end, both of which belong to the range.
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
                  - message: start and end must be of one family
                    rule: "!(has(self.start) && has(self.end)) || ip(self.start).family() == ip(self.end).family()"
                  - message: start must not be above end
                    rule: "!(has(self.start) && has(self.end) && ip(self.start).family() == 4 && ip(self.end).family() == 4) || (int(self.start.split('.')[0]) * 16777216 + int(self.start.split('.')[1]) * 65536 + int(self.start.split('.')[2]) * 256 + int(self.start.split('.')[3]) * 1) <= (int(self.end.split('.')[0]) * 16777216 + int(self.end.split('.')[1]) * 65536 + int(self.end.split('.')[2]) * 256 + int(self.end.split('.')[3]) * 1)"
                maxItems: 256
                type: array
              subnetInfo:
                properties:
                  gateway:
                    description: Its address is never given to anyone.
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
            - message: all ranges must be of one family
              rule: "self.ipRanges.all(r, (has(r.cidr) ? cidr(r.cidr).ip().family() : ip(r.start).family()) == (has(self.ipRanges[0].cidr) ? cidr(self.ipRanges[0].cidr).ip().family() : ip(self.ipRanges[0].start).family()))"
            - message: every range must lie inside the subnet of gateway and prefixLength
              rule: "!has(self.subnetInfo) || ip(self.subnetInfo.gateway).family() == 4 && self.subnetInfo.prefixLength > 31 || [cidr(self.subnetInfo.gateway + '/' + (self.subnetInfo.prefixLength >= 100 ? '1' : '') + (self.subnetInfo.prefixLength >= 10 ? '0123456789'.substring(self.subnetInfo.prefixLength / 10 % 10, self.subnetInfo.prefixLength / 10 % 10 + 1) : '') + '0123456789'.substring(self.subnetInfo.prefixLength % 10, self.subnetInfo.prefixLength % 10 + 1))].all(s, self.ipRanges.all(r, has(r.cidr) ? s.containsCIDR(r.cidr) : s.containsIP(r.start) && s.containsIP(r.end)))"
          status:
            properties:
              conditions:
                description: Ready and Exhausted.
                items:
                  properties:
                    lastTransitionTime:
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      description: The metadata.generation that the condition tells of.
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
                description: Which state of which ledger this status shows.
                properties:
                  cluster:
                    description: The id of the group of replicas.
                    type: string
                  index:
                    description: The index of the last entry of its log that changed what this status shows.
                    format: int64
                    type: integer
                type: object
              ipAddresses:
                description: Every address held, ascending; cut if it is too large.
                items:
                  properties:
                    ipAddress:
                      type: string
                    owner:
                      properties:
                        name:
                          description: An owner that is neither.
                          type: string
                        pod:
                          description: The Pod that uses it.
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
                          description: The StatefulSet, and the ordinal, that it is held for.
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
                      description: "Reserved: held for an ordinal that no Pod uses now. Allocated: in use."
                      type: string
                  type: object
                type: array
              usage:
                properties:
                  free:
                    description: Addresses that can be given and are not held, at most 2^53 - 1 here; the whole number is in `holdfast pool`.
                    format: int64
                    type: integer
                  largestFreeRun:
                    description: The longest run of free addresses in one range, at most 2^53 - 1 here; the whole number is in `holdfast pool`.
                    format: int64
                    type: integer
                  total:
                    description: Addresses that can be given, at most 2^53 - 1 here; the whole number is in `holdfast pool`.
                    format: int64
                    type: integer
                  used:
                    description: Addresses held, at most 2^53 - 1 here; the whole number is in `holdfast pool`.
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
