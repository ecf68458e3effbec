//! Counts new connections where they enter this Node, where they leave it, and when they are
//! answered.
//!
//! The packets of established connections reach no counter: they pass no NAT chain, and
//! the other chains branch here only until conntrack calls a connection assured.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use netlink_packet_netfilter::nftables::MetaKey;

use super::dispatch::{BYPASS_CHAIN, add_dispatch_map};
use super::families::for_both_families;
use super::{ASSURED, CONFIRMED, RELATED, REPLY};
use crate::bgp;
use crate::egress::fence;
use crate::egress::plan::{Path, Plan, Pod, Verdict};
use crate::netlink::conntrack::{TCP, UDP};
use crate::netlink::nft::Field::{self, Destination, OriginalSource, ReplyDestination};
use crate::netlink::nft::{Rule, SetKind, Table};
use crate::netlink::tunnel;

/// The chains for a connection's first packet before and after routing, and for its first replies.
///
/// A reply counts as it arrives on the Egress Node of another Node's Pod, and as it leaves for a
/// local Pod. So wherever it is dropped, the Pod's Node misses it.
pub const COUNT_ATTEMPT: &str = "count-attempt";
pub const COUNT_SENT: &str = "count-sent";
pub const COUNT_GUEST_REPLY: &str = "count-guest-reply";
pub const COUNT_LOCAL_REPLY: &str = "count-local-reply";
/// The chain that finds a connection's path.
const COUNT: &str = "count";
/// The sets of the Pods and destinations of the latest new connections. A stall is found before
/// they expire.
pub const ATTEMPTS_TCP: &str = "attempts-tcp";
pub const ATTEMPTS_UDP: &str = "attempts-udp";
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The set of the routers to which another program of this Node has just tried to open a BGP
/// session.
pub const BGP_ROUTERS: &str = "bgp-routers";
pub const BGP_ROUTER_TIMEOUT: Duration = Duration::from_secs(10);

/// The set of the egress IPs that have just got a reply from beyond their LAN.
pub const ANSWERED: &str = "answered";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The traffic of one Node's Pods through one egress IP. This Node is the Pods' Node, the Egress
/// Node, or both.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PathId {
    pub address: IpAddr,
    pub pod_node: String,
    pub egress_node: String,
}

impl PathId {
    fn from_path(pod: &Pod, path: &Path) -> Option<PathId> {
        let passes_here = matches!(path.verdict, Verdict::Snat(_))
            || (pod.is_local && path.verdict == Verdict::Tunnel);
        let address = path.source.filter(|_| passes_here)?;
        Some(PathId {
            address,
            pod_node: pod.route.node.clone(),
            egress_node: path.egress_node.to_owned(),
        })
    }

    /// The chain with its counters: retransmitted, entered, sent by TCP and otherwise, and answered
    /// by TCP and otherwise.
    pub fn chain_name(&self) -> String {
        let nodes = xxhash_rust::xxh3::xxh3_64(
            format!("{} {}", self.pod_node, self.egress_node).as_bytes(),
        );
        format!("path-{}-{nodes:016x}", self.address).replace(':', ".")
    }
}

