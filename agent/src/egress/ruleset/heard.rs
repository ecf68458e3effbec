//! Keeps each UDP tuple of an egress IP from other Pods for as long as its server sends. "UDP
//! replies" in `gateway/FENCING.md` has the argument.
//!
//! A Node that *listens* may not know all flows, so each datagram without a conntrack entry makes its
//! tuple *heard*. Afterwards only the agent adds tuples, and a datagram just prolongs its own. So a
//! scan leaves no trace at rest.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_api::ports::{SHARED_UDP_BLOCK, TUPLE_LIFETIME};

use super::families::for_both_families;
use super::floating::FLOATING_HERE;
use super::ports::split_block;
use super::{CONFIRMED, INET};
use crate::egress::plan::{Plan, Verdict};
use crate::netlink::conntrack::UDP;
use crate::netlink::ip::Family;
use crate::netlink::nft::Field::{self, Destination, OriginalSource, Source, Tuple, TupleIps};
use crate::netlink::nft::{Carrier, Rule, SetKind, Table, Value};

pub const HEARD: &str = "heard";
/// The set of the servers, each with an egress IP, that have more tuples than `heard` took.
pub const CROWDED: &str = "crowded";
/// The set of the egress IPs for which the Node listens.
pub const LISTENING: &str = "listening";
/// The chain for a datagram that has no conntrack entry.
pub const UNMATCHED: &str = "unmatched";
/// The chain that drops a new flow on a heard tuple, and the set of the servers of such flows.
pub(super) const COLLIDED: &str = "collided";
/// The set of the Pods that keep their ports, and of their egress IPs.
const KEEPING: &str = "keeping-ports";

/// A server's IP adds so many tuples at once, and as many again in eight minutes. So a scan leaves
/// room for other servers.
const TUPLES_PER_SERVER: u32 = 32_768;
const TUPLES_PER_HOUR: u32 = TUPLES_PER_SERVER * 60 / 8;
const TIMEOUT: Option<Duration> = Some(TUPLE_LIFETIME);

/// The IPs for which the Node listens, each with the time that is left.
pub fn build_listening_set(all: impl Iterator<Item = (IpAddr, Duration)>) -> Table {
    let running = all.filter(|(_, left)| !left.is_zero());
    let mut table = Table::new(INET);
    table.add_map(
        LISTENING,
        SetKind::Dynamic,
        running.map(|(address, left)| (address, Value::Timeout(left))),
    );
    table
}

pub(super) fn jump_if_unmatched() -> Rule {
    Rule::any().l4proto(UDP).jump(UNMATCHED)
}

pub(super) fn jump_if_new_flow() -> Rule {
    Rule::any()
        .has_none_of(Field::Status, CONFIRMED)
        .l4proto(UDP)
        .jump("new-flow")
}

/// The rules for a packet that has a tuple which must be heard. Each takes over if the set of the
/// one before is full. `egress_ip` is the tuple's second part.
pub(super) fn remember_tuple(rule: &Rule, carrier: Carrier, egress_ip: Field) -> [Rule; 3] {
    [
        rule.clone().add_to_set(Tuple(carrier), HEARD, TIMEOUT),
        rule.clone().add_to_set(TupleIps(carrier), CROWDED, TIMEOUT),
        rule.clone().add_to_set(egress_ip, LISTENING, TIMEOUT),
    ]
    .map(Rule::discard)
}

impl Plan<'_> {
    pub(super) fn add_heard_chains(&self, table: &mut Table) {
        table.add_map(HEARD, SetKind::Tuples, []);
        table.add_map(CROWDED, SetKind::TupleIps, []);
        table.add_map(LISTENING, SetKind::Dynamic, []);

        add_unmatched_chain(table);
        self.add_new_flow_chain(table);
    }

    /// NAT cannot avoid a heard tuple. But a flow that is dropped before conntrack has confirmed it
    /// gets another port with its next datagram.
    fn add_new_flow_chain(&self, table: &mut Table) {
        let mut keeping = Vec::new();
        for (address, pod) in &self.pods {
            for path in pod.paths.values().filter(|path| path.ports.is_kept()) {
                if let Verdict::Snat(source) = path.verdict
                    && !self.orders.floating.contains_key(&source)
                {
                    keeping.extend([*address, source]);
                }
            }
        }
        table.add_set(KEEPING, keeping);
        table.add_map(COLLIDED, SetKind::Dynamic, []);

        let mut rules = for_both_families(|rule| {
            rule.in_set(OriginalSource, KEEPING)
                .in_set(Source, KEEPING)
                .return_to_caller()
        })
        .to_vec();
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, FLOATING_HERE).return_to_caller()
        }));
        for shared in split_block(SHARED_UDP_BLOCK).iter().flatten() {
            rules.push(Rule::any().has_source_port(shared).goto("new-shared-flow"));
        }
        table.add_chain("new-flow", None, rules);

        let is_taken = [
            (Tuple(Carrier::Request), HEARD),
            (TupleIps(Carrier::Request), CROWDED),
        ];
        let collisions = is_taken
            .map(|(key, set)| for_both_families(|rule| rule.in_set(key, set).goto("collision")));
        table.add_chain("new-shared-flow", None, collisions.concat());

        let record = for_both_families(|rule| rule.add_to_set(Destination, COLLIDED, TIMEOUT));
        let rules = record.into_iter().chain([Rule::any().goto(COLLIDED)]);
        table.add_chain("collision", None, rules);
    }
}

fn add_unmatched_chain(table: &mut Table) {
    let (tuple, ips) = (Tuple(Carrier::Reply), TupleIps(Carrier::Reply));
    let rules = [
        for_both_families(|rule| {
            rule.in_set(tuple, HEARD)
                .add_to_set(tuple, HEARD, TIMEOUT)
                .discard()
        }),
        for_both_families(|rule| rule.in_set(ips, CROWDED).goto("too-many")),
        for_both_families(|rule| rule.in_set(Destination, LISTENING).goto("unheard")),
    ];
    table.add_chain(UNMATCHED, None, rules.concat());

    table.add_map("tuples-added", SetKind::Dynamic, []);
    let mut unheard = Vec::new();
    let mut too_many = Vec::new();
    for rule in Family::BOTH.map(Rule::ip) {
        let [exact, others @ ..] = remember_tuple(&rule, Carrier::Reply, Destination);
        let is_over =
            rule.exceeds_meter(Source, "tuples-added", TUPLES_PER_HOUR, TUPLES_PER_SERVER);

        unheard.extend([is_over.goto("too-many"), exact]);
        too_many.extend(others);
    }
    unheard.push(Rule::any().goto("too-many"));
    table.add_chain("unheard", None, unheard);
    table.add_chain("too-many", None, too_many);
}
