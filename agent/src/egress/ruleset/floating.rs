//! The DNAT of floating IPs. Their SNAT is that of an egress IP with one Pod.

use std::net::IpAddr;
use std::time::Duration;

use netlink_packet_netfilter::nftables::InetHookNumber::{LocalOut, PreRouting};

use super::commands::{MOVED, Timer};
use super::families::for_both_families;
use super::floating_peers::{PEER_RANGES, match_outside, match_peer_traffic};
use super::{DNAT, NEW};
use crate::egress::options::RouteClass;
use crate::egress::plan::Plan;
use crate::netlink::conntrack::TCP;
use crate::netlink::ip::{Family, octets};
use crate::netlink::network::CILIUM_LINK;
use crate::netlink::nft::Field::{self, Destination, OriginalDestination, Source};
use crate::netlink::nft::{Hook, Rule, SetKind, Table, Value};
use crate::netlink::route::Route;

/// The map of all floating IPs to their Pod IPs.
pub const FLOATING: &str = "floating";
/// The set of those that this Node hosts and maps.
pub const FLOATING_HERE: &str = "floating-here";
/// The set of those that have moved, while a connection still sends to their previous Pod.
pub const STALLED: &str = "floating-stalled";
const STALLED_TIMEOUT: Duration = Duration::from_millis(600);
/// Before kube-proxy and host ports, so that no port of the IP leads elsewhere.
const PRIORITY: i32 = -101;
/// The bits that Cilium sets in the mark of a packet from one of this Node's Pods.
const CILIUM_POD_MARK: u32 = 0xf00;

/// The chain that counts a floating IP's new inbound connections before routing, and after the
/// Node's firewall.
pub fn inbound_chain_name(address: IpAddr) -> String {
    format!("to-{address}").replace(':', ".")
}

/// Rules for a NAT chain on either side of the firewall.
pub fn count_inbound() -> [Rule; 2] {
    // A firewall usually treats Pods and Nodes apart, so their connections would hide the fault.
    for_both_families(|rule| {
        rule.in_set(OriginalDestination, FLOATING_HERE)
            .not_in_set(Source, "cluster")
            .not_in_set(Source, "nodes")
            .not_in_set(Source, "held")
            .jump("count-inbound")
    })
}

/// Rules for the chain `guard`. An invalid packet would get no DNAT, and reach the Node itself.
pub fn accept_inbound() -> [Rule; 2] {
    for_both_families(|rule| {
        rule.has_any_of(Field::State, NEW)
            .in_set(Destination, FLOATING_HERE)
            .accept()
    })
}

/// Rules for the chain `translate`. They concern a client on the same Node as its server.
pub fn translate_hairpins() -> [Rule; 2] {
    for_both_families(|rule| {
        rule.in_set(OriginalDestination, FLOATING_HERE)
            .in_set(Source, super::SELECTED)
            .jump("hairpin")
    })
}

/// Rules for the chain `replies`. These connections never move into the tunnel, so the Pod may send
/// segments of the full size.
pub fn accept_replies() -> [Rule; 2] {
    for_both_families(|rule| {
        rule.in_set(Field::ReplyDestination, FLOATING_HERE)
            .in_set(Destination, super::SELECTED)
            .accept()
    })
}

/// Rules for the chain `replies`. A pool's own gateway must get the replies to inbound connections.
pub fn route_replies() -> impl Iterator<Item = Rule> {
    match_outside().map(|rule| rule.vmap(OriginalDestination, "floating-replies"))
}

/// Drops the packets that an outdated entry of the map may lead to another Pod.
fn add_mapping_check(table: &mut Table) {
    table.add_map(STALLED, SetKind::Dynamic, []);
    let moved = for_both_families(|rule| {
        rule.in_set(OriginalDestination, MOVED)
            .add_to_set(OriginalDestination, STALLED, Some(STALLED_TIMEOUT))
            .goto("stray")
    });

    // Another Pod could only reset a TCP connection, so that may outlast the map.
    let expired = [
        Rule::any().l4proto(TCP).return_to_caller(),
        Timer::FloatingMap.match_expired().goto("stray"),
    ];
    table.add_chain("check-mapping", None, moved.into_iter().chain(expired));
}

