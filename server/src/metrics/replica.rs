//! Raft metrics: leadership, membership, log, snapshots and proposals.

#![allow(
    clippy::cast_precision_loss,
    reason = "Prometheus keeps every number as a float"
)]

use holdfast_raft::{Metrics, Node, Phase, Role, Status};

use super::scrape::{Gauges, Scrape};

/// Adds the gauges from a replica's Raft status.
pub fn add_status(scrape: &mut Scrape, status: &Status) {
    let index = |index: Option<u64>| index.unwrap_or_default() as f64;
    scrape.add_gauge("leader", status.role == Role::Leader);
    scrape.add_gauge("member", status.phase == Phase::Member);
    scrape.add_gauge(
        "voters",
        status.members.iter().filter(|member| member.voter).count() as f64,
    );

    scrape.add_gauge("term", status.term as f64);
    scrape.add_gauge("last_log_index", index(status.last_log));
    scrape.add_gauge("committed_index", index(status.committed));
    scrape.add_gauge("applied_index", index(status.applied));
    scrape.add_gauge("snapshot_index", index(status.snapshot));
    scrape.add_gauge("purged_index", index(status.purged));
    scrape.add_gauge("revision", status.revision as f64);
    scrape.add_gauge("rules", status.rules.in_force);
    scrape.add_gauge("rules_known", status.rules.known);

    scrape.add_gauge("log_bytes", status.log_bytes as f64);
    scrape.add_gauge("free_disk_bytes", status.free_bytes as f64);
    scrape.add_gauge("disks_full", status.disks_full);
    scrape.add_gauge(
        "clock_skew_seconds",
        status.clock_skew_ms.unwrap_or_default() as f64 / 1000.0,
    );
    scrape.add_gauge(
        "staleness_seconds",
        status
            .staleness
            .map_or(f64::INFINITY, |age| age.as_secs_f64()),
    );

    let diverged = status
        .members
        .iter()
        .map(|member| (member.id.name.as_str(), f64::from(member.diverged)));
    scrape.add_gauges("member_diverged", "member", diverged);
    let led = status
        .members
        .iter()
        .filter(|_| status.role == Role::Leader);
    let lag = led.map(|member| {
        (
            member.id.name.as_str(),
            index(status.last_log) - index(member.matched),
        )
    });
    scrape.add_gauges("member_lag_entries", "member", lag);
}

/// Adds the metrics that the replica records as it runs.
pub fn add_raft_metrics(scrape: &mut Scrape, metrics: &Metrics) {
    scrape.add("leader_changes_total", metrics.leader_changes.clone());
    scrape.add("proposals_pending", metrics.proposals_pending.clone());
    scrape.add("proposals_failed_total", metrics.proposals_failed.clone());
    scrape.add("proposal_duration_seconds", metrics.proposal.clone());
    scrape.add("commands_applied_total", metrics.commands_applied.clone());
    scrape.add("commands_refused_total", metrics.commands_refused.clone());
    scrape.add(
        "read_indexes_failed_total",
        metrics.read_indexes_failed.clone(),
    );
    scrape.add("log_sync_duration_seconds", metrics.log_sync.clone());
    scrape.add("apply_duration_seconds", metrics.apply.clone());
    scrape.add(
        "snapshot_take_duration_seconds",
        metrics.snapshot_take.clone(),
    );
    scrape.add(
        "snapshot_send_duration_seconds",
        metrics.snapshot_send.clone(),
    );
    scrape.add(
        "snapshot_install_duration_seconds",
        metrics.snapshot_install.clone(),
    );
    scrape.add("snapshots_failed_total", metrics.snapshots_failed.clone());
    scrape.add("ledger_broken", metrics.ledger_broken.clone());
    scrape.add("rows_disputed", metrics.rows_disputed.clone());
    scrape.add("comparisons_failed", metrics.comparisons_failed.clone());
    scrape.add("peer_round_trip_seconds", metrics.peer_round_trip.clone());
    scrape.add("egress_moves_total", metrics.moves.clone());
}

/// Adds the replica's fitness, and the upkeep that it had to leave out.
pub fn add_health(scrape: &mut Scrape, node: &Node) {
    let problem = node.fitness().problem_labels();
    let (reason, operation) = problem.unwrap_or_default();
    let labels = vec![
        ("reason", reason.to_owned()),
        ("operation", operation.to_owned()),
    ];
    let unfit = Gauges::default();
    unfit
        .get_or_create(&labels)
        .set(f64::from(problem.is_some()));
    scrape.add("replica_unfit", unfit);

    scrape.add_counter("leader_resignations_total", node.count_resignations());
    scrape.add_counter("compactions_failed_total", node.count_failed_compactions());
    scrape.add_counter(
        "file_checks_skipped_total",
        node.count_skipped_file_checks(),
    );
}
