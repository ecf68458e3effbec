//! Filters traffic to egress IPs and the tunnel, and from the Node itself to Pods.

use std::net::IpAddr;
use std::time::Duration;

use netlink_packet_netfilter::nftables::InetHookNumber::{Forward, LocalIn, PreRouting};

use super::commands::add_command_chain;
use super::families::for_both_families;
use super::measure::COUNT_GUEST_REPLY;
use super::{
    ACK, ASSURED, ESTABLISHED_OR_RELATED, INET, NEW, ORIGINAL, REPLY, SELECTED, SYN, TCP_FLAGS,
};
use super::{floating, heard};
use crate::egress::options::RouteClass;
use crate::egress::plan::Plan;
use crate::netlink::conntrack::{TCP, UDP};
use crate::netlink::ip::Family;
use crate::netlink::nft::Field::{self, Destination, Source};
use crate::netlink::nft::{Hook, Rule, SetKind, Table, Value};
use crate::netlink::{tunnel, vlan};

/// The set of the connections from the tunnel to the Node itself. After this long without a packet,
/// a reply takes the CNI's route, until the Pod sends again.
const TO_NODE: &str = "connections-to-node";
const TO_NODE_TIMEOUT: Duration = Duration::from_mins(5);
/// Bits of `ct state`.
const NEW_OR_INVALID: [u8; 4] = 0b1001u32.to_ne_bytes();
const RESETTING: &str = "resetting";
/// The set of the egress IPs whose replies have come to this Node by mistake, and the chain that
/// drops those.
pub const MISDIRECTED: &str = "misdirected";
pub const MISDIRECTED_TIMEOUT: Duration = Duration::from_secs(30);

/// The Pods that get a TCP reset, for a moment, on each connection that conntrack does not know.
pub fn build_reset_set(pods: impl IntoIterator<Item = IpAddr>) -> Table {
    let mut table = Table::new(INET);
    table.add_map(
        RESETTING,
        SetKind::Dynamic,
        pods.into_iter()
            .map(|pod| (pod, Value::Timeout(Duration::from_secs(5)))),
    );
    table
}

fn match_icmp(family: Family, kind: u8) -> Rule {
    Rule::ip(family)
        .l4proto(family.pick(1, 58))
        .equals(Field::Transport(0, 1), [kind])
}

