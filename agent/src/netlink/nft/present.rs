//! The current state of an nftables table, read from the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use netlink_packet_netfilter::NetfilterProtoFamily;
use netlink_packet_netfilter::nftables::{
    ChainMessage, NfTablesMessage, RuleAttribute, RuleMessage, SetAttribute, SetElementList,
    SetElementMessage, SetMessage,
};

use super::encoding;
use super::rule::{NFTA_RULE_EXPRESSIONS, Rule, family_set_name};
use super::table::{Elements, Hook, TableId, Value};
use crate::netlink::ip::{Family, Networks, from_octets, list_networks_before};
use crate::netlink::socket::{Attributes, Netlink, Requests, ignore_not_found};

const NFTA_CHAIN_TABLE: u16 = 1;
const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_CHAIN_HOOK: u16 = 4;
const NFTA_HOOK_DEV: u16 = 3;
const NFTA_CHAIN_USERDATA: u16 = 12;
const NFTA_RULE_CHAIN: u16 = 2;
const NFTA_RULE_USERDATA: u16 = 7;
const NFTA_EXPR_NAME: u16 = 1;
const NFTA_EXPR_DATA: u16 = 2;
const NFTA_COUNTER_BYTES: u16 = 1;
const NFTA_COUNTER_PACKETS: u16 = 2;
const NFTA_FIB_FLAGS: u16 = 3;
const NFTA_FIB_F_SADDR: u32 = 1;
const NFTA_FIB_F_IIF: u32 = 8;
const NFTA_FLOWTABLE_TABLE: u16 = 1;
const NFTA_FLOWTABLE_NAME: u16 = 2;
const NFTA_FLOWTABLE_HOOK: u16 = 3;
const NFTA_FLOWTABLE_HOOK_DEVS: u16 = 3;
const NFTA_SET_NAME: u16 = 2;
const NFTA_SET_FLAGS: u16 = 3;
const NFT_SET_INTERVAL: u32 = 0x4;
const NFT_SET_EVAL: u32 = 0x20;
const NFTA_SET_ELEM_LIST_ELEMENTS: u16 = 3;
const NFTA_SET_ELEM_KEY: u16 = 1;
const NFTA_SET_ELEM_DATA: u16 = 2;
const NFTA_SET_ELEM_FLAGS: u16 = 3;
const NFTA_SET_ELEM_EXPIRATION: u16 = 5;
const NFTA_SET_ELEM_USERDATA: u16 = 6;
const NFTA_DATA_VALUE: u16 = 1;
const NFTA_DATA_VERDICT: u16 = 2;
const NFTA_VERDICT_CHAIN: u16 = 2;

/// The sets and chains of a table in the kernel. Empty if the table does not exist.
#[derive(Default)]
pub struct KernelTable {
    pub(super) sets: BTreeMap<String, Elements>,
    pub(super) interval_sets: BTreeSet<String>,
    /// The comment of each chain, and those of its rules.
    pub(super) chains: BTreeMap<String, (Option<String>, Vec<String>)>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    pub packets: u64,
    pub bytes: u64,
}

impl KernelTable {
    pub fn read(netlink: &Netlink, table: TableId) -> io::Result<KernelTable> {
        let mut present = KernelTable::default();
        let chains = table.message(NfTablesMessage::GetChain(ChainMessage {
            attributes: Vec::new(),
        }));
        present
            .chains
            .extend(netlink.dump("listing chains", chains, |payload| {
                let chain = Attributes::from_netfilter(payload);
                let name = chain
                    .get_string(NFTA_CHAIN_NAME)
                    .filter(|_| chain.get_string(NFTA_CHAIN_TABLE) == Some(table.name()))?;
                Some((name, (parse_hook_comment(chain), Vec::new())))
            })?);

        for (chain, digest) in dump_rules(netlink, table, |rule| {
            Some(parse_comment(rule, NFTA_RULE_USERDATA))
        })? {
            present
                .chains
                .entry(chain)
                .or_default()
                .1
                .push(digest.unwrap_or_default());
        }

        let sets = NfTablesMessage::GetSet(SetMessage {
            attributes: vec![SetAttribute::Table(table.name())],
        });
        let name = |payload: &[u8]| {
            let set = Attributes::from_netfilter(payload);
            let flags = set.get_array(NFTA_SET_FLAGS).map_or(0, u32::from_be_bytes);
            Some((set.get_string(NFTA_SET_NAME)?, flags))
        };
        // An anonymous set belongs to another program's rule, and is removed with it.
        let names = ignore_not_found(netlink.dump("listing sets", table.message(sets), name))?;
        for (set, flags) in names
            .into_iter()
            .filter(|(name, _)| !name.starts_with("__"))
        {
            if flags & NFT_SET_INTERVAL != 0 {
                present.interval_sets.insert(set.clone());
            }
            if flags & NFT_SET_EVAL != 0 {
                present.sets.insert(set, Elements::new());
                continue;
            }

            let all = dump_elements(netlink, table, &set, parse_element)?;
            // Where one interval ends and the next begins, the start counts.
            let (mut elements, starts): (Elements, Elements) =
                all.into_iter().partition(|(_, value)| *value == Value::End);
            elements.extend(starts);
            present.sets.insert(set, elements);
        }
        Ok(present)
    }

