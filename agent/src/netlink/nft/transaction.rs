//! An atomic batch of nftables changes.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{NLA_F_NESTED, NLM_F_APPEND, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_netfilter::nftables::{
    self as nft, ChainAttribute, ChainMessage, DevHookNumber, InetHookNumber, NfTablesMessage,
    RuleAttribute, RuleMessage, SetAttribute, SetDescription, SetFlags, SetMessage, TableAttribute,
    TableFlags, TableMessage,
};
use netlink_packet_netfilter::none::ControlMessage;
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterProtoFamily, NetfilterSubsystem,
};

use super::encoding::{element_list_message, encode_comment, encode_element};
use super::present::KernelTable;
use super::rule::{NFTA_RULE_EXPRESSIONS, Rule, family_set_name};
use super::table::{Chain, Elements, Hook, Set, SetKind, Table, TableId, Value};
use crate::netlink::ip::{Family, octets};
use crate::netlink::socket::{Netlink, Requests, attribute};

/// The elements of one message are one attribute, which has at most 64 KiB.
const ELEMENTS_MAX: usize = 256;
/// The types by which nft(8) shows keys and values, each with its length.
const IPV4: (u32, u32) = (7, 4);
const IPV6: (u32, u32) = (8, 16);
const MAC: (u32, u32) = (9, 6);
const PORT: (u32, u32) = (13, 4);
const MARK: (u32, u32) = (19, 4);
const GROUP: (u32, u32) = (35, 4);
const VERDICT: (u32, u32) = (0xffff_ff00, 16);

/// Tells nft(8) to show a map's values as ranges.
const NFTNL_UDATA_SET_DATA_INTERVAL: u8 = 6;
/// The size of a set of tuples. Other dynamic sets have the kernel's default of 65,535.
const TUPLES_MAX: u32 = 1 << 18;

pub struct Transaction(Requests);

impl Transaction {
    pub fn begin() -> Transaction {
        let mut transaction = Transaction(Requests::default());
        transaction.push_control(ControlMessage::BatchBegin);
        transaction
    }

    pub fn commit(mut self, netlink: &Netlink) -> io::Result<()> {
        if self.0.count() == 1 {
            return Ok(());
        }
        self.push_control(ControlMessage::BatchEnd);
        netlink.send_changes(&self.0)
    }

    /// Adds the differences between the two states. Objects are removed after everything that
    /// refers to them.
    pub fn reconcile_table(&mut self, wanted: &Table, present: &KernelTable) {
        let id = wanted.id;
        if present.is_empty() {
            let mut message = table_message(id);
            if wanted.is_owned {
                message
                    .attributes
                    .push(TableAttribute::Flags(TableFlags::Owner));
            }
            self.push(id, "", NLM_F_CREATE, NfTablesMessage::NewTable(message));
        }

        let mut stale = Vec::new();
        for (name, chain) in &wanted.chains {
            match present.chains.get(name) {
                Some((comment, _)) if *comment != chain.comment() => {
                    self.remove_chain(id, name);
                    self.add_chain(id, name, chain);
                }
                Some((_, digests))
                    if chain
                        .rules
                        .iter()
                        .map(Rule::digest)
                        .eq(digests.iter().cloned()) =>
                {
                    continue;
                }
                Some(_) => {}
                None => self.add_chain(id, name, chain),
            }
            stale.push((name, chain));
        }

        for (name, set) in &wanted.sets {
            match present.sets.get(name) {
                Some(elements) if *elements == set.elements => {}
                // The two bounds of an interval cannot change apart.
                Some(_) if matches!(set.kind, SetKind::Intervals | SetKind::RangesToChain) => {
                    self.replace_elements(id, name, kernel_elements(set));
                }
                Some(elements) => {
                    self.remove_elements(
                        id,
                        name,
                        diff_elements(elements, &set.elements).map(|(key, _)| key),
                    );
                    self.add_elements(id, name, diff_elements(&set.elements, elements));
                }
                None => {
                    self.add_set(id, name, set);
                    self.add_elements(id, name, kernel_elements(set));
                }
            }
        }

        // The rules come after the chains and sets to which they refer.
        for (name, chain) in stale {
            self.replace_rules(id, name, &chain.rules);
        }

        let unwanted = present
            .chains
            .keys()
            .filter(|name| !wanted.chains.contains_key(*name));
        unwanted
            .clone()
            .for_each(|name| self.replace_rules(id, name, &[]));
        for name in present
            .sets
            .keys()
            .filter(|name| !wanted.sets.contains_key(*name))
        {
            let attributes = vec![
                SetAttribute::Table(id.name()),
                SetAttribute::Name(name.clone()),
            ];
            self.push(
                id,
                name,
                0,
                NfTablesMessage::DeleteSet(SetMessage { attributes }),
            );
        }
        unwanted.for_each(|name| self.remove_chain(id, name));
    }

