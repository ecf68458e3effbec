# Every metric and every alert. A replica takes the help of its metrics from here.
# This generates docs/metrics.md, deploy/grafana and deploy/options/prometheus/alerts.yaml:
#
#     cargo xtask generate
#
# A name lacks the prefix `holdfast_`. It is a counter if it ends in `_total`, and else a gauge or a `histogram`.
# `labels` has all values of each label, or none if they are names. A metric with a `panel` is on the dashboard.
# `shown_by` has the series that promtool tests an alert with, each with a value that is well and one that is not.
# The values of a counter are its increase in a minute, and `null` is a series that is gone.
# Each alert needs a section in docs/runbooks.md.

- title: The group
  source: replica
  dashboard: replicas
  per_pod: true
  metrics:
    - name: has_leader
      help: Whether this replica leads, or has heard from a leader within the election timeout
      panel: Knows a leader
    - name: leader
      help: Whether this replica leads
      panel: Leads
    - name: leader_changes_total
      help: Leaders whose first entry this replica has applied
      panel: Changes of leader
    - name: member
      help: Whether this replica takes part in its group
    - name: voters
      help: Members that vote
    - name: member_diverged
      help: Whether a member's ledger was found to differ from the majority's
      labels: {member: []}
      panel: Diverged members
    - name: ledger_broken
      help: Whether this replica's ledger failed its latest regular check
    - name: rows_disputed
      help: Whether this replica leads and has found rows that differ while no majority agrees
    - name: comparisons_failed
      help: This leader's comparisons of rows that failed or left out a voter, since the last complete one
    - name: member_lag_entries
      help: Entries of the leader's log that a member lacks, on the leader alone
      labels: {member: []}
      panel: Lag in entries
    - name: peer_round_trip_seconds
      help: From sending an append or a heartbeat as leader until its answer
      histogram: true
      labels: {member: []}
      panel: Round trips to peers
    - name: staleness_seconds
      help: How old a stale read may be
      panel: Staleness
    - name: clock_skew_seconds
      help: How far this replica's clock is ahead of the ledger's
      panel: Clock skew
    - name: term
      help: Raft's term
    - name: rules
      help: The rules in force
    - name: rules_known
      help: The newest rules that this replica's build knows
  alerts:
    - name: HoldfastDown
      severity: critical
      expr: absent(holdfast_member)
      for: 5m
      summary: Prometheus reaches no replica.
      shown_by:
        holdfast_member: [1, null]
    - name: HoldfastNoLeader
      severity: critical
      expr: sum by (namespace) (holdfast_leader) == 0
      for: 1m
      summary: No replica leads, so nobody is given an address.
      shown_by:
        holdfast_leader{pod="a"}: [1, 0]
        holdfast_leader{pod="b"}: [0, 0]
    - name: HoldfastReplicaMissing
      severity: warning
      expr: max by (namespace) (holdfast_voters) - count by (namespace) (holdfast_voters) > 0
      for: 5m
      summary: Of the voters, {{ $value }} did not answer. The loss of another may stop the group.
      shown_by:
        holdfast_voters{pod="a"}: [3, 3]
        holdfast_voters{pod="b"}: [3, 3]
        holdfast_voters{pod="c"}: [3, null]
    - name: HoldfastReplicaBehind
      severity: warning
      expr: holdfast_staleness_seconds > 30 or holdfast_member == 0
      for: 5m
      summary: "{{ $labels.pod }} does not follow the leader. The loss of another replica may stop the group."
      shown_by:
        holdfast_staleness_seconds: [0.2, 90]
        holdfast_member: [1, 1]
    - name: HoldfastReplicaDiverged
      severity: critical
      expr: max by (namespace, member) (holdfast_member_diverged) == 1
      for: 0m
      summary: The ledger of {{ $labels.member }} differs from the majority's. It has stopped and must be replaced.
      shown_by:
        holdfast_member_diverged{pod="a",member="c"}: [0, 1]
        holdfast_member_diverged{pod="b",member="c"}: [0, 0]
    - name: HoldfastLedgerBroken
      severity: critical
      expr: holdfast_ledger_broken == 1
      for: 0m
      summary: The ledger of {{ $labels.pod }} fails its check, and the replica still serves.
      shown_by:
        holdfast_ledger_broken: [0, 1]
    - name: HoldfastRowsDisputed
      severity: critical
      expr: max by (namespace) (holdfast_rows_disputed) == 1
      for: 0m
      summary: The members have different rows, and no majority agrees. All of them still serve.
      shown_by:
        holdfast_rows_disputed: [0, 1]
    - name: HoldfastComparisonsFail
      severity: warning
      expr: max by (namespace) (holdfast_comparisons_failed) > 2
      for: 0m
      summary: The last {{ $value }} comparisons of the voters' rows have failed.
      shown_by:
        holdfast_comparisons_failed: [1, 3]
    - name: HoldfastLeaderChangesOften
      severity: warning
      expr: min by (namespace) (increase(holdfast_leader_changes_total[15m])) > 5
      for: 5m
      summary: The leader has changed {{ $value | humanize }} times in 15 minutes.
      shown_by:
        holdfast_leader_changes_total: [0, 1]
    - name: HoldfastPeerSlow
      severity: warning
      expr: histogram_quantile(0.99, rate(holdfast_peer_round_trip_seconds_bucket[5m])) > 0.5
      for: 10m
      summary: "{{ $labels.member }} takes {{ $value | humanizeDuration }} to answer the leader."
      shown_by:
        holdfast_peer_round_trip_seconds_bucket{member="b",le="0.008"}: [100, 0]
        holdfast_peer_round_trip_seconds_bucket{member="b",le="1.024"}: [100, 100]
        holdfast_peer_round_trip_seconds_bucket{member="b",le="+Inf"}: [100, 100]

