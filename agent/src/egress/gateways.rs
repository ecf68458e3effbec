//! Checks that each pool on a LAN has a way out: a route, and a gateway that hears this Node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_announce::{Lan, frame};
use ipnet::IpNet;
use tracing::debug;

use super::desired_state::Pool;
use super::plan::Plan;
use super::routing::{choose_link, leaves_cluster};
use crate::netlink::ip::Family;
use crate::netlink::route::Route;

const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
/// The pause while no probe is being repeated.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// A gateway is silent after missing this many probes in a row.
const MISSES_MAX: u8 = 3;
/// An Egress Node repeats a probe for longer than the leader waits, because a router that polices
/// ARP answers only some.
const REPEATS_MAX: u8 = 32;
/// So many Nodes check their own LAN without hosting an IP, beside those that the leader names.
/// Each probe is a broadcast.
const OBSERVERS_MAX: usize = 64;
/// The most routes of one pool whose gateways are probed.
const ROUTES_MAX: usize = 8;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    gateway: IpAddr,
    link: u32,
    interface: String,
    /// The Node's address there. Without one, only the gateway's answer shows that the interface is
    /// on its network.
    source: Option<IpAddr>,
}

/// How a pool's traffic leaves this Node.
enum WayOut {
    Missing(Family),
    /// By a route without a gateway to probe.
    Direct,
    /// One that answers is enough.
    Gateways(Vec<Target>),
}

impl WayOut {
    fn targets(&self) -> &[Target] {
        match self {
            WayOut::Gateways(targets) => targets,
            WayOut::Missing(_) | WayOut::Direct => &[],
        }
    }
}

#[derive(Default)]
struct Gateway {
    has_answered: bool,
    /// The probes since its last answer, of which the latest may still be on its way.
    unanswered: u8,
    /// Whether it has answered since the Node has last mapped a floating IP to a Pod.
    has_fresh_answer: bool,
    /// The hosted egress IPs whose traffic it may forward.
    egress_ips: BTreeSet<IpAddr>,
}

impl Gateway {
    fn record_answer(&mut self) {
        self.has_answered = true;
        self.has_fresh_answer = true;
        self.unanswered = 0;
    }

    fn is_silent(&self) -> bool {
        self.unanswered > MISSES_MAX
    }

    fn needs_repeat(&self) -> bool {
        let limit = if self.egress_ips.is_empty() {
            MISSES_MAX
        } else {
            REPEATS_MAX
        };
        (1..=limit).contains(&self.unanswered)
    }
}

/// The results so far.
#[derive(PartialEq)]
pub struct Findings {
    /// As in `NodeHealth.gateway_faults`.
    pub faults: BTreeMap<String, String>,
    /// As in `FloatingMappings.pools_in_probing`.
    pub pools_in_probing: Vec<String>,
    /// The gateways on whose network the Node may not be at all, each with the link that it tried.
    pub unconfirmed: Vec<(IpAddr, u32)>,
}

#[derive(Default)]
pub struct Gateways {
    by_pool: BTreeMap<String, WayOut>,
    probed: BTreeMap<Target, Gateway>,
    /// The families in which the Node has had a default route. No narrower one replaces that.
    had_default: BTreeSet<Family>,
    last_round: Option<Instant>,
    /// The digests of the floating IPs that the Node maps.
    mappings: BTreeSet<u64>,
}

impl Gateways {
    pub fn choose_targets(&mut self, node: &str, plan: &Plan) {
        // A Node that has lost its way out goes on, or it would look healthy as soon as its IPs
        // have left.
        let checks_own_lan = plan.leased_ips().next().is_some()
            || plan.orders.is_gateway_observer
            || plan
                .orders
                .nodes
                .keys()
                .take(OBSERVERS_MAX)
                .any(|name| name == node)
            || self
                .list_findings()
                .faults
                .values()
                .any(|fault| !fault.is_empty());

        let defaults = plan
            .network
            .main_routes
            .iter()
            .filter(|route| route.is_default());
        self.had_default
            .extend(defaults.map(|route| Family::from_address(route.destination.addr())));

        let mut previous = std::mem::take(&mut self.probed);
        self.by_pool.clear();
        for pool in &plan.orders.named_pools {
            let is_wanted = |way: &WayOut| {
                checks_own_lan || way.targets().iter().any(|target| target.source.is_none())
            };
            let Some(way) = find_way_out(plan, pool, &self.had_default).filter(is_wanted) else {
                continue;
            };

            for target in way.targets() {
                let gateway = self.probed.entry(target.clone()).or_insert_with(|| {
                    let known = previous.remove(target);
                    self.last_round.take_if(|_| known.is_none());
                    Gateway {
                        egress_ips: BTreeSet::new(),
                        ..known.unwrap_or_default()
                    }
                });
                gateway.egress_ips.extend(list_ips_routed_like(plan, pool));
            }
            self.by_pool.insert(pool.name.clone(), way);
        }
    }