    pub fn is_empty(&self) -> bool {
        self.sets.is_empty() && self.chains.is_empty()
    }

    /// The elements of a set, of both families.
    pub fn set_elements(&self, set: &str) -> impl Iterator<Item = (IpAddr, &Value)> {
        let elements = Family::BOTH
            .map(|family| self.sets.get(&family_set_name(set, family)))
            .into_iter()
            .flatten()
            .flatten();
        elements.filter_map(|(key, value)| Some((from_octets(key)?, value)))
    }

    /// The addresses in an interval set.
    pub fn read_networks(&self, set: &str) -> Networks {
        let mut networks = Vec::new();
        let mut bounds = self.set_elements(set).peekable();
        while let Some((first, value)) = bounds.next() {
            if *value != Value::End {
                let end = bounds.peek().map(|(end, _)| *end);
                networks.extend(list_networks_before(first, end));
            }
        }
        networks.into_iter().collect()
    }

    pub fn has_chain(&self, chain: &str) -> bool {
        self.chains.contains_key(chain)
    }

    pub fn has_rule(&self, chain: &str, rule: &Rule) -> bool {
        self.chains
            .get(chain)
            .is_some_and(|(_, digests)| digests.contains(&rule.digest()))
    }

    /// Keeps only the sets and chains of some names, for a table with several writers.
    pub fn filter_by_name(mut self, is_kept: impl Fn(&str) -> bool) -> KernelTable {
        self.sets.retain(|name, _| is_kept(name));
        self.chains.retain(|name, _| is_kept(name));
        self
    }
}

/// The comment that names a chain's hook, unless the kernel has detached the chain from its link.
/// Some kernels keep such a chain when the link is deleted, and do not attach it to the next link
/// of that name.
fn parse_hook_comment(chain: Attributes) -> Option<String> {
    let link = chain
        .get(NFTA_CHAIN_HOOK)
        .and_then(|hook| hook.get_string(NFTA_HOOK_DEV))
        .unwrap_or_default();
    let is_true = |comment: &String| {
        !comment.starts_with("Egress") || *comment == Hook::Egress(link).comment()
    };
    parse_comment(chain, NFTA_CHAIN_USERDATA).filter(is_true)
}

/// Returns the numbers that are in a dynamic set, each with its remaining time. Does not wait for
/// transactions.
pub fn look_up_elements(
    netlink: &Netlink,
    table: TableId,
    set: &str,
    numbers: impl IntoIterator<Item = u32>,
) -> io::Result<BTreeMap<u32, Duration>> {
    // A dump may show elements that a rule has deleted.
    let mut requests = Requests::default();
    let mut found = BTreeMap::new();
    for number in numbers {
        let key = encoding::element_list_message(
            table,
            set,
            &[encoding::encode_element(
                &number.to_ne_bytes(),
                &Value::None,
            )],
        );
        requests.push(
            "reading an element",
            0,
            table.message(NfTablesMessage::GetSetElement(key)),
        );
    }
    let read = |payload: &[u8]| {
        let (_, element) = Attributes::from_netfilter(payload)
            .get(NFTA_SET_ELEM_LIST_ELEMENTS)?
            .entries()
            .next()?;
        let number =
            u32::from_ne_bytes(element.get(NFTA_SET_ELEM_KEY)?.get_array(NFTA_DATA_VALUE)?);
        let left = element
            .get_array(NFTA_SET_ELEM_EXPIRATION)
            .map(u64::from_be_bytes);
        Some((number, left.map_or(Duration::MAX, Duration::from_millis)))
    };
    ignore_not_found(netlink.send(&requests, |payload| found.extend(read(payload))))?;
    Ok(found)
}