    /// Creates the table, its chains and its sets if they are missing. Their contents stay as they
    /// are.
    pub fn ensure_table(&mut self, wanted: &Table) {
        self.push(
            wanted.id,
            "",
            NLM_F_CREATE,
            NfTablesMessage::NewTable(table_message(wanted.id)),
        );
        wanted
            .chains
            .iter()
            .for_each(|(name, chain)| self.add_chain(wanted.id, name, chain));
        wanted
            .sets
            .iter()
            .for_each(|(name, set)| self.add_set(wanted.id, name, set));
    }

    /// Removes an IP from those of the chosen sets that have it as a key, or as the start of one.
    pub fn remove_keys(
        &mut self,
        id: TableId,
        present: &KernelTable,
        address: IpAddr,
        is_chosen: impl Fn(&str) -> bool,
    ) {
        let suffix = family_set_name("", Family::from_address(address));
        let prefix = octets(address);

        for (name, elements) in &present.sets {
            if is_chosen(name) && name.ends_with(&suffix) && !present.interval_sets.contains(name) {
                let keys = elements.keys().filter(|key| key.starts_with(&prefix));
                self.remove_elements(id, name, keys);
            }
        }
    }

    pub fn flush_set(&mut self, id: TableId, set: &str) {
        self.replace_elements(id, set, &Elements::new());
    }

    pub fn replace_set_elements(&mut self, wanted: &Table) {
        wanted
            .sets
            .iter()
            .for_each(|(name, set)| self.replace_elements(wanted.id, name, &set.elements));
    }

    /// Adds these elements to their sets, whether or not the sets have them.
    pub fn ensure_elements(&mut self, wanted: &Table) {
        for (name, set) in &wanted.sets {
            let all: Vec<_> = set
                .elements
                .iter()
                .map(|(key, value)| encode_element(key, value))
                .collect();
            for part in all.chunks(ELEMENTS_MAX) {
                self.push(
                    wanted.id,
                    name,
                    NLM_F_CREATE,
                    NfTablesMessage::NewSetElement(element_list_message(wanted.id, name, part)),
                );
            }
        }
    }

    pub fn remove_table(&mut self, id: TableId) {
        self.push(id, "", 0, NfTablesMessage::DeleteTable(table_message(id)));
    }

    fn replace_rules(&mut self, id: TableId, chain: &str, rules: &[Rule]) {
        let attributes = vec![
            RuleAttribute::Table(id.name()),
            RuleAttribute::Chain(chain.to_owned()),
        ];
        self.push(
            id,
            chain,
            0,
            NfTablesMessage::DeleteRule(RuleMessage { attributes }),
        );
        for rule in rules {
            self.append_rule(id, chain, rule);
        }
    }

    pub fn append_rule(&mut self, id: TableId, chain: &str, rule: &Rule) {
        let expressions = attribute(NFTA_RULE_EXPRESSIONS | NLA_F_NESTED, &rule.expressions[..]);
        let attributes = vec![
            RuleAttribute::Table(id.name()),
            RuleAttribute::Chain(chain.to_owned()),
            RuleAttribute::Other(expressions),
            RuleAttribute::UserData(encode_comment(&rule.digest())),
        ];
        self.push(
            id,
            chain,
            NLM_F_CREATE | NLM_F_APPEND,
            NfTablesMessage::NewRule(RuleMessage { attributes }),
        );
    }