impl Plan<'_> {
    /// The floating IPs that this Node hosts and maps, each with its Pod IP.
    pub fn mapped_floating_ips(&self) -> impl Iterator<Item = (IpAddr, IpAddr)> {
        let local = self
            .floating
            .local
            .iter()
            .map(|(address, pod)| (*address, *pod));
        local.filter(|(address, _)| self.exits.contains_key(address))
    }

    /// Rules for the chain `steer`. A connection keeps its DNAT, whatever becomes of the map.
    pub(super) fn check_mapped_connections(&self) -> Vec<Rule> {
        if self.floating.targets.is_empty() {
            return Vec::new();
        }

        let to_other_nodes = for_both_families(|rule| {
            rule.has_any_of(Field::Status, DNAT)
                .in_set(OriginalDestination, "fenced")
                .not_in_set(OriginalDestination, FLOATING_HERE)
                .jump("check-mapping")
        });
        to_other_nodes.into()
    }

    /// Rules for the chain `steer`, ahead of the exemptions.
    pub(super) fn steer_peer_traffic(&self) -> Vec<Rule> {
        if self.floating.peers.pods.is_empty() {
            return Vec::new();
        }

        match_peer_traffic(Source)
            .map(|rule| rule.vmap(Source, "pods"))
            .into()
    }

    pub(super) fn add_floating_chains(&self, table: &mut Table) {
        table.add_set(
            FLOATING_HERE,
            self.mapped_floating_ips().map(|(address, _)| address),
        );

        let mut by_gateway = Vec::new();
        for (address, _) in self.mapped_floating_ips() {
            let class = self.exits[&address].route_class;
            if class != RouteClass::DIRECT {
                let chain = format!("reply-by-{}", self.options.table_for(class));
                table.add_chain(&chain, None, self.route_class_rules(class));
                by_gateway.push((address, Value::Goto(chain)));
            }
        }
        table.add_map("floating-replies", SetKind::ToChain, by_gateway);
        if self.floating.targets.is_empty() {
            return;
        }

        let targets = self
            .floating
            .targets
            .iter()
            .map(|(address, pod)| (*address, Value::Data(octets(*pod))));
        table.add_map(FLOATING, SetKind::ToAddress, targets);
        let hosted = for_both_families(|rule| {
            rule.in_set(Destination, FLOATING_HERE)
                .dnat_by_map(FLOATING)
        });
        // On the client's Node, so that the CNI does not masquerade it, and policies see both Pods.
        let of_pods =
            for_both_families(|rule| rule.in_set(Source, "cluster").dnat_by_map(FLOATING));
        // That set also has the hosts of `--egress-except`, which must come by the IP's own Node.
        let from_outside = self
            .uplinks
            .iter()
            .filter(|(link, _)| self.network.links[*link].kind != "bridge")
            .map(|(_, name)| Rule::any().iifname(name).accept());
        table.add_chain(
            "floating-in",
            Some(Hook::Dnat(PreRouting, PRIORITY)),
            count_inbound()
                .into_iter()
                .chain(hosted.clone())
                .chain(match_peer_traffic(Source).map(Rule::accept))
                .chain(from_outside)
                .chain([Timer::FloatingMap.match_expired().accept()])
                .chain(for_both_families(|rule| {
                    rule.in_set(Destination, MOVED).accept()
                }))
                .chain(of_pods),
        );
        table.add_chain("floating-out", Some(Hook::Dnat(LocalOut, PRIORITY)), hosted);

        add_mapping_check(table);
        self.add_inbound_counters(table);
        self.add_hairpin_chain(table);
        self.add_cilium_chain(table);
    }

    fn add_inbound_counters(&self, table: &mut Table) {
        let mut chains = Vec::new();
        for (address, _) in self.mapped_floating_ips() {
            let steps =
                [Rule::any().oif(0), Rule::any()].map(|rule| rule.counter().return_to_caller());
            table.add_chain(&inbound_chain_name(address), None, steps);
            chains.push((address, Value::Goto(inbound_chain_name(address))));
        }

        table.add_map("inbound-counters", SetKind::ToChain, chains);
        table.add_chain(
            "count-inbound",
            None,
            for_both_families(|rule| rule.vmap(OriginalDestination, "inbound-counters")),
        );
    }

    fn add_hairpin_chain(&self, table: &mut Table) {
        let from_pod =
            |pod: IpAddr| Rule::ip(Family::from_address(pod)).equals(Source, octets(pod));

        // A Pod would drop a packet from its own address.
        let to_itself = self.mapped_floating_ips().map(|(address, pod)| {
            from_pod(pod)
                .equals(Destination, octets(pod))
                .snat(address, None)
        });

        // A peer must see the floating IP or nothing, as it would from another Node.
        let to_peers = self.floating.peers.pods.iter().flat_map(|(pod, address)| {
            let to_peer = from_pod(*pod).in_set(OriginalDestination, PEER_RANGES);
            let is_hosted =
                self.exits.contains_key(address) && self.floating.local.get(address) == Some(pod);
            let translate = is_hosted.then(|| to_peer.clone().snat(*address, None));
            translate.into_iter().chain([to_peer.goto("unplaced")])
        });
        table.add_chain("hairpin", None, to_itself.chain(to_peers));
    }

    /// Cilium delivers a reply straight to the client, past the conntrack entry that would undo its
    /// DNAT. An SNAT brings the reply back to the Node. Cilium has such a rule itself, unless it
    /// both masquerades in eBPF and replaces kube-proxy.
    fn add_cilium_chain(&self, table: &mut Table) {
        let Some(link) = self.network.link_named(CILIUM_LINK) else {
            return;
        };

        // With Cilium's endpoint routes, each Pod has its own link, and replies pass conntrack.
        let has_endpoint_routes = self
            .network
            .main_routes
            .iter()
            .any(|route| route.link != link && self.is_route_to_local_pod(route));
        if has_endpoint_routes {
            return;
        }

        let routers = self
            .network
            .addresses
            .iter()
            .filter(|own| own.link == link)
            .map(|own| own.network.addr());
        let rules = routers
            .filter(|router| !matches!(router, IpAddr::V6(six) if six.is_unicast_link_local()))
            .map(|router| {
                Rule::ip(Family::from_address(router))
                    .oifname(CILIUM_LINK)
                    .has_mark(CILIUM_POD_MARK, CILIUM_POD_MARK)
                    .has_any_of(Field::Status, DNAT)
                    .in_set(OriginalDestination, "fenced")
                    .snat(router, None)
            });

        // After the chain `hairpin`, and after Cilium's own rule.
        table.add_chain("cilium-hairpin", Some(Hook::Snat(101)), rules);
    }

    fn is_route_to_local_pod(&self, route: &Route) -> bool {
        let first = route.destination.addr();
        route.destination == first.into() && self.pods.get(&first).is_some_and(|pod| pod.is_local)
    }
}
