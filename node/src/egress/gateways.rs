//! Probes the pools' gateways with ARP or neighbour solicitations.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_announce::{Lan, frame};
use tracing::debug;

use super::desired_state::Pool;
use super::plan::Plan;
use super::probes::Probes;
use super::routing::choose_link;
use crate::netlink::ip::Family;

/// The timeout of a probe, and the interval while every gateway has answered or is known to be
/// unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// So many Nodes probe the gateway of their own LAN without hosting an IP. Each probe is a
/// broadcast.
const OBSERVERS_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    gateway: IpAddr,
    interface: String,
    /// The Node's address there. Without one, only the gateway's answer shows that the interface is
    /// on its network.
    source: Option<IpAddr>,
}

#[derive(Default)]
pub struct Gateways {
    by_pool: BTreeMap<String, Target>,
    probes: Probes,
    last_round: Option<Instant>,
}

impl Gateways {
    pub fn choose_targets(&mut self, node: &str, plan: &Plan) {
        // A Node that has lost its gateway goes on, or it would look healthy as soon as its IPs
        // have left.
        let probes_own_lan = plan.leased_ips().next().is_some()
            || plan
                .orders
                .nodes
                .keys()
                .take(OBSERVERS_MAX)
                .any(|name| name == node)
            || !self.unreachable().is_empty();

        let targets = plan
            .orders
            .named_pools
            .iter()
            .filter_map(|pool| Some((pool.name.clone(), find_target(plan, pool)?)));
        let targets = targets
            .filter(|(_, it)| probes_own_lan || it.source.is_none())
            .collect();
        if self.by_pool != targets {
            self.by_pool = targets;
            self.last_round = None;
        }
    }

    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let pause = if self.probes.has_pending_probe() {
            PROBE_TIMEOUT
        } else {
            PROBE_INTERVAL
        };
        self.last_round.map_or(Some(now), |last| {
            Some(last + pause).filter(|_| !self.by_pool.is_empty())
        })
    }

    pub fn send_probes(&mut self, lan: &Lan, now: Instant) {
        if self.next_deadline(now).is_none_or(|due| due > now) {
            return;
        }

        let targets: BTreeSet<&Target> = self.by_pool.values().collect();
        self.last_round = Some(now);
        self.probes
            .record_round(&targets.iter().map(|it| it.gateway.to_string()).collect());

        let frames = targets.into_iter().map(|it| {
            let build = |mac| {
                it.source.map_or_else(
                    || frame::probe(mac, it.gateway),
                    |own| frame::solicitation(mac, own, it.gateway),
                )
            };
            (it.interface.as_str(), build)
        });
        if let Err(error) = lan.send_built(frames) {
            debug!(%error, "failed to send a gateway probe");
        }
    }

    pub fn handle_reply(&mut self, address: IpAddr) {
        if self.by_pool.values().any(|it| it.gateway == address) {
            self.probes.record_reply(&address.to_string());
        }
    }

    pub fn unreachable(&self) -> Vec<String> {
        self.probes.unreachable()
    }

    /// The unreachable gateways in whose subnet the Node has no address. It may never have been on
    /// their network.
    pub fn list_unconfirmed(&self) -> Vec<String> {
        let is_foreign = |gateway: &String| {
            self.by_pool
                .values()
                .any(|it| it.source.is_none() && it.gateway.to_string() == *gateway)
        };
        self.unreachable().into_iter().filter(is_foreign).collect()
    }

    /// The others, as in `NodeHealth.gateway_faults`.
    pub fn describe_faults(&self) -> BTreeMap<String, String> {
        let reachable = self.probes.reachable();
        let unreachable = self.probes.unreachable();

        let describe = |Target {
                            gateway, interface, ..
                        }: &Target| {
            if unreachable.contains(&gateway.to_string()) {
                Some(format!(
                    "the gateway {gateway} does not answer on {interface}, although it answers other Nodes"
                ))
            } else {
                reachable.contains(&gateway.to_string()).then(String::new)
            }
        };
        let on_own_lan = self.by_pool.iter().filter(|(_, it)| it.source.is_some());
        on_own_lan
            .filter_map(|(pool, it)| Some((pool.clone(), describe(it)?)))
            .collect()
    }
}

/// The gateway of a pool on a LAN: its own, or else that of the Node's only default route. A routed
/// pool has its BGP sessions instead.
fn find_target(plan: &Plan, pool: &Pool) -> Option<Target> {
    let network = plan.network;
    let address = *pool.addresses.first()?;
    let link = choose_link(network, plan.options, address, pool.gateway, pool.vlan).ok()?;

    let (gateway, link) = if let Some(gateway) = pool.gateway {
        (gateway.addr(), link)
    } else {
        let everywhere = Family::from_address(address).default_route();
        let defaults: Vec<_> = network
            .main_routes
            .iter()
            .filter(|it| it.destination == everywhere)
            .collect();
        let [only] = defaults[..] else { return None };
        (only.gateway?, only.link)
    };

    // A default gateway may be link-local, or outside every subnet.
    let is_near = |own: &ipnet::IpNet| {
        own.contains(&gateway)
            || (pool.gateway.is_none() && own.addr().is_ipv4() == gateway.is_ipv4())
    };
    let source = network
        .node_addresses()
        .find(|it| it.link == link && is_near(&it.network))
        .map(|it| it.network.addr());
    let interface = network.links.get(&link)?.name.clone();
    (source.is_some() || pool.gateway.is_some()).then_some(Target {
        gateway,
        interface,
        source,
    })
}
