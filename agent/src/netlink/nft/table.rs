//! The desired state of an nftables table.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use netlink_packet_netfilter::nftables::{InetHookNumber, NfTablesMessage};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};

use super::rule::{Rule, family_set_name};
use crate::netlink::ip::{Family, Networks, first_address_after, octets};
use crate::netlink::ranges::Ranges;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableId(pub NetfilterProtoFamily, pub &'static str);

impl TableId {
    pub(super) fn name(self) -> String {
        self.1.to_owned()
    }

    pub(super) fn message(self, message: NfTablesMessage) -> NetfilterMessage {
        NetfilterMessage::new(NetfilterHeader::new(self.0, 0, 0), message)
    }
}

/// The data of a set element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    None,
    /// The key is the first address after an interval.
    End,
    Data(Vec<u8>),
    Goto(String),
    Comment(String),
    Timeout(Duration),
}

pub type Elements = BTreeMap<Vec<u8>, Value>;

/// The kernel cannot change the kind of a set, so a set whose kind changes needs a new name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetKind {
    Plain,
    Intervals,
    /// Rules fill it, and its elements may expire. They are neither read nor compared.
    Dynamic,
    /// Like `Plain` and `Dynamic`, but each key is a source IP, a destination IP and a destination
    /// port.
    Flows,
    DynamicFlows,
    /// Like `Dynamic`, with the keys of `Field::Tuple` and of `Field::TupleIps`.
    Tuples,
    TupleIps,
    /// Like `Plain`, but each key is an IP and the group of a link.
    Grouped,
    ToMac,
    ToAddress,
    /// To an IP with a range of ports.
    ToPorts,
    ToChain,
    /// Intervals without gaps. Only their starts are elements here, since each is also the end of
    /// the one before.
    RangesToChain,
}

impl SetKind {
    pub(super) fn is_dynamic(self) -> bool {
        matches!(
            self,
            SetKind::Dynamic | SetKind::DynamicFlows | SetKind::Tuples | SetKind::TupleIps
        )
    }
}

fn pad_port(port: u16) -> Vec<u8> {
    [port.to_be_bytes(), [0; 2]].concat()
}

pub struct Set {
    /// The family of its keys. Without one they are numbers.
    pub family: Option<Family>,
    pub kind: SetKind,
    pub elements: Elements,
}

/// The hook and priority of a base chain.
#[derive(Debug)]
pub enum Hook {
    Filter(InetHookNumber, i32),
    Snat(i32),
    Dnat(InetHookNumber, i32),
    /// The Node's own packets, which are routed again if their mark changes.
    Reroute(i32),
    /// All frames sent on this link.
    Egress(String),
}

impl Hook {
    pub(super) fn comment(&self) -> String {
        format!("{self:?}").replace('"', "")
    }
}

pub struct Chain {
    pub hook: Option<Hook>,
    pub rules: Vec<Rule>,
}

impl Chain {
    /// The chain's comment in the kernel, by which a change of its hook is noticed.
    pub(super) fn comment(&self) -> Option<String> {
        self.hook.as_ref().map(Hook::comment)
    }
}

pub struct Table {
    pub id: TableId,
    /// Whether it belongs to the socket that creates it. No other can change or flush it, and it is
    /// deleted when that socket closes.
    pub is_owned: bool,
    pub(super) sets: BTreeMap<String, Set>,
    pub(super) chains: BTreeMap<String, Chain>,
}

impl Table {
    pub fn new(id: TableId) -> Table {
        Table {
            id,
            is_owned: false,
            sets: BTreeMap::new(),
            chains: BTreeMap::new(),
        }
    }

    pub fn add_chain(
        &mut self,
        name: &str,
        hook: Option<Hook>,
        rules: impl IntoIterator<Item = Rule>,
    ) {
        self.chains.insert(
            name.to_owned(),
            Chain {
                hook,
                rules: rules.into_iter().collect(),
            },
        );
    }

    /// Removes the rules that need a key from an empty set, because each rule costs every packet
    /// that reaches it. A transaction that fills the set also restores them. No rule may have an
    /// effect before its last lookup.
    pub fn remove_unmatchable_rules(&mut self) {
        let stays_empty = |set: &Set| set.elements.is_empty() && !set.kind.is_dynamic();
        let is_unmatchable = |rule: &Rule| {
            rule.required_sets
                .iter()
                .filter_map(|name| self.sets.get(name))
                .any(stays_empty)
        };

        for chain in self.chains.values_mut() {
            chain.rules.retain(|rule| !is_unmatchable(rule));
        }
    }

