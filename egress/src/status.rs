//! Gateway observability: metrics, Egress status, and the `Describe` response.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use holdfast_api::{timestamp, v1};
use holdfast_bridge::gateway::{GatewayView, Realisation, Realised};
use holdfast_statemachine::session::SessionState;
use holdfast_statemachine::{Millis, Name};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use tokio::sync::watch;
use tracing::warn;

use super::options::GatewayOptions;
use super::sessions::{AddressState, Sessions};
use crate::health::Health;
use crate::lease::{Agent, millis};
use crate::placements::Placements;
use crate::pulses::Pulses;

type Labelled<M> = Family<[(&'static str, &'static str); 1], M>;

/// The Egress gateway of a replica, over all terms.
pub struct Gateway {
    pub(super) options: GatewayOptions,
    /// State shared with the Kubernetes bridge.
    pub view: Arc<GatewayView>,
    pub(super) pulses: Pulses,
    pub(super) renewals: Counter,
    sessions: Labelled<Gauge>,
    addresses: Labelled<Gauge>,
    moves: Labelled<Histogram>,
    bgp_peers: Labelled<Gauge>,
    failover_blocked: Gauge,
    failover_blocker: watch::Sender<Option<String>>,
}

impl Gateway {
    /// Creates a gateway that is idle until it is passed to a server and its replica becomes the leader.
    pub fn new(options: GatewayOptions) -> Gateway {
        let moves: Labelled<_> = Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.002, 2.0, 16)));
        drop(["release", "take"].map(|step| moves.get_or_create_owned(&[("step", step)])));
        let (view, pulses, renewals, sessions, addresses, bgp_peers, blocked, reason) = Default::default();
        let gateway = Gateway {
            options,
            view,
            pulses,
            renewals,
            sessions,
            addresses,
            moves,
            bgp_peers,
            failover_blocked: blocked,
            failover_blocker: reason,
        };
        gateway.count(&[], &[]);
        gateway.count_bgp_peers(0, 0);
        gateway
    }

    /// Notes that the caller's runtime reads an agent's stream. While that runtime is behind, no agent is declared lost.
    pub fn note_stream(&self) {
        self.pulses.watch_current();
    }

    /// Adds its metrics to a registry that has the prefix `holdfast`.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("gateway_sessions", "Agent sessions by state", self.sessions.clone());
        registry.register("gateway_addresses", "Egress IPs by state", self.addresses.clone());
        registry.register("gateway_renewals", "Agent leases granted or renewed by this replica", self.renewals.clone());
        let help = "Duration of each step of an Egress IP move: release by the old Node, takeover by the new Node";
        registry.register_with_unit("gateway_move_duration", help, Unit::Seconds, self.moves.clone());
        registry.register("gateway_bgp_peers", "BGP sessions of all agents by state", self.bgp_peers.clone());
        let help = "1 while too few witnesses respond for any egress IP to fail over";
        registry.register("gateway_failover_blocked", help, self.failover_blocked.clone());
    }

    /// Why no egress IP could fail over now, with the remedy. Only the leader knows.
    pub fn failover_blocker(&self) -> Option<String> {
        self.failover_blocker.borrow().clone()
    }

    pub(super) fn set_failover_blocker(&self, blocker: Option<String>) {
        self.failover_blocked.set(blocker.is_some().into());
        if let (None, Some(why)) = (self.failover_blocker.send_replace(blocker.clone()), blocker) {
            warn!(why, "egress IPs cannot fail over");
        }
    }

    pub(super) fn count_bgp_peers(&self, established: i64, down: i64) {
        self.bgp_peers.get_or_create(&[("state", "established")]).set(established);
        self.bgp_peers.get_or_create(&[("state", "down")]).set(down);
    }

    /// Sets the gauges, from the state of each session and of each address.
    pub fn count(&self, sessions: &[&str], addresses: &[&str]) {
        for (gauges, states, all) in [
            (&self.sessions, ["active", "withdrawn", "restarting", "vanished"], sessions),
            (&self.addresses, ["realised", "unplaced", "pending", "blocked"], addresses),
        ] {
            for state in states {
                gauges.get_or_create(&[("state", state)]).set(all.iter().map(|it| i64::from(*it == state)).sum());
            }
        }
    }
}

