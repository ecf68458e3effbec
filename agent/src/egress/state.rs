//! Gateway state shared with the rest of the agent: readiness, metrics, and the Pods programmed
//! into nftables.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::v1;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use tokio::sync::watch;
use tracing::warn;

use crate::netlink::nft::Count;

pub struct State {
    /// The UID of the Pod that has each address, once this process has written the tables.
    pub(super) pods: watch::Sender<Option<HashMap<IpAddr, String>>>,
    pub(super) renewals: Counter,
    pub(super) extensions: Counter,
    pub(super) lapses: Counter,
    pub(super) duplicates: Counter,
    pub(super) waits: Counter,
    discarded: Family<[(&'static str, &'static str); 1], Counter>,
    repairs: Family<[(&'static str, &'static str); 1], Counter>,
    connections: Family<[(&'static str, &'static str); 1], Counter>,
    steps: Family<[(&'static str, &'static str); 1], Histogram>,
    readings: Mutex<Readings>,
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Readings {
    /// Whether the agent forwards no Pod's traffic, so that no Pod waits for the tables.
    pub only_hosts_ips: bool,
    /// Whether the previous agent has left its tables.
    pub has_inherited: bool,
    /// Whether the kernel has the previous agent's tables, or those of the checkpoint.
    pub has_tables: bool,
    /// The number of Pods whose connections wait until they are identified.
    pub waiting: usize,
    pub lease_end: Option<Instant>,
    /// While the agent is idle, the time until which it is ready without a lease.
    pub idle_until: Option<Instant>,
    /// The latest of those two times so far.
    pub latest_lease_end: Option<Instant>,
    /// The error of the last attempt to open a session.
    pub refusal: Option<String>,
    /// The reason why this Node cannot host egress IPs.
    pub error: Option<String>,
    /// Why it has no tunnel. An unready agent stops a rollout that would break every Node's.
    pub tunnel_error: Option<String>,
    /// The Egress and the traffic counters of each hosted address.
    pub sent: BTreeMap<IpAddr, (String, Count)>,
    pub dropped: BTreeMap<&'static str, u64>,
    /// Packets that left while their Pod was unknown.
    pub unknown: u64,
    pub snat_failures: u64,
    /// Set while the data plane writes a change.
    pub updating_since: Option<Instant>,
    /// Whether a router would drop the routes of hosted IPs while the agent restarts.
    pub has_no_restart_helper: bool,
    /// The routes of selected Pods, for a new leader.
    pub routes: Vec<v1::PodRoute>,
}

impl Default for State {
    fn default() -> State {
        let repairs = Family::default();
        drop(
            ["addresses", "fence", "routes", "tables"]
                .map(|what| repairs.get_or_create_owned(&[("what", what)])),
        );
        let connections = Family::default();
        let steps = ["steered", "tunnelled", "arrived", "left", "answered"];
        drop(steps.map(|step| connections.get_or_create_owned(&[("step", step)])));
        let discarded = Family::default();
        drop(
            ["import", "limit", "unacknowledged"]
                .map(|reason| discarded.get_or_create_owned(&[("reason", reason)])),
        );
        State {
            repairs,
            discarded,
            duplicates: Counter::default(),
            waits: Counter::default(),
            connections,
            extensions: Counter::default(),
            pods: watch::Sender::new(None),
            renewals: Counter::default(),
            lapses: Counter::default(),
            steps: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.000_5, 2.0, 14))
            }),
            readings: Mutex::default(),
        }
    }
}