    /// An element that exists fails the transaction.
    fn add_elements<'a>(
        &mut self,
        id: TableId,
        set: &str,
        all: impl IntoIterator<Item = (&'a Vec<u8>, &'a Value)>,
    ) {
        let all: Vec<_> = all
            .into_iter()
            .map(|(key, value)| encode_element(key, value))
            .collect();
        for part in all.chunks(ELEMENTS_MAX) {
            self.push(
                id,
                set,
                NLM_F_CREATE | NLM_F_EXCL,
                NfTablesMessage::NewSetElement(element_list_message(id, set, part)),
            );
        }
    }

    /// An element that is missing or has expired fails the transaction.
    fn remove_elements<'a>(
        &mut self,
        id: TableId,
        set: &str,
        keys: impl IntoIterator<Item = &'a Vec<u8>>,
    ) {
        let all: Vec<_> = keys
            .into_iter()
            .map(|key| encode_element(key, &Value::None))
            .collect();
        for part in all.chunks(ELEMENTS_MAX) {
            self.push(
                id,
                set,
                0,
                NfTablesMessage::DeleteSetElement(element_list_message(id, set, part)),
            );
        }
    }

    fn replace_elements<'a>(
        &mut self,
        id: TableId,
        set: &str,
        elements: impl IntoIterator<Item = (&'a Vec<u8>, &'a Value)>,
    ) {
        self.push(
            id,
            set,
            0,
            NfTablesMessage::DeleteSetElement(element_list_message(id, set, &[])),
        );
        self.add_elements(id, set, elements);
    }

    fn add_set(&mut self, id: TableId, name: &str, set: &Set) {
        let ip = set.family.map_or(MARK, |family| family.pick(IPV4, IPV6));
        let key = match set.kind {
            SetKind::Flows | SetKind::DynamicFlows => concatenate_types(&[ip, ip, PORT]),
            SetKind::Tuples => concatenate_types(&[ip, ip, PORT, PORT]),
            SetKind::TupleIps => concatenate_types(&[ip, ip]),
            SetKind::Grouped => concatenate_types(&[ip, GROUP]),
            _ => ip,
        };
        let (flags, data) = match set.kind {
            SetKind::Plain | SetKind::Flows | SetKind::Grouped => (SetFlags::empty(), None),
            SetKind::Intervals => (SetFlags::Interval, None),
            SetKind::Dynamic | SetKind::DynamicFlows | SetKind::Tuples | SetKind::TupleIps => {
                (SetFlags::Timeout | SetFlags::Eval, None)
            }
            SetKind::ToMac => (SetFlags::Map, Some(MAC)),
            SetKind::ToAddress => (SetFlags::Map, Some(key)),
            SetKind::ToPorts => {
                let (kind, length) = concatenate_types(&[ip, PORT]);
                (SetFlags::Map, Some((kind, 2 * length)))
            }
            SetKind::ToChain => (SetFlags::Map, Some(VERDICT)),
            SetKind::RangesToChain => (SetFlags::Map | SetFlags::Interval, Some(VERDICT)),
        };
        let mut attributes = vec![
            SetAttribute::Table(id.name()),
            SetAttribute::Name(name.to_owned()),
            // The kernel demands one, though rules find the set by its name.
            SetAttribute::Id(0),
            SetAttribute::Flags(flags),
            SetAttribute::KeyType(key.0),
            SetAttribute::KeyLen(key.1),
        ];
        if let Some((kind, length)) = data {
            attributes.extend([SetAttribute::DataType(kind), SetAttribute::DataLen(length)]);
        }
        if set.kind == SetKind::Tuples {
            attributes.push(SetAttribute::Description(vec![SetDescription::Size(
                TUPLES_MAX,
            )]));
        }
        if set.kind == SetKind::ToPorts {
            let is_interval = [&[NFTNL_UDATA_SET_DATA_INTERVAL, 4], &1u32.to_ne_bytes()[..]];
            attributes.push(SetAttribute::UserData(is_interval.concat()));
        }
        self.push(
            id,
            name,
            NLM_F_CREATE,
            NfTablesMessage::NewSet(SetMessage { attributes }),
        );
    }

    fn add_chain(&mut self, id: TableId, name: &str, chain: &Chain) {
        let mut attributes = vec![
            ChainAttribute::Table(id.name()),
            ChainAttribute::Name(name.to_owned()),
        ];
        attributes.extend(
            chain
                .comment()
                .map(|text| ChainAttribute::UserData(encode_comment(&text))),
        );

        if let Some(hook) = &chain.hook {
            let (kind, number, priority, link) = match hook {
                Hook::Filter(number, priority) => ("filter", (*number).into(), *priority, None),
                Hook::Snat(priority) => {
                    ("nat", InetHookNumber::PostRouting.into(), *priority, None)
                }
                Hook::Dnat(number, priority) => ("nat", (*number).into(), *priority, None),
                Hook::Reroute(priority) => {
                    ("route", InetHookNumber::LocalOut.into(), *priority, None)
                }
                // It runs last, so that it sees the packet after all other chains.
                Hook::Egress(link) => (
                    "filter",
                    DevHookNumber::Egress.into(),
                    i32::MAX,
                    Some(link.clone()),
                ),
            };

            let mut hook = vec![
                nft::Hook::Number(number),
                nft::Hook::Priority(priority.cast_unsigned()),
            ];
            hook.extend(link.map(nft::Hook::NetDeviceName));
            attributes.extend([
                ChainAttribute::Type(kind.to_owned()),
                ChainAttribute::Hook(hook),
            ]);
        }

        self.push(
            id,
            name,
            NLM_F_CREATE,
            NfTablesMessage::NewChain(ChainMessage { attributes }),
        );
    }

    fn remove_chain(&mut self, id: TableId, name: &str) {
        let attributes = vec![
            ChainAttribute::Table(id.name()),
            ChainAttribute::Name(name.to_owned()),
        ];
        self.push(
            id,
            name,
            0,
            NfTablesMessage::DeleteChain(ChainMessage { attributes }),
        );
    }

    fn push(&mut self, id: TableId, object: &str, flags: u16, message: NfTablesMessage) {
        let purpose = format!(
            "nftables: {:?} {object} in {:?} {}",
            message.message_type(),
            id.0,
            id.1
        );
        self.0.push(purpose, flags, id.message(message));
    }

    fn push_control(&mut self, message: ControlMessage) {
        let header = NetfilterHeader::new(
            NetfilterProtoFamily::Unspec,
            0,
            u8::from(NetfilterSubsystem::NfTables).into(),
        );
        self.0
            .push("nftables", 0, NetfilterMessage::new(header, message));
    }
}

