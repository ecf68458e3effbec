//! Node and tunnel health, as reported by the agents. No clock and no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_statemachine::Name;

use crate::damping::Damping;

/// An agent that has not reported for this long may have missed probes, too.
const REPORT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Missed probes count against the tunnel once the agents at both ends have reported for this long.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// An agent notices within 7 s that its gateway is gone or back. After this long, the others have
/// noticed too.
const GATEWAY_SETTLE_TIME: Duration = Duration::from_secs(8);

/// So many Nodes on each pool's LAN probe its gateway, even if they host no IP.
const OBSERVERS_PER_POOL: usize = 8;

/// How many Nodes must confirm a fault before another Node loses its IPs.
const CONFIRMATIONS_MIN: usize = 2;

struct Report {
    health: v1::NodeHealth,
    last_heartbeat: Instant,
    /// When the next report is overdue.
    expires: Instant,
    steady_since: Instant,
    /// The time at which each peer in `health.unreached` was first reported.
    unreachable_since: HashMap<String, Instant>,
    /// The time since which the gateway of each pool in `health.gateway_faults` has answered, or
    /// has not.
    gateway_since: HashMap<String, Instant>,
    /// When `health.lan_pools` last changed, or the agent last lost a probe's result, as in a restart.
    probing_since: Instant,
}

impl Report {
    /// The time since which a pool's gateway has been in this state, if it is.
    fn find_gateway_state(&self, pool: &str, answers: bool) -> Option<Instant> {
        self.health
            .gateway_faults
            .get(pool)
            .filter(|fault| fault.is_empty() == answers)?;
        self.gateway_since.get(pool).copied()
    }
}

/// The latest health report of each Node.
#[derive(Default)]
pub struct Health {
    reports: HashMap<Name, Report>,
    /// Only of the Nodes that have any.
    scoped_faults: BTreeMap<Name, v1::ScopedFaults>,
    /// For each pool, the Nodes that have it on a local subnet.
    on_lan: HashMap<String, Lan>,
    damping: Damping,
}

#[derive(Default)]
struct Lan {
    nodes: BTreeSet<Name>,
    /// Set once enough Nodes agree, and kept while any of them remains.
    is_confirmed: bool,
}

impl Health {
    /// Returns whether the report differs from the last one. `idle` is the agent's idle interval.
    pub fn handle_report(
        &mut self,
        node: &Name,
        health: v1::NodeHealth,
        idle: Duration,
        now: Instant,
    ) -> bool {
        let before = self.reports.remove(node);
        let steady_since = before
            .as_ref()
            .filter(|it| now < it.expires)
            .map_or(now, |it| it.steady_since);

        let lan_pools = before.as_ref().map_or(&[][..], |it| &it.health.lan_pools);
        if lan_pools != health.lan_pools {
            self.on_lan
                .values_mut()
                .for_each(|lan| _ = lan.nodes.remove(node));
            for pool in &health.lan_pools {
                let lan = self.on_lan.entry(pool.clone()).or_default();
                lan.nodes.insert(node.clone());
                lan.is_confirmed |= lan.nodes.len() >= CONFIRMATIONS_MIN;
            }
            self.on_lan.retain(|_, lan| !lan.nodes.is_empty());
        }

        let since = |peer: &String| {
            before
                .as_ref()
                .and_then(|it| it.unreachable_since.get(peer))
                .copied()
                .unwrap_or(now)
        };
        let unreachable_since = health
            .unreached
            .iter()
            .map(|peer| (peer.clone(), since(peer)))
            .collect();

        let gateway_since = health.gateway_faults.iter().map(|(pool, fault)| {
            let since = before
                .as_ref()
                .and_then(|it| it.find_gateway_state(pool, fault.is_empty()));
            (pool.clone(), since.unwrap_or(now))
        });
        let gateway_since = gateway_since.collect();

        let is_continued = |before: &&Report| {
            let mut probed = before.health.gateway_faults.keys();
            before.health.lan_pools == health.lan_pools
                && probed.all(|pool| health.gateway_faults.contains_key(pool))
        };
        let continued = before.as_ref().filter(is_continued);
        let probing_since = continued.map_or(now, |before| before.probing_since);

        let has_changed = before.is_none_or(|before| before.health != health);
        self.reports.insert(
            node.clone(),
            Report {
                health,
                last_heartbeat: now,
                expires: now + idle + REPORT_TIMEOUT,
                steady_since,
                unreachable_since,
                gateway_since,
                probing_since,
            },
        );
        has_changed
    }

