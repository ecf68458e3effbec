//! Lets a packet out only by the link of an identified Pod, and in only to it.
//!
//! Only the inet table knows a packet's connection, and only the bridge table its port. So for a
//! Pod behind a bridge, the first of them flags the packet, and the second decides. The flags are
//! values of `meta priority`, which a veth resets, because the mark is in use at those hooks.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use netlink_packet_netfilter::nftables::InetHookNumber::{Forward, PostRouting};
use netlink_packet_netfilter::nftables::MetaKey;

use super::commands::{ADMITTED, Timer};
use super::families::for_both_families;
use super::floating::FLOATING_HERE;
use super::floating_peers::{PEER_RANGES, match_peer_traffic};
use super::{ACK, DNAT, REPLY, SYN, TCP_FLAGS, match_local_destination};
use crate::egress::identity::tags::OPEN_BITS;
use crate::egress::identity::{Guard, LocalPod};
use crate::egress::plan::Plan;
use crate::netlink::conntrack::TCP;
use crate::netlink::ip::{Family, Networks, octets};
use crate::netlink::nft::Field::{
    self, Destination, DestinationAndGroup, OriginalDestination, ReplyDestination, ReplySource,
    Source, SourceAndGroup,
};
use crate::netlink::nft::{Hook, Rule, SetKind, Table};

/// The chain that holds back unidentified Pods. It exists only while something could select them.
pub const HOLD: &str = "hold";
/// The chain that counts the packets of unidentified Pods that are let through.
pub const PASSED: &str = "unknown-passed";
/// The set of the sources that were held back lately.
pub const WAITING: &str = "waiting";
/// It outlasts the time between two passes.
const WAITING_TIMEOUT: Duration = Duration::from_secs(10);

/// The sets of the sources whose link is checked, and of this Node's selected Pods among them.
pub(super) const CHECKED_SOURCES: &str = "checked-sources";
pub const SELECTED_HERE: &str = "selected-here";
/// The set of the identified Pods' IPs, each with the group of its link.
const IDENTIFIED: &str = "identified";
/// The set of those that the kernel can tell only by their IP.
const IDENTIFIED_IPS: &str = "identified-ips";
/// The sets of the selected Pods that have a guard, and of those among them behind a bridge.
const GUARDED: &str = "guarded";
const GUARDED_PORTS: &str = "guarded-ports";

/// The packet may leave a bridge only by its Pod's port.
const FOR_OWN_PORT: u32 = 0x7601_0000;
/// The packet came by a port that is not known to be its source's, or by one that is.
pub(super) const FROM_OTHER_PORT: u32 = 0x7602_0000;
pub(super) const FROM_OWN_PORT: u32 = 0x7603_0000;
/// The inet table has seen the packet.
pub(super) const CHECKED: u32 = 0x7604_0000;

/// The kinds of links by which a Pod's packets reach the Node. A VM's or a VPN's have others.
pub(super) const POD_LINK_KINDS: [&str; 3] = ["veth", "netkit", "openvswitch"];

/// Rules for the chain `steer`.
pub fn check_senders() -> [Rule; 2] {
    for_both_families(|rule| rule.in_set(Source, CHECKED_SOURCES).jump("check-sender"))
}

/// Matches the packets from the link of a Pod that nothing selects. They may not have the IP of one
/// that is selected: the tables may be older than the link.
pub(super) fn match_open_links() -> [Rule; 2] {
    let (mask, value) = OPEN_BITS;
    for_both_families(|rule| {
        rule.has_bits(Field::Meta(MetaKey::Iifgroup), mask, value)
            .not_in_set(Source, SELECTED_HERE)
    })
}