impl Plan<'_> {
    pub(super) fn add_guard_chains(&self, table: &mut Table) {
        // An egress IP answers echo requests and neighbour discovery. This comes before a
        // NodePort's DNAT.
        table.add_set("held", self.held_ips());
        let held = for_both_families(|rule| rule.in_set(Destination, "held").goto("inbound"));
        // Drop external packets to an IP that has moved to another Node, instead of forwarding
        // them.
        table.add_interval_set("fenced", &self.fenced_networks());
        let former = for_both_families(|rule| {
            rule.in_set(Destination, "fenced")
                .not_in_set(Source, "internal")
                .goto("not-held")
        });
        table.add_map(MISDIRECTED, SetKind::Dynamic, []);
        let scan = Rule::any()
            .l4proto(TCP)
            .has_none_of(TCP_FLAGS, ACK)
            .discard();
        let note = for_both_families(|rule| {
            rule.add_to_set(Destination, MISDIRECTED, Some(MISDIRECTED_TIMEOUT))
        });
        let rules = [Rule::any().jump("allowed-icmp"), scan]
            .into_iter()
            .chain(note);
        table.add_chain(
            "not-held",
            None,
            rules.chain([Rule::any().goto(MISDIRECTED)]),
        );
        // The agent's VLAN links must not open the Node to those networks, nor to their router
        // advertisements.
        let vlans = self
            .network
            .links
            .values()
            .filter(|link| vlan::is_agent_link(link));
        let vlans = vlans.map(|link| Rule::any().iifname(&link.name).goto("inbound"));
        table.add_map(RESETTING, SetKind::Dynamic, []);
        let mid_stream = |rule: Rule| {
            rule.has_any_of(Field::State, NEW)
                .l4proto(TCP)
                .has_none_of(TCP_FLAGS, SYN)
        };
        let resets = for_both_families(|rule| {
            mid_stream(rule)
                .in_set(Source, RESETTING)
                .reject_with_tcp_reset()
        });
        let usual = [
            Rule::any().has_any_of(Field::Status, ASSURED).accept(),
            self.match_vxlan(Rule::any()).accept(),
            Rule::any()
                .equals(Field::Direction, REPLY)
                .goto(COUNT_GUEST_REPLY),
            Rule::any()
                .has_any_of(Field::State, ESTABLISHED_OR_RELATED)
                .accept(),
        ];
        let rules = usual
            .into_iter()
            .chain(floating::accept_inbound())
            .chain(held)
            .chain(former)
            .chain(vlans)
            .chain(resets);
        table.add_chain("guard", Some(Hook::Filter(PreRouting, -110)), rules);
        // Echo, MLD queries and NDP.
        let allowed = [match_icmp(Family::V4, 8)]
            .into_iter()
            .chain([128, 130, 135, 136].map(|kind| match_icmp(Family::V6, kind)));
        table.add_chain("allowed-icmp", None, allowed.map(Rule::accept));
        table.add_chain(
            "inbound",
            None,
            [
                Rule::any().jump("allowed-icmp"),
                heard::jump_if_unmatched(),
                Rule::any().discard(),
            ],
        );

        // Only Nodes may send into the tunnel, and not their Pods, which a masquerade would make
        // look like them. Its packets stay tracked, although that is slower, because host firewalls
        // allow ports in the state NEW.
        table.add_set("nodes", self.orders.nodes.values().flatten().copied());
        let foreign = for_both_families(|rule| {
            self.match_vxlan(rule)
                .not_in_set(Source, "nodes")
                .goto("stray")
        });
        let to_node = Rule::any()
            .iifname(tunnel::NAME)
            .equals(Field::Direction, ORIGINAL)
            .jump("to-node");
        self.add_vip_chains(table);
        self.add_static_guard(table);
        self.add_floating_guard(table);
        let input = foreign
            .into_iter()
            .chain([to_node])
            .chain(self.restore_mark_rules());
        table.add_chain("input", Some(Hook::Filter(LocalIn, -400)), input);
        let forward = [self.match_vxlan(Rule::any()).goto("stray")]
            .into_iter()
            .chain(self.restore_mark_rules());
        table.add_chain("forward", Some(Hook::Filter(Forward, -400)), forward);
        self.add_output_chain(table);
    }

    /// Handles the Node's own packets about the Pods' connections, before conntrack sees them.
    fn add_output_chain(&self, table: &mut Table) {
        // The Node routes a bridged Pod's packets back onto the link that they came from, and would
        // send ICMP redirects to both ends.
        let to_pod = Family::BOTH
            .map(|family| match_icmp(family, family.pick(5, 137)).in_set(Destination, SELECTED));
        let about_pod = Family::BOTH.map(|family| {
            match_icmp(family, family.pick(5, 137))
                .in_set(Field::Transport(24, family.address_len()), SELECTED)
        });
        let redirects = [to_pod, about_pod].concat().into_iter().map(Rule::discard);

        // Conntrack would treat a tickle ACK as a new connection, and NAT would change its port.
        let is_tickle = |rule: Rule| rule.l4proto(TCP).equals(Field::Transport(4, 8), [0; 8]);
        let tickles = [SELECTED, RESETTING].map(|set| {
            for_both_families(|rule| is_tickle(rule).in_set(Destination, set).notrack())
        });
        let errors = self.add_error_chains(table);

        // UDP, and so the tunnel, needs none of these.
        let rules = [add_command_chain(table), Rule::any().l4proto(UDP).accept()]
            .into_iter()
            .chain(redirects)
            .chain(tickles.concat());
        table.add_chain("raw-output", Some(Hook::Reroute(-300)), rules.chain(errors));
    }

    /// A connection gets only one DNAT, so a Service with a floating IP as its endpoint would lead
    /// to the Node's own sockets.
    fn add_floating_guard(&self, table: &mut Table) {
        if self.orders.list_local_floating_ips().next().is_none() {
            return;
        }

        // IPVS chooses its endpoint only in this hook, at priority 99.
        let to_node = for_both_families(|rule| rule.in_set(Destination, "held").goto("refuse"));
        table.add_chain("floating-guard", Some(Hook::Filter(LocalIn, 110)), to_node);
        table.add_chain(
            "refuse",
            None,
            [
                // The Node may have taken the IP as the source of its own connection.
                Rule::any().equals(Field::Direction, REPLY).accept(),
                Rule::any().jump("allowed-icmp"),
                Rule::any().l4proto(TCP).reject_with_tcp_reset(),
                Rule::any().goto("stray"),
            ],
        );
    }

    /// Another program moves a static egress IP, so a Node has it before it has its connections. It
    /// must neither reset those nor track them as inbound ones.
    fn add_static_guard(&self, table: &mut Table) {
        if self.static_ips.is_empty() {
            return;
        }

        table.add_set("static", self.static_ips.iter().copied());
        let unknown = for_both_families(|rule| {
            rule.has_any_of(Field::State, NEW_OR_INVALID)
                .in_set(Destination, "static")
                .not_in_set(Source, "internal")
                .goto("to-socket")
        });
        // IPVS has neither sockets nor conntrack entries, and takes its packets at priority 99.
        table.add_chain("static-guard", Some(Hook::Filter(LocalIn, 110)), unknown);
        table.add_chain(
            "to-socket",
            None,
            [
                Rule::any().has_socket().accept(),
                Rule::any()
                    .l4proto(TCP)
                    .has_none_of(TCP_FLAGS, SYN)
                    .discard(),
                heard::jump_if_unmatched(),
                Rule::any().l4proto(UDP).discard(),
            ],
        );
    }

    /// Lets the Pods of other Nodes reach this Node's other addresses, such as a VIP, which their
    /// own Nodes cannot tell from an outside server. The replies return through the tunnel.
    fn add_vip_chains(&self, table: &mut Table) {
        let connection = Field::ConnectionId(0);
        table.add_number_set(TO_NODE);
        let record = Rule::any().add_to_set(connection, TO_NODE, Some(TO_NODE_TIMEOUT));

        // Traffic to the Node's own IPs is exempt, so no Pod's Node sends it here.
        let exempt = for_both_families(|rule| rule.in_set(Destination, "internal").goto("stray"));
        table.add_chain("to-node", None, exempt.into_iter().chain([record.clone()]));

        // Only an Egress Node needs this hook, which all of a Node's own packets pass.
        if self.remote_pods().next().is_some() {
            let replies = for_both_families(|rule| {
                rule.in_set(Destination, "remote")
                    .equals(Field::Direction, REPLY)
                    .goto("to-guest")
            });
            table.add_chain("vip-replies", Some(Hook::Reroute(-150)), replies);
            table.add_chain(
                "to-guest",
                None,
                [Rule::any().in_set(connection, TO_NODE).goto("from-node")],
            );
            table.add_chain(
                "from-node",
                None,
                [
                    record,
                    Rule::any()
                        .set_mark(u32::MAX, self.options.own_mark_for(RouteClass::TUNNEL))
                        .goto("clamp"),
                ],
            );
        }
    }
}
