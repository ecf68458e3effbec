//! Metrics and health of a replica over HTTP.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use holdfast::server::{Kubernetes, lost_pod_addresses};
use holdfast_api::tls::Credentials;
use holdfast_raft::{Node, Phase, Role, Status};
use holdfast_statemachine::command::StatefulSetId;
use holdfast_statemachine::row::{EgressRow, NodeRow, PoolRow, ReservationRow};
use holdfast_statemachine::{Ledger, Name, PoolId, Tables};
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::time::Instant;

/// A replica that has not heard from a leader for this long is not ready.
const STALE: Duration = Duration::from_secs(10);
/// Rows read at once.
const PART: usize = 256;

type Labels = Vec<(&'static str, String)>;
type Number = Gauge<f64, AtomicU64>;

/// What the answers are made from.
#[derive(Clone)]
struct Replica {
    node: Node,
    /// Its bridge, if it has one.
    kubernetes: Option<Kubernetes>,
    /// Its certificates, if it has any.
    credentials: Option<Arc<Credentials>>,
}

/// Serves `/metrics`, `/livez` and `/readyz` until the process ends.
pub async fn serve(
    node: Node,
    kubernetes: Option<Kubernetes>,
    credentials: Option<Arc<Credentials>>,
    listener: TcpListener,
) -> std::io::Result<()> {
    let routes = Router::new()
        .route("/metrics", get(metrics))
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .with_state(Replica { node, kubernetes, credentials });
    axum::serve(listener, routes).await
}

async fn metrics(State(Replica { node, kubernetes, credentials }): State<Replica>) -> impl IntoResponse {
    let status = node.status().await;
    let mut registry = Registry::with_prefix("holdfast");
    if let Some(credentials) = credentials {
        let expiry = Number::default();
        expiry.set(credentials.expires().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64());
        registry.register(
            "certificate_expiry_timestamp_seconds",
            "When the first certificate in use expires, in seconds since 1970",
            expiry,
        );
    }
    of_replica(&mut registry, &status);
    of_ledger(&mut registry, &node);
    if let Some(kubernetes) = kubernetes {
        of_bridge(&mut registry, &kubernetes.report.state());
    }
    let mut text = String::new();
    encode(&mut text, &registry).expect("writing to a text cannot fail");
    ([(header::CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")], text)
}

#[allow(clippy::cast_precision_loss)]
fn of_replica(registry: &mut Registry, status: &Status) {
    let mut number = |name: &str, help: &str, value: f64| {
        let gauge = Number::default();
        gauge.set(value);
        registry.register(name, help, gauge);
    };
    let index = |index: Option<u64>| index.unwrap_or_default() as f64;
    number("leader", "Whether this replica leads", f64::from(u8::from(status.role == Role::Leader)));
    number(
        "member",
        "Whether this replica takes part in its group",
        f64::from(u8::from(status.phase == Phase::Member)),
    );
    number("term", "Raft's term", status.term as f64);
    number("last_log_index", "The last log index", index(status.last_log));
    number("committed_index", "The last log index known to be committed", index(status.committed));
    number("applied_index", "The last log index applied", index(status.applied));
    number("snapshot_index", "The last log index in the newest snapshot", index(status.snapshot));
    number("purged_index", "The last log index that is purged", index(status.purged));
    number("revision", "The ledger's revision", status.revision as f64);
    number("rules", "The rules in force", f64::from(status.rules.in_force));
    number("rules_known", "The newest rules that this replica's build knows", f64::from(status.rules.known));
    number("log_bytes", "Size of the log on disk", status.log_bytes as f64);
    number("free_disk_bytes", "Free space where the data is", status.free_bytes as f64);
    let skew = status.clock_skew_ms.unwrap_or_default() as f64 / 1000.0;
    number("clock_skew_seconds", "How far the clock is ahead of the ledger's", skew);
    let staleness = status.staleness.map_or(f64::INFINITY, |age| age.as_secs_f64());
    number("staleness_seconds", "How old a stale read may be", staleness);
}

/// How far the writes of the bridge are behind. All numbers are 0 unless this replica leads.
#[allow(clippy::cast_precision_loss)]
fn of_bridge(registry: &mut Registry, bridge: &holdfast_bridge::report::State) {
    let seconds = |since: Option<Instant>| since.map_or(0.0, |since| since.elapsed().as_secs_f64());
    for (name, help, value) in [
        ("unwritten", "Objects that may need a write", bridge.unwritten as f64),
        ("behind_seconds", "For how long the first of them has needed one", seconds(bridge.behind_since)),
        ("held_back", "Those whose status is held back by the budget in bytes", bridge.held_back as f64),
        ("held_back_seconds", "For how long the first of these has been", seconds(bridge.held_back_since)),
        ("failing", "Objects whose last write failed", bridge.failures.total() as f64),
        ("status_writes", "Writes of status since this replica leads", bridge.status_writes as f64),
        ("status_bytes", "Bytes of status written since this replica leads", bridge.status_bytes as f64),
    ] {
        let gauge = Number::default();
        gauge.set(value);
        registry.register(format!("bridge_{name}"), help, gauge);
    }
}

/// Counts of the ledger. It is read part by part, since entries of the log wait during each reading.
#[allow(clippy::cast_precision_loss)]
fn of_ledger(registry: &mut Registry, node: &Node) {
    let addresses = Family::<Labels, Number>::default();
    let mut waiting_pools = 0;
    let pool =
        |ledger: &Ledger, id: &PoolId, row: &PoolRow| (ledger.usage(id).unwrap_or_default(), row.waiting.is_some());
    in_parts(node, Tables::pools, pool, |id, (usage, waits)| {
        waiting_pools += u64::from(waits);
        for (state, count) in
            [("used", usage.used), ("kept", usage.closed), ("free", usage.free), ("cooling", usage.cooling)]
        {
            let labels = vec![("pool", id.to_string()), ("state", state.to_owned())];
            addresses.get_or_create(&labels).set(count as f64);
        }
    });
    registry.register(
        "pool_addresses",
        "Addresses of each pool; cooling ones are free, and kept ones are used",
        addresses,
    );
    let mut waiting_reservations = 0;
    let reservation = |_: &Ledger, _: &StatefulSetId, row: &ReservationRow| row.waiting.is_some();
    in_parts(node, Tables::reservations, reservation, |_, waits| waiting_reservations += u64::from(waits));
    let (mut waiting_items, mut unplaced) = (0, 0);
    in_parts(node, Tables::egresses, items, |_, (waits, homeless)| {
        waiting_items += waits;
        unplaced += homeless;
    });
    let waiting = Family::<Labels, Number>::default();
    for (kind, count) in [("pool", waiting_pools), ("reservation", waiting_reservations), ("egress", waiting_items)] {
        waiting.get_or_create(&vec![("kind", kind.to_owned())]).set(count as f64);
    }
    registry.register("waiting", "Objects that wait, of an Egress each address", waiting);
    let placements = Family::<Labels, Number>::default();
    let load = |ledger: &Ledger, name: &Name, _: &NodeRow| ledger.load(name).unwrap_or_default().0;
    in_parts(node, Tables::nodes, load, |name, carried| {
        placements.get_or_create(&vec![("node", name.to_string())]).set(f64::from(carried));
    });
    registry.register("node_egress_addresses", "Egress addresses on each Node", placements);
    let number = Number::default();
    number.set(unplaced as f64);
    registry.register("unplaced_egress_addresses", "Egress addresses that are granted and on no Node", number);
    let grants = Number::default();
    grants.set(node.read(|ledger| ledger.tables().grants().len()) as f64);
    registry.register("grants", "Addresses held", grants);
    let lost = Number::default();
    lost.set(lost_pod_addresses(node.store()) as f64);
    registry.register("lost_pod_addresses", "Addresses with which Pods may still run that are gone", lost);
    let attachments = Number::default();
    attachments.set(node.read(|ledger| ledger.tables().attachments().len()) as f64);
    registry.register("attachments", "Interfaces of Pods that have addresses", attachments);
    let agents = Number::default();
    agents.set(node.read(|ledger| ledger.tables().agents().len()) as f64);
    registry.register("agents", "Nodes for which an agent is accepted", agents);
}

/// How many addresses of an Egress wait, and how many are on no Node.
fn items(ledger: &Ledger, _: &Name, row: &EgressRow) -> (u64, u64) {
    let placed = |address| ledger.tables().placements().contains_key(&address);
    row.items.iter().fold((0, 0), |(waits, homeless), item| {
        let is_homeless = item.granted().is_some_and(|address| !placed(address));
        (waits + u64::from(item.waiting.is_some()), homeless + u64::from(is_homeless))
    })
}

/// Reads a table [`PART`] rows at a time, and gives each row to `visit`.
fn in_parts<K: Ord + Clone, R, T>(
    node: &Node,
    table: impl Fn(&Tables) -> &BTreeMap<K, R>,
    read: impl Fn(&Ledger, &K, &R) -> T,
    mut visit: impl FnMut(K, T),
) {
    let mut after = Bound::Unbounded;
    loop {
        let part: Vec<(K, T)> = node.read(|ledger| {
            let rows = table(ledger.tables()).range((after.clone(), Bound::Unbounded)).take(PART);
            rows.map(|(key, row)| (key.clone(), read(ledger, key, row))).collect()
        });
        let Some((last, _)) = part.last() else { return };
        after = Bound::Excluded(last.clone());
        for (key, read) in part {
            visit(key, read);
        }
    }
}

async fn ready(State(replica): State<Replica>, RawQuery(query): RawQuery) -> impl IntoResponse {
    let status = replica.node.status().await;
    let checks = [
        ("member", status.phase == Phase::Member),
        ("leader-known", status.leader.is_some()),
        ("up-to-date", status.staleness.is_some_and(|age| age < STALE)),
    ];
    let ready = checks.iter().all(|(_, passed)| *passed);
    let mut text = String::new();
    let verbose = query.as_deref() == Some("verbose");
    if verbose || !ready {
        for (name, passed) in checks {
            text.push_str(if passed { "[+] " } else { "[-] " });
            text.push_str(name);
            text.push('\n');
        }
    }
    // The ledger serves whatever the bridge does, so this is no check.
    if verbose && let Some(kubernetes) = &replica.kubernetes {
        text.push_str("[i] ");
        text.push_str(&kubernetes.line());
        text.push('\n');
    }
    text.push_str(if ready { "ok\n" } else { "not ready\n" });
    (if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, text)
}

#[cfg(test)]
mod tests {
    use holdfast_bridge::report;

    use super::*;

    #[test]
    fn the_bridge_tells_how_far_its_writes_are_behind() {
        let hour_ago = Instant::now().checked_sub(Duration::from_hours(1));
        let bridge = report::State { unwritten: 3, held_back: 2, behind_since: hour_ago, ..report::State::default() };
        let mut registry = Registry::with_prefix("holdfast");
        of_bridge(&mut registry, &bridge);
        let mut text = String::new();
        encode(&mut text, &registry).expect("writing to a text cannot fail");
        let value = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse::<f64>().ok()).unwrap_or_else(|| panic!("{name} is not in {text}"))
        };
        assert!((value("holdfast_bridge_unwritten") - 3.0).abs() < 0.1);
        assert!((value("holdfast_bridge_held_back") - 2.0).abs() < 0.1);
        assert!(value("holdfast_bridge_behind_seconds") >= 3_600.0);
        assert!(value("holdfast_bridge_held_back_seconds") < 0.1);
    }
}