- title: Proposals and reads
  source: replica
  dashboard: replicas
  per_pod: true
  metrics:
    - name: proposals_pending
      help: Proposals made at this replica that have no answer yet
      panel: Pending proposals
    - name: proposals_failed_total
      help: Proposals made at this replica that were not applied, or whose fate is unknown
      panel: Failed proposals
    - name: proposal_duration_seconds
      help: From making a proposal at this replica until it is applied
      histogram: true
      panel: Time of a proposal
    - name: commands_applied_total
      help: Commands applied, whatever their outcome
      panel: Commands applied
    - name: commands_refused_total
      help: Commands that a rule of the ledger refused
      panel: Commands refused
    - name: apply_duration_seconds
      help: Applying one entry and writing its rows
      histogram: true
      panel: Time to apply an entry
    - name: read_indexes_failed_total
      help: Reads and health checks that got no read index in time
      panel: Failed read indexes
    - name: last_log_index
      help: The last log index
    - name: committed_index
      help: The last log index known to be committed
    - name: applied_index
      help: The last log index applied
    - name: revision
      help: The ledger's revision
  alerts:
    - name: HoldfastProposalsFail
      severity: warning
      expr: rate(holdfast_proposals_failed_total[5m]) > 0
      for: 10m
      summary: Proposals keep failing at {{ $labels.pod }}.
      shown_by:
        holdfast_proposals_failed_total: [0, 2]

- title: Disk and snapshots
  source: replica
  dashboard: replicas
  per_pod: true
  metrics:
    - name: log_sync_duration_seconds
      help: From appending entries until they are synced to disk
      histogram: true
      panel: Time to sync the log
    - name: log_bytes
      help: The size of the log on disk
      panel: Size of the log
    - name: ledger_bytes
      help: The size of the ledger and its history on disk
      panel: Size of the ledger
    - name: free_disk_bytes
      help: Free space where the data is
      panel: Free disk
    - name: disks_full
      help: Whether this replica leads and refuses commands because too few voters have room
    - name: snapshot_take_duration_seconds
      help: Taking a snapshot
      histogram: true
      panel: Time to take a snapshot
    - name: snapshot_send_duration_seconds
      help: Sending a snapshot, until its receiver has installed it
      histogram: true
      panel: Time to send a snapshot
    - name: snapshot_install_duration_seconds
      help: Installing the leader's snapshot
      histogram: true
    - name: snapshots_failed_total
      help: Snapshots that could not be taken
    - name: snapshot_index
      help: The last log index in the newest snapshot
    - name: purged_index
      help: The last log index that is purged
  alerts:
    - name: HoldfastDiskSlow
      severity: warning
      expr: histogram_quantile(0.99, rate(holdfast_log_sync_duration_seconds_bucket[5m])) > 0.25
      for: 10m
      summary: "{{ $labels.pod }} takes {{ $value | humanizeDuration }} to sync its log."
      shown_by:
        holdfast_log_sync_duration_seconds_bucket{le="0.008"}: [100, 0]
        holdfast_log_sync_duration_seconds_bucket{le="1.024"}: [100, 100]
        holdfast_log_sync_duration_seconds_bucket{le="+Inf"}: [100, 100]
    - name: HoldfastDiskNearlyFull
      severity: warning
      expr: holdfast_free_disk_bytes < 512 * 1024 * 1024
      for: 5m
      summary: "{{ $labels.pod }} has {{ $value | humanize1024 }}B of disk left."
      shown_by:
        holdfast_free_disk_bytes: [600000000, 500000000]
    - name: HoldfastDisksFull
      severity: critical
      expr: max by (namespace) (holdfast_disks_full) == 1
      for: 1m
      summary: Too few voters have room on disk, so nobody is given an address.
      shown_by:
        holdfast_disks_full: [0, 1]
    - name: HoldfastSnapshotsFail
      severity: warning
      expr: increase(holdfast_snapshots_failed_total[10m]) > 0
      for: 15m
      summary: "{{ $labels.pod }} cannot take a snapshot, so its log grows."
      shown_by:
        holdfast_snapshots_failed_total: [0, 1]

