# `cargo xtask generate` copies this from deploy/options/prometheus/alerts.yaml.
# This file is generated from server/src/metrics/list.yaml.
# docs/operations/runbooks.md has a runbook for each alert. The chart links to them if runbookUrl is set.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast
spec:
  groups:
    - name: holdfast
      rules:
        - alert: HoldfastDown
          expr: absent(holdfast_member)
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "Prometheus cannot scrape any Holdfast replica."
            description: "Run `kubectl holdfast status`. If it responds, check the scrape configuration and the NetworkPolicy for port 7680. If not, check the replica Pods."
        - alert: HoldfastNoLeader
          expr: sum by (namespace) (holdfast_leader) == 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "The Raft cluster has no leader, so no IPs can be allocated or moved."
            description: "Find the replicas that are down with `kubectl -n {{ $labels.namespace }} get pods -o wide`, and read their logs. If all are running, check port 7601 between them and their certificates."
        - alert: HoldfastReplicaMissing
          expr: max by (namespace) (holdfast_voters) - count by (namespace) (holdfast_voters) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} voting replica(s) cannot be scraped. Another failure may lose quorum."
            description: "Find the replica with `kubectl holdfast status`, and check its Pod. Do not drain the Node of another replica until it is back."
        - alert: HoldfastReplicaBehind
          expr: holdfast_staleness_seconds > 30 or holdfast_member == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pod }} is not replicating from the leader. Another failure may lose quorum."
            description: "Read its warning in `kubectl holdfast status`. If its LAG is shrinking, wait. If it has lost its data, run `kubectl holdfast member replace {{ $labels.pod }}`."
        - alert: HoldfastReplicaDiverged
          expr: max by (namespace, member) (holdfast_member_diverged) == 1
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "The ledger of {{ $labels.member }} has diverged from the majority, and the replica has stopped."
            description: "Keep a copy of its data directory, verify the others with `kubectl holdfast check`, and replace the member."
        - alert: HoldfastReplicaUnfit
          expr: max by (namespace, pod) (holdfast_replica_unfit) == 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pod }} is unfit to lead."
            description: "Run `kubectl holdfast status` for the reason, and repair that replica's disk or network."
        - alert: HoldfastLedgerBroken
          expr: holdfast_ledger_broken == 1
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "The ledger of {{ $labels.pod }} failed its invariant check. The replica is still serving."
            description: "Run `kubectl holdfast check` and save a snapshot. If only this replica fails, replace it."
        - alert: HoldfastRowsDisputed
          expr: max by (namespace) (holdfast_rows_disputed) == 1
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "The replicas' ledgers differ and no majority agrees. All replicas are still serving."
            description: "Start any voters that are down, and run `kubectl holdfast check`."
        - alert: HoldfastComparisonsFail
          expr: max by (namespace) (holdfast_comparisons_failed) > 2
          for: 0m
          labels:
            severity: warning
          annotations:
            summary: "The last {{ $value }} consistency checks between the replicas failed."
            description: "Read the reason in the leader's log. Start any voter that is down or free its disk, and run `kubectl holdfast check`."
        - alert: HoldfastLeaderChangesOften
          expr: min by (namespace) (increase(holdfast_leader_changes_total[15m])) > 5
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The leader changed {{ $value | humanize }} times in 15 minutes."
            description: "Check the replicas for restarts, CPU throttling, slow fsync and peer latency."
        - alert: HoldfastPeerSlow
          expr: histogram_quantile(0.99, rate(holdfast_peer_round_trip_seconds_bucket[5m])) > 0.5
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The p99 round-trip time from the leader to {{ $labels.member }} is {{ $value | humanizeDuration }}."
            description: "Check that member's fsync latency, then latency and packet loss between the two Nodes."
        - alert: HoldfastProposalsFail
          expr: rate(holdfast_proposals_failed_total[5m]) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Raft proposals keep failing on {{ $labels.pod }}."
            description: "Run `kubectl holdfast status`, and check for a missing leader or full disks."
        - alert: HoldfastDiskSlow
          expr: histogram_quantile(0.99, rate(holdfast_log_sync_duration_seconds_bucket[5m])) > 0.25
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The p99 fsync latency of {{ $labels.pod }} is {{ $value | humanizeDuration }}."
            description: "If it is the leader, run `kubectl holdfast leader transfer`. Then check the volume for competing I/O or an IOPS limit."
        - alert: HoldfastDiskNearlyFull
          expr: holdfast_free_disk_bytes < 512 * 1024 * 1024
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pod }} has {{ $value | humanize1024 }}B of disk space left."
            description: "Expand the volume. Never delete files from the Raft log."
        - alert: HoldfastDisksFull
          expr: max by (namespace) (holdfast_disks_full) == 1
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "Too few voters have free disk space, so no IPs can be allocated."
            description: "Find the full volumes with `kubectl holdfast status`, and expand them. Writes resume automatically."
        - alert: HoldfastSnapshotsFail
          expr: increase(holdfast_snapshots_failed_total[10m]) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pod }} cannot take snapshots, so its Raft log keeps growing."
            description: "Read the error in `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }}`. Free disk space, or replace the member if its disk is failing."
        - alert: HoldfastCertificateExpires
          expr: holdfast_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "A certificate of {{ $labels.pod }} expires in {{ $value | humanizeDuration }} and has not been renewed."
            description: "Check the last Jobs of the CronJob holdfast-certs, or cert-manager's Certificates."
        - alert: HoldfastArchiveBehind
          expr: time() - max by (namespace) (holdfast_archive_last_success_timestamp_seconds) > 300
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The backup archive is out of date. A restore from it would lose recent changes."
            description: "Read the error in the leader's log, and check the bucket and its credentials. Until it is fixed, back up with `kubectl holdfast snapshot save FILE`."
        - alert: HoldfastPoolNearlyFull
          expr: max by (namespace, pool) (holdfast_pool_addresses{state="used"}) / max by (namespace, pool) (holdfast_pool_size) >= 0.9
          for: 15m
          labels:
            severity: info
          annotations:
            summary: "Pool {{ $labels.pool }} is {{ $value | humanizePercentage }} full."
            description: "Add a range to the pool's spec.ipRanges."
        - alert: HoldfastPoolFull
          expr: max by (namespace, pool) (holdfast_pool_addresses{state="free"}) == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Pool {{ $labels.pool }} is exhausted."
            description: "Add a range to the pool's spec.ipRanges. Pending requests then get their IPs automatically."
        - alert: HoldfastWaitingLong
          expr: max by (namespace, kind) (holdfast_waiting_longest_seconds) > 600
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "An object of kind {{ $labels.kind }} has been pending for {{ $value | humanizeDuration }}."
            description: "Find it with `kubectl holdfast {{ $labels.kind }} list`, and run `kubectl holdfast explain NAME` for the reason."
        - alert: HoldfastHistoryTrimmed
          expr: max by (namespace) (increase(holdfast_history_trimmed_total[15m])) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The history is full, and drops records before their age."
            description: "`kubectl holdfast history IP` names the Namespace or Node that loses records. Stop its churn, or raise --history-rows with `kubectl holdfast settings set`."
        - alert: HoldfastEgressWithoutNode
          expr: max by (namespace, reason) (holdfast_unplaced_egress_addresses) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} egress IP(s) have no eligible Node ({{ $labels.reason }})."
            description: "Find them with `kubectl holdfast egress list`. `kubectl holdfast explain IP` shows why each Node was rejected."
        - alert: HoldfastBridgeNotWorking
          expr: max by (namespace) (holdfast_bridge_working) == 0
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: "No replica is reconciling Kubernetes objects."
            description: "Read the Kubernetes bridge's phase and last error in `kubectl holdfast status`."
        - alert: HoldfastWatchDown
          expr: max by (namespace, kind) (holdfast_bridge_watch_up) == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The watch on {{ $labels.kind }} objects is down."
            description: "Read the error in `kubectl holdfast status`. Check connectivity to the API server, and that kind's CRD and RBAC permissions."
        - alert: HoldfastStatusBehind
          expr: holdfast_bridge_behind_seconds > 300
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Updates to the Kubernetes API are {{ $value | humanizeDuration }} behind."
            description: "Check `kubectl holdfast status` for updates that the API server rejects or that are rate-limited."
        - alert: HoldfastObjectsContested
          expr: max by (namespace) (holdfast_bridge_contested) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Another client keeps overwriting {{ $value }} object(s) that Holdfast manages."
            description: "Find the objects and the client in `kubectl holdfast status`, and stop that client from writing those fields."
        - alert: HoldfastDuplicatePodIP
          expr: max by (namespace) (holdfast_bridge_duplicate_addresses) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} IP(s) are used by several running Pods."
            description: "Find the Pods by their DuplicateAddress Events, and delete all but one."
        - alert: HoldfastFloatingIPDown
          expr: max by (namespace) (max_over_time(holdfast_bridge_floating_ip_faults[2m])) > 0
          for: 3m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} floating IP(s) of running Pods do not work."
            description: "Run `holdfast floating list --kubernetes`, and read the reason of each IP that is NotHosted. If the Node is dead, delete its Pod by force, so that the IP can move. Otherwise look for a missing or withdrawn agent, another host with that IP, a CNI that bypasses the gateway, or a pool that was deleted or closed."
        - alert: HoldfastAgentDown
          expr: up{job="holdfast-agent"} == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Agent {{ $labels.pod }} is down, so new Pods on its Node get no IP, and its floating IPs stop."
            description: "Check that its Node is up, and read `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }} --previous`."
        - alert: HoldfastAgentWithoutSession
          expr: holdfast_agent_session == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Agent {{ $labels.pod }} has no session with the controller, so new Pods on its Node get no IP."
            description: "Read the reason in `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }}`. If all agents are affected, check the controller."
        - alert: HoldfastAddsFail
          expr: rate(holdfast_agent_adds_total{result="failed"}[10m]) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "CNI ADD keeps failing on the Node of {{ $labels.pod }}."
            description: "Read the reason in the affected Pods' Events or in `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }}`."
        - alert: HoldfastAttachmentsRefused
          expr: holdfast_agent_refused_attachments > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "Pods on the Node of {{ $labels.pod }} use IPs that are not allocated to them, which risks duplicate IPs."
            description: "Find the Pods in `kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }}`, and delete them."
        - alert: HoldfastFailoverBlocked
          expr: max by (namespace) (holdfast_gateway_failover_blocked) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "Too few witnesses respond, so no egress IP could fail over."
            description: "`kubectl holdfast status` names their Nodes. Start the agents there. If one is to stay stopped, run `kubectl label node NODE holdfast.dev/exclude-from-witnesses=true`."
        - alert: HoldfastEgressBlocked
          expr: max by (namespace) (holdfast_gateway_addresses{state="blocked"}) > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} egress IP(s) are blocked and need an operator."
            description: "Read the Egress's IPAssigned condition. Look for an IP conflict, a misconfigured static egress IP or a missing interface."
        - alert: HoldfastEgressTrafficLost
          expr: sum by (namespace) (holdfast_gateway_traffic_faults{reason=~"NoRules|Dropped|Misdirected"}) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "The connections of {{ $value }} egress IP(s) do not pass."
            description: "`kubectl holdfast egress list` says on which Node they stop, and at which step."
        - alert: HoldfastEgressTrafficDegraded
          expr: sum by (namespace) (holdfast_gateway_traffic_faults{reason=~"PortsExhausted|AwaitingPorts|AgentMissing|Filtered|Unanswered"}) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Some connections of {{ $value }} egress IP(s) fail."
            description: "Read the Egress's TrafficPasses condition. The cause may be a server, a NetworkPolicy or one busy Pod."
        - alert: HoldfastEgressPending
          expr: max by (namespace) (holdfast_gateway_addresses{state="pending"}) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} egress IP(s) are assigned to a Node that has not configured them."
            description: "Find the Node in the Egress's IPAssigned condition, and read its agent's log. `kubectl holdfast drain NODE` moves the IPs."
        - alert: HoldfastAgentsVanished
          expr: max by (namespace) (holdfast_gateway_sessions{state="vanished"}) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} agents became unreachable at once, so failover of their egress IPs is suspended."
            description: "Look for a common cause, such as a rollout or a NetworkPolicy. If the Nodes are really down, run `kubectl holdfast drain NODE` for each."
        - alert: HoldfastBGPPeerDown
          expr: max by (namespace) (holdfast_gateway_bgp_peers{state="down"}) > 0
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} BGP session(s) of the agents are down."
            description: "`kubectl holdfast node list` names each Node and peer, and why the session failed."
        - alert: HoldfastLeaseLapses
          expr: increase(holdfast_agent_lease_lapses_total[15m]) > 2.5
          for: 0m
          labels:
            severity: warning
          annotations:
            summary: "The lease of {{ $labels.pod }} keeps expiring, which interrupts its egress traffic."
            description: "Check the agent for CPU throttling, and for packet loss between its Node and the leader."
        - alert: HoldfastConntrackNearlyFull
          expr: holdfast_agent_conntrack_entries / (holdfast_agent_conntrack_entries_limit > 0) > 0.9
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The conntrack table on the Node of {{ $labels.pod }} is {{ $value | humanizePercentage }} full."
            description: "Raise net.netfilter.nf_conntrack_max on the Node, or in kube-proxy if it manages that sysctl."
        - alert: HoldfastSnatFails
          expr: rate(holdfast_agent_snat_failures_total[5m]) > 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "SNAT fails for new connections on the Node of {{ $labels.pod }}, probably from source port exhaustion."
            description: "`kubectl holdfast egress list` names the Egress and its busiest Pod. Make that Pod reuse connections."
