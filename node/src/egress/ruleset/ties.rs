//! Keeps the mapping of a floating IP from the next Pod with the same address, without an agent.
//!
//! Only the inet table knows a packet's connection, and only the bridge table its port. So for a
//! Pod behind a bridge, the first of them flags the packet, and the second decides. The flags are
//! values of `meta priority`, which a veth resets, because the mark is in use at those hooks.

use std::net::IpAddr;

use netlink_packet_netfilter::nftables::InetHookNumber::{Forward, PostRouting, PreRouting};

use super::REPLY;
use super::families::for_both_families;
use super::floating_peers::{PEER_RANGES, match_peer_traffic};
use crate::egress::floating::Guard;
use crate::egress::plan::Plan;
use crate::netlink::nft::Field::{
    self, Destination, OriginalDestination, ReplyDestination, Source,
};
use crate::netlink::nft::{Hook, Rule, SetKind, Table, Value};

/// The set of the floating IPs that have a guard.
const TIED: &str = "floating-tied";
/// The maps from their Pod IPs to the chains that check the interface.
const TO_POD: &str = "to-tied";
const FROM_POD: &str = "from-tied";

/// The packet belongs to a mapping, so it may leave a bridge only by the Pod's port.
const FOR_TIED_PORT: u32 = 0x7601_0000;
/// The packet has the Pod's address, but came by another port.
const FROM_OTHER_PORT: u32 = 0x7602_0000;

/// Rules for the chain `steer`.
pub fn check_senders() -> [Rule; 2] {
    for_both_families(|rule| rule.in_set(Source, "tied-pods").jump("check-sender"))
}

/// Adds a map that leads from each Pod IP to a chain with its rules.
fn add_pod_chains(table: &mut Table, map: &str, pods: impl Iterator<Item = (IpAddr, Vec<Rule>)>) {
    let mut elements = Vec::new();
    for (pod, rules) in pods {
        let chain = format!("{map}-{pod}").replace(':', ".");
        table.add_chain(&chain, None, rules);
        elements.push((pod, Value::Goto(chain)));
    }
    table.add_map(map, SetKind::ToChain, elements);
}

impl Plan<'_> {
    pub(super) fn add_link_guards(&self, table: &mut Table) {
        let guards = &self.floating.guards;
        table.add_set("tied-pods", guards.values().map(|guard| guard.pod));
        if guards.is_empty() {
            return;
        }
        table.add_set(TIED, guards.keys().copied());

        let receivers = guards
            .values()
            .map(|guard| (guard.pod, self.check_receiver(guard)));
        add_pod_chains(table, TO_POD, receivers);
        let inbound = [OriginalDestination, ReplyDestination]
            .map(|end| for_both_families(|rule| rule.in_set(end, TIED).vmap(Destination, TO_POD)));
        table.add_chain(
            "tied-out",
            Some(Hook::Filter(PostRouting, 120)),
            inbound.concat(),
        );

        // With br_netfilter, a bridged packet passes that hook only after the bridge's own.
        if self.list_tied_ports().next().is_some() {
            table.add_chain(
                "tied-forward",
                Some(Hook::Filter(Forward, 120)),
                inbound.concat(),
            );
        }

        let senders = guards
            .values()
            .map(|guard| (guard.pod, self.check_sender(guard)));
        add_pod_chains(table, FROM_POD, senders);
        table.add_chain(
            "check-sender",
            None,
            for_both_families(|rule| rule.vmap(Source, FROM_POD)),
        );

        // The next Pod keeps the traffic that the mapping would not translate.
        let mut rules = for_both_families(|rule| {
            rule.in_set(OriginalDestination, TIED)
                .equals(Field::Direction, REPLY)
                .goto("stray")
        })
        .to_vec();
        rules.push(Rule::any().equals(Field::Direction, REPLY).accept());
        rules.extend(for_both_families(|rule| {
            rule.in_set(OriginalDestination, PEER_RANGES).goto("stray")
        }));
        rules.extend(match_peer_traffic(Source).map(|rule| rule.goto("stray")));
        rules.extend(self.exempt_rules());
        rules.push(Rule::any().goto("stray"));
        table.add_chain("other-pod", None, rules);
    }

    fn check_receiver(&self, guard: &Guard) -> Vec<Rule> {
        let mut by_link = self.match_output(guard.link);
        if guard.port.is_some() {
            by_link = by_link.set_priority(FOR_TIED_PORT);
        }
        vec![by_link.accept(), Rule::any().goto("stray")]
    }

    fn check_sender(&self, guard: &Guard) -> Vec<Rule> {
        vec![
            Rule::any().has_priority(FROM_OTHER_PORT).goto("other-pod"),
            self.match_input(guard.link).return_to_caller(),
            Rule::any().goto("other-pod"),
        ]
    }

    /// The guarded Pods behind bridges, each with its port.
    pub(super) fn list_tied_ports(&self) -> impl Iterator<Item = (IpAddr, u32)> {
        self.floating
            .guards
            .values()
            .filter_map(|guard| Some((guard.pod, guard.port?)))
    }

    pub(super) fn add_port_guards(&self, table: &mut Table) {
        if self.list_tied_ports().next().is_none() {
            return;
        }

        let receivers = self.list_tied_ports().map(|(pod, port)| {
            let by_port = self.match_output(port).accept();
            (pod, vec![by_port, Rule::any().discard()])
        });
        add_pod_chains(table, TO_POD, receivers);
        let inbound =
            for_both_families(|rule| rule.has_priority(FOR_TIED_PORT).vmap(Destination, TO_POD));
        table.add_chain("tied-out", Some(Hook::Filter(PostRouting, 0)), inbound);

        let senders = self.list_tied_ports().map(|(pod, port)| {
            let by_port = self.match_input(port).accept();
            (
                pod,
                vec![by_port, Rule::any().set_priority(FROM_OTHER_PORT)],
            )
        });
        add_pod_chains(table, FROM_POD, senders);
        let outbound = for_both_families(|rule| rule.vmap(Source, FROM_POD));
        table.add_chain("tied-in", Some(Hook::Filter(PreRouting, -310)), outbound);
    }

    /// The name counts too, because a link from another namespace may bring a used index along.
    fn match_input(&self, link: u32) -> Rule {
        Rule::any()
            .iif(link)
            .iifname(&self.network.links[&link].name)
    }

    fn match_output(&self, link: u32) -> Rule {
        Rule::any()
            .oif(link)
            .oifname(&self.network.links[&link].name)
    }
}