impl Plan<'_> {
    /// The paths through this Node, each with whether its Egress Node hosts the IP yet.
    pub fn measured_paths(&self) -> BTreeMap<PathId, bool> {
        let all = self
            .pods
            .values()
            .flat_map(|pod| pod.paths.values().map(move |path| (pod, path)));
        all.filter_map(|(pod, path)| Some((PathId::from_path(pod, path)?, path.is_realised)))
            .collect()
    }

    /// Returns the rules for replies that fill [`ANSWERED`].
    pub(super) fn add_answer_chain(&self, table: &mut Table) -> [Rule; 2] {
        let subnets = self.leased_ips().filter_map(|address| {
            let of_pool = self.orders.assignments[&address].gateway.parse().ok();
            of_pool
                .or_else(|| Some(self.network.find_lan_address(address)?.network))
                .as_ref()
                .map(ipnet::IpNet::trunc)
        });
        table.add_interval_set("on-link", &subnets.collect());
        table.add_map(ANSWERED, SetKind::Dynamic, []);

        // A server may stream UDP for ever without hearing the Pod.
        let record = |rule: Rule| {
            rule.not_in_set(Field::Source, "on-link")
                .has_none_of(Field::State, RELATED)
                .add_to_set(ReplyDestination, ANSWERED, Some(ANSWER_TIMEOUT))
        };
        let of_tcp = for_both_families(|rule| record(rule.l4proto(TCP)));
        let early = for_both_families(|rule| record(rule.has_none_of(Field::Status, ASSURED)));
        table.add_chain("record-answer", None, [of_tcp, early].concat());

        for_both_families(|rule| {
            rule.in_set(ReplyDestination, "held")
                .not_in_set(ReplyDestination, ANSWERED)
                .jump("record-answer")
        })
    }

    pub(super) fn add_counters(&self, table: &mut Table) {
        let chain = |pod, path: &Path| {
            PathId::from_path(pod, path)
                .map_or_else(|| BYPASS_CHAIN.to_owned(), |it| it.chain_name())
        };
        let selected = self.pods.iter().filter(|(_, pod)| pod.is_selected());
        add_dispatch_map(
            table,
            "paths",
            Field::ReplySource,
            selected.map(|(ip, pod)| (*ip, pod.paths.map(|it| chain(pod, it)))),
        );

        let request = Rule::any().not_equals(Field::Direction, REPLY);
        let retransmitted = request.clone().has_any_of(Field::Status, CONFIRMED);
        let tcp = |rule: Rule| rule.l4proto(TCP);
        let steps = [
            retransmitted,
            request.clone().oif(0),
            tcp(request.clone()),
            request,
            tcp(Rule::any()),
            Rule::any(),
        ];
        let steps = steps.map(|it| it.counter().return_to_caller());
        for path in self.measured_paths().keys() {
            table.add_chain(&path.chain_name(), None, steps.clone());
        }
        table.add_chain(
            COUNT,
            None,
            for_both_families(|rule| rule.vmap(OriginalSource, "paths")),
        );

        let attempts = [(TCP, ATTEMPTS_TCP), (UDP, ATTEMPTS_UDP)].map(|(protocol, set)| {
            table.add_map(set, SetKind::DynamicFlows, []);
            for_both_families(|rule| {
                rule.l4proto(protocol)
                    .add_to_set(Field::Flow, set, Some(ATTEMPT_TIMEOUT))
            })
        });
        table.add_chain(
            COUNT_ATTEMPT,
            None,
            attempts
                .into_iter()
                .flatten()
                .chain([Rule::any().goto(COUNT)]),
        );

        let exits = [Rule::any().oifname(tunnel::NAME)]
            .into_iter()
            .chain(fence::match_hooked_links(&self.uplinks));
        table.add_chain(COUNT_SENT, None, exits.map(|rule| rule.goto(COUNT)));

        // An ICMP error is no answer: a firewall on the way may have sent it.
        let answer = |rule: Rule| rule.has_none_of(Field::State, RELATED).goto(COUNT);
        let to_guest = for_both_families(|rule| {
            rule.in_set(ReplyDestination, "carried")
                .in_set(OriginalSource, "remote")
        });
        table.add_chain(COUNT_GUEST_REPLY, None, to_guest.map(answer));
        let to_local = [Rule::any().iifname(tunnel::NAME)]
            .into_iter()
            .chain(for_both_families(|it| {
                it.in_set(ReplyDestination, "carried")
            }));
        table.add_chain(COUNT_LOCAL_REPLY, None, to_local.map(answer));
    }
}

/// Rules for a NAT chain that fill [`BGP_ROUTERS`]. A router that has the speaker's session closes
/// such a connection too soon for its socket to be seen.
pub fn track_bgp_connections(table: &mut Table) -> [Rule; 2] {
    table.add_map(BGP_ROUTERS, SetKind::Dynamic, []);
    for_both_families(|rule| {
        let to_router = rule
            .l4proto(TCP)
            .equals(Field::Transport(2, 2), bgp::PORT.to_be_bytes());
        let of_node = to_router.equals(Field::Meta(MetaKey::Iif), [0; 4]);
        let foreign = of_node.not_equals(
            Field::Meta(MetaKey::Priority),
            bgp::SOCKET_PRIORITY.to_ne_bytes(),
        );
        foreign.add_to_set(Destination, BGP_ROUTERS, Some(BGP_ROUTER_TIMEOUT))
    })
}