    /// Returns whether they differ from the last ones.
    pub fn set_scoped_faults(&mut self, node: &Name, faults: v1::ScopedFaults) -> bool {
        if faults == v1::ScopedFaults::default() {
            return self.scoped_faults.remove(node).is_some();
        }

        let has_changed = self.scoped_faults.get(node) != Some(&faults);
        self.scoped_faults.insert(node.clone(), faults);
        has_changed
    }

    /// The error of a Node that cannot program an IP.
    pub fn find_ip_fault(&self, node: &str, address: IpAddr) -> Option<&String> {
        self.scoped_faults.get(node)?.ips.get(&address.to_string())
    }

    /// The Nodes that cannot program some IP.
    pub fn list_nodes_with_ip_faults(&self) -> impl Iterator<Item = &Name> {
        let all = self.scoped_faults.iter();
        all.filter(|(_, faults)| !faults.ips.is_empty())
            .map(|(node, _)| node)
    }

    pub fn retain(&mut self, is_kept: impl Fn(&Name) -> bool) {
        self.scoped_faults.retain(|node, _| is_kept(node));
        for (node, _) in self.reports.extract_if(|node, _| !is_kept(node)) {
            self.on_lan
                .values_mut()
                .for_each(|lan| _ = lan.nodes.remove(&node));
        }
        self.on_lan.retain(|_, lan| !lan.nodes.is_empty());
    }

    pub fn latest_report(&self, node: &str) -> Option<&v1::NodeHealth> {
        self.reports.get(node).map(|it| &it.health)
    }

    /// Whether any Node reports a fault. Their effects depend on the time and on the Pods.
    pub fn has_faults(&self) -> bool {
        let all = self
            .reports
            .values()
            .flat_map(|it| &it.health.gateway_faults);
        let pools: BTreeSet<&String> = all
            .filter(|(_, fault)| !fault.is_empty())
            .map(|(pool, _)| pool)
            .collect();
        self.faulty_nodes().next().is_some() || pools.iter().any(|pool| self.has_way_out(pool))
    }

    /// Whether any Node has a way out for a pool. Some sites have none, and only talk to their LAN.
    pub fn has_way_out(&self, pool: &str) -> bool {
        self.reports
            .values()
            .any(|it| it.find_gateway_state(pool, true).is_some())
    }

    /// Whether a Node is to probe its gateways for comparison. In a large cluster, a pool's LAN may
    /// have none of the Nodes that do so by themselves.
    pub fn is_gateway_observer(&self, node: &str) -> bool {
        let pools = self
            .latest_report(node)
            .into_iter()
            .flat_map(|health| &health.lan_pools);
        let mut observers = pools
            .filter_map(|pool| self.on_lan.get(pool))
            .flat_map(|lan| lan.nodes.iter().take(OBSERVERS_PER_POOL));
        observers.any(|observer| **observer == *node)
    }

    /// Whether a Node on a pool's LAN may be about to report its first probe of the gateway. An
    /// observer has to be told first.
    pub fn is_first_probe_due(&self, node: &str, pool: &str, now: Instant) -> bool {
        self.reports.get(node).is_some_and(|report| {
            now < report.probing_since + GATEWAY_SETTLE_TIME
                && !report.health.gateway_faults.contains_key(pool)
                && report.health.lan_pools.iter().any(|name| name == pool)
        })
    }

    /// The Nodes whose Pods may be unable to reach an Egress Node.
    pub fn faulty_nodes(&self) -> impl Iterator<Item = &Name> {
        let is_well = |it: &v1::NodeHealth| {
            it.unreached.is_empty() && it.ipv4_fault.is_empty() && it.ipv6_fault.is_empty()
        };
        self.reports
            .iter()
            .filter(move |(_, it)| !is_well(&it.health))
            .map(|(node, _)| node)
    }

