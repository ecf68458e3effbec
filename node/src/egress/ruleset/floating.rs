//! The DNAT of floating IPs. Their SNAT is that of an egress IP with one Pod.

use std::net::IpAddr;

use netlink_packet_netfilter::nftables::InetHookNumber::{LocalOut, PreRouting};

use super::{INET, NEW, for_both_families};
use crate::egress::options::RouteClass;
use crate::egress::plan::Plan;
use crate::netlink::ip::{Family, octets};
use crate::netlink::nft::Field::{self, Destination, OriginalDestination, Source};
use crate::netlink::nft::{Hook, Rule, SetKind, Table, Value};

/// The map of all floating IPs to their Pod IPs.
const FLOATING: &str = "floating";
/// The set of those that this Node hosts and maps.
pub const FLOATING_HERE: &str = "floating-here";
const BLOCKED: &str = "floating-blocked";
/// Before kube-proxy and host ports, so that no port of the IP leads elsewhere.
const PRIORITY: i32 = -101;

/// The elements to remove and to add, in order to end mappings in tables that otherwise stay.
pub fn build_ended_sets(ended: &[(IpAddr, IpAddr)]) -> [Table; 2] {
    let [mut removed, mut added] = [INET; 2].map(Table::new);
    removed.add_set(FLOATING_HERE, ended.iter().map(|(address, _)| *address));
    added.add_set(BLOCKED, ended.iter().map(|(_, pod)| *pod));
    [removed, added]
}

/// Rules for the chain `guard`. An invalid packet would get no DNAT, and reach the Node itself.
pub fn accept_inbound() -> [Rule; 2] {
    for_both_families(|rule| {
        rule.has_any_of(Field::State, NEW)
            .in_set(Destination, FLOATING_HERE)
            .accept()
    })
}

/// Rules for the chain `translate`. A Pod would drop a packet from its own address.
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
pub fn route_replies() -> [Rule; 2] {
    for_both_families(|rule| {
        rule.not_in_set(Destination, "internal")
            .vmap(OriginalDestination, "floating-replies")
    })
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

    /// Rules for the chain `steer`. They stay while the set is empty, for [`build_ended_sets`].
    pub(super) fn drop_blocked_pods(&self) -> impl Iterator<Item = Rule> {
        let is_needed = !(self.floating.local.is_empty() && self.floating.blocked.is_empty());
        for_both_families(|rule| {
            rule.in_set(Source, BLOCKED)
                .keep_if_unmatchable()
                .goto("unplaced")
        })
        .into_iter()
        .filter(move |_| is_needed)
    }

    pub(super) fn add_floating_chains(&self, table: &mut Table) {
        table.add_set(
            FLOATING_HERE,
            self.mapped_floating_ips().map(|(address, _)| address),
        );
        table.add_set(BLOCKED, self.floating.blocked.iter().copied());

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
            hosted
                .clone()
                .into_iter()
                .chain(from_outside)
                .chain(of_pods),
        );
        table.add_chain("floating-out", Some(Hook::Dnat(LocalOut, PRIORITY)), hosted);

        let hairpins = self.mapped_floating_ips().map(|(address, pod)| {
            Rule::ip(Family::from_address(pod))
                .equals(Source, octets(pod))
                .equals(Destination, octets(pod))
                .snat(address, None)
        });
        table.add_chain("hairpin", None, hairpins);
    }
}