/// Each part of a concatenation has six bits of its type.
fn concatenate_types(parts: &[(u32, u32)]) -> (u32, u32) {
    let append = |all: (u32, u32), part: &(u32, u32)| ((all.0 << 6) | part.0, all.1 + part.1);
    parts.iter().fold((0, 0), append)
}

/// The elements of a set as the kernel takes them: it demands the end of each range before the
/// start of the next.
fn kernel_elements(set: &Set) -> impl Iterator<Item = (&Vec<u8>, &Value)> {
    static END: Value = Value::End;
    let has_ranges = set.kind == SetKind::RangesToChain;
    set.elements
        .iter()
        .enumerate()
        .flat_map(move |(at, (key, value))| {
            (has_ranges && at > 0)
                .then_some((key, &END))
                .into_iter()
                .chain([(key, value)])
        })
}

/// The elements that `others` lacks, or has with another value.
fn diff_elements<'a>(
    elements: &'a Elements,
    others: &'a Elements,
) -> impl Iterator<Item = (&'a Vec<u8>, &'a Value)> {
    elements
        .iter()
        .filter(|(key, value)| others.get(*key) != Some(value))
}

fn table_message(id: TableId) -> TableMessage {
    TableMessage {
        attributes: vec![TableAttribute::Name(id.name())],
    }
}