    /// The peers that a Node cannot reach through the tunnel, although their agents are running.
    pub fn unreachable_peers(&self, node: &str, now: Instant) -> Vec<&str> {
        let steady = |node: &str| {
            self.reports
                .get(node)
                .filter(|it| (it.steady_since + SETTLE_TIME..it.expires).contains(&now))
        };
        let Some(own) = steady(node) else {
            return Vec::new();
        };
        // The last report of an idle agent may be older than its own failure, or than the return of
        // its peer.
        let ran_meanwhile = |peer: &&str| {
            let both = steady(peer).zip(own.unreachable_since.get(*peer));
            both.is_some_and(|(it, listed)| {
                it.last_heartbeat + REPORT_TIMEOUT > *listed
                    && own.last_heartbeat >= it.steady_since + SETTLE_TIME
            })
        };
        own.health
            .unreached
            .iter()
            .map(String::as_str)
            .filter(ran_meanwhile)
            .collect()
    }

    /// The Nodes for which [`Health::find_path_fault`] finds a fault, by the Egress Node that they
    /// cannot reach. The key `None` lists the Nodes with a local fault.
    pub fn cut_off_nodes(&self, now: Instant) -> HashMap<Option<&str>, BTreeSet<&Name>> {
        let mut all = HashMap::<_, BTreeSet<_>>::new();
        for node in self.faulty_nodes() {
            let has_fault = self
                .latest_report(node)
                .is_some_and(|it| !it.ipv4_fault.is_empty() || !it.ipv6_fault.is_empty());
            for peer in self
                .unreachable_peers(node, now)
                .into_iter()
                .map(Some)
                .chain(has_fault.then_some(None))
            {
                all.entry(peer).or_default().insert(node);
            }
        }
        all
    }

    fn is_isolated(&self, node: &str, now: Instant) -> bool {
        self.latest_report(node)
            .is_some_and(|it| it.reached.is_empty())
            && self.unreachable_peers(node, now).len() >= CONFIRMATIONS_MIN
    }

    /// The Nodes that reach no other through the tunnel. With one peer, the fault may as well be
    /// the peer's.
    pub fn isolated_nodes(&self, now: Instant) -> BTreeSet<Name> {
        self.faulty_nodes()
            .filter(|node| self.is_isolated(node, now))
            .cloned()
            .collect()
    }

    /// The reason why a Node cannot host a pool's egress IPs.
    pub fn find_pool_fault(&self, node: &str, pool: &str, now: Instant) -> Option<String> {
        let unserved = self.latest_report(node)?.unserved_pools.get(pool).cloned();
        unserved
            .or_else(|| self.find_network_fault(node, pool, now))
            .or_else(|| {
                self.is_isolated(node, now)
                    .then(|| self.describe_tunnel_fault(node, &self.unreachable_peers(node, now)))
            })
    }

    /// The same for its floating IPs, which use no tunnel.
    pub fn find_floating_pool_fault(&self, node: &str, pool: &str, now: Instant) -> Option<String> {
        let lacks_only_tunnel = self
            .scoped_faults
            .get(node)
            .is_some_and(|faults| faults.pools_without_tunnel.iter().any(|name| name == pool));

        match self.latest_report(node)?.unserved_pools.get(pool) {
            Some(why) if !lacks_only_tunnel => Some(why.clone()),
            _ => self.find_network_fault(node, pool, now),
        }
    }

    /// A fault of a pool that shows only in a comparison with other Nodes.
    fn find_network_fault(&self, node: &str, pool: &str, now: Instant) -> Option<String> {
        match self.conflicting_lan(node, pool) {
            Some(lan) if lan.is_confirmed => Some(describe_lan_conflict(lan)),
            _ => self.find_gateway_fault(node, pool, now).cloned(),
        }
    }

    /// Whether a Node lacks the way out that another has for a pool, for however long.
    pub fn is_gateway_unreachable(&self, node: &str, pool: &str) -> bool {
        self.reports
            .get(node)
            .is_some_and(|it| it.find_gateway_state(pool, false).is_some())
            && self.has_way_out(pool)
    }

    /// Whether a fault should cost a Node a pool's IPs now. The status shows it sooner.
    pub fn should_exclude(&self, node: &str, pool: &str, now: Instant) -> bool {
        let Some(fault) = self.find_pool_fault(node, pool, now) else {
            return false;
        };
        let since = self.reports[node].find_gateway_state(pool, false);
        self.find_gateway_fault(node, pool, now) != Some(&fault)
            || since.is_some_and(|since| now >= since + self.damping.wait_for(pool, now))
    }

