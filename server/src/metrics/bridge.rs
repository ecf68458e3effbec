//! Metrics of the Kubernetes bridge: watches, work queues, status updates and rate limits.

#![allow(
    clippy::cast_precision_loss,
    reason = "Prometheus keeps every number as a float"
)]

use holdfast_bridge::metrics::Metrics;
use holdfast_bridge::pods::PodView;
use holdfast_bridge::report::{Phase, State};
use holdfast_k8s_objects::lane::Lane;
use holdfast_statemachine::Store;
use tokio::time::Instant;

use super::scrape::Scrape;
use crate::grpc::count_platform_faults;

/// Adds the state of the bridge's leader session. The counters reset with each session, as on a
/// process restart.
pub fn add_state(scrape: &mut Scrape, bridge: &State) {
    let seconds = |since: Option<Instant>| since.map_or(0.0, |since| since.elapsed().as_secs_f64());
    scrape.add_gauge("bridge_working", bridge.phase == Phase::Working);
    // A watch may report once more after its leader session has ended.
    let watches = bridge
        .watches
        .iter()
        .filter(|_| bridge.phase != Phase::Following);
    scrape.add_gauges(
        "bridge_watch_up",
        "kind",
        watches.map(|(kind, it)| (kind.name(), f64::from(it.down.is_none()))),
    );
    scrape.add_gauge("bridge_unwritten", bridge.unwritten as f64);
    scrape.add_gauge("bridge_behind_seconds", seconds(bridge.behind_since));
    scrape.add_gauge("bridge_held_back", bridge.held_back as f64);
    scrape.add_gauge("bridge_held_back_seconds", seconds(bridge.held_back_since));
    scrape.add_gauge("bridge_failing", bridge.failures.total() as f64);
    scrape.add_gauge("bridge_refused", bridge.refused.len() as f64);
    scrape.add_gauge("bridge_contested", bridge.contested.len() as f64);
    scrape.add_gauge(
        "bridge_duplicate_addresses",
        bridge.duplicate_addresses as f64,
    );
    scrape.add_counter("bridge_status_writes_total", bridge.status_writes);
    scrape.add_counter("bridge_status_bytes_total", bridge.status_bytes);
    scrape.add_counter("bridge_spec_writes_total", bridge.spec_writes);
    scrape.add_counter("bridge_repairs_total", bridge.repairs);
    scrape.add_counter("bridge_events_total", bridge.events);
    scrape.add_counter("bridge_events_dropped_total", bridge.events_dropped);
}

/// Only the leader has verdicts, so the other replicas count none.
pub fn add_floating_faults(scrape: &mut Scrape, store: &Store, pods: &PodView) {
    let verdicts = pods.list_floating_states().unwrap_or_default();
    let count = count_platform_faults(store, &verdicts);
    scrape.add_gauge("bridge_floating_ip_faults", count as f64);
}

/// Adds latencies, work queue depths and rate limit utilization.
pub fn add_work(scrape: &mut Scrape, metrics: &Metrics) {
    scrape.add(
        "bridge_reconcile_duration_seconds",
        metrics.reconcile.clone(),
    );
    scrape.add(
        "bridge_status_write_duration_seconds",
        metrics.status_write.clone(),
    );
    scrape.add("bridge_conflicts_total", metrics.conflicts.clone());
    scrape.add("bridge_renumbered_total", metrics.renumbered.clone());
    let load = metrics.load();
    let queues = [
        (Lane::Placement.name(), load.placement_queue as f64),
        (Lane::Addresses.name(), load.addresses_queue as f64),
        ("reservations", load.reservations_queue as f64),
    ];
    scrape.add_gauges("bridge_queue_depth", "queue", queues);
    let budgets = [
        ("spec", load.spec_budget),
        ("status", load.status_budget),
        ("bytes", load.byte_budget),
        ("pods", load.pods_budget),
    ];
    scrape.add_gauges("bridge_budget_used_ratio", "budget", budgets);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_bridge_reports_its_write_lag() {
        let hour_ago = Instant::now().checked_sub(Duration::from_hours(1));
        let bridge = State {
            unwritten: 3,
            held_back: 2,
            behind_since: hour_ago,
            ..State::default()
        };
        let mut scrape = Scrape::new();
        add_state(&mut scrape, &bridge);
        let text = scrape.encode();
        let value = |name: &str| {
            let line = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse::<f64>().ok())
                .unwrap_or_else(|| panic!("{name} is not in {text}"))
        };
        assert!((value("holdfast_bridge_unwritten") - 3.0).abs() < 0.1);
        assert!((value("holdfast_bridge_held_back") - 2.0).abs() < 0.1);
        assert!(value("holdfast_bridge_behind_seconds") >= 3_600.0);
        assert!(value("holdfast_bridge_held_back_seconds") < 0.1);
    }
}