impl State {
    pub(super) fn readings(&self) -> MutexGuard<'_, Readings> {
        self.readings.lock()
    }

    pub(super) fn time_step<T>(&self, step: &'static str, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let result = work();
        self.steps
            .get_or_create(&[("step", step)])
            .observe(began.elapsed().as_secs_f64());
        result
    }

    pub(super) fn record_repair(&self, what: &'static str) {
        warn!(
            what,
            "restored kernel state that another program had changed"
        );
        self.repairs.get_or_create(&[("what", what)]).inc();
    }

    pub(super) fn record_discarded(&self, address: &str, connections: usize, reason: &'static str) {
        warn!(
            address,
            connections, reason, "discarded connections of an egress IP that moves"
        );
        self.discarded
            .get_or_create(&[("reason", reason)])
            .inc_by(connections as u64);
    }

    pub(super) fn count_connections(&self, step: &'static str, count: u64) {
        self.connections
            .get_or_create(&[("step", step)])
            .inc_by(count);
    }

    /// `last_contact` is the time of the last IPAM heartbeat that the controller accepted. A lease
    /// that has ended since then has ended in an outage, through which an agent stays ready.
    pub fn not_ready_reason(&self, last_contact: Option<Instant>) -> Option<String> {
        let has_pods = self.pods.borrow().is_some();
        let readings = self.readings();
        let has_lease = readings
            .lease_end
            .max(readings.idle_until)
            .is_some_and(|end| end > Instant::now());
        let is_outage = last_contact.is_some() && last_contact < readings.latest_lease_end;
        let unleased = (!has_lease && !is_outage).then(|| {
            format!(
                "the Egress gateway has no lease: {}",
                readings
                    .refusal
                    .as_deref()
                    .unwrap_or("no leader is reachable")
            )
        });
        let unnamed =
            (!has_pods).then(|| "the leader has not sent this Node's Pod IPs yet".to_owned());
        let error = readings.error.as_ref().or(readings.tunnel_error.as_ref());
        error.cloned().or(unleased).or(unnamed)
    }

    /// Waits until the tables contain a Pod. `had_them` means that an earlier sandbox of the Pod
    /// had the same addresses.
    pub async fn wait_for_pod(&self, uid: &str, addresses: &[IpAddr], had_them: bool) {
        if self.readings().only_hosts_ips {
            return;
        }
        let knows = |pods: &HashMap<_, String>| {
            addresses
                .iter()
                .all(|address| pods.get(address).is_some_and(|known| known == uid))
        };
        let without_leader = || had_them && self.readings().has_tables;
        drop(
            self.pods
                .subscribe()
                .wait_for(|pods| pods.as_ref().map_or_else(without_leader, knows))
                .await,
        );
    }

    pub fn register_metrics(&self, registry: &mut Registry) {
        let readings = self.readings();
        let left = readings.lease_end.map_or(0.0, |end| {
            end.saturating_duration_since(Instant::now()).as_secs_f64()
        });
        registry.register_with_unit(
            "lease_left",
            "Time until the lease expires",
            Unit::Seconds,
            ConstGauge::new(left),
        );
        registry.register(
            "lease_renewals",
            "Lease renewals by the leader",
            self.renewals.clone(),
        );
        registry.register(
            "lease_extensions",
            "Lease renewals by witnesses, without a leader",
            self.extensions.clone(),
        );

        registry.register(
            "egress_repairs",
            "Repairs of kernel state that another program had changed",
            self.repairs.clone(),
        );
        registry.register(
            "egress_connections",
            "New connections by the step of their path",
            self.connections.clone(),
        );
        let help = "Connections that a move of their egress IP did not hand over";
        registry.register("egress_discarded_connections", help, self.discarded.clone());
        let help = "ARP and NDP packets in which another host claimed an egress IP of this Node";
        registry.register("egress_duplicate_claims", help, self.duplicates.clone());
        let help =
            "Pod IPs whose outbound connections were held back until their Pod was identified";
        registry.register("egress_pod_waits", help, self.waits.clone());
        let help = "Packets of unidentified Pods that left the cluster after five minutes without an agent";
        registry.register(
            "egress_unknown_pod_packets",
            help,
            ConstCounter::new(readings.unknown),
        );
        registry.register(
            "lease_lapses",
            "Leases that expired while this Node hosted egress IPs",
            self.lapses.clone(),
        );
        let help = "Duration of each step of a data plane update";
        registry.register_with_unit(
            "egress_step_duration",
            help,
            Unit::Seconds,
            self.steps.clone(),
        );

        register_traffic(&readings, registry);

        let help = "Connections on this Node for which NAT found no free port";
        registry.register(
            "snat_failures",
            help,
            ConstCounter::new(readings.snat_failures),
        );
        let conntrack = |name| {
            std::fs::read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{name}"))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        for (name, help, value) in [
            (
                "egress_addresses",
                "Egress IPs that this Node hosts",
                i64::try_from(readings.sent.len()).ok(),
            ),
            (
                "egress_waiting_pods",
                "Pod IPs whose outbound connections are being held back",
                i64::try_from(readings.waiting).ok(),
            ),
            (
                "conntrack_entries",
                "Entries in the conntrack table",
                conntrack("count"),
            ),
            (
                "conntrack_entries_limit",
                "Maximum size of the conntrack table",
                conntrack("max"),
            ),
        ] {
            if let Some(value) = value {
                registry.register(name, help, ConstGauge::new(value));
            }
        }
    }
}

/// Registers the counts of sent and dropped packets.
fn register_traffic(readings: &Readings, registry: &mut Registry) {
    let [packets, bytes, dropped]: [Family<Vec<(&str, String)>, Counter>; 3] = Default::default();
    for (address, (egress, count)) in &readings.sent {
        let labels = vec![("egress", egress.clone()), ("address", address.to_string())];
        packets.get_or_create(&labels).inc_by(count.packets);
        bytes.get_or_create(&labels).inc_by(count.bytes);
    }
    for (reason, count) in &readings.dropped {
        dropped
            .get_or_create(&vec![("reason", (*reason).to_owned())])
            .inc_by(*count);
    }

    registry.register("egress_packets", "Packets sent from an egress IP", packets);
    registry.register_with_unit("egress", "Bytes sent from an egress IP", Unit::Bytes, bytes);
    registry.register(
        "egress_dropped_packets",
        "Packets dropped so that they do not leave with the wrong source IP",
        dropped,
    );
}