impl Plan<'_> {
    fn list_selected_here(&self) -> impl Iterator<Item = IpAddr> {
        let selected = self.local_pods().filter(|(_, pod)| pod.is_selected());
        selected.map(|(address, _)| address)
    }

    /// The Pods whose verdict the tables have.
    fn list_identified(&self) -> impl Iterator<Item = (IpAddr, &LocalPod)> {
        let running = self.orders.pods.by_ip.iter();
        running
            .filter(|(address, _)| self.pods.contains_key(address))
            .map(|(address, pod)| (*address, pod))
    }

    fn list_guarded(&self) -> impl Iterator<Item = (IpAddr, Guard)> {
        self.list_identified()
            .filter(|(address, _)| self.pods[address].is_selected())
            .filter_map(|(address, pod)| Some((address, pod.find_guard()?)))
    }

    /// The selected Pods that may get no packet that belongs to their verdict, because their link is
    /// gone or not found yet.
    fn list_unidentified(&self) -> impl Iterator<Item = IpAddr> {
        self.list_selected_here()
            .filter(|address| !self.orders.pods.by_ip.contains_key(address))
    }

    pub(super) fn list_checked_sources(&self) -> Networks {
        let selected = self.list_selected_here().map(IpNet::from);
        self.orders
            .pods
            .closed_ranges
            .cidrs()
            .chain(selected)
            .collect()
    }

    pub(super) fn add_source_sets(&self, table: &mut Table) {
        table.add_interval_set(CHECKED_SOURCES, &self.list_checked_sources());
        table.add_set(SELECTED_HERE, self.list_selected_here());
    }

    /// A link opens or closes before the tables follow its Pod's verdict, so both groups must do.
    fn add_identified_set(&self, table: &mut Table) {
        let pairs = self.list_identified().flat_map(|(address, pod)| {
            let groups = pod.interface.iter();
            groups.flat_map(move |it| {
                [false, true].map(|is_open| (address, it.tag.to_group(is_open)))
            })
        });
        table.add_group_set(IDENTIFIED, pairs);
    }

    pub(super) fn add_identity_chains(&self, table: &mut Table) {
        self.add_source_sets(table);
        self.add_identified_set(table);

        let by_ip = self
            .list_identified()
            .filter(|(_, pod)| pod.interface.is_none());
        table.add_set(IDENTIFIED_IPS, by_ip.map(|(address, _)| address));

        self.add_sender_chain(table);
        self.add_unknown_link_chain(table);
        self.add_receiver_chains(table);
    }

    /// The uplinks whose packets cannot be from a Pod of this Node.
    pub(super) fn match_routed_uplinks(&self) -> impl Iterator<Item = Rule> {
        let routed = self
            .uplinks
            .iter()
            .filter(|(index, _)| self.bridge_at(**index).is_none());
        routed.map(|(_, name)| Rule::any().iifname(name))
    }

    fn add_sender_chain(&self, table: &mut Table) {
        let mut rules = match_open_links().map(Rule::return_to_caller).to_vec();
        rules.extend([
            Rule::any().has_priority(FROM_OWN_PORT).goto("checked"),
            Rule::any()
                .has_priority(FROM_OTHER_PORT)
                .goto("unknown-link"),
        ]);
        rules.extend(for_both_families(|rule| {
            rule.in_set(SourceAndGroup, IDENTIFIED).goto("checked")
        }));
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, SELECTED_HERE).goto("unknown-link")
        }));
        rules.extend(self.match_routed_uplinks().map(Rule::return_to_caller));

        let bridges = (!self.filters_bridges).then_some("bridge");
        let kinds = POD_LINK_KINDS.into_iter().chain(bridges);
        rules.extend(kinds.map(|kind| Rule::any().iifkind(kind).goto("unknown-link")));

        table.add_chain("check-sender", None, rules);
        table.add_chain("checked", None, [Rule::any().set_priority(CHECKED)]);
    }

    /// Such a Pod keeps the traffic that no verdict would change.
    fn add_unknown_link_chain(&self, table: &mut Table) {
        let mut rules = vec![Rule::any().set_priority(CHECKED)];
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, IDENTIFIED_IPS).return_to_caller()
        }));
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, ADMITTED)
                .not_in_set(Source, SELECTED_HERE)
                .return_to_caller()
        }));

        let is_reply = |rule: Rule| rule.equals(Field::Direction, REPLY);
        rules.extend(for_both_families(|rule| {
            is_reply(rule)
                .in_set(OriginalDestination, FLOATING_HERE)
                .goto("stray")
        }));
        rules.push(is_reply(Rule::any()).accept());

        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, SELECTED_HERE)
                .in_set(OriginalDestination, PEER_RANGES)
                .goto("stray")
        }));
        rules.extend(match_peer_traffic(Source).map(|rule| rule.goto("stray")));

        rules.extend(self.exempt_rules());
        rules.push(match_local_destination().accept());
        for bridge in self.bridges() {
            rules.extend(for_both_families(|rule| {
                rule.iifname(&bridge.name)
                    .not_in_set(Source, SELECTED_HERE)
                    .has_none_of(Field::Status, DNAT)
                    .in_set(Destination, "lans")
                    .accept()
            }));
        }

        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, SELECTED_HERE).goto("wait")
        }));
        if self.orders.pods.closed_ranges != Networks::default() {
            rules.push(Rule::any().goto(HOLD));
            self.add_hold_chain(table);
        }
        table.add_chain("unknown-link", None, rules);

        table.add_map(WAITING, SetKind::Dynamic, []);
        let record =
            for_both_families(|rule| rule.add_to_set(Source, WAITING, Some(WAITING_TIMEOUT)));
        table.add_chain(
            "wait",
            None,
            record.into_iter().chain([Rule::any().goto("unknown")]),
        );
        table.add_chain(PASSED, None, [Rule::any().counter().accept()]);
    }

    fn add_hold_chain(&self, table: &mut Table) {
        let mut rules = Vec::new();

        // The controller may need a webhook or a storage driver to start, and those the API server.
        if let Some(service) = self.options.api_service {
            let rule = Rule::ip(Family::from_address(service));
            rules.push(rule.equals(OriginalDestination, octets(service)).accept());
        }
        // Otherwise a deleted DaemonSet would cut off all new Pods until a reboot.
        if !self.options.drops_unknown_pods {
            rules.push(Timer::Hold.match_expired().goto(PASSED));
        }
        table.add_chain(
            HOLD,
            None,
            rules.into_iter().chain([Rule::any().goto("wait")]),
        );
    }

    /// Keeps the packets for an egress IP or a floating IP from the next Pod with their Pod's IP.
    fn add_receiver_chains(&self, table: &mut Table) {
        let guarded = self.list_guarded().map(|(address, _)| address);
        let guarded: Vec<IpAddr> = guarded.chain(self.list_unidentified()).collect();
        if guarded.is_empty() {
            return;
        }
        table.add_set(GUARDED, guarded);

        let mut rules =
            for_both_families(|rule| rule.in_set(DestinationAndGroup, IDENTIFIED).accept())
                .to_vec();
        for end in [OriginalDestination, ReplyDestination] {
            rules.extend(for_both_families(|rule| {
                rule.in_set(end, FLOATING_HERE).goto("by-own-port")
            }));
        }
        rules.extend(for_both_families(|rule| {
            rule.in_set(Destination, "bridged")
                .in_set(Source, "lans")
                .accept()
        }));
        rules.extend(for_both_families(|rule| {
            rule.equals(Field::Direction, REPLY)
                .not_in_set(ReplySource, "internal")
                .goto("by-own-port")
        }));
        table.add_chain("check-receiver", None, rules);

        let on_ports = self
            .list_guarded()
            .filter(|(_, guard)| guard.port.is_some());
        let on_ports: Vec<IpAddr> = on_ports.map(|(address, _)| address).collect();
        let flag = for_both_families(|rule| {
            rule.in_set(Destination, GUARDED_PORTS)
                .set_priority(FOR_OWN_PORT)
                .accept()
        });
        table.add_chain(
            "by-own-port",
            None,
            flag.into_iter().chain([Rule::any().goto("stray")]),
        );

        let check =
            for_both_families(|rule| rule.in_set(Destination, GUARDED).goto("check-receiver"));
        table.add_chain(
            "to-pods",
            Some(Hook::Filter(PostRouting, 120)),
            check.clone(),
        );
        // With br_netfilter, a bridged packet passes that hook only after the bridge's own.
        if !on_ports.is_empty() {
            table.add_chain("to-bridged-pods", Some(Hook::Filter(Forward, 120)), check);
        }
        table.add_set(GUARDED_PORTS, on_ports);
    }

    /// Whether a bridge may have a port to check. After a reboot, the CNI has not made it yet.
    pub(super) fn checks_ports(&self) -> bool {
        self.filters_bridges && self.list_checked_sources() != Networks::default()
    }

    /// Rules that send the packets of Pods to a chain, and leave those of other machines and VMs alone.
    pub(super) fn send_pod_ports_to(&self, chain: &str) -> impl Iterator<Item = Rule> {
        let outward = self.network.outward_veths.iter();
        outward
            .map(|port| Rule::any().iif(*port).return_to_caller())
            .chain([Rule::any().iifkind("veth").goto(chain)])
    }

    /// Returns the rules for the bridge table's chain `steer`.
    pub(super) fn add_port_chains(&self, table: &mut Table) -> [Rule; 2] {
        self.add_source_sets(table);
        self.add_identified_set(table);

        let mut rules = match_open_links().map(Rule::return_to_caller).to_vec();
        rules.extend(for_both_families(|rule| {
            rule.in_set(SourceAndGroup, IDENTIFIED)
                .set_priority(FROM_OWN_PORT)
                .return_to_caller()
        }));
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, SELECTED_HERE).goto("unknown-port")
        }));
        rules.extend(self.send_pod_ports_to("unknown-port"));
        table.add_chain("check-port", None, rules);
        self.add_unknown_port_chain(table);

        let by_own_port =
            for_both_families(|rule| rule.in_set(DestinationAndGroup, IDENTIFIED).accept());
        table.add_chain(
            "by-own-port",
            None,
            by_own_port.into_iter().chain([Rule::any().discard()]),
        );
        let check = Rule::any().has_priority(FOR_OWN_PORT).goto("by-own-port");
        table.add_chain("to-ports", Some(Hook::Filter(PostRouting, 0)), [check]);

        for_both_families(|rule| rule.in_set(Source, CHECKED_SOURCES).jump("check-port"))
    }

    /// A bridge to a LAN has no connection state, so it hands whatever may open a connection to the
    /// Node's routing.
    fn add_unknown_port_chain(&self, table: &mut Table) {
        let mut rules = vec![Rule::any().set_priority(FROM_OTHER_PORT)];

        if self.bridges().next().is_some() {
            for near in ["internal", "lans"] {
                rules.extend(for_both_families(|rule| {
                    rule.in_set(Destination, near).return_to_caller()
                }));
            }
            let tcp = Rule::any().l4proto(TCP);
            rules.push(tcp.clone().has_none_of(TCP_FLAGS, SYN).return_to_caller());
            rules.push(tcp.has_any_of(TCP_FLAGS, ACK).return_to_caller());
        }

        // Not every kernel can match a port's bridge, so the source tells which it is.
        for index in self.uplinks.keys() {
            let Some(mac) = self.bridge_at(*index).and_then(|bridge| bridge.mac) else {
                continue;
            };
            let routes = self
                .network
                .main_routes
                .iter()
                .filter(|route| route.link == *index);
            let subnets = routes
                .map(|route| route.destination)
                .filter(|it| it.prefix_len() > 0);

            let set = format!("behind-{index}-v");
            table.add_interval_set(&set, &subnets.collect());
            rules.extend(for_both_families(|rule| {
                rule.in_set(Source, &set)
                    .set_ether_daddr(mac)
                    .set_pkttype_host()
                    .accept()
            }));
        }
        table.add_chain("unknown-port", None, rules);
    }
}
