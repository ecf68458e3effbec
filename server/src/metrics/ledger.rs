//! Metrics computed from the ledger: pool usage, egress IP placement and pending objects.

#![allow(
    clippy::cast_precision_loss,
    reason = "Prometheus keeps every number as a float"
)]

use holdfast_statemachine::ledger::Usage;
use holdfast_statemachine::{PoolId, Store};

use super::scrape::{Gauges, Scrape};
use crate::grpc::{LedgerStats, count_set_aside_addresses, lost_pod_addresses};

/// Cardinality limit for per-pool and per-Node series. The fullest are reported, so that alerts
/// still fire.
const NAMED_MAX: usize = 1_000;

/// Adds the ledger's metrics. May block on disk reads.
pub fn add_ledger(scrape: &mut Scrape, store: &Store) {
    let LedgerStats {
        mut pools,
        mut nodes,
        waiting,
        unplaced,
    } = LedgerStats::of(store);

    let omitted = |all: usize| all.saturating_sub(NAMED_MAX) as f64;
    scrape.add_gauges(
        "omitted_objects",
        "kind",
        [
            ("pool", omitted(pools.len())),
            ("node", omitted(nodes.len())),
        ],
    );
    pools.truncate(NAMED_MAX);
    nodes.truncate(NAMED_MAX);

    add_pools(scrape, &pools);
    let carried = nodes
        .iter()
        .map(|(name, (carried, _))| (&**name, f64::from(*carried)));
    scrape.add_gauges("node_egress_addresses", "node", carried);
    let capacities = nodes
        .iter()
        .map(|(name, (_, capacity))| (&**name, f64::from(*capacity)));
    scrape.add_gauges("node_egress_capacity", "node", capacities);

    scrape.add_gauges(
        "waiting",
        "kind",
        waiting.iter().map(|it| (it.kind, it.count as f64)),
    );
    scrape.add_gauges(
        "waiting_longest_seconds",
        "kind",
        waiting.iter().map(|it| (it.kind, it.longest.as_secs_f64())),
    );
    scrape.add_gauges(
        "unplaced_egress_addresses",
        "reason",
        unplaced.into_iter().map(|(why, count)| (why, count as f64)),
    );

    scrape.add_gauge(
        "grants",
        store.read(|ledger| ledger.tables().grants().len()) as f64,
    );
    scrape.add_gauge(
        "attachments",
        store.read(|ledger| ledger.tables().attachments().len()) as f64,
    );
    scrape.add_gauge(
        "agents",
        store.read(|ledger| ledger.tables().agents().len()) as f64,
    );
    scrape.add_gauge("lost_pod_addresses", lost_pod_addresses(store) as f64);
    scrape.add_gauge(
        "set_aside_addresses",
        count_set_aside_addresses(store) as f64,
    );

    scrape.add_counter("history_trimmed_total", store.history_trimmed());
    scrape.add_gauge(
        "ledger_bytes",
        store.disk_bytes().map_or(f64::NAN, |bytes| bytes as f64),
    );
}

fn add_pools(scrape: &mut Scrape, pools: &[(PoolId, Usage)]) {
    let sizes = Gauges::default();
    let runs = Gauges::default();
    let addresses = Gauges::default();
    for (id, usage) in pools {
        let pool = vec![("pool", id.to_string())];
        sizes.get_or_create(&pool).set(usage.total as f64);
        runs.get_or_create(&pool).set(usage.largest_free_run as f64);
        for (state, count) in [
            ("used", usage.used),
            ("kept", usage.closed),
            ("free", usage.free),
            ("cooling", usage.cooling),
        ] {
            addresses
                .get_or_create(&vec![("pool", id.to_string()), ("state", state.to_owned())])
                .set(count as f64);
        }
    }
    scrape.add("pool_size", sizes);
    scrape.add("pool_largest_free_run", runs);
    scrape.add("pool_addresses", addresses);
}
