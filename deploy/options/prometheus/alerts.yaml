# This file is generated from server/src/metrics/list.yaml.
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
            summary: "Prometheus reaches no replica."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastdown
        - alert: HoldfastNoLeader
          expr: sum by (namespace) (holdfast_leader) == 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "No replica leads, so nobody is given an address."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastnoleader
        - alert: HoldfastReplicaMissing
          expr: max by (namespace) (holdfast_voters) - count by (namespace) (holdfast_voters) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Of the voters, {{ $value }} did not answer. The loss of another may stop the group."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastreplicamissing
        - alert: HoldfastReplicaBehind
          expr: holdfast_staleness_seconds > 30 or holdfast_member == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pod }} does not follow the leader. The loss of another replica may stop the group."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastreplicabehind
        - alert: HoldfastReplicaDiverged
          expr: max by (namespace, member) (holdfast_member_diverged) == 1
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "The ledger of {{ $labels.member }} differs from the majority's. It has stopped and must be replaced."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastreplicadiverged
        - alert: HoldfastLedgerBroken
          expr: holdfast_ledger_broken == 1
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "The ledger of {{ $labels.pod }} fails its check, and the replica still serves."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastledgerbroken
        - alert: HoldfastRowsDisputed
          expr: max by (namespace) (holdfast_rows_disputed) == 1
          for: 0m
          labels:
            severity: critical
          annotations:
            summary: "The members have different rows, and no majority agrees. All of them still serve."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastrowsdisputed
        - alert: HoldfastComparisonsFail
          expr: max by (namespace) (holdfast_comparisons_failed) > 2
          for: 0m
          labels:
            severity: warning
          annotations:
            summary: "The last {{ $value }} comparisons of the voters' rows have failed."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastcomparisonsfail
        - alert: HoldfastLeaderChangesOften
          expr: min by (namespace) (increase(holdfast_leader_changes_total[15m])) > 5
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The leader has changed {{ $value | humanize }} times in 15 minutes."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastleaderchangesoften
        - alert: HoldfastPeerSlow
          expr: histogram_quantile(0.99, rate(holdfast_peer_round_trip_seconds_bucket[5m])) > 0.5
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.member }} takes {{ $value | humanizeDuration }} to answer the leader."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastpeerslow
        - alert: HoldfastProposalsFail
          expr: rate(holdfast_proposals_failed_total[5m]) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Proposals keep failing at {{ $labels.pod }}."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastproposalsfail
        - alert: HoldfastDiskSlow
          expr: histogram_quantile(0.99, rate(holdfast_log_sync_duration_seconds_bucket[5m])) > 0.25
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pod }} takes {{ $value | humanizeDuration }} to sync its log."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastdiskslow
        - alert: HoldfastDiskNearlyFull
          expr: holdfast_free_disk_bytes < 512 * 1024 * 1024
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pod }} has {{ $value | humanize1024 }}B of disk left."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastdisknearlyfull
        - alert: HoldfastDisksFull
          expr: max by (namespace) (holdfast_disks_full) == 1
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "Too few voters have room on disk, so nobody is given an address."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastdisksfull
        - alert: HoldfastSnapshotsFail
          expr: increase(holdfast_snapshots_failed_total[10m]) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pod }} cannot take a snapshot, so its log grows."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastsnapshotsfail
        - alert: HoldfastCertificateExpires
          expr: holdfast_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "A certificate of {{ $labels.pod }} expires in {{ $value | humanizeDuration }}. It was not renewed."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastcertificateexpires
        - alert: HoldfastArchiveBehind
          expr: time() - max by (namespace) (holdfast_archive_last_success_timestamp_seconds) > 300
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The archive is not brought up to date. A restore from it would lose what was decided since."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastarchivebehind
        - alert: HoldfastPoolNearlyFull
          expr: max by (namespace, pool) (holdfast_pool_addresses{state="used"}) / max by (namespace, pool) (holdfast_pool_size) >= 0.9
          for: 15m
          labels:
            severity: info
          annotations:
            summary: "{{ $value | humanizePercentage }} of {{ $labels.pool }} is used."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastpoolnearlyfull
        - alert: HoldfastPoolFull
          expr: max by (namespace, pool) (holdfast_pool_addresses{state="free"}) == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pool }} has no free address."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastpoolfull
        - alert: HoldfastWaitingLong
          expr: max by (namespace, kind) (holdfast_waiting_longest_seconds) > 600
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "An object of the kind {{ $labels.kind }} has waited for {{ $value | humanizeDuration }}."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastwaitinglong
        - alert: HoldfastEgressWithoutNode
          expr: max by (namespace, reason) (holdfast_unplaced_egress_addresses) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} Egress addresses are on no Node ({{ $labels.reason }})."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastegresswithoutnode
        - alert: HoldfastBridgeNotWorking
          expr: max by (namespace) (holdfast_bridge_working) == 0
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: "No replica follows the Kubernetes API."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastbridgenotworking
        - alert: HoldfastWatchDown
          expr: max by (namespace, kind) (holdfast_bridge_watch_up) == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Changes of the kind {{ $labels.kind }} are not seen."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastwatchdown
        - alert: HoldfastStatusBehind
          expr: holdfast_bridge_behind_seconds > 300
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "What is decided has not been written to the Kubernetes API for {{ $value | humanizeDuration }}."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfaststatusbehind
        - alert: HoldfastObjectsContested
          expr: max by (namespace) (holdfast_bridge_contested) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Another writer keeps changing {{ $value }} objects."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastobjectscontested
        - alert: HoldfastAgentDown
          expr: up{job="holdfast-agent"} == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.pod }} does not answer, so new Pods on its Node get no address."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastagentdown
        - alert: HoldfastAgentWithoutSession
          expr: holdfast_agent_session == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The group does not accept {{ $labels.pod }}, so new Pods on its Node get no address."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastagentwithoutsession
        - alert: HoldfastAddsFail
          expr: rate(holdfast_agent_adds_total{result="failed"}[10m]) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "Pods on the Node of {{ $labels.pod }} keep failing to get addresses."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastaddsfail
        - alert: HoldfastAttachmentsRefused
          expr: holdfast_agent_refused_attachments > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "Pods on the Node of {{ $labels.pod }} run with addresses that others may get."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastattachmentsrefused
        - alert: HoldfastEgressBlocked
          expr: max by (namespace) (holdfast_gateway_addresses{state="blocked"}) > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} Egress addresses carry no traffic until somebody acts."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastegressblocked
        - alert: HoldfastEgressPending
          expr: max by (namespace) (holdfast_gateway_addresses{state="pending"}) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} Egress addresses are placed, and their Nodes have not taken them."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastegresspending
        - alert: HoldfastAgentsVanished
          expr: max by (namespace) (holdfast_gateway_sessions{state="vanished"}) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} agents were lost at once, so their Egress addresses are not moved."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastagentsvanished
        - alert: HoldfastLeaseLapses
          expr: increase(holdfast_agent_lease_lapses_total[15m]) > 2.5
          for: 0m
          labels:
            severity: warning
          annotations:
            summary: "The lease of {{ $labels.pod }} keeps running out, which interrupts its Egress traffic."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastleaselapses
        - alert: HoldfastConntrackNearlyFull
          expr: holdfast_agent_conntrack_entries / (holdfast_agent_conntrack_entries_limit > 0) > 0.9
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The Node of {{ $labels.pod }} uses {{ $value | humanizePercentage }} of its table of connections."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastconntracknearlyfull
        - alert: HoldfastSnatFails
          expr: rate(holdfast_agent_snat_failures_total[5m]) > 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "New connections fail on the Node of {{ $labels.pod }}, which may have run out of ports."
            runbook_url: https://github.com/holdfast-dev/holdfast/blob/main/docs/runbooks.md#holdfastsnatfails