    /// Probes again for each new mapping. A Pod's readiness gate opens on the answer and stays open,
    /// so one from before a fault must not count.
    pub fn follow_mappings(&mut self, digests: &[u64]) {
        let has_new = digests.iter().any(|digest| !self.mappings.contains(digest));
        self.mappings = digests.iter().copied().collect();
        if !has_new {
            return;
        }

        for gateway in self.probed.values_mut() {
            gateway.has_fresh_answer = false;
        }
        // An early round would count a probe as missed that is still on its way.
        if !self.probed.values().any(Gateway::needs_repeat) {
            self.last_round = None;
        }
    }

    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let pause = if self.probed.values().any(Gateway::needs_repeat) {
            PROBE_TIMEOUT
        } else {
            PROBE_INTERVAL
        };
        (!self.probed.is_empty()).then(|| self.last_round.map_or(now, |last| last + pause))
    }

    /// `list_answered` returns the egress IPs that have just got replies from beyond their LAN.
    /// Those prove a gateway as its own answer would.
    pub fn send_probes(
        &mut self,
        lan: &Lan,
        now: Instant,
        list_answered: impl FnOnce() -> BTreeSet<IpAddr>,
    ) {
        if self.next_deadline(now).is_none_or(|due| due > now) {
            return;
        }
        self.last_round = Some(now);

        let is_in_doubt =
            |gateway: &Gateway| gateway.unanswered >= MISSES_MAX && !gateway.egress_ips.is_empty();
        let answered = self
            .probed
            .values()
            .any(is_in_doubt)
            .then(list_answered)
            .unwrap_or_default();
        for gateway in self.probed.values_mut() {
            if gateway.egress_ips.is_disjoint(&answered) {
                gateway.unanswered = gateway.unanswered.saturating_add(1);
            } else {
                gateway.record_answer();
            }
        }

        let frames = self.probed.keys().map(|target| {
            let build = |mac| match target.source {
                Some(own) => frame::solicitation(mac, own, target.gateway),
                None => frame::probe(mac, target.gateway),
            };
            (target.interface.as_str(), build)
        });
        if let Err(error) = lan.send_built(frames) {
            debug!(%error, "failed to send a gateway probe");
        }
    }

    /// Only a reply to this Node shows that the gateway hears it, and only for the link on which it
    /// arrives. But a solicitation without a source can only be answered by multicast.
    pub fn handle_claim(&mut self, address: IpAddr, link: u32, is_reply: bool) {
        for (target, gateway) in &mut self.probed {
            if target.gateway == address
                && target.link == link
                && (is_reply || (address.is_ipv6() && target.source.is_none()))
            {
                gateway.record_answer();
            }
        }
    }

    pub fn list_findings(&self) -> Findings {
        let unconfirmed = self.probed.iter().filter(|(target, gateway)| {
            let limit = if gateway.has_answered {
                REPEATS_MAX
            } else {
                MISSES_MAX
            };
            target.source.is_none() && gateway.unanswered > limit
        });
        let in_probing = self.by_pool.iter().filter(|(_, way)| self.is_probing(way));

        Findings {
            pools_in_probing: in_probing.map(|(pool, _)| pool.clone()).collect(),
            faults: self
                .by_pool
                .iter()
                .filter_map(|(pool, way)| Some((pool.clone(), self.describe_fault(way)?)))
                .collect(),
            unconfirmed: unconfirmed
                .map(|(target, _)| (target.gateway, target.link))
                .collect(),
        }
    }

    /// Whether no gateway has a fresh answer, and one may still give it.
    fn is_probing(&self, way: &WayOut) -> bool {
        let gateways = way.targets().iter().map(|target| &self.probed[target]);
        let mut heard = gateways.filter(|gateway| !gateway.is_silent()).peekable();
        heard.peek().is_some() && heard.all(|gateway| !gateway.has_fresh_answer)
    }

    /// Empty if there is none, and `None` while that is not known.
    fn describe_fault(&self, way: &WayOut) -> Option<String> {
        let targets = match way {
            WayOut::Missing(family) => {
                let version = family.pick("IPv4", "IPv6");
                return Some(format!(
                    "the Node has no {version} route out of the cluster, although other Nodes have one"
                ));
            }
            WayOut::Direct => return Some(String::new()),
            WayOut::Gateways(targets) => targets,
        };

        let mut heard = targets
            .iter()
            .map(|target| &self.probed[target])
            .filter(|gateway| !gateway.is_silent())
            .peekable();
        if heard.peek().is_some() {
            return heard.any(|gateway| gateway.has_answered).then(String::new);
        }

        let target = targets
            .iter()
            .find(|target| target.source.is_some() || self.probed[*target].has_answered)?;
        Some(format!(
            "the gateway {} does not answer on {}, although it answers other Nodes",
            target.gateway, target.interface
        ))
    }
}