- title: Certificates
  source: tls
  dashboard: replicas
  per_pod: true
  metrics:
    - name: certificate_expiry_timestamp_seconds
      help: When the first certificate in use expires, in seconds since 1970
  alerts:
    - name: HoldfastCertificateExpires
      severity: warning
      expr: holdfast_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
      for: 15m
      summary: A certificate of {{ $labels.pod }} expires in {{ $value | humanizeDuration }}. It was not renewed.
      shown_by:
        holdfast_certificate_expiry_timestamp_seconds: [1300000, 1200000]

- title: The archive
  source: archive
  dashboard: replicas
  per_pod: true
  metrics:
    - name: archive_last_success_timestamp_seconds
      help: When this replica, as leader, last knew the archive to be up to date, or 0
    - name: archive_failures_total
      help: Attempts to bring the archive up to date that failed
      panel: Failures of the archive
  alerts:
    - name: HoldfastArchiveBehind
      severity: warning
      expr: time() - max by (namespace) (holdfast_archive_last_success_timestamp_seconds) > 300
      for: 10m
      summary: The archive is not brought up to date. A restore from it would lose what was decided since.
      shown_by:
        holdfast_archive_last_success_timestamp_seconds{pod="a"}: [6000, 1200]
        holdfast_archive_last_success_timestamp_seconds{pod="b"}: [0, 0]

- title: Pools
  source: replica
  dashboard: addresses
  per_pod: false
  metrics:
    - name: pool_size
      help: Usable addresses of a pool
      labels: {pool: []}
      panel: Size
    - name: pool_addresses
      help: Addresses of a pool; cooling ones are also free, and kept ones are also used
      labels: {pool: [], state: [used, kept, free, cooling]}
      panel: Addresses
    - name: pool_largest_free_run
      help: The longest run of free addresses in a pool
      labels: {pool: []}
      panel: Largest free run
    - name: waiting
      help: Objects that wait, of an Egress each address
      labels: {kind: [pool, reservation, egress]}
      panel: Waiting
    - name: waiting_longest_seconds
      help: For how long the first of them has waited, as far as the history goes back
      labels: {kind: [pool, reservation, egress]}
      panel: Longest wait
    - name: grants
      help: Addresses held
      panel: Addresses held
    - name: lost_pod_addresses
      help: Addresses with which Pods may still run that are gone
      panel: Addresses of lost Pods
    - name: attachments
      help: Interfaces of Pods that have addresses
      panel: Attachments
    - name: agents
      help: Nodes for which an agent is accepted
      panel: Agents
    - name: omitted_objects
      help: Pools and Nodes without series of their own, because only the 1,000 fullest of each have them
      labels: {kind: [pool, node]}
  alerts:
    - name: HoldfastPoolNearlyFull
      severity: info
      expr: >-
        max by (namespace, pool) (holdfast_pool_addresses{state="used"}) / max by (namespace, pool)
        (holdfast_pool_size) >= 0.9
      for: 15m
      summary: "{{ $value | humanizePercentage }} of {{ $labels.pool }} is used."
      shown_by:
        holdfast_pool_addresses{pool="p",state="used"}: [89, 90]
        holdfast_pool_size{pool="p"}: [100, 100]
    - name: HoldfastPoolFull
      severity: warning
      expr: max by (namespace, pool) (holdfast_pool_addresses{state="free"}) == 0
      for: 5m
      summary: "{{ $labels.pool }} has no free address."
      shown_by:
        holdfast_pool_addresses{pool="p",state="free"}: [1, 0]
        holdfast_pool_addresses{pool="p",state="kept"}: [0, 0]
    - name: HoldfastWaitingLong
      severity: warning
      expr: max by (namespace, kind) (holdfast_waiting_longest_seconds) > 600
      for: 5m
      summary: An object of the kind {{ $labels.kind }} has waited for {{ $value | humanizeDuration }}.
      shown_by:
        holdfast_waiting_longest_seconds{kind="reservation"}: [30, 900]

