# The meaning and remedy of every condition and Event reason. A test fails unless this matches the code.
# `cargo xtask generate` renders it as docs/reference/conditions-and-events.md.

conditions:
  - condition: Ready
    object: pools
    status: "True"
    reason: InForce
    meaning: The ranges in the spec are in effect.
  - condition: Ready
    object: pools
    status: "False"
    reason: a [waiting reason](#waiting-reasons)
    meaning: The edit of the ranges is not complete. The previous ones stay in effect, beside added ones that overlap no other pool.
    remedy: See the reason.
  - condition: Ready
    object: pools
    status: "False"
    reason: a [rejection reason](#rejection-reasons)
    meaning: The spec is invalid. The last valid spec stays in effect.
    remedy: Fix the pool.
  - condition: Exhausted
    object: pools
    status: "True"
    reason: NoneFree
    meaning: The pool has no free IP.
    remedy: Add a range, or release unused IPs. `holdfast grant list` shows the owners.
  - condition: Exhausted
    object: pools
    status: "False"
    reason: Free
    meaning: The pool has free IPs.
  - condition: AddressesUnique
    object: IPPool
    status: "False"
    reason: DuplicateAddress
    meaning: Two running Pods use one IP of the pool. The message names them.
    remedy: See [HoldfastDuplicatePodIP](../operations/runbooks.md#holdfastduplicatepodip).
  - condition: IPsAllocated
    object: IPAMClaim
    status: "True"
    reason: SuccessfulAllocation
    meaning: The claim has the IPs in `status.ips`.
  - condition: IPsAllocated
    object: IPAMClaim
    status: "False"
    reason: SubnetExhausted
    meaning: The pools have no free IP for the claim's Namespace.
    remedy: Add a range, or change the pool's quota or selector.
  - condition: IPsAllocated
    object: IPAMClaim
    status: "False"
    reason: IPAddressConflict
    meaning: An IP in `status.ips` is taken, excluded or outside the pools.
    remedy: Free it, or [ask for other IPs](../virtual-machines.md#choose-or-change-an-ip).
  - condition: IPsAllocated
    object: IPAMClaim
    status: "False"
    reason: InternalError
    meaning: The claim or its network is invalid, or a pool is missing.
    remedy: See the message.
  - condition: IPAllocated
    object: Egress
    status: "True"
    reason: Allocated
    meaning: All of its IPs are allocated.
  - condition: IPAllocated
    object: Egress
    status: "False"
    reason: AllocationError
    meaning: An IP cannot be allocated. The message gives the [reason](#waiting-reasons).
    remedy: See the reason.
  - condition: IPAllocated
    object: Egress
    status: "False"
    reason: a [rejection reason](#rejection-reasons)
    meaning: The spec is invalid.
    remedy: Fix the Egress.
  - condition: IPAssigned
    object: Egress
    status: "True"
    reason: Assigned
    meaning: >-
      Every IP is assigned to a Node. With the egress gateway, that Node's agent has confirmed that it hosts the IP.
  - condition: IPAssigned
    object: Egress
    status: "False"
    reason: AssignmentError
    meaning: No Node is eligible for an IP. The message counts the Nodes by the check that they fail.
    remedy: Make a Node Ready, or fix the pool's `nodeSelector`.
  - condition: IPAssigned
    object: Egress
    status: "False"
    reason: AssignmentError
    meaning: >-
      With the egress gateway: no agent hosts an IP, or its data path is down. This is normal for a moment during a
      failover.
    remedy: If it persists, see the message and [Troubleshooting](../troubleshooting.md).
  - condition: Ready
    object: Egress
    status: "True"
    reason: Assigned
    meaning: The egress gateway is on, and `IPAssigned` is true.
  - condition: Ready
    object: Egress
    status: "False"
    reason: NoGateway
    meaning: The IPs are allocated and assigned, but no traffic is SNATed, because the egress gateway is off.
    remedy: Enable the [egress gateway](../egress-gateway.md).
  - condition: Ready
    object: Egress
    status: "False"
    reason: AssignmentError
    meaning: The condition `IPAssigned` is false, and has the same message.
    remedy: See `IPAssigned`.
  - condition: Hosted
    object: Reservation
    status: "True"
    reason: Hosted
    meaning: Every Pod's floating IPs are hosted on its Node, and lead to it.
  - condition: Hosted
    object: Reservation
    status: "False"
    reason: NotHosted
    meaning: The floating IP of a Pod does not work. The message names the Pod.
    remedy: See [the causes](../floating-ips.md#when-it-does-not-work).
  - condition: AppliedToAll
    object: Egress
    status: "False"
    reason: FloatingIP
    meaning: Some selected Pods leave from their floating IPs instead.
    remedy: If that is unintended, remove `holdfast.dev/floating-ip-pools` from their template. Closing the pool to their Namespace revokes no IP.
  - condition: AppliedToAll
    object: Egress
    status: "False"
    reason: OlderEgress
    meaning: >-
      With the egress gateway: an older Egress, named in the message, takes precedence for some selected Pods,
      because it has the same destination. The condition is absent otherwise.
    remedy: If that is unintended, narrow the `appliedTo` or the destinations of one of them.
  - condition: Steered
    object: Egress
    status: "True"
    reason: InForce
    meaning: >-
      The message shows the destinations, balance and source ports that are in effect. Without these annotations the condition
      is absent.
  - condition: Steered
    object: Egress
    status: "False"
    reason: NoGateway
    meaning: The Egress has a destinations or balance annotation, which only the egress gateway implements.
    remedy: Enable the [egress gateway](../egress-gateway.md), or remove the annotations.
  - condition: TrafficPasses
    object: Egress
    status: "False"
    reason: NoRules
    meaning: A Node cannot write its nftables rules, so its Pods may leave with its IP. `IPAssigned` is false too.
    remedy: The message has the kernel's error.
  - condition: TrafficPasses
    object: Egress
    status: "False"
    reason: Dropped
    meaning: New connections stop on the Egress Node, or between the Nodes. `IPAssigned` is false too.
    remedy: Add the [firewall rules](../reference/egress-gateway.md#firewalls).
  - condition: TrafficPasses
    object: Egress
    status: "False"
    reason: Misdirected
    meaning: Replies arrive at another Node than the Egress Node. `IPAssigned` is false too.
    remedy: Make [each Node advertise only its own IPs](../bgp.md#use-the-nodes-own-daemon).
  - condition: TrafficPasses
    object: Egress
    status: "False"
    reason: PortsExhausted
    meaning: An egress IP has no source port left for a server. The message names the busiest Pod.
    remedy: Make that Pod reuse connections, or give it its own Egress.
  - condition: TrafficPasses
    object: Egress
    status: "False"
    reason: AwaitingPorts
    meaning: After a failover, the Pods that the message names can open no UDP flow yet.
    remedy: Wait for [two minutes](../reference/egress-gateway.md#udp-after-a-failover).
  - condition: TrafficPasses
    object: Egress
    status: "False"
    reason: AgentMissing
    meaning: A ready Node has selected Pods but no agent, so they may leave with its IP. Once their egress IP has moved, they have no way out, and `IPAssigned` is false too.
    remedy: Run the agent there. This is normal for a moment after a Node fails.
  - condition: TrafficPasses
    object: Egress
    status: "False"
    reason: UnknownPodRange
    meaning: A Pod's IP is in no known Pod range, so selected Pods reach it from their egress IP.
    remedy: Add the CNI's Pod CIDR to the agents' `--egress-except`.
  - condition: TrafficPasses
    object: Egress
    status: "False"
    reason: Filtered
    meaning: New connections stop on their Pods' Node, or some on the Egress Node while others pass.
    remedy: Unless a NetworkPolicy or a firewall is meant to deny the destination in the message, add the [firewall rules](../reference/egress-gateway.md#firewalls).
  - condition: TrafficPasses
    object: Egress
    status: "False"
    reason: Unanswered
    meaning: New TCP connections leave, but none is answered. The condition is absent while no fault is measured.
    remedy: >-
      Check the server, the firewalls on the way, and the route back to the egress IP. A stateless firewall must admit replies
      to the ports 1024 to 65535, unless the Egress has `holdfast.dev/source-ports: keep`.
  - condition: SpecWritten
    object: Egress
    status: "False"
    reason: WriteFailed
    meaning: >-
      The API server rejects the update that writes the allocated IP to `spec`. The condition is absent otherwise.
    remedy: Check the admission policy, webhook or RBAC permission that the message names.
  - condition: Accepted
    object: Reservation
    status: "True"
    reason: InForce
    meaning: The StatefulSet's current spec and annotations are in effect.
  - condition: Accepted
    object: Reservation
    status: "False"
    reason: a [rejection reason](#rejection-reasons)
    meaning: The StatefulSet is invalid. Its last valid version stays in effect.
    remedy: Fix the StatefulSet.
  - condition: Granted
    object: Reservation
    status: "True"
    reason: Granted
    meaning: Every replica has its IPs.
  - condition: Granted
    object: Reservation
    status: "False"
    reason: a [waiting reason](#waiting-reasons)
    meaning: Some IPs cannot be allocated yet.
    remedy: See the reason.
  - condition: Granted
    object: Reservation
    status: "False"
    reason: Releasing
    meaning: The StatefulSet needs no IPs any more. Some stay allocated until their retention ends or their Pods are gone.
  - condition: Granted
    object: Reservation
    status: "False"
    reason: NotListed
    meaning: >-
      In [`antrea` mode](../antrea.md): the IPs are reserved but missing from the IPPool's status, so the Pods cannot
      start. The message says why.
    remedy: If it persists, make room in `status.ipAddresses` or use another pool.
  - condition: Granted
    object: Reservation
    status: "False"
    reason: NotAccepted
    meaning: The StatefulSet has never been valid.
    remedy: See the `Accepted` condition.
  - condition: Accepted
    object: BGPPolicy
    status: "True"
    reason: InForce
    meaning: The spec is in effect.
  - condition: Accepted
    object: BGPPolicy
    status: "False"
    reason: Malformed
    meaning: The spec is invalid. Running agents keep their BGP configuration.
    remedy: Fix the field that the message names.
  - condition: Accepted
    object: BGPPolicy
    status: "False"
    reason: NothingAdvertised
    meaning: The policy has no `advertisements.egress` or no peers. It still takes precedence over newer policies.
    remedy: Add them.
  - condition: Accepted
    object: BGPPolicy
    status: "False"
    reason: SecretUnreadable
    meaning: The leader has not been able to read the passwords. Running agents keep their BGP configuration.
    remedy: See the `Authenticated` condition.
  - condition: Supported
    object: BGPPolicy
    status: "True"
    reason: Supported
    meaning: No unsupported field differs from its default.
  - condition: Supported
    object: BGPPolicy
    status: "False"
    reason: UnsupportedFields
    meaning: Holdfast ignores the fields that the message names. The rest applies.
    remedy: Remove them.
  - condition: Authenticated
    object: BGPPolicy
    status: "True"
    reason: PasswordsSet
    meaning: Every peer has a TCP MD5 password.
  - condition: Authenticated
    object: BGPPolicy
    status: "False"
    reason: NoPassword
    meaning: The Secret is missing or has no key for a peer, so that peer's session has no password.
    remedy: If that is unintended, add the key that the message names.
  - condition: Authenticated
    object: BGPPolicy
    status: "False"
    reason: Malformed
    meaning: A password is longer than 80 bytes, so its session stays down.
    remedy: Shorten it.
  - condition: Authenticated
    object: BGPPolicy
    status: "False"
    reason: SecretUnreadable
    meaning: The Secret cannot be read. Sessions keep their passwords.
    remedy: Apply the RBAC permissions in `deploy/options/egress-gateway/bgp.yaml`.
  - condition: AppliedToAll
    object: BGPPolicy
    status: "False"
    reason: OlderPolicy
    meaning: An older BGPPolicy takes precedence on some selected Nodes. The condition is absent otherwise.
    remedy: If that is unintended, narrow the `nodeSelector` of one of them.
  - condition: SessionsAllowed
    object: BGPPolicy
    status: "False"
    reason: OtherDaemon
    meaning: A Node's own BGP daemon peers with the same router, so the speaker does not. The condition is absent otherwise.
    remedy: Advertise [through that daemon](../bgp.md#use-the-nodes-own-daemon).

waiting:
  - reason: UnknownPool
    meaning: A requested pool does not exist.
    remedy: Create it, or fix the name.
  - reason: Exhausted
    meaning: No requested pool has enough free IPs.
    remedy: Add a range or a pool.
  - reason: NoBlock
    meaning: There are enough free IPs, but no contiguous block is large enough.
    remedy: "Add a range, or set `holdfast.dev/contiguous: preferred`."
  - reason: AddressHeld
    meaning: A requested IP is allocated to another owner.
    remedy: Release it there, or request another IP.
  - reason: AddressOutside
    meaning: A requested IP is in none of the requested pools.
    remedy: Fix the IP or the pool list.
  - reason: AddressWithheld
    meaning: A requested IP is a Node's, the subnet's network or broadcast address, excluded, or named by another object.
    remedy: Request another IP, or change `holdfast.dev/exclude`.
  - reason: FixedAddressMissing
    meaning: "`ipam.antrea.io/pod-ips` lists fewer IPs than there are replicas."
    remedy: Add IPs.
  - reason: PoolOverlap
    meaning: The ranges overlap those of another pool.
    remedy: Change one of the pools.
  - reason: RangeStillHeld
    meaning: IPs outside the new ranges are still allocated.
    remedy: Wait, or move their owners to other IPs.
  - reason: NotAdopted
    meaning: The import of existing allocations on the first start is still running.
    remedy: Wait.
  - reason: NotForNamespace
    meaning: The Namespace does not match the pool's `holdfast.dev/namespaces` selector.
    remedy: Ask the pool's owner, or use another pool. See [Multi-tenancy](../multi-tenancy.md).
  - reason: NotFloating
    meaning: The ExternalIPPool has not opted in to floating IPs.
    remedy: Set its annotation `holdfast.dev/floating` to `"true"`.
  - reason: AwaitingAgents
    meaning: After a restore, the agent of a Node has not yet reported the IPs of its sandboxes.
    remedy: Wait for at most five minutes. `holdfast status` names the silent Nodes.
  - reason: OverQuota
    meaning: The allocation would exceed the Namespace's quota in this pool.
    remedy: Release IPs, or ask for a larger quota.
  - reason: Queued
    meaning: A large change is being applied over several log entries.
    remedy: Wait.

rejections:
  - reason: Malformed
    meaning: >-
      A field is invalid, or an [annotation](annotations.md) that has no safe fallback is. If it is an annotation, the
      rest of the object still applies, except for an Egress's destinations and balance annotations.
    remedy: Fix it as the message says.
  - reason: TooLarge
    meaning: The object does not fit into one Raft log entry.
    remedy: Shorten its lists.
  - reason: Immutable
    meaning: The `gateway` or `prefixLength` of an IPPool was changed.
    remedy: Create a new pool.
  - reason: OtherSource
    meaning: An object of this name was created by `holdfast apply` or `holdfast dev`.
    remedy: Delete one of the two.
  - reason: NotYet
    meaning: It needs a newer cluster version, which takes effect once all replicas are upgraded.
    remedy: Finish the [upgrade](../operations/upgrade.md).
  - reason: Mode
    meaning: The controller's mode does not support it.
    remedy: See [`antrea` mode](../antrea.md).
  - reason: NotAdopted
    meaning: The import of existing allocations on the first start is still running.
    remedy: Wait.
  - reason: AddressHeld
    meaning: The IP is allocated to another owner.
    remedy: Release it there, or request another IP.
  - reason: AddressOutside
    meaning: The IP is in none of the requested pools.
    remedy: Fix the IP or the pool list.
  - reason: AddressWithheld
    meaning: The IP is a Node's, the subnet's network or broadcast address, excluded, or named by another object.
    remedy: Request another IP, or change `holdfast.dev/exclude`.
  - reason: PoolExhausted
    meaning: The pool has no free IP.
    remedy: Add a range.
  - reason: OwnerHolds
    meaning: The owner already has a different IP.
    remedy: Release that one first.
  - reason: NotForNamespace
    meaning: The Namespace does not match the pool's `holdfast.dev/namespaces` selector.
    remedy: Ask the pool's owner, or use another pool.
  - reason: NotFloating
    meaning: The ExternalIPPool has not opted in to floating IPs.
    remedy: Set its annotation `holdfast.dev/floating` to `"true"`.
  - reason: AwaitingAgents
    meaning: After a restore, the agent of a Node has not yet reported the IPs of its sandboxes.
    remedy: Wait for at most five minutes. `holdfast status` names the silent Nodes.
  - reason: OverQuota
    meaning: The allocation would exceed the Namespace's quota in this pool.
    remedy: Release IPs, or ask for a larger quota.
  - reason: Unknown
    meaning: A referenced object does not exist.
    remedy: Create it, or fix the name.

commandRejections:
  - reason: Ineligible
    meaning: The Node is not eligible to host the IP.
    remedy: Choose another Node. `holdfast explain` of the Egress lists them.
  - reason: NoRoom
    meaning: The drain would leave egress IPs without a Node.
    remedy: Add capacity, or use `--force`.
  - reason: WouldUnplace
    meaning: The new settings would leave egress IPs without a Node.
    remedy: Add capacity, or use `--force`.
  - reason: PlacementsChanged
    meaning: An assignment changed after the revision given with `--at`.
    remedy: Retry with the current revision.
  - reason: Policy
    meaning: The `policy` setting does not support the command.
    remedy: Change the policy first.
  - reason: NodeReady
    meaning: A Ready Node cannot be fenced.
    remedy: "None: its kubelet stops its Pods."
  - reason: StillNeeded
    meaning: A Pod uses the ordinal's IPs, or the StatefulSet still has that replica.
    remedy: Scale the StatefulSet down first.
  - reason: StaleTerm
    meaning: The command came from a previous leader.
    remedy: "None: the new leader takes over."
  - reason: NotAdopting
    meaning: No import of existing allocations is running.
    remedy: None.
  - reason: OtherMode
    meaning: The controller was first started in another mode.
    remedy: Start the replicas in that mode.

agentRejections:
  - reason: InUse
    meaning: Another Pod sandbox still has the IP.
    remedy: Wait until it stops, or power its Node off and run `holdfast node fence`.
  - reason: MayBeInUse
    meaning: A Pod that was deleted by force may still run with the IP, which it did not get from `holdfast-ipam`.
    remedy: Wait until its kubelet has had the time to stop it, or power its Node off and run `holdfast node fence`.
  - reason: Unreserved
    meaning: No IP is reserved for the Pod's ordinal yet.
    remedy: Check the StatefulSet's Reservation.
  - reason: OtherPod
    meaning: The deletion of a previous Pod of this name is not recorded yet.
    remedy: Wait.
  - reason: Detached
    meaning: The sandbox was deleted before it got its IPs.
    remedy: "None: the kubelet creates a new one."
  - reason: NoAgent
    meaning: This agent is not the one registered for its Node.
    remedy: If it persists, check the agent's log.
  - reason: OtherAgent
    meaning: Another machine runs Pods under this Node's name.
    remedy: If that machine is gone, fence or delete the Node.
  - reason: OutOfService
    meaning: The Node is marked out of service.
    remedy: Remove the taint `node.kubernetes.io/out-of-service`.

events:
  - reason: Waiting
    type: Warning
    object: StatefulSet, Egress
    meaning: IPs cannot be allocated. The message gives each [reason](#waiting-reasons) and the free IPs of each pool.
    remedy: See the reason.
  - reason: NoLongerWaiting
    type: Normal
    object: StatefulSet
    meaning: The missing IPs were allocated, or are no longer needed.
  - reason: Refused
    type: Warning
    object: any
    meaning: The object was [rejected](#rejection-reasons).
    remedy: Fix it.
  - reason: Accepted
    type: Normal
    object: any
    meaning: A previously rejected object is now valid.
  - reason: Reserved
    type: Normal
    object: StatefulSet
    meaning: IPs were reserved.
  - reason: Moved
    type: Normal
    object: StatefulSet, Egress
    meaning: The StatefulSet moved to other IPs, or an egress IP moved to another Node. The message says why.
  - reason: Released
    type: Normal
    object: StatefulSet
    meaning: IPs were released.
  - reason: Allocated
    type: Normal
    object: Egress
    meaning: An IP was allocated.
  - reason: AddressReleased
    type: Normal
    object: Egress
    meaning: An IP was released.
  - reason: Placed
    type: Normal
    object: Egress
    meaning: An unassigned IP was assigned to a Node.
  - reason: Unplaced
    type: Warning
    object: Egress
    meaning: An IP lost its Node, and no other Node is eligible.
    remedy: Make a Node Ready.
  - reason: NotInForce
    type: Warning
    object: pools
    meaning: The edit of the ranges is not complete.
    remedy: See the `Ready` condition.
  - reason: InForce
    type: Normal
    object: pools
    meaning: The pending ranges are now in effect.
  - reason: AddressConflict
    type: Warning
    object: Pod
    meaning: Another host answered the probe for the Pod's IP, so its sandbox was not created. An IP that is not fixed, and that its owner has never used, is replaced.
    remedy: Find the host by its MAC address, and renumber it or add its IP to the pool's `holdfast.dev/exclude`.
  - reason: AddressNotUsed
    type: Warning
    object: Pod
    meaning: The Pod runs with IPs other than its reserved or recorded ones.
    remedy: Check that the network's IPAM uses the pool, then delete the Pod.
  - reason: DuplicateAddress
    type: Warning
    object: Pod
    meaning: Another running Pod shows the same IP, whichever IPAM gave it.
    remedy: See [HoldfastDuplicatePodIP](../operations/runbooks.md#holdfastduplicatepodip).
  - reason: AddressShared
    type: Warning
    object: Egress
    meaning: Two Egresses have the same IP, and at least one of them is static.
    remedy: Change one of them.
  - reason: AnnotationIgnored
    type: Warning
    object: any
    meaning: An annotation, a label or a readiness gate is misspelled or has no effect where it is, or an IPAMClaim names no usable network.
    remedy: Fix or move it. See [Annotations](annotations.md).
  - reason: AnnotationMalformed
    type: Warning
    object: any
    meaning: An annotation is invalid, so its [fallback](annotations.md#invalid-annotations) applies.
    remedy: Fix it.
  - reason: HostBitsSet
    type: Warning
    object: pools
    meaning: A CIDR has host bits set. Its network address is used.
    remedy: Write the network address.
  - reason: NodeMisconfigured
    type: Warning
    object: Node
    meaning: A [node check](../reference/cni-ipam.md#node-checks) fails, the agent is rejected or cannot write its networks, or the egress gateway warns.
    remedy: The message names the remedy.
  - reason: CapacityClamped
    type: Warning
    object: Node
    meaning: "`node.antrea.io/max-egress-ips` is out of range. The nearest valid value is used."
    remedy: Fix it.
  - reason: UnexpectedName
    type: Warning
    object: Pod
    meaning: A StatefulSet's Pod has no ordinal in its name, and gets no IP.
    remedy: Let the StatefulSet create its Pods.
  - reason: SpecRestored
    type: Normal
    object: Egress
    meaning: Another client removed an allocated IP from `spec`, and it was written back.
  - reason: SpecNotWritten
    type: Warning
    object: Egress
    meaning: The API server rejects the update that writes the allocated IP to `spec`.
    remedy: See the `SpecWritten` condition.
  - reason: StatusRestored
    type: Normal
    object: pools, Egress
    meaning: Another client changed the status, and it was restored from the ledger.
  - reason: Contested
    type: Warning
    object: pools, Egress
    meaning: Another client keeps overwriting fields that Holdfast owns.
    remedy: Stop that client.
  - reason: AddressWithheld
    type: Warning
    object: StatefulSet, Pod, Egress, pools, Node
    meaning: An owner keeps an IP that is a Node's, the subnet's network or broadcast address, excluded, or named by another object.
    remedy: Move the owner to another IP.
  - reason: Renumbered
    type: Warning
    object: StatefulSet, Pod, IPAMClaim, Egress, Cilium policy
    meaning: The owner got other IPs than it had. The message has both.
    remedy: Update the firewall rules, or request the previous IPs. `holdfast explain IP` shows who has one now.
  - reason: FloatingIPNotHosted
    type: Warning
    object: Pod
    meaning: The Pod has no floating IP, or that IP does not work.
    remedy: See [the causes](../floating-ips.md#when-it-does-not-work).
  - reason: MemberReplaced
    type: Normal
    object: the replicas' StatefulSet
    meaning: A replica came back without its data, and the leader has replaced its Raft member.
  - reason: VolumeReplaced
    type: Normal
    object: the replicas' StatefulSet
    meaning: A replica's Node or PVC was deleted, and the leader has given it another volume. The previous one is kept.
  - reason: RepairBlocked
    type: Warning
    object: the replicas' StatefulSet
    meaning: A replica needs another volume, but no Node is free, a request failed, or the repair has used up its attempts. Or it has not answered for five minutes.
    remedy: Add a Node that can run a replica, or correct what the message names.
  - reason: NotFullyApplied
    type: Warning
    object: BGPPolicy
    meaning: The policy sets unsupported fields, advertises nothing, or is overridden by an older policy on some Nodes.
    remedy: See the message.
  - reason: PasswordUnavailable
    type: Warning
    object: BGPPolicy
    meaning: The Secret `antrea-bgp-passwords` cannot be read, or a peer's password in it is missing or too long.
    remedy: See the message.
  - reason: AdoptConflict
    type: Warning
    object: any
    meaning: >-
      Two objects claimed the same IP during the import on the first start, or a claim conflicts with a restored ledger.
    remedy: "`holdfast status` lists the conflicts."
  - reason: NotAdopted
    type: Warning
    object: any
    meaning: The import on the first start skipped an allocation that is invalid or has no owner.
    remedy: "`holdfast status` lists them."
  - reason: BadEntry
    type: Warning
    object: IPPool
    meaning: "In `antrea` mode: an entry of `status.ipAddresses` is invalid."
    remedy: Remove the entry.
  - reason: Unfit
    type: Warning
    object: Namespace
    meaning: The cluster fails preflight for the controller's mode, so reconciliation is paused.
    remedy: Run `holdfast preflight --kubernetes`, with `--mode antrea` in that mode, and apply its remedies.