    /// A dynamic set of 32-bit numbers.
    pub fn add_number_set(&mut self, name: &str) {
        self.add_timer_set(name, []);
    }

    /// The same, with numbers that expire.
    pub fn add_timer_set(&mut self, name: &str, timers: impl IntoIterator<Item = (u32, Duration)>) {
        let elements = timers
            .into_iter()
            .map(|(number, time)| (number.to_ne_bytes().into(), Value::Timeout(time)));
        self.sets.insert(
            name.to_owned(),
            Set {
                family: None,
                kind: SetKind::Dynamic,
                elements: elements.collect(),
            },
        );
    }

    /// A set of IPs with the groups of their links, for each family.
    pub fn add_group_set(&mut self, name: &str, pairs: impl Iterator<Item = (IpAddr, u32)>) {
        let keys =
            pairs.map(|(address, group)| [&octets(address)[..], &group.to_ne_bytes()].concat());
        self.add_sets(name, SetKind::Grouped, keys.map(|key| (key, Value::None)));
    }

    /// A map for each family.
    pub fn add_map(
        &mut self,
        name: &str,
        kind: SetKind,
        elements: impl IntoIterator<Item = (IpAddr, Value)>,
    ) {
        self.add_sets(
            name,
            kind,
            elements
                .into_iter()
                .map(|(address, value)| (octets(address), value)),
        );
    }

    /// A set of clients with their servers, for each family.
    pub fn add_flow_set(&mut self, name: &str, flows: impl Iterator<Item = (IpAddr, SocketAddr)>) {
        let keys = flows.map(|(client, server)| {
            [octets(client), octets(server.ip()), pad_port(server.port())].concat()
        });
        self.add_sets(name, SetKind::Flows, keys.map(|key| (key, Value::None)));
    }

    /// A map from clients to their ports of one source IP, for its family.
    pub fn add_port_map(
        &mut self,
        name: &str,
        source: IpAddr,
        ports: impl Iterator<Item = (IpAddr, RangeInclusive<u16>)>,
    ) {
        let elements = ports.map(|(client, ports)| {
            let ends =
                [ports.start(), ports.end()].map(|port| [octets(source), pad_port(*port)].concat());
            (octets(client), Value::Data(ends.concat()))
        });

        let family = Family::from_address(source);
        let set = Set {
            family: Some(family),
            kind: SetKind::ToPorts,
            elements: elements.collect(),
        };
        self.sets.insert(family_set_name(name, family), set);
    }

    fn add_sets(
        &mut self,
        name: &str,
        kind: SetKind,
        elements: impl Iterator<Item = (Vec<u8>, Value)>,
    ) {
        let (v4, v6) = elements.partition(|(key, _)| key.len() < 16);
        for (family, elements) in [(Family::V4, v4), (Family::V6, v6)] {
            self.sets.insert(
                family_set_name(name, family),
                Set {
                    family: Some(family),
                    kind,
                    elements,
                },
            );
        }
    }

    /// A set for each family.
    pub fn add_set(&mut self, name: &str, addresses: impl IntoIterator<Item = IpAddr>) {
        self.add_map(
            name,
            SetKind::Plain,
            addresses.into_iter().map(|address| (address, Value::None)),
        );
    }

    /// A set of intervals for each family.
    pub fn add_interval_set(&mut self, name: &str, networks: &Networks) {
        let mut bounds = BTreeMap::new();
        for network in networks.cidrs() {
            // A network that begins where another ends continues that one.
            if bounds.remove(&network.network()).is_none() {
                bounds.insert(network.network(), Value::None);
            }
            bounds.extend(first_address_after(network).map(|end| (end, Value::End)));
        }
        self.add_map(name, SetKind::Intervals, bounds);
    }

    /// A verdict map for one family. Returns its name, which follows from its content, so that it
    /// never changes.
    pub fn add_range_map(&mut self, prefix: &str, chains: &Ranges<String>) -> String {
        let content = chains
            .starts()
            .flat_map(|(start, chain)| octets(start).into_iter().chain(chain.bytes()).chain([0]));
        let name = format!(
            "{prefix}-{:032x}-v",
            xxhash_rust::xxh3::xxh3_128(&content.collect::<Vec<_>>())
        );
        self.sets
            .entry(family_set_name(&name, chains.family()))
            .or_insert_with(|| Set {
                family: Some(chains.family()),
                kind: SetKind::RangesToChain,
                elements: chains
                    .starts()
                    .map(|(start, chain)| (octets(start), Value::Goto(chain.clone())))
                    .collect(),
            });
        name
    }
}