- title: Placement
  source: replica
  dashboard: addresses
  per_pod: false
  metrics:
    - name: node_egress_addresses
      help: Egress addresses on a Node
      labels: {node: []}
      panel: Egress addresses of each Node
    - name: node_egress_capacity
      help: Egress addresses that a Node may carry
      labels: {node: []}
      panel: Capacity of each Node
    - name: unplaced_egress_addresses
      help: Egress addresses that are granted and on no Node, by the last test that any Node gets to
      labels: {reason: [NoNode, NotReady, NoAgent, NotLinux, SelectorMismatch, Drained, Excluded, AtCapacity, NotChosen]}
      panel: Addresses on no Node
    - name: egress_moves_total
      help: Egress addresses that came to a Node, went to another, or lost theirs
      labels:
        reason: [Homeless, NodeNotReady, NoAgent, NodeGone, NodeMismatch, OverCapacity, NodeDrained, Pin, Rebalance,
          Recomputed, AddressGone, NodeExcluded]
      panel: Moves
  alerts:
    - name: HoldfastEgressWithoutNode
      severity: warning
      expr: max by (namespace, reason) (holdfast_unplaced_egress_addresses) > 0
      for: 5m
      summary: "{{ $value }} Egress addresses are on no Node ({{ $labels.reason }})."
      shown_by:
        holdfast_unplaced_egress_addresses{reason="AtCapacity"}: [0, 2]

- title: The bridge
  source: bridge
  dashboard: kubernetes
  per_pod: false
  metrics:
    - name: bridge_working
      help: Whether the bridge has compared all objects with the ledger and follows both
      panel: Working
    - name: bridge_watch_up
      help: Whether changes of a kind are seen
      labels: {kind: []}
      panel: Watches up
    - name: bridge_queue_depth
      help: Objects that are due for a reconcile in each lane, and Reservations that are due for a write
      labels: {queue: [placement, addresses, reservations]}
      panel: Queues
    - name: bridge_reconcile_duration_seconds
      help: One reconcile pass over all that was due, with its proposals
      histogram: true
      panel: Time of a reconcile
    - name: bridge_refused
      help: Objects that cannot be read or that the ledger refuses
      panel: Refused objects
    - name: bridge_unwritten
      help: Pools and Egresses that may need a write
      panel: Unwritten objects
    - name: bridge_behind_seconds
      help: For how long the first of the unwritten objects has needed a write
      panel: Lag of the mirror
    - name: bridge_held_back
      help: Objects whose status is held back by the budget in bytes
      panel: Objects held back
    - name: bridge_held_back_seconds
      help: For how long the first of those has been held back
    - name: bridge_failing
      help: Objects whose last write failed
      panel: Objects that cannot be written
    - name: bridge_status_writes_total
      help: Writes of the status of a pool or an Egress
      panel: Writes of status
    - name: bridge_status_bytes_total
      help: Bytes in the writes of status
      panel: Bytes of status
    - name: bridge_status_write_duration_seconds
      help: One write of a status that the API server accepted
      histogram: true
      panel: Time of a write
    - name: bridge_spec_writes_total
      help: Writes of addresses into the spec of an Egress
    - name: bridge_budget_used_ratio
      help: The share of a budget of writes that is in use; above 1, writes wait for it
      labels: {budget: [spec, status, bytes, pods]}
      panel: Budgets in use
    - name: bridge_conflicts_total
      help: Writes that were refused because the object had changed meanwhile
      panel: Conflicts
    - name: bridge_repairs_total
      help: Changes by other writers that were overwritten
      panel: Repairs
    - name: bridge_contested
      help: Objects that another writer keeps changing
    - name: bridge_events_total
      help: Events written
    - name: bridge_events_dropped_total
      help: Events given up for want of budget
      panel: Events dropped
  alerts:
    - name: HoldfastBridgeNotWorking
      severity: critical
      expr: max by (namespace) (holdfast_bridge_working) == 0
      for: 10m
      summary: No replica follows the Kubernetes API.
      shown_by:
        holdfast_bridge_working{pod="a"}: [1, 0]
        holdfast_bridge_working{pod="b"}: [0, 0]
    - name: HoldfastWatchDown
      severity: warning
      expr: max by (namespace, kind) (holdfast_bridge_watch_up) == 0
      for: 5m
      summary: Changes of the kind {{ $labels.kind }} are not seen.
      shown_by:
        holdfast_bridge_watch_up{kind="Pod"}: [1, 0]
    - name: HoldfastStatusBehind
      severity: warning
      expr: holdfast_bridge_behind_seconds > 300
      for: 5m
      summary: What is decided has not been written to the Kubernetes API for {{ $value | humanizeDuration }}.
      shown_by:
        holdfast_bridge_behind_seconds: [20, 400]
    - name: HoldfastObjectsContested
      severity: warning
      expr: max by (namespace) (holdfast_bridge_contested) > 0
      for: 10m
      summary: Another writer keeps changing {{ $value }} objects.
      shown_by:
        holdfast_bridge_contested: [0, 1]