    /// Records that an exclusion moves a pool's IPs off a Node.
    pub fn record_move(&mut self, node: &str, pool: &Name, now: Instant) {
        if self.find_gateway_fault(node, pool, now).is_some() {
            self.damping.record_move(pool, now);
        }
    }

    /// The fault of a Node that has lost a pool's gateway while another Node reaches its own. If
    /// all have lost it, a move would not help.
    fn find_gateway_fault(&self, node: &str, pool: &str, now: Instant) -> Option<&String> {
        let has_settled = |report: &Report, answers: bool| {
            report
                .find_gateway_state(pool, answers)
                .is_some_and(|since| now >= since + GATEWAY_SETTLE_TIME)
        };

        let own = self.reports.get(node).filter(|it| has_settled(it, false))?;
        let is_alone = self
            .reports
            .values()
            .any(|it| now < it.expires && has_settled(it, true));
        own.health.gateway_faults.get(pool).filter(|_| is_alone)
    }

    /// The LAN that contains a pool which this Node would advertise by BGP. Hosts on that LAN could
    /// not resolve such an IP.
    fn conflicting_lan(&self, node: &str, pool: &str) -> Option<&Lan> {
        self.latest_report(node)?
            .routed_pools
            .iter()
            .find(|it| *it == pool)?;
        self.on_lan.get(pool)
    }

    /// The reason why a Node's Pods cannot reach an egress IP.
    pub fn find_path_fault(
        &self,
        node: &str,
        address: IpAddr,
        egress_node: &str,
        now: Instant,
    ) -> Option<String> {
        let health = self.latest_report(node)?;
        let fault = Some(if address.is_ipv4() {
            &health.ipv4_fault
        } else {
            &health.ipv6_fault
        })
        .filter(|it| !it.is_empty());
        fault.cloned().or_else(|| {
            self.unreachable_peers(node, now)
                .contains(&egress_node)
                .then(|| self.describe_tunnel_fault(node, &[egress_node]))
        })
    }

    fn describe_tunnel_fault(&self, node: &str, peers: &[&str]) -> String {
        let named = peers.iter().take(3).copied().collect::<Vec<_>>().join(", ");

        // A firewall is only the guess for two ends that both have a tunnel.
        for end in [node].iter().chain(peers) {
            if let Some(faults) = self.scoped_faults.get(*end)
                && !faults.tunnel.is_empty()
            {
                return format!(
                    "the tunnel does not reach {named}: on Node {end}, {}",
                    faults.tunnel
                );
            }
        }

        let port = self
            .latest_report(node)
            .map(|it| it.tunnel_port)
            .filter(|port| *port != 0);
        let port = port.map_or_else(
            || "the UDP port".to_owned(),
            |port| format!("port {port}/udp"),
        );
        format!("the tunnel does not reach {named}: open {port} (--tunnel-port) between the Nodes")
    }

    /// The Node's problems that an operator should fix. An agent checks all pools, but only those
    /// matter whose `nodeSelector` matches its Node.
    pub fn warnings(
        &self,
        node: &str,
        is_selected_by: impl Fn(&str) -> bool,
        now: Instant,
    ) -> Vec<String> {
        let Some(health) = self.latest_report(node) else {
            return Vec::new();
        };

        let gateways = health
            .gateway_faults
            .keys()
            .filter_map(|pool| Some((pool, self.find_gateway_fault(node, pool, now)?)));
        let faults: Vec<_> = health
            .unserved_pools
            .iter()
            .chain(gateways)
            .filter(|(pool, _)| is_selected_by(pool))
            .collect();
        let unserved = faults
            .iter()
            .map(|(pool, why)| format!("cannot host IPs of pool {pool}: {why}"));
        let routed = health.routed_pools.iter().filter_map(|pool| {
            let lan = self
                .conflicting_lan(node, pool)
                .filter(|_| is_selected_by(pool))?;
            let verb = if lan.is_confirmed {
                "cannot"
            } else {
                "should not"
            };
            Some(format!(
                "{verb} host IPs of pool {pool}: {}",
                describe_lan_conflict(lan)
            ))
        });
        let pools = unserved.chain(routed);

        let tunnel = Some(self.unreachable_peers(node, now))
            .filter(|it| !it.is_empty())
            .map(|it| self.describe_tunnel_fault(node, &it));
        let others = [&health.ipv4_fault, &health.ipv6_fault]
            .into_iter()
            .chain(&health.warnings);
        let others = others.filter(|it| !it.is_empty() && faults.iter().all(|(_, why)| why != it));

        let all: BTreeSet<_> = pools.chain(tunnel).chain(others.cloned()).collect();
        all.into_iter().collect()
    }
}