/// The addresses in a dynamic set, of both families, each with the time until it expires.
pub fn read_expiries(
    netlink: &Netlink,
    table: TableId,
    set: &str,
) -> io::Result<BTreeMap<IpAddr, Duration>> {
    let read = |element: Attributes| {
        let left = u64::from_be_bytes(element.get_array(NFTA_SET_ELEM_EXPIRATION)?);
        Some((
            from_octets(&parse_element(element)?.0)?,
            Duration::from_millis(left),
        ))
    };
    let [four, six] = Family::BOTH.map(|family| {
        ignore_not_found(dump_elements(
            netlink,
            table,
            &family_set_name(set, family),
            read,
        ))
    });
    Ok(four?.into_iter().chain(six?).collect())
}

/// The clients and servers in a dynamic set of flows, of both families, each with the time until it
/// expires.
pub fn read_flows(
    netlink: &Netlink,
    table: TableId,
    set: &str,
) -> io::Result<Vec<(IpAddr, SocketAddr, Duration)>> {
    let read = |element: Attributes| {
        let (key, _) = parse_element(element)?;
        // The port is padded to four bytes.
        let (addresses, [high, low, ..]) = key.split_last_chunk::<4>()?;
        let (client, server) = addresses.split_at(addresses.len() / 2);

        let server = SocketAddr::new(from_octets(server)?, u16::from_be_bytes([*high, *low]));
        let left = u64::from_be_bytes(element.get_array(NFTA_SET_ELEM_EXPIRATION)?);
        Some((from_octets(client)?, server, Duration::from_millis(left)))
    };

    let [four, six] = Family::BOTH.map(|family| {
        ignore_not_found(dump_elements(
            netlink,
            table,
            &family_set_name(set, family),
            read,
        ))
    });
    Ok([four?, six?].concat())
}

/// The keys of a set, of both families.
pub fn read_keys(netlink: &Netlink, table: TableId, set: &str) -> io::Result<Vec<Vec<u8>>> {
    let read = |element: Attributes| Some(parse_element(element)?.0);
    let [four, six] = Family::BOTH
        .map(|family| dump_elements(netlink, table, &family_set_name(set, family), read));
    Ok([four?, six?].concat())
}

fn dump_elements<T>(
    netlink: &Netlink,
    table: TableId,
    set: &str,
    read: impl Fn(Attributes) -> Option<T>,
) -> io::Result<Vec<T>> {
    let attributes = vec![
        SetElementList::Table(table.name()),
        SetElementList::Set(set.to_owned()),
    ];
    let message = table.message(NfTablesMessage::GetSetElement(SetElementMessage {
        attributes,
    }));
    let parts = netlink.dump("listing elements", message, |payload| {
        let list = Attributes::from_netfilter(payload).get(NFTA_SET_ELEM_LIST_ELEMENTS)?;
        Some(
            list.entries()
                .filter_map(|(_, element)| read(element))
                .collect::<Vec<_>>(),
        )
    })?;
    Ok(parts.into_iter().flatten().collect())
}

/// Whether a table has a strict reverse path filter: a rule with `fib saddr . iif`.
pub fn has_reverse_path_filter(netlink: &Netlink, table: TableId) -> io::Result<bool> {
    let strict = NFTA_FIB_F_SADDR | NFTA_FIB_F_IIF;
    let flags = |rule: Attributes| {
        find_expression(rule, "fib")?
            .get_array(NFTA_FIB_FLAGS)
            .map(u32::from_be_bytes)
    };
    Ok(dump_rules(netlink, table, flags)?
        .iter()
        .any(|(_, flags)| flags & strict == strict))
}

/// The links of all flowtables, each with its table and its flowtable as `TABLE/FLOWTABLE`.
pub fn list_flowtable_links(netlink: &Netlink) -> io::Result<Vec<(String, String)>> {
    let everywhere = TableId(NetfilterProtoFamily::Unspec, "");
    let message = everywhere.message(NfTablesMessage::GetFlowTable(Vec::new()));

    let tables = netlink.dump("listing flowtables", message, |payload| {
        let flowtable = Attributes::from_netfilter(payload);
        let table = flowtable.get_string(NFTA_FLOWTABLE_TABLE)?;
        let name = format!("{table}/{}", flowtable.get_string(NFTA_FLOWTABLE_NAME)?);

        let hook = flowtable.get(NFTA_FLOWTABLE_HOOK)?;
        let links = hook
            .get(NFTA_FLOWTABLE_HOOK_DEVS)?
            .entries()
            .map(|(_, link)| {
                let link = String::from_utf8_lossy(link.0);
                (link.trim_end_matches('\0').to_owned(), name.clone())
            });
        Some(links.collect::<Vec<_>>())
    })?;
    Ok(tables.concat())
}