fn list_ips_routed_like<'a>(plan: &'a Plan, pool: &'a Pool) -> impl Iterator<Item = IpAddr> {
    plan.leased_ips().filter(|address| {
        pool.addresses
            .first()
            .is_some_and(|first| first.is_ipv4() == address.is_ipv4())
            && plan.orders.assignments[address].gateway.parse().ok() == pool.gateway
    })
}

/// A pool leaves by its own gateway, or else by the Node's routes. `None` for a routed pool, which
/// has its BGP sessions instead.
fn find_way_out(plan: &Plan, pool: &Pool, had_default: &BTreeSet<Family>) -> Option<WayOut> {
    let network = plan.network;
    let address = *pool.addresses.first()?;
    let link = choose_link(network, plan.options, address, pool.gateway, pool.vlan).ok()?;

    let build_target = |gateway: IpAddr, link: u32| {
        let device = network.links.get(&link)?;
        if !device.has_neighbours() {
            return None;
        }

        // A route's gateway may be link-local, or outside every subnet.
        let is_near = |own: &IpNet| {
            own.contains(&gateway)
                || (pool.gateway.is_none() && own.addr().is_ipv4() == gateway.is_ipv4())
        };
        let source = network
            .node_addresses()
            .find(|own| own.link == link && is_near(&own.network));
        Some(Target {
            gateway,
            link,
            interface: device.name.clone(),
            source: source.map(|own| own.network.addr()),
        })
    };
    if let Some(gateway) = pool.gateway {
        let target = build_target(gateway.addr(), link);
        return Some(target.map_or(WayOut::Direct, |target| WayOut::Gateways(vec![target])));
    }

    let family = Family::from_address(address);
    let mut routes = list_widest_routes_out(plan, family);
    routes.retain(|route| route.is_default() || !had_default.contains(&family));
    if routes.is_empty() {
        return Some(WayOut::Missing(family));
    }
    let targets = routes.iter().map(|route| {
        build_target(route.gateway?, route.link).filter(|target| target.source.is_some())
    });
    Some(
        targets
            .collect::<Option<_>>()
            .map_or(WayOut::Direct, WayOut::Gateways),
    )
}

/// The default routes in use, or what comes closest. A host route, as DHCP adds for a resolver, is
/// none.
fn list_widest_routes_out<'a>(plan: &Plan<'a>, family: Family) -> Vec<&'a Route> {
    let routes = plan.network.used_routes().filter(|route| {
        let destination = route.destination;
        let is_remote_network =
            route.gateway.is_some() && destination.prefix_len() < destination.max_prefix_len();
        Family::from_address(destination.addr()) == family
            && (route.is_default() || (is_remote_network && leaves_cluster(route, &plan.internal)))
    });

    let shortest = routes
        .clone()
        .map(|route| route.destination.prefix_len())
        .min();
    routes
        .filter(|route| Some(route.destination.prefix_len()) == shortest)
        .take(ROUTES_MAX)
        .collect()
}