fn describe_lan_conflict(lan: &Lan) -> String {
    let other = lan.nodes.first().map_or("", Name::as_str);
    format!(
        "the pool is in a subnet of Node {other}, so it uses ARP or NDP there, not BGP: set its nodeSelector"
    )
}

#[test]
fn a_pool_is_routed_nowhere_once_two_nodes_have_it_on_their_lan() {
    let mut health = Health::default();
    let now = Instant::now();
    let pools = vec!["p".to_owned()];
    let on_lan = v1::NodeHealth {
        lan_pools: pools.clone(),
        ..Default::default()
    };
    health.handle_report(
        &"far".into(),
        v1::NodeHealth {
            routed_pools: pools,
            ..Default::default()
        },
        Duration::ZERO,
        now,
    );
    health.handle_report(&"near".into(), on_lan.clone(), Duration::ZERO, now);
    assert_eq!(
        (
            health.warnings("far", |_| true, now).len(),
            health.find_pool_fault("far", "p", now)
        ),
        (1, None)
    );
    health.handle_report(&"next".into(), on_lan, Duration::ZERO, now);
    assert!(
        health
            .find_pool_fault("far", "p", now)
            .is_some_and(|why| why.contains("subnet of Node near"))
    );
    assert_eq!(
        (
            health.warnings("far", |_| true, now).len(),
            health.find_pool_fault("near", "p", now)
        ),
        (1, None)
    );
    assert!(
        health.warnings("far", |_| false, now).is_empty(),
        "a nodeSelector is the remedy"
    );
    health.retain(|node| &**node != "near");
    assert!(
        health.find_pool_fault("far", "p", now).is_some(),
        "it stays on its LAN while a Node is left there"
    );
    health.retain(|node| &**node == "far");
    assert_eq!(
        (
            health.warnings("far", |_| true, now).len(),
            health.find_pool_fault("far", "p", now)
        ),
        (0, None)
    );
}

#[test]
fn a_node_is_warned_of_its_own_faults_and_of_the_pools_that_select_it() {
    let mut health = Health::default();
    let now = Instant::now();
    let unserved_pools = [
        ("far".into(), "no interface".into()),
        ("six".into(), "no IPv6".into()),
    ]
    .into();
    let report = v1::NodeHealth {
        unserved_pools,
        ipv6_fault: "no IPv6".into(),
        ..Default::default()
    };
    health.handle_report(&"node".into(), report, Duration::ZERO, now);

    assert_eq!(
        health.warnings("node", |pool| pool == "six", now),
        ["cannot host IPs of pool six: no IPv6"]
    );
    assert_eq!(health.warnings("node", |_| false, now), ["no IPv6"]);
}

#[test]
fn a_floating_ip_needs_all_that_its_pool_does_but_the_tunnel() {
    let mut health = Health::default();
    let now = Instant::now();
    let unserved_pools = [
        ("dark".into(), "no carrier".into()),
        ("lit".into(), "no tunnel".into()),
    ];
    let report = v1::NodeHealth {
        unserved_pools: unserved_pools.into(),
        ..Default::default()
    };
    health.handle_report(&"node".into(), report, Duration::ZERO, now);
    let list_faults = |health: &Health| {
        ["dark", "lit"].map(|pool| health.find_floating_pool_fault("node", pool, now).is_some())
    };
    assert_eq!(
        list_faults(&health),
        [true, true],
        "nothing says that only the tunnel is missing"
    );

    let mut faults = v1::ScopedFaults::default();
    faults.pools_without_tunnel.push("lit".into());
    health.set_scoped_faults(&"node".into(), faults);
    assert_eq!(list_faults(&health), [true, false]);
    assert!(health.find_pool_fault("node", "lit", now).is_some());
}