- title: Addresses of Pods
  source: agent
  dashboard: nodes
  per_pod: true
  metrics:
    - name: agent_session
      help: Whether the group accepted the last heartbeat
      panel: Has a session
    - name: agent_attachments
      help: Attachments in the journal
      panel: Attachments
    - name: agent_unrecorded_attachments
      help: Attachments that the group does not have
      panel: Unrecorded attachments
    - name: agent_refused_attachments
      help: Attachments that exist and that the group refuses
    - name: agent_spooled_ends
      help: Ends of attachments that the group has not been told
      panel: Untold ends
    - name: agent_adds_in_progress
      help: ADDs that are not answered yet
    - name: agent_adds_total
      help: ADDs, by who answered them or how else they ended
      labels: {result: [group, journal, failed, abandoned]}
      panel: ADDs
    - name: agent_add_duration_seconds
      help: How long ADDs took
      histogram: true
      panel: Time of an ADD
  alerts:
    - name: HoldfastAgentDown
      severity: warning
      expr: up{job="holdfast-agent"} == 0
      for: 5m
      summary: "{{ $labels.pod }} does not answer, so new Pods on its Node get no address."
      shown_by:
        up{job="holdfast-agent"}: [1, 0]
    - name: HoldfastAgentWithoutSession
      severity: warning
      expr: holdfast_agent_session == 0
      for: 5m
      summary: The group does not accept {{ $labels.pod }}, so new Pods on its Node get no address.
      shown_by:
        holdfast_agent_session: [1, 0]
    - name: HoldfastAddsFail
      severity: warning
      expr: rate(holdfast_agent_adds_total{result="failed"}[10m]) > 0
      for: 15m
      summary: Pods on the Node of {{ $labels.pod }} keep failing to get addresses.
      shown_by:
        holdfast_agent_adds_total{result="failed"}: [0, 1]
        holdfast_agent_adds_total{result="group"}: [5, 5]
    - name: HoldfastAttachmentsRefused
      severity: critical
      expr: holdfast_agent_refused_attachments > 0
      for: 5m
      summary: Pods on the Node of {{ $labels.pod }} run with addresses that others may get.
      shown_by:
        holdfast_agent_refused_attachments: [0, 1]

