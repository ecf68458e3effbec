# Written by `holdfast crds`.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: reservations.holdfast.dev
spec:
  group: holdfast.dev
  names:
    kind: Reservation
    plural: reservations
    shortNames:
    - rsv
    singular: reservation
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Pending, Partial, Granted or Releasing
      jsonPath: .status.phase
      name: Phase
      type: string
    - description: Number of replicas that need addresses
      jsonPath: .status.replicas
      name: Replicas
      type: integer
    - description: Reserved addresses, in ordinal order
      jsonPath: .status.addresses
      name: Addresses
      type: string
    - description: Why addresses are pending, if any are
      jsonPath: .status.conditions[?(@.type=="Granted")].reason
      name: Reason
      type: string
    - description: Time since the Granted condition last changed
      jsonPath: .status.conditions[?(@.type=="Granted")].lastTransitionTime
      name: Since
      type: date
    - description: When the last retained address is released
      jsonPath: .status.retained.until
      name: Retained-Until
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the floating IPs of all Pods work. Empty without floating IPs
      jsonPath: .status.conditions[?(@.type=="Hosted")].status
      name: Hosted
      type: string
    - description: Free addresses left for scaling up
      jsonPath: .status.headroom
      name: Headroom
      priority: 1
      type: string
    - description: Details of the Granted condition
      jsonPath: .status.conditions[?(@.type=="Granted")].message
      name: Message
      priority: 1
      type: string
    - description: Why a floating IP does not work
      jsonPath: .status.conditions[?(@.type=="Hosted")].message
      name: Hosted-Message
      priority: 1
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Reservation shows the addresses reserved for the StatefulSet of the same name, and why any are pending. It is read-only.
        properties:
          madeBy:
            description: Set by Holdfast. A Reservation without this field is rejected.
            enum:
            - holdfast
            type: string
          status:
            properties:
              addresses:
                description: Human-readable summary of the first blocks.
                type: string
              blockCount:
                description: Total number of blocks.
                type: integer
              blocks:
                description: Blocks of consecutive addresses for consecutive ordinals. At most 100 are listed.
                items:
                  properties:
                    addresses:
                      description: An address range (first-last) or a single address.
                      type: string
                    firstOrdinal:
                      description: The ordinal of the first address. Consecutive ordinals have consecutive addresses.
                      format: int64
                      type: integer
                    network:
                      description: The NetworkAttachmentDefinition that the addresses are for, if any.
                      type: string
                    pool:
                      description: The IPPool that the addresses belong to.
                      type: string
                  type: object
                type: array
              conditions:
                description: The Accepted and Granted conditions, and Hosted for floating IPs.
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
              headroom:
                description: Free addresses left for scaling up.
                type: string
              holdfast:
                description: The ledger version that this status reflects.
                properties:
                  cluster:
                    description: ID of the Holdfast Raft cluster.
                    type: string
                  revision:
                    description: The ledger revision that this status reflects.
                    format: int64
                    type: integer
                type: object
              ips:
                description: Every IP that the Pods use or will use, as ranges (first-last) or single addresses. During a rollout, these are the old IPs and the new ones.
                items:
                  type: string
                type: array
              ipsTruncated:
                description: True if ips has only the first 10,000 ranges.
                type: boolean
              phase:
                description: "Pending: no address is reserved yet. Partial: some addresses are reserved. Granted: all addresses are reserved. Releasing: no address is needed any more, but some are still allocated."
                type: string
              replicas:
                description: Number of replicas that need addresses.
                format: int64
                type: integer
              retained:
                description: Ordinals that are no longer needed but retain their addresses.
                properties:
                  ordinals:
                    description: Number of ordinals.
                    type: integer
                  until:
                    description: When the last retained address is released. Unset if an address is retained indefinitely or its Pod is still running.
                    type: string
                type: object
            type: object
        type: object
        x-kubernetes-validations:
        - message: "Reservations are read-only: Holdfast creates one for each StatefulSet that uses IPPools; annotate the StatefulSet instead"
          rule: has(self.madeBy)
    served: true
    storage: true
    subresources:
      status: {}
