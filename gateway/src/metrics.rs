//! The gateway's Prometheus metrics. No decision depends on them.

use holdfast_gateway_core::TrafficFault;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

type Labelled<M> = Family<[(&'static str, &'static str); 1], M>;

/// Clones share their values.
#[derive(Clone)]
pub struct Metrics {
    pub(crate) renewals: Counter,
    pub(crate) moves: Labelled<Histogram>,
    pub(crate) failover_blocked: Gauge,
    pub(crate) discarded_connections: Counter,
    sessions: Labelled<Gauge>,
    addresses: Labelled<Gauge>,
    floating_ips: Labelled<Gauge>,
    bgp_peers: Labelled<Gauge>,
    faults: Family<[(&'static str, String); 1], Gauge>,
}

impl Default for Metrics {
    fn default() -> Metrics {
        let moves: Labelled<_> =
            Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.002, 2.0, 16)));
        drop(["release", "take"].map(|step| moves.get_or_create_owned(&[("step", step)])));
        let metrics = Metrics {
            renewals: Counter::default(),
            moves,
            failover_blocked: Gauge::default(),
            discarded_connections: Counter::default(),
            sessions: Family::default(),
            addresses: Family::default(),
            floating_ips: Family::default(),
            bgp_peers: Family::default(),
            faults: Family::default(),
        };

        metrics.set_fault_gauges(&[]);
        metrics.set_state_gauges(&[], &[]);
        metrics.set_floating_gauges(&[]);
        metrics.set_bgp_peer_gauges(0, 0);
        metrics
    }
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "gateway_sessions",
            "Agent sessions by state",
            self.sessions.clone(),
        );
        registry.register(
            "gateway_addresses",
            "Egress IPs by state",
            self.addresses.clone(),
        );
        registry.register(
            "gateway_floating_ips",
            "Floating IPs of scheduled Pods by state",
            self.floating_ips.clone(),
        );
        registry.register(
            "gateway_renewals",
            "Agent leases granted or renewed by this replica",
            self.renewals.clone(),
        );

        let help = "Duration of each step of an egress IP move: release by the old Node, takeover by the new Node";
        registry.register_with_unit(
            "gateway_move_duration",
            help,
            Unit::Seconds,
            self.moves.clone(),
        );
        let help = "Handed-over connections that this replica has discarded";
        registry.register(
            "gateway_discarded_connections",
            help,
            self.discarded_connections.clone(),
        );

        registry.register(
            "gateway_bgp_peers",
            "BGP sessions of all agents by state",
            self.bgp_peers.clone(),
        );
        registry.register(
            "gateway_traffic_faults",
            "Egress IPs by their worst measured fault",
            self.faults.clone(),
        );
        let help = "1 while too few witnesses respond for any egress IP to fail over";
        registry.register(
            "gateway_failover_blocked",
            help,
            self.failover_blocked.clone(),
        );
    }

    pub(super) fn set_bgp_peer_gauges(&self, established: i64, down: i64) {
        self.bgp_peers
            .get_or_create(&[("state", "established")])
            .set(established);
        self.bgp_peers.get_or_create(&[("state", "down")]).set(down);
    }

    pub(super) fn set_fault_gauges(&self, worst: &[TrafficFault]) {
        for kind in TrafficFault::ALL {
            let count = worst.iter().map(|it| i64::from(*it == kind)).sum();
            self.faults
                .get_or_create(&[("reason", kind.reason().to_string())])
                .set(count);
        }
    }

    /// Sets the gauges, from the state of each session and of each address.
    pub fn set_state_gauges(&self, sessions: &[&str], addresses: &[&str]) {
        count_states(
            &self.sessions,
            &["active", "withdrawn", "restarting", "vanished"],
            sessions,
        );
        count_states(
            &self.addresses,
            &["realised", "unplaced", "pending", "blocked"],
            addresses,
        );
    }

    pub(super) fn set_floating_gauges(&self, addresses: &[&str]) {
        count_states(
            &self.floating_ips,
            &["realised", "pending", "blocked"],
            addresses,
        );
    }
}

fn count_states(gauges: &Labelled<Gauge>, states: &[&'static str], all: &[&str]) {
    for state in states {
        let count = all.iter().map(|other| i64::from(other == state)).sum();
        gauges.get_or_create(&[("state", *state)]).set(count);
    }
}