- title: The Egress gateway
  source: gateway
  dashboard: nodes
  per_pod: false
  metrics:
    - name: gateway_sessions
      help: Sessions of agents
      labels: {state: [active, withdrawn, restarting, vanished]}
      panel: Sessions
    - name: gateway_addresses
      help: Egress addresses, by whether a Node really carries them
      labels: {state: [realised, unplaced, pending, blocked]}
      panel: Egress addresses
    - name: gateway_renewals_total
      help: Leases that this replica has renewed
      panel: Renewals
    - name: gateway_move_duration_seconds
      help: How long a Node took to give up an address, or to take it
      histogram: true
      labels: {step: [release, take]}
      panel: Time of a move
  alerts:
    - name: HoldfastEgressBlocked
      severity: critical
      expr: max by (namespace) (holdfast_gateway_addresses{state="blocked"}) > 0
      for: 5m
      summary: "{{ $value }} Egress addresses carry no traffic until somebody acts."
      shown_by:
        holdfast_gateway_addresses{state="blocked"}: [0, 1]
        holdfast_gateway_addresses{state="realised"}: [3, 2]
    - name: HoldfastEgressPending
      severity: warning
      expr: max by (namespace) (holdfast_gateway_addresses{state="pending"}) > 0
      for: 5m
      summary: "{{ $value }} Egress addresses are placed, and their Nodes have not taken them."
      shown_by:
        holdfast_gateway_addresses{state="pending"}: [0, 1]
    - name: HoldfastAgentsVanished
      severity: critical
      expr: max by (namespace) (holdfast_gateway_sessions{state="vanished"}) > 0
      for: 1m
      summary: "{{ $value }} agents were lost at once, so their Egress addresses are not moved."
      shown_by:
        holdfast_gateway_sessions{state="vanished"}: [0, 2]

- title: Egress traffic
  source: gateway-agent
  dashboard: nodes
  per_pod: true
  metrics:
    - name: agent_lease_left_seconds
      help: For how long this Node may still use its Egress addresses
      panel: Lease left
    - name: agent_lease_renewals_total
      help: Renewals of the lease
    - name: agent_lease_extensions_total
      help: Renewals of the lease without a leader
      panel: Renewals without a leader
    - name: agent_lease_lapses_total
      help: Leases that ran out while addresses were carried
      panel: Lapses of the lease
    - name: agent_egress_addresses
      help: Egress addresses that this Node carries
      panel: Addresses carried
    - name: agent_egress_packets_total
      help: Packets that have left from an Egress address
      labels: {egress: [], address: []}
      panel: Packets
    - name: agent_egress_bytes_total
      help: Bytes that have left from an Egress address
      labels: {egress: [], address: []}
      panel: Bytes
    - name: agent_egress_dropped_packets_total
      help: Packets that were dropped so that they do not leave with a wrong address
      labels: {reason: [unplaced, unknown, stray]}
      panel: Dropped packets
    - name: agent_egress_unknown_pod_packets_total
      help: Packets that left the cluster while their Pod was unknown, so that no Egress applied to them
      panel: Packets of unknown Pods
    - name: agent_egress_repairs_total
      help: Repairs of what another program had changed in the kernel
      labels: {what: [addresses, fence, routes, tables]}
      panel: Repairs
    - name: agent_egress_step_duration_seconds
      help: One change of the kernel's state
      histogram: true
      labels: {step: [routes, tables, conntrack, addresses]}
      panel: Time of a change in the kernel
    - name: agent_conntrack_entries
      help: Connections that this Node tracks
      panel: Tracked connections
    - name: agent_conntrack_entries_limit
      help: The most connections that this Node can track
    - name: agent_snat_failures_total
      help: Connections that could not be translated
      panel: Failed translations
  alerts:
    - name: HoldfastLeaseLapses
      severity: warning
      expr: increase(holdfast_agent_lease_lapses_total[15m]) > 2.5
      for: 0m
      summary: The lease of {{ $labels.pod }} keeps running out, which interrupts its Egress traffic.
      shown_by:
        holdfast_agent_lease_lapses_total: [0, 1]
    - name: HoldfastConntrackNearlyFull
      severity: warning
      expr: holdfast_agent_conntrack_entries / (holdfast_agent_conntrack_entries_limit > 0) > 0.9
      for: 5m
      summary: The Node of {{ $labels.pod }} uses {{ $value | humanizePercentage }} of its table of connections.
      shown_by:
        holdfast_agent_conntrack_entries: [800, 950]
        holdfast_agent_conntrack_entries_limit: [1000, 1000]
    - name: HoldfastSnatFails
      severity: warning
      expr: rate(holdfast_agent_snat_failures_total[5m]) > 0.1
      for: 10m
      summary: New connections fail on the Node of {{ $labels.pod }}, which may have run out of ports.
      shown_by:
        holdfast_agent_snat_failures_total: [1, 60]
