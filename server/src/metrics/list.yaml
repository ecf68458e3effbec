# All metrics and alerts. Replicas read the HELP text of their metrics from this file.
# It is the source of docs/reference/metrics.md, deploy/grafana and deploy/options/prometheus/alerts.yaml:
#
#     cargo xtask generate
#
# Names omit the prefix `holdfast_`. A name that ends in `_total` is a counter. Others are gauges, or `histogram`s.
# `labels` lists the values of each label; an empty list allows any value. `panel` is the title of a dashboard panel.
# An alert's `remedy` is the first thing to do, and becomes its `description` annotation.
# `shown_by` is the input of the alert's promtool test: a healthy and an unhealthy value for each series.
# For a counter these are increases per minute. `null` means that the series is absent.
# Every alert needs a section in docs/operations/runbooks.md, in the same order.

- title: Raft cluster
  source: replica
  dashboard: replicas
  per_pod: true
  metrics:
    - name: has_leader
      help: 1 if this replica is the leader or has heard from one within the election timeout
      panel: Has leader
    - name: leader
      help: 1 if this replica is the leader
      panel: Is leader
    - name: leader_changes_total
      help: Leader changes seen by this replica
      panel: Leader changes
    - name: replica_unfit
      help: 1 if this replica is unfit to lead, with the reason and the operation that is stuck or slow
      labels: {reason: [], operation: []}
      panel: Unfit replicas
    - name: leader_resignations_total
      help: Times that this replica gave up leadership because it was unfit
    - name: member
      help: 1 if this replica is a member of the Raft cluster
    - name: voters
      help: Number of voting members
    - name: member_diverged
      help: 1 if the member's ledger has diverged from the majority
      labels: {member: []}
      panel: Diverged members
    - name: ledger_broken
      help: 1 if this replica's ledger failed its last periodic invariant check
    - name: rows_disputed
      help: 1 if this replica is the leader and found that the members' ledgers differ, with no majority in agreement
    - name: comparisons_failed
      help: Consecutive consistency checks by this leader that failed or missed a voter
    - name: member_lag_entries
      help: Log entries by which a member is behind the leader (reported by the leader only)
      labels: {member: []}
      panel: Replication lag (entries)
    - name: peer_round_trip_seconds
      help: Round-trip time of the leader's appends and heartbeats to a member
      histogram: true
      labels: {member: []}
      panel: Peer round-trip time
    - name: staleness_seconds
      help: Maximum age of the data that a stale read from this replica returns
      panel: Read staleness
    - name: clock_skew_seconds
      help: Offset of this replica's clock from the ledger's clock (positive if ahead)
      panel: Clock skew
    - name: term
      help: Current Raft term
    - name: rules
      help: Cluster version in effect
    - name: rules_known
      help: Highest cluster version that this replica's binary supports
  alerts:
    - name: HoldfastDown
      severity: critical
      expr: absent(holdfast_member)
      for: 5m
      summary: Prometheus cannot scrape any Holdfast replica.
      remedy: >-
        Run `kubectl holdfast status`. If it responds, check the scrape configuration and the NetworkPolicy for port
        7680. If not, check the replica Pods.
      shown_by:
        holdfast_member: [1, null]
    - name: HoldfastNoLeader
      severity: critical
      expr: sum by (namespace) (holdfast_leader) == 0
      for: 1m
      summary: The Raft cluster has no leader, so no IPs can be allocated or moved.
      remedy: >-
        Find the replicas that are down with `kubectl -n {{ $labels.namespace }} get pods -o wide`, and read their logs.
        If all are running, check port 7601 between them and their certificates.
      shown_by:
        holdfast_leader{pod="a"}: [1, 0]
        holdfast_leader{pod="b"}: [0, 0]
    - name: HoldfastReplicaMissing
      severity: warning
      expr: max by (namespace) (holdfast_voters) - count by (namespace) (holdfast_voters) > 0
      for: 5m
      summary: "{{ $value }} voting replica(s) cannot be scraped. Another failure may lose quorum."
      remedy: >-
        Find the replica with `kubectl holdfast status`, and check its Pod. Do not drain the Node of another replica
        until it is back.
      shown_by:
        holdfast_voters{pod="a"}: [3, 3]
        holdfast_voters{pod="b"}: [3, 3]
        holdfast_voters{pod="c"}: [3, null]
    - name: HoldfastReplicaBehind
      severity: warning
      expr: holdfast_staleness_seconds > 30 or holdfast_member == 0
      for: 5m
      summary: "{{ $labels.pod }} is not replicating from the leader. Another failure may lose quorum."
      remedy: >-
        Read its warning in `kubectl holdfast status`. If its LAG is shrinking, wait. If it has lost its data, run
        `kubectl holdfast member replace {{ $labels.pod }}`.
      shown_by:
        holdfast_staleness_seconds: [0.2, 90]
        holdfast_member: [1, 1]
    - name: HoldfastReplicaDiverged
      severity: critical
      expr: max by (namespace, member) (holdfast_member_diverged) == 1
      for: 0m
      summary: The ledger of {{ $labels.member }} has diverged from the majority, and the replica has stopped.
      remedy: >-
        Keep a copy of its data directory, verify the others with `kubectl holdfast check`, and replace the member.
      shown_by:
        holdfast_member_diverged{pod="a",member="c"}: [0, 1]
        holdfast_member_diverged{pod="b",member="c"}: [0, 0]
    - name: HoldfastReplicaUnfit
      severity: warning
      expr: max by (namespace, pod) (holdfast_replica_unfit) == 1
      for: 5m
      summary: "{{ $labels.pod }} is unfit to lead."
      remedy: Run `kubectl holdfast status` for the reason, and repair that replica's disk or network.
      shown_by:
        holdfast_replica_unfit{pod="a"}: [0, 1]
    - name: HoldfastLedgerBroken
      severity: critical
      expr: holdfast_ledger_broken == 1
      for: 0m
      summary: The ledger of {{ $labels.pod }} failed its invariant check. The replica is still serving.
      remedy: Run `kubectl holdfast check` and save a snapshot. If only this replica fails, replace it.
      shown_by:
        holdfast_ledger_broken: [0, 1]
    - name: HoldfastRowsDisputed
      severity: critical
      expr: max by (namespace) (holdfast_rows_disputed) == 1
      for: 0m
      summary: The replicas' ledgers differ and no majority agrees. All replicas are still serving.
      remedy: Start any voters that are down, and run `kubectl holdfast check`.
      shown_by:
        holdfast_rows_disputed: [0, 1]
    - name: HoldfastComparisonsFail
      severity: warning
      expr: max by (namespace) (holdfast_comparisons_failed) > 2
      for: 0m
      summary: The last {{ $value }} consistency checks between the replicas failed.
      remedy: >-
        Read the reason in the leader's log. Start any voter that is down or free its disk, and run `kubectl holdfast
        check`.
      shown_by:
        holdfast_comparisons_failed: [1, 3]
    - name: HoldfastLeaderChangesOften
      severity: warning
      expr: min by (namespace) (increase(holdfast_leader_changes_total[15m])) > 5
      for: 5m
      summary: The leader changed {{ $value | humanize }} times in 15 minutes.
      remedy: Check the replicas for restarts, CPU throttling, slow fsync and peer latency.
      shown_by:
        holdfast_leader_changes_total: [0, 1]
    - name: HoldfastPeerSlow
      severity: warning
      expr: histogram_quantile(0.99, rate(holdfast_peer_round_trip_seconds_bucket[5m])) > 0.5
      for: 10m
      summary: The p99 round-trip time from the leader to {{ $labels.member }} is {{ $value | humanizeDuration }}.
      remedy: Check that member's fsync latency, then latency and packet loss between the two Nodes.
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
      help: Proposals submitted at this replica that are waiting for a result
      panel: Pending proposals
    - name: proposals_failed_total
      help: Proposals submitted at this replica that were not applied or whose outcome is unknown
      panel: Failed proposals
    - name: proposal_duration_seconds
      help: Latency of a proposal, from submission at this replica until it is applied
      histogram: true
      panel: Proposal latency
    - name: commands_applied_total
      help: Commands applied to the ledger, including rejected ones
      panel: Applied commands
    - name: commands_refused_total
      help: Commands that the ledger rejected
      panel: Rejected commands
    - name: apply_duration_seconds
      help: Time to apply one log entry and write its rows
      histogram: true
      panel: Apply latency
    - name: read_indexes_failed_total
      help: Linearizable reads and health checks that got no read index in time
      panel: Failed linearizable reads
    - name: last_log_index
      help: Index of the last entry in the Raft log
    - name: committed_index
      help: Highest log index known to be committed
    - name: applied_index
      help: Highest log index applied to the ledger
    - name: revision
      help: Current ledger revision
  alerts:
    - name: HoldfastProposalsFail
      severity: warning
      expr: rate(holdfast_proposals_failed_total[5m]) > 0
      for: 10m
      summary: Raft proposals keep failing on {{ $labels.pod }}.
      remedy: Run `kubectl holdfast status`, and check for a missing leader or full disks.
      shown_by:
        holdfast_proposals_failed_total: [0, 2]

- title: Disk and snapshots
  source: replica
  dashboard: replicas
  per_pod: true
  metrics:
    - name: log_sync_duration_seconds
      help: Latency of the Raft log (WAL), from append until fsync completes
      histogram: true
      panel: Log fsync latency
    - name: log_bytes
      help: Size of the Raft log on disk
      panel: Log size
    - name: ledger_bytes
      help: Size of the ledger and its history on disk
      panel: Ledger size
    - name: compactions_failed_total
      help: Compactions of the ledger store that failed, or were skipped for lack of disk space
    - name: file_checks_skipped_total
      help: Checks of the ledger's files that were skipped for lack of disk space
    - name: free_disk_bytes
      help: Free space on the file system of the data directory
      panel: Free disk space
    - name: disks_full
      help: 1 if this replica is the leader and rejects writes because too few voters have free disk space
    - name: snapshot_take_duration_seconds
      help: Time to take a snapshot
      histogram: true
      panel: Snapshot duration
    - name: snapshot_send_duration_seconds
      help: Time to send a snapshot to a member, including its installation there
      histogram: true
      panel: Snapshot transfer duration
    - name: snapshot_install_duration_seconds
      help: Time to install a snapshot received from the leader
      histogram: true
    - name: snapshots_failed_total
      help: Failed attempts to take a snapshot
    - name: snapshot_index
      help: Last log index included in the latest snapshot
    - name: purged_index
      help: Highest log index removed by compaction
  alerts:
    - name: HoldfastDiskSlow
      severity: warning
      expr: histogram_quantile(0.99, rate(holdfast_log_sync_duration_seconds_bucket[5m])) > 0.25
      for: 10m
      summary: The p99 fsync latency of {{ $labels.pod }} is {{ $value | humanizeDuration }}.
      remedy: >-
        If it is the leader, run `kubectl holdfast leader transfer`. Then check the volume for competing I/O or an IOPS
        limit.
      shown_by:
        holdfast_log_sync_duration_seconds_bucket{le="0.008"}: [100, 0]
        holdfast_log_sync_duration_seconds_bucket{le="1.024"}: [100, 100]
        holdfast_log_sync_duration_seconds_bucket{le="+Inf"}: [100, 100]
    - name: HoldfastDiskNearlyFull
      severity: warning
      expr: holdfast_free_disk_bytes < 512 * 1024 * 1024
      for: 5m
      summary: "{{ $labels.pod }} has {{ $value | humanize1024 }}B of disk space left."
      remedy: Expand the volume. Never delete files from the Raft log.
      shown_by:
        holdfast_free_disk_bytes: [600000000, 500000000]
    - name: HoldfastDisksFull
      severity: critical
      expr: max by (namespace) (holdfast_disks_full) == 1
      for: 1m
      summary: Too few voters have free disk space, so no IPs can be allocated.
      remedy: Find the full volumes with `kubectl holdfast status`, and expand them. Writes resume automatically.
      shown_by:
        holdfast_disks_full: [0, 1]
    - name: HoldfastSnapshotsFail
      severity: warning
      expr: increase(holdfast_snapshots_failed_total[10m]) > 0
      for: 15m
      summary: "{{ $labels.pod }} cannot take snapshots, so its Raft log keeps growing."
      remedy: >-
        Read the error in `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }}`. Free disk space, or replace the
        member if its disk is failing.
      shown_by:
        holdfast_snapshots_failed_total: [0, 1]

- title: Certificates
  source: tls
  dashboard: replicas
  per_pod: true
  metrics:
    - name: certificate_expiry_timestamp_seconds
      help: Earliest expiry of the certificates in use, as a Unix timestamp
  alerts:
    - name: HoldfastCertificateExpires
      severity: warning
      expr: holdfast_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
      for: 15m
      summary: A certificate of {{ $labels.pod }} expires in {{ $value | humanizeDuration }} and has not been renewed.
      remedy: Check the last Jobs of the CronJob holdfast-certs, or cert-manager's Certificates.
      shown_by:
        holdfast_certificate_expiry_timestamp_seconds: [1300000, 1200000]

- title: Backup archive
  source: archive
  dashboard: replicas
  per_pod: true
  metrics:
    - name: archive_last_success_timestamp_seconds
      help: Unix timestamp at which this replica, as leader, last found the archive up to date, or 0
    - name: archive_failures_total
      help: Failed attempts to update the backup archive
      panel: Archive failures
  alerts:
    - name: HoldfastArchiveBehind
      severity: warning
      expr: time() - max by (namespace) (holdfast_archive_last_success_timestamp_seconds) > 300
      for: 10m
      summary: The backup archive is out of date. A restore from it would lose recent changes.
      remedy: >-
        Read the error in the leader's log, and check the bucket and its credentials. Until it is fixed, back up with
        `kubectl holdfast snapshot save FILE`.
      shown_by:
        holdfast_archive_last_success_timestamp_seconds{pod="a"}: [6000, 1200]
        holdfast_archive_last_success_timestamp_seconds{pod="b"}: [0, 0]

- title: IP pools
  source: replica
  dashboard: addresses
  per_pod: false
  metrics:
    - name: pool_size
      help: Usable IPs in the pool
      labels: {pool: []}
      panel: Pool size
    - name: pool_addresses
      help: IPs in the pool by state (kept and cooling are set aside, and part of used and free respectively)
      labels: {pool: [], state: [used, kept, free, cooling]}
      panel: IPs by state
    - name: pool_largest_free_run
      help: Size of the largest contiguous block of free IPs in the pool
      labels: {pool: []}
      panel: Largest free block
    - name: waiting
      help: Pending pools, reservations and egress IPs
      labels: {kind: [pool, reservation, egress]}
      panel: Pending objects
    - name: waiting_longest_seconds
      help: Age of the oldest pending object, limited by the history's retention
      labels: {kind: [pool, reservation, egress]}
      panel: Oldest pending object
    - name: grants
      help: Allocated IPs
      panel: Allocated IPs
    - name: lost_pod_addresses
      help: IPs that deleted Pods may still be using
      panel: IPs of lost Pods
    - name: set_aside_addresses
      help: IPs that are set aside for absent owners and refused to all others
      panel: IPs set aside
    - name: attachments
      help: CNI attachments (Pod interfaces with IPs) recorded in the ledger
      panel: CNI attachments
    - name: agents
      help: Nodes with a registered agent
      panel: Registered agents
    - name: history_trimmed_total
      help: History records dropped because of the setting history-rows, before they reached history-age
      panel: History trimmed early
    - name: omitted_objects
      help: Pools and Nodes that have no series because of the cardinality limit (the 1,000 fullest of each)
      labels: {kind: [pool, node]}
  alerts:
    - name: HoldfastPoolNearlyFull
      severity: info
      expr: >-
        max by (namespace, pool) (holdfast_pool_addresses{state="used"}) / max by (namespace, pool)
        (holdfast_pool_size) >= 0.9
      for: 15m
      summary: Pool {{ $labels.pool }} is {{ $value | humanizePercentage }} full.
      remedy: Add a range to the pool's spec.ipRanges.
      shown_by:
        holdfast_pool_addresses{pool="p",state="used"}: [89, 90]
        holdfast_pool_size{pool="p"}: [100, 100]
    - name: HoldfastPoolFull
      severity: warning
      expr: max by (namespace, pool) (holdfast_pool_addresses{state="free"}) == 0
      for: 5m
      summary: Pool {{ $labels.pool }} is exhausted.
      remedy: Add a range to the pool's spec.ipRanges. Pending requests then get their IPs automatically.
      shown_by:
        holdfast_pool_addresses{pool="p",state="free"}: [1, 0]
        holdfast_pool_addresses{pool="p",state="kept"}: [0, 0]
    - name: HoldfastWaitingLong
      severity: warning
      expr: max by (namespace, kind) (holdfast_waiting_longest_seconds) > 600
      for: 5m
      summary: An object of kind {{ $labels.kind }} has been pending for {{ $value | humanizeDuration }}.
      remedy: >-
        Find it with `kubectl holdfast {{ $labels.kind }} list`, and run `kubectl holdfast explain NAME` for the reason.
      shown_by:
        holdfast_waiting_longest_seconds{kind="reservation"}: [30, 900]
    - name: HoldfastHistoryTrimmed
      severity: warning
      expr: max by (namespace) (increase(holdfast_history_trimmed_total[15m])) > 0
      for: 5m
      summary: The history is full, and drops records before their age.
      remedy: >-
        `kubectl holdfast history IP` names the Namespace or Node that loses records. Stop its churn, or raise
        --history-rows with `kubectl holdfast settings set`.
      shown_by:
        holdfast_history_trimmed_total: [0, 1]

- title: Egress IP assignment
  source: replica
  dashboard: addresses
  per_pod: false
  metrics:
    - name: node_egress_addresses
      help: Egress IPs assigned to the Node
      labels: {node: []}
      panel: Egress IPs per Node
    - name: node_egress_capacity
      help: Maximum number of egress IPs that the Node may host
      labels: {node: []}
      panel: Egress IP capacity per Node
    - name: unplaced_egress_addresses
      help: Allocated egress IPs without a Node, by the filter that rejected the last Node that their pool selects
      labels: {reason: [NoNode, NotReady, NoAgent, NotLinux, SelectorMismatch, Drained, Excluded, AtCapacity, NotChosen]}
      panel: Unassigned egress IPs
    - name: egress_moves_total
      help: Assignments, moves and unassignments of egress IPs
      labels:
        reason: [Homeless, NodeNotReady, NoAgent, NodeGone, NodeMismatch, OverCapacity, NodeDrained, Pin, Rebalance,
          Recomputed, AddressGone, NodeExcluded]
      panel: Egress IP moves
  alerts:
    - name: HoldfastEgressWithoutNode
      severity: warning
      expr: max by (namespace, reason) (holdfast_unplaced_egress_addresses) > 0
      for: 5m
      summary: "{{ $value }} egress IP(s) have no eligible Node ({{ $labels.reason }})."
      remedy: >-
        Find them with `kubectl holdfast egress list`. `kubectl holdfast explain IP` shows why each Node was rejected.
      shown_by:
        holdfast_unplaced_egress_addresses{reason="AtCapacity"}: [0, 2]

- title: Kubernetes bridge
  source: bridge
  dashboard: kubernetes
  per_pod: false
  metrics:
    - name: bridge_working
      help: 1 if the Kubernetes bridge has finished its initial sync and is reconciling
      panel: Bridge synced
    - name: bridge_watch_up
      help: 1 if the watch on this kind is established
      labels: {kind: []}
      panel: Watches up
    - name: bridge_queue_depth
      help: Objects in each work queue
      labels: {queue: [placement, addresses, reservations]}
      panel: Work queue depth
    - name: bridge_reconcile_duration_seconds
      help: Duration of one reconcile pass over all queued objects, including its proposals
      histogram: true
      panel: Reconcile duration
    - name: bridge_refused
      help: Objects that are invalid or that the ledger rejected
      panel: Rejected objects
    - name: bridge_unwritten
      help: Pools and Egresses with a pending update to the API server
      panel: Pending updates
    - name: bridge_behind_seconds
      help: Age of the oldest pending update to the API server
      panel: Status update lag
    - name: bridge_held_back
      help: Objects whose status update is delayed by the rate limit (--status-rate)
      panel: Rate-limited objects
    - name: bridge_held_back_seconds
      help: Age of the oldest rate-limited status update
    - name: bridge_failing
      help: Objects whose last update failed
      panel: Objects with failed updates
    - name: bridge_status_writes_total
      help: Status updates of pools and Egresses
      panel: Status updates
    - name: bridge_status_bytes_total
      help: Bytes sent in status updates
      panel: Status update throughput
    - name: bridge_status_write_duration_seconds
      help: Latency of successful status updates
      histogram: true
      panel: Status update latency
    - name: bridge_spec_writes_total
      help: Updates of the IPs in an Egress spec
    - name: bridge_budget_used_ratio
      help: Utilization of each write rate limit (above 1, writes are delayed)
      labels: {budget: [spec, status, bytes, pods]}
      panel: Rate limit utilization
    - name: bridge_conflicts_total
      help: Updates rejected with a resourceVersion conflict
      panel: Update conflicts
    - name: bridge_renumbered_total
      help: Times that an owner got other IPs than it had
      panel: Renumbered owners
    - name: bridge_repairs_total
      help: Changes by other clients that the bridge reverted
      panel: Reverted changes
    - name: bridge_contested
      help: Objects that another client keeps overwriting
    - name: bridge_duplicate_addresses
      help: IPs that several running Pods show
    - name: bridge_floating_ip_faults
      help: >-
        Floating IPs of running Pods that have not worked for a minute, without the causes that a tenant controls
      panel: Floating IP faults
    - name: bridge_events_total
      help: Kubernetes Events emitted
    - name: bridge_events_dropped_total
      help: Kubernetes Events dropped by the rate limit or because they could not be created
      panel: Dropped Events
  alerts:
    - name: HoldfastBridgeNotWorking
      severity: critical
      expr: max by (namespace) (holdfast_bridge_working) == 0
      for: 10m
      summary: No replica is reconciling Kubernetes objects.
      remedy: Read the Kubernetes bridge's phase and last error in `kubectl holdfast status`.
      shown_by:
        holdfast_bridge_working{pod="a"}: [1, 0]
        holdfast_bridge_working{pod="b"}: [0, 0]
    - name: HoldfastWatchDown
      severity: warning
      expr: max by (namespace, kind) (holdfast_bridge_watch_up) == 0
      for: 5m
      summary: The watch on {{ $labels.kind }} objects is down.
      remedy: >-
        Read the error in `kubectl holdfast status`. Check connectivity to the API server, and that kind's CRD and RBAC
        permissions.
      shown_by:
        holdfast_bridge_watch_up{kind="Pod"}: [1, 0]
    - name: HoldfastStatusBehind
      severity: warning
      expr: holdfast_bridge_behind_seconds > 300
      for: 5m
      summary: Updates to the Kubernetes API are {{ $value | humanizeDuration }} behind.
      remedy: Check `kubectl holdfast status` for updates that the API server rejects or that are rate-limited.
      shown_by:
        holdfast_bridge_behind_seconds: [20, 400]
    - name: HoldfastObjectsContested
      severity: warning
      expr: max by (namespace) (holdfast_bridge_contested) > 0
      for: 10m
      summary: Another client keeps overwriting {{ $value }} object(s) that Holdfast manages.
      remedy: >-
        Find the objects and the client in `kubectl holdfast status`, and stop that client from writing those fields.
      shown_by:
        holdfast_bridge_contested: [0, 1]
    - name: HoldfastDuplicatePodIP
      severity: critical
      expr: max by (namespace) (holdfast_bridge_duplicate_addresses) > 0
      for: 1m
      summary: "{{ $value }} IP(s) are used by several running Pods."
      remedy: Find the Pods by their DuplicateAddress Events, and delete all but one.
      shown_by:
        holdfast_bridge_duplicate_addresses: [0, 1]
    - name: HoldfastFloatingIPDown
      severity: critical
      # A new leader counts nothing for its first minute, which must not end the alert.
      expr: max by (namespace) (max_over_time(holdfast_bridge_floating_ip_faults[2m])) > 0
      for: 3m
      summary: "{{ $value }} floating IP(s) of running Pods do not work."
      remedy: >-
        Run `holdfast floating list --kubernetes`, and read the reason of each IP that is NotHosted. If the Node is
        dead, delete its Pod by force, so that the IP can move. Otherwise look for a missing or withdrawn agent, another
        host with that IP, a CNI that bypasses the gateway, or a pool that was deleted or closed.
      shown_by:
        holdfast_bridge_floating_ip_faults: [0, 1]

- title: CNI IPAM
  source: agent
  dashboard: nodes
  per_pod: true
  metrics:
    - name: agent_session
      help: 1 if the controller accepted the agent's last heartbeat
      panel: Connected to controller
    - name: agent_attachments
      help: CNI attachments in the agent's journal
      panel: CNI attachments
    - name: agent_unrecorded_attachments
      help: CNI attachments that the controller has not recorded
      panel: Unrecorded attachments
    - name: agent_refused_attachments
      help: CNI attachments that exist on the Node but that the controller rejects
    - name: agent_spooled_ends
      help: Ended attachments (CNI DEL) not yet reported to the controller
      panel: Queued CNI DELs
    - name: agent_adds_in_progress
      help: CNI ADD requests in flight
    - name: agent_adds_total
      help: CNI ADD requests by result (group means served by the controller, journal means served locally)
      labels: {result: [group, journal, failed, abandoned]}
      panel: CNI ADD requests
    - name: agent_add_duration_seconds
      help: Latency of CNI ADD requests
      histogram: true
      panel: CNI ADD latency
  alerts:
    - name: HoldfastAgentDown
      severity: warning
      expr: up{job="holdfast-agent"} == 0
      for: 5m
      summary: Agent {{ $labels.pod }} is down, so new Pods on its Node get no IP, and its floating IPs stop.
      remedy: >-
        Check that its Node is up, and read `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }} --previous`.
      shown_by:
        up{job="holdfast-agent"}: [1, 0]
    - name: HoldfastAgentWithoutSession
      severity: warning
      expr: holdfast_agent_session == 0
      for: 5m
      summary: Agent {{ $labels.pod }} has no session with the controller, so new Pods on its Node get no IP.
      remedy: >-
        Read the reason in `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }}`. If all agents are affected,
        check the controller.
      shown_by:
        holdfast_agent_session: [1, 0]
    - name: HoldfastAddsFail
      severity: warning
      expr: rate(holdfast_agent_adds_total{result="failed"}[10m]) > 0
      for: 15m
      summary: CNI ADD keeps failing on the Node of {{ $labels.pod }}.
      remedy: >-
        Read the reason in the affected Pods' Events or in `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }}`.
      shown_by:
        holdfast_agent_adds_total{result="failed"}: [0, 1]
        holdfast_agent_adds_total{result="group"}: [5, 5]
    - name: HoldfastAttachmentsRefused
      severity: critical
      expr: holdfast_agent_refused_attachments > 0
      for: 5m
      summary: Pods on the Node of {{ $labels.pod }} use IPs that are not allocated to them, which risks duplicate IPs.
      remedy: Find the Pods in `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }}`, and delete them.
      shown_by:
        holdfast_agent_refused_attachments: [0, 1]

- title: Egress gateway
  source: gateway
  dashboard: nodes
  per_pod: false
  metrics:
    - name: gateway_sessions
      help: Agent sessions by state
      labels: {state: [active, withdrawn, restarting, vanished]}
      panel: Agent sessions
    - name: gateway_addresses
      help: Egress IPs by state (realised means hosted, and unplaced means unassigned)
      labels: {state: [realised, unplaced, pending, blocked]}
      panel: Egress IPs by state
    - name: gateway_floating_ips
      help: Floating IPs of scheduled Pods by state (blocked includes Pods without a sandbox)
      labels: {state: [realised, pending, blocked]}
      panel: Floating IPs by state
    - name: gateway_renewals_total
      help: Agent leases renewed by this replica
      panel: Lease renewals
    - name: gateway_discarded_connections_total
      help: Handed-over connections that this replica has discarded, because their IP did not move as planned
    - name: gateway_move_duration_seconds
      help: Time for the previous Node to release an egress IP, or for the new Node to take it
      histogram: true
      labels: {step: [release, take]}
      panel: Egress IP move duration
    - name: gateway_bgp_peers
      help: BGP sessions of all agents by state
      labels: {state: [established, down]}
      panel: BGP sessions
    - name: gateway_traffic_faults
      help: Egress IPs by their worst measured fault, as in the condition TrafficPasses
      labels: {reason: [NoRules, Dropped, Misdirected, PortsExhausted, AwaitingPorts, AgentMissing, Filtered, Unanswered]}
      panel: Traffic faults
    - name: gateway_failover_blocked
      help: 1 on the leader while too few witnesses respond for any egress IP to fail over
      panel: Failover blocked
  alerts:
    - name: HoldfastFailoverBlocked
      severity: critical
      expr: max by (namespace) (holdfast_gateway_failover_blocked) > 0
      for: 1m
      summary: Too few witnesses respond, so no egress IP could fail over.
      remedy: >-
        `kubectl holdfast status` names their Nodes. Start the agents there. If one is to stay stopped, run `kubectl
        label node NODE holdfast.dev/exclude-from-witnesses=true`.
      shown_by:
        holdfast_gateway_failover_blocked: [0, 1]
    - name: HoldfastEgressBlocked
      severity: critical
      expr: max by (namespace) (holdfast_gateway_addresses{state="blocked"}) > 0
      for: 5m
      summary: "{{ $value }} egress IP(s) are blocked and need an operator."
      remedy: >-
        Read the Egress's IPAssigned condition. Look for an IP conflict, a misconfigured static egress IP or a
        missing interface.
      shown_by:
        holdfast_gateway_addresses{state="blocked"}: [0, 1]
        holdfast_gateway_addresses{state="realised"}: [3, 2]
    - name: HoldfastEgressTrafficLost
      severity: critical
      expr: sum by (namespace) (holdfast_gateway_traffic_faults{reason=~"NoRules|Dropped|Misdirected"}) > 0
      for: 1m
      summary: "The connections of {{ $value }} egress IP(s) do not pass."
      remedy: "`kubectl holdfast egress list` says on which Node they stop, and at which step."
      shown_by:
        holdfast_gateway_traffic_faults{reason="Dropped"}: [0, 1]
        holdfast_gateway_traffic_faults{reason="Unanswered"}: [2, 2]
    - name: HoldfastEgressTrafficDegraded
      severity: warning
      expr: sum by (namespace) (holdfast_gateway_traffic_faults{reason=~"PortsExhausted|AwaitingPorts|AgentMissing|Filtered|Unanswered"}) > 0
      for: 10m
      summary: "Some connections of {{ $value }} egress IP(s) fail."
      remedy: Read the Egress's TrafficPasses condition. The cause may be a server, a NetworkPolicy or one busy Pod.
      shown_by:
        holdfast_gateway_traffic_faults{reason="Unanswered"}: [0, 1]
    - name: HoldfastEgressPending
      severity: warning
      expr: max by (namespace) (holdfast_gateway_addresses{state="pending"}) > 0
      for: 5m
      summary: "{{ $value }} egress IP(s) are assigned to a Node that has not configured them."
      remedy: >-
        Find the Node in the Egress's IPAssigned condition, and read its agent's log. `kubectl holdfast drain NODE`
        moves the IPs.
      shown_by:
        holdfast_gateway_addresses{state="pending"}: [0, 1]
    - name: HoldfastAgentsVanished
      severity: critical
      expr: max by (namespace) (holdfast_gateway_sessions{state="vanished"}) > 0
      for: 1m
      summary: "{{ $value }} agents became unreachable at once, so failover of their egress IPs is suspended."
      remedy: >-
        Look for a common cause, such as a rollout or a NetworkPolicy. If the Nodes are really down, run `kubectl
        holdfast drain NODE` for each.
      shown_by:
        holdfast_gateway_sessions{state="vanished"}: [0, 2]
    - name: HoldfastBGPPeerDown
      severity: warning
      expr: max by (namespace) (holdfast_gateway_bgp_peers{state="down"}) > 0
      for: 2m
      summary: "{{ $value }} BGP session(s) of the agents are down."
      remedy: "`kubectl holdfast node list` names each Node and peer, and why the session failed."
      shown_by:
        holdfast_gateway_bgp_peers{state="down"}: [0, 1]
        holdfast_gateway_bgp_peers{state="established"}: [4, 3]

- title: Egress traffic
  source: gateway-agent
  dashboard: nodes
  per_pod: true
  metrics:
    - name: agent_lease_left_seconds
      help: Time until this Node's lease on its egress IPs expires; mostly 0 on an idle Node of a large cluster
      panel: Lease remaining
    - name: agent_lease_renewals_total
      help: Lease renewals granted by a leader
    - name: agent_lease_extensions_total
      help: Lease renewals without a leader
      panel: Lease renewals without a leader
    - name: agent_lease_lapses_total
      help: Leases that expired while this Node hosted egress IPs
      panel: Expired leases
    - name: agent_egress_addresses
      help: Egress IPs hosted on this Node
      panel: Hosted egress IPs
    - name: agent_egress_packets_total
      help: Packets sent from an egress IP
      labels: {egress: [], address: []}
      panel: Egress packets
    - name: agent_egress_bytes_total
      help: Bytes sent from an egress IP
      labels: {egress: [], address: []}
      panel: Egress throughput
    - name: agent_egress_connections_total
      help: New connections at each step of their path. The Pod's Node counts the first two, and the Egress Node the others
      labels: {step: [steered, tunnelled, arrived, left, answered]}
      panel: New connections
    - name: agent_egress_dropped_packets_total
      help: Packets dropped to keep them from leaving with the wrong source IP or port
      labels: {reason: [unplaced, unknown, stray, misdirected, untracked, collided, uncertified]}
      panel: Dropped packets
    - name: agent_egress_unknown_pod_packets_total
      help: Packets of unidentified Pods that left the cluster after five minutes without an agent
      panel: Packets from unknown Pods
    - name: agent_egress_pod_waits_total
      help: Pod IPs whose outbound connections were held back until their Pod was identified
    - name: agent_egress_waiting_pods
      help: Pod IPs whose outbound connections are being held back
      panel: Waiting Pods
    - name: agent_egress_repairs_total
      help: Repairs of kernel state that another process had changed
      labels: {what: [addresses, fence, routes, tables]}
      panel: Datapath repairs
    - name: agent_egress_discarded_connections_total
      help: Connections that a move of their egress IP did not hand over
      labels: {reason: [import, limit, unacknowledged]}
    - name: agent_egress_duplicate_claims_total
      help: ARP and NDP packets in which another host claimed an egress IP of this Node
    - name: agent_egress_step_duration_seconds
      help: Duration of each step of a datapath update
      histogram: true
      labels: {step: [routes, tables, conntrack, addresses]}
      panel: Datapath update duration
    - name: agent_conntrack_entries
      help: Entries in the Node's conntrack table
      panel: Conntrack entries
    - name: agent_conntrack_entries_limit
      help: Size of the Node's conntrack table (nf_conntrack_max)
    - name: agent_snat_failures_total
      help: Connections on this Node for which SNAT failed, usually from source port exhaustion
      panel: SNAT failures
  alerts:
    - name: HoldfastLeaseLapses
      severity: warning
      expr: increase(holdfast_agent_lease_lapses_total[15m]) > 2.5
      for: 0m
      summary: The lease of {{ $labels.pod }} keeps expiring, which interrupts its egress traffic.
      remedy: Check the agent for CPU throttling, and for packet loss between its Node and the leader.
      shown_by:
        holdfast_agent_lease_lapses_total: [0, 1]
    - name: HoldfastConntrackNearlyFull
      severity: warning
      expr: holdfast_agent_conntrack_entries / (holdfast_agent_conntrack_entries_limit > 0) > 0.9
      for: 5m
      summary: The conntrack table on the Node of {{ $labels.pod }} is {{ $value | humanizePercentage }} full.
      remedy: Raise net.netfilter.nf_conntrack_max on the Node, or in kube-proxy if it manages that sysctl.
      shown_by:
        holdfast_agent_conntrack_entries: [800, 950]
        holdfast_agent_conntrack_entries_limit: [1000, 1000]
    - name: HoldfastSnatFails
      severity: warning
      expr: rate(holdfast_agent_snat_failures_total[5m]) > 0.1
      for: 10m
      summary: SNAT fails for new connections on the Node of {{ $labels.pod }}, probably from source port exhaustion.
      remedy: >-
        `kubectl holdfast egress list` names the Egress and its busiest Pod. Make that Pod reuse connections.
      shown_by:
        holdfast_agent_snat_failures_total: [1, 60]