/// The attributes of a rule's first expression of this name.
fn find_expression<'a>(rule: Attributes<'a>, name: &str) -> Option<Attributes<'a>> {
    let mut expressions = rule
        .get(NFTA_RULE_EXPRESSIONS)?
        .entries()
        .map(|(_, expression)| expression);
    expressions
        .find(|expression| {
            expression
                .get_string(NFTA_EXPR_NAME)
                .is_some_and(|found| found == name)
        })?
        .get(NFTA_EXPR_DATA)
}

/// The counters of each chain that has any, in the order of its rules.
pub fn read_counters(
    netlink: &Netlink,
    table: TableId,
) -> io::Result<BTreeMap<String, Vec<Count>>> {
    let counted = dump_rules(netlink, table, |rule| {
        let counter = find_expression(rule, "counter")?;
        let number = |kind| counter.get_array(kind).map(u64::from_be_bytes);
        Some(Count {
            packets: number(NFTA_COUNTER_PACKETS)?,
            bytes: number(NFTA_COUNTER_BYTES)?,
        })
    });
    let mut by_chain = BTreeMap::<_, Vec<_>>::new();
    counted?
        .into_iter()
        .for_each(|(chain, count)| by_chain.entry(chain).or_default().push(count));
    Ok(by_chain)
}

fn dump_rules<T>(
    netlink: &Netlink,
    table: TableId,
    read: impl Fn(Attributes) -> Option<T>,
) -> io::Result<Vec<(String, T)>> {
    let message = NfTablesMessage::GetRule(RuleMessage {
        attributes: vec![RuleAttribute::Table(table.name())],
    });
    netlink.dump("listing rules", table.message(message), |payload| {
        let rule = Attributes::from_netfilter(payload);
        rule.get_string(NFTA_RULE_CHAIN).zip(read(rule))
    })
}

/// Whether an object can be read as a chain, a rule with a counter, or a set's element. Each is
/// tried.
pub fn is_parsable(object: Attributes) -> bool {
    [
        parse_hook_comment(object).is_some(),
        find_expression(object, "counter").is_some(),
        parse_element(object).is_some(),
    ]
    .contains(&true)
}

fn parse_element(element: Attributes) -> Option<(Vec<u8>, Value)> {
    let value = if let Some(data) = element.get(NFTA_SET_ELEM_DATA) {
        match data.get(NFTA_DATA_VERDICT) {
            Some(verdict) => {
                Value::Goto(verdict.get_string(NFTA_VERDICT_CHAIN).unwrap_or_default())
            }
            None => Value::Data(data.get(NFTA_DATA_VALUE)?.0.to_vec()),
        }
    } else if element.get_array(NFTA_SET_ELEM_FLAGS) == Some(1u32.to_be_bytes()) {
        Value::End
    } else {
        parse_comment(element, NFTA_SET_ELEM_USERDATA).map_or(Value::None, Value::Comment)
    };
    Some((
        element
            .get(NFTA_SET_ELEM_KEY)?
            .get(NFTA_DATA_VALUE)?
            .0
            .to_vec(),
        value,
    ))
}

/// A comment is user data of the type 0, with its length and its text.
fn parse_comment(object: Attributes, kind: u16) -> Option<String> {
    let [0, _, text @ .., 0] = object.get(kind)?.0 else {
        return None;
    };
    String::from_utf8(text.to_vec()).ok()
}

#[test]
fn a_chain_without_its_link_has_no_hook() {
    use crate::netlink::socket::{attribute, encode_attributes, nested_attribute};
    let of_link = |link: Option<&str>| {
        let device: Vec<_> = link
            .map(|name| attribute(NFTA_HOOK_DEV, name))
            .into_iter()
            .collect();
        let comment = attribute(NFTA_CHAIN_USERDATA, *b"\0\x0dEgress(eth0)\0");
        parse_hook_comment(Attributes(&encode_attributes(&[
            nested_attribute(NFTA_CHAIN_HOOK, &device),
            comment,
        ])))
    };
    assert_eq!(
        [Some("eth0"), Some("eth1"), None].map(of_link),
        [Some("Egress(eth0)".to_owned()), None, None]
    );
}
