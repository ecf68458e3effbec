//! The tables `holdfast-hooks`, which `nft flush ruleset` spares while the agent runs.
//!
//! They drop the outbound packets that the other tables should have checked and have not. That
//! lasts only until the agent has repaired those, so these rules know no exceptions.

use std::net::IpAddr;

use netlink_packet_netfilter::nftables::InetHookNumber::{PostRouting, PreRouting};

use super::families::for_both_families;
use super::floating_peers::{PEER_RANGES, match_peer_traffic};
use super::identity::{
    CHECKED, CHECKED_SOURCES, FROM_OTHER_PORT, FROM_OWN_PORT, SELECTED_HERE, match_open_links,
};
use super::snat::{SOURCE_VERIFIED, VERIFY_PRIORITY};
use super::{BRIDGE, CONFIRMED, INET, NEW, REPLY, SELECTED, match_local_destination};
use crate::egress::plan::Plan;
use crate::netlink::nft::Field::{self, Destination, OriginalDestination, OriginalSource, Source};
use crate::netlink::nft::{Hook, Rule, Table, TableId};
use crate::netlink::tunnel;

pub const INET_HOOKS: TableId = TableId(INET.0, "holdfast-hooks");
pub const BRIDGE_HOOKS: TableId = TableId(BRIDGE.0, "holdfast-hooks");

impl Plan<'_> {
    fn begin_hook_table(&self, id: TableId) -> Table {
        let mut table = Table::new(id);
        table.is_owned = true;
        table.add_interval_set("internal", &self.internal);
        self.add_source_sets(&mut table);
        self.add_peer_sets(&mut table);
        table
    }

    /// `selected` is the set of that name in the table `inet holdfast`.
    pub fn build_inet_hooks(&self, selected: Vec<IpAddr>) -> Table {
        let mut table = self.begin_hook_table(INET_HOOKS);

        // Without conntrack and NAT, the Node would answer the replies to its egress IPs with resets.
        let keep_hooked = Rule::any().has_any_of(Field::State, NEW);
        table.add_chain("nat", Some(Hook::Snat(i32::MAX)), [keep_hooked]);

        let mut rules = vec![Rule::any().equals(Field::Direction, REPLY).accept()];
        rules.extend(match_peer_traffic(OriginalSource).map(Rule::discard));
        // The IP of a peer on this Node has had its DNAT.
        rules.extend(for_both_families(|rule| {
            rule.in_set(OriginalSource, SELECTED_HERE)
                .in_set(OriginalDestination, PEER_RANGES)
                .discard()
        }));
        rules.extend(for_both_families(|rule| {
            rule.in_set(Destination, "internal").accept()
        }));
        rules.extend([match_local_destination().accept(), Rule::any().discard()]);
        table.add_chain("unchecked", None, rules);

        let mut rules = match_open_links().map(Rule::accept).to_vec();
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, SELECTED_HERE).goto("unchecked")
        }));
        rules.extend(self.match_routed_uplinks().map(Rule::accept));
        rules.push(Rule::any().has_priority(FROM_OTHER_PORT).goto("unchecked"));
        rules.extend(["veth", "netkit"].map(|kind| Rule::any().iifkind(kind).goto("unchecked")));
        table.add_chain("check-sender", None, rules);

        let mut rules = vec![
            Rule::any().has_priority(CHECKED).accept(),
            Rule::any().iifname(tunnel::NAME).goto("unchecked"),
        ];
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, CHECKED_SOURCES).goto("check-sender")
        }));
        let priority = self.options.hook_priority.saturating_add(1);
        table.add_chain("from-pods", Some(Hook::Filter(PreRouting, priority)), rules);

        if !selected.is_empty() {
            add_overtaken_chain(&mut table, selected);
        }

        table.remove_unmatchable_rules();
        table
    }

    /// `None` if no port is checked.
    pub fn build_bridge_hooks(&self) -> Option<Table> {
        if !self.checks_ports() {
            return None;
        }
        let mut table = self.begin_hook_table(BRIDGE_HOOKS);
        table.add_interval_set("lans", &self.lans.iter().copied().collect());

        let mut rules = match_open_links().map(Rule::accept).to_vec();
        for flag in [FROM_OWN_PORT, FROM_OTHER_PORT] {
            rules.push(Rule::any().has_priority(flag).accept());
        }
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, SELECTED_HERE).goto("unchecked")
        }));
        rules.extend(self.send_pod_ports_to("unchecked"));
        table.add_chain("check-port", None, rules);

        // A frame for the Node itself is left to the inet table, which can tell a reply.
        let mut rules = vec![
            Rule::any().set_priority(FROM_OTHER_PORT),
            Rule::any().for_host().accept(),
        ];
        rules.extend(match_peer_traffic(Source).map(Rule::discard));
        for near in ["internal", "lans"] {
            rules.extend(for_both_families(|rule| {
                rule.in_set(Destination, near).accept()
            }));
        }
        table.add_chain(
            "unchecked",
            None,
            rules.into_iter().chain([Rule::any().discard()]),
        );

        let check =
            for_both_families(|rule| rule.in_set(Source, CHECKED_SOURCES).goto("check-port"));
        table.add_chain("from-ports", Some(Hook::Filter(PreRouting, -299)), check);

        table.remove_unmatchable_rules();
        Some(table)
    }
}

/// A flush can remove SNAT and its check after a packet was steered. Only a connection's first
/// packet then gets another source.
fn add_overtaken_chain(table: &mut Table, selected: Vec<IpAddr>) {
    table.add_set(SELECTED, selected);

    let mut rules = vec![
        Rule::any().has_any_of(Field::Status, CONFIRMED).accept(),
        Rule::any().has_priority(SOURCE_VERIFIED).accept(),
    ];
    rules.extend(for_both_families(|rule| {
        rule.in_set(OriginalSource, SELECTED).goto("unchecked")
    }));
    let hook = Hook::Filter(PostRouting, VERIFY_PRIORITY + 1);
    table.add_chain("overtaken", Some(hook), rules);
}