/// The state of each Egress IP, and the time of its last transition.
#[derive(Default)]
pub struct AddressStates(Option<BTreeMap<(Name, IpAddr), Since>>);

#[derive(Clone, PartialEq)]
struct Since {
    standing: AddressState,
    instant: Instant,
    time: Millis,
}

impl AddressStates {
    pub fn update(
        &mut self,
        gateway: &Gateway,
        term: u64,
        sessions: &Sessions,
        decided: &Placements,
        standings: Vec<AddressState>,
    ) {
        let state = |standing: &AddressState| match standing {
            AddressState::Carried(_) => "realised",
            AddressState::Unplaced => "unplaced",
            AddressState::Waiting(..) | AddressState::Taking(_) => "pending",
            AddressState::Blocked(_) | AddressState::Impaired(..) => "blocked",
        };
        let states: Vec<_> = sessions.agents.values().filter_map(Agent::state).map(SessionState::name).collect();
        gateway.count(&states, &standings.iter().map(state).collect::<Vec<_>>());
        let (instant, now) = (Instant::now(), millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()));
        let all = decided.addresses.iter().zip(standings).map(|(address, standing)| {
            let key = (address.egress.clone(), address.address);
            if let Some(before) = self.0.as_ref().and_then(|all| all.get(&key)) {
                let step = match (&before.standing, &standing) {
                    (same, _) if *same == standing => return (key, before.clone()),
                    (AddressState::Waiting(..), AddressState::Taking(_)) => Some("release"),
                    (AddressState::Taking(_), AddressState::Carried(_)) => Some("take"),
                    _ => None,
                };
                if let Some(step) = step {
                    gateway.moves.get_or_create(&[("step", step)]).observe((instant - before.instant).as_secs_f64());
                }
            }
            // A new leader knows only when the ledger decided it.
            (key, Since { standing, instant, time: if self.0.is_some() { now } else { address.at } })
        });
        let all: BTreeMap<_, _> = all.collect();
        if self.0.as_ref() != Some(&all) {
            let realised = all
                .iter()
                .map(|(key, it)| (key.clone(), Realisation { since: it.time, state: it.standing.realised(key.1) }));
            gateway.view.publish(term, realised.collect());
            self.0 = Some(all);
        }
    }

    pub fn has_begun(&self) -> bool {
        self.0.is_some()
    }

    pub fn realised(&self, egress: &Name, address: IpAddr) -> Option<Realised> {
        Some(self.0.as_ref()?.get(&(egress.clone(), address))?.standing.realised(address))
    }

    /// It is `None` before the first update.
    pub fn describe(&self, gateway: &Gateway, sessions: &Sessions, health: &Health) -> Option<v1::DescribeResponse> {
        let now = Instant::now();
        let session = |(node, agent): (&Name, &Agent)| v1::NodeSession {
            node: node.to_string(),
            state: agent.state().map_or("none", SessionState::name).to_owned(),
            lease_left_ms: if agent.is_leased() { millis(agent.lost_at - now) } else { 0 },
            silent_ms: agent.heard.map(|heard| millis(now - heard)),
            trouble: agent.trouble.clone(),
            witness: sessions.witnesses.is_member(node),
            warnings: health.warnings(node, now),
            ..v1::NodeSession::default()
        };
        let address = |((egress, address), it): (&(Name, IpAddr), &Since)| {
            let (node, why_not) = match it.standing.realised(*address) {
                Realised::On(node) => (node.to_string(), String::new()),
                Realised::Impaired(node, why) => (node.to_string(), why),
                Realised::Pending(why) | Realised::Blocked(why) => (String::new(), why),
                Realised::Unplaced => Default::default(),
            };
            let carried = sessions.agents.get(&*node).and_then(|agent| agent.carried.get(address));
            let (packets, bytes) = carried.map(|it| (it.packets, it.bytes)).unwrap_or_default();
            let (egress, address) = (egress.to_string(), address.to_string());
            v1::RealisedAddress { egress, address, node, why_not, since: timestamp(it.time), packets, bytes }
        };
        let addresses = self.0.as_ref()?.iter().map(address).collect();
        let selected_pods =
            gateway.view.selected_pods().into_iter().map(|(egress, pods)| (egress.to_string(), pods)).collect();
        let sessions = sessions.agents.iter().map(session).collect();
        Some(v1::DescribeResponse { enabled: true, sessions, addresses, selected_pods })
    }
}