#[test]
fn one_peer_that_ignores_probes_isolates_no_node() {
    let isolated = |peers: &[&str]| {
        let mut health = Health::default();
        let start = Instant::now();
        let unreached: Vec<String> = peers.iter().map(ToString::to_string).collect();
        for now in (0..=8).map(|second| start + Duration::from_secs(second)) {
            let report = v1::NodeHealth {
                unreached: unreached.clone(),
                ..Default::default()
            };
            health.handle_report(&"host".into(), report, Duration::ZERO, now);
            for peer in peers {
                health.handle_report(
                    &(*peer).into(),
                    v1::NodeHealth::default(),
                    Duration::ZERO,
                    now,
                );
            }
        }
        health.isolated_nodes(start + Duration::from_secs(8)).len()
    };
    assert_eq!([isolated(&["a"]), isolated(&["a", "b"])], [0, 1]);
}

#[test]
fn the_old_report_of_an_idle_agent_proves_no_tunnel_fault() {
    let start = Instant::now();
    let at = |second: u64| start + Duration::from_secs(second);
    let hear = |health: &mut Health, node: &str, unreached: &[&str], second: u64| {
        let unreached = unreached.iter().map(ToString::to_string).collect();
        let idle = if node == "idle" {
            crate::lease::IDLE_HEARTBEAT_INTERVAL
        } else {
            Duration::ZERO
        };
        health.handle_report(
            &node.into(),
            v1::NodeHealth {
                unreached,
                ..v1::NodeHealth::default()
            },
            idle,
            at(second),
        );
    };
    let health = &mut Health::default();
    hear(health, "idle", &[], 0);
    for second in 0..=8 {
        hear(
            health,
            "host",
            &["idle"][..usize::from(second >= 4)],
            second,
        );
    }
    assert!(
        health.isolated_nodes(at(8)).is_empty(),
        "the idle Node may have failed"
    );
    hear(health, "idle", &[], 8);
    assert_eq!(health.unreachable_peers("host", at(8)), ["idle"]);

    hear(health, "idle", &["host"], 16);
    for second in 17..=24 {
        hear(health, "host", &[], second);
    }
    assert!(
        health.unreachable_peers("idle", at(24)).is_empty(),
        "the other agent was down then"
    );
    hear(health, "idle", &["host"], 24);
    assert_eq!(health.unreachable_peers("idle", at(24)), ["host"]);
}

#[test]
fn a_lost_gateway_counts_only_against_a_node_that_is_alone_in_that() {
    let start = Instant::now();
    let seconds_at_fault = |host: std::ops::Range<u64>, other: std::ops::Range<u64>| {
        let mut health = Health::default();
        let mut found = Vec::new();
        for second in 0..60 {
            let now = start + Duration::from_secs(second);
            for (node, outage) in [("host", &host), ("other", &other)] {
                let fault = if outage.contains(&second) {
                    "no answer"
                } else {
                    ""
                };
                let gateway_faults = [("p".to_owned(), fault.to_owned())].into();
                let report = v1::NodeHealth {
                    gateway_faults,
                    ..Default::default()
                };
                health.handle_report(&node.into(), report, Duration::ZERO, now);
            }
            found.extend(health.find_pool_fault("host", "p", now).map(|_| second));
        }
        found
    };

    assert_eq!(seconds_at_fault(20..31, 0..0), [28, 29, 30]);
    // The other Node notices the loss later, and the return sooner.
    assert_eq!(seconds_at_fault(20..50, 26..44), [0; 0]);
}

#[test]
fn each_pool_has_observers_on_its_own_lan_which_are_awaited_for_a_while() {
    let mut health = Health::default();
    let now = Instant::now();
    let nodes: Vec<Name> = (100..200)
        .map(|number| format!("n{number}").into())
        .collect();
    for (position, node) in nodes.iter().enumerate() {
        let mut report = v1::NodeHealth::default();
        if position >= 80 {
            report.lan_pools.push("far".into());
        }
        health.handle_report(node, report, Duration::ZERO, now);
    }

    let observers = nodes.iter().filter(|node| health.is_gateway_observer(node));
    assert!(observers.eq(&nodes[80..88]));

    let is_due = |node, time| health.is_first_probe_due(node, "far", time);
    assert!(is_due("n180", now) && !is_due("n100", now));
    assert!(!is_due("n180", now + GATEWAY_SETTLE_TIME));
}
