//! The current state of an nftables table, read from the kernel.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use netlink_packet_netfilter::nftables::{
    ChainMessage, NfTablesMessage, RuleAttribute, RuleMessage, SetAttribute, SetElementList, SetElementMessage,
    SetMessage,
};

use super::encoding;
use super::rule::{Rule, set_name};
use super::table::{Elements, Hook, TableId, Value};
use crate::netlink::ip::{Family, from_octets};
use crate::netlink::socket::{Attributes, Netlink, Requests, or_missing};

const NFTA_CHAIN_TABLE: u16 = 1;
const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_CHAIN_HOOK: u16 = 4;
const NFTA_HOOK_DEV: u16 = 3;
const NFTA_CHAIN_USERDATA: u16 = 12;
const NFTA_RULE_CHAIN: u16 = 2;
const NFTA_RULE_EXPRESSIONS: u16 = 4;
const NFTA_RULE_USERDATA: u16 = 7;
const NFTA_EXPR_NAME: u16 = 1;
const NFTA_EXPR_DATA: u16 = 2;
const NFTA_COUNTER_BYTES: u16 = 1;
const NFTA_COUNTER_PACKETS: u16 = 2;
const NFTA_FIB_FLAGS: u16 = 3;
const NFTA_FIB_F_SADDR: u32 = 1;
const NFTA_FIB_F_IIF: u32 = 8;
const NFTA_SET_NAME: u16 = 2;
const NFTA_SET_FLAGS: u16 = 3;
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
pub struct Present {
    pub(super) sets: BTreeMap<String, Elements>,
    /// The comment of each chain, and those of its rules.
    pub(super) chains: BTreeMap<String, (Option<String>, Vec<String>)>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    pub packets: u64,
    pub bytes: u64,
}

impl Present {
    pub fn read(netlink: &Netlink, table: TableId) -> io::Result<Present> {
        let mut present = Present::default();
        let chains = table.message(NfTablesMessage::GetChain(ChainMessage { attributes: Vec::new() }));
        present.chains.extend(netlink.dump("listing chains", chains, |payload| {
            let chain = Attributes::of_netfilter(payload);
            let name = chain.text(NFTA_CHAIN_NAME).filter(|_| chain.text(NFTA_CHAIN_TABLE) == Some(table.name()))?;
            Some((name, (hook(chain), Vec::new())))
        })?);
        for (chain, digest) in rules(netlink, table, |rule| Some(comment(rule, NFTA_RULE_USERDATA)))? {
            present.chains.entry(chain).or_default().1.push(digest.unwrap_or_default());
        }
        let sets = NfTablesMessage::GetSet(SetMessage { attributes: vec![SetAttribute::Table(table.name())] });
        let name = |payload: &[u8]| {
            let set = Attributes::of_netfilter(payload);
            let flags = set.array(NFTA_SET_FLAGS).map_or(0, u32::from_be_bytes);
            Some((set.text(NFTA_SET_NAME)?, flags & NFT_SET_EVAL != 0))
        };
        // An anonymous set belongs to another program's rule, and is removed with it.
        let names = or_missing(netlink.dump("listing sets", table.message(sets), name))?;
        for (set, is_dynamic) in names.into_iter().filter(|(name, _)| !name.starts_with("__")) {
            if is_dynamic {
                present.sets.insert(set, Elements::new());
                continue;
            }
            let all = elements(netlink, table, &set, element)?;
            // Where one interval ends and the next begins, the start counts.
            let (mut elements, starts): (Elements, Elements) = all.into_iter().partition(|(_, it)| *it == Value::End);
            elements.extend(starts);
            present.sets.insert(set, elements);
        }
        Ok(present)
    }

    pub fn is_empty(&self) -> bool {
        self.sets.is_empty() && self.chains.is_empty()
    }

    /// The elements of a set, of both families.
    pub fn addresses(&self, set: &str) -> impl Iterator<Item = (IpAddr, &Value)> {
        let elements = Family::BOTH.map(|family| self.sets.get(&set_name(set, family))).into_iter().flatten().flatten();
        elements.filter_map(|(key, value)| Some((from_octets(key)?, value)))
    }

    pub fn has_set(&self, name: &str) -> bool {
        self.sets.contains_key(name)
    }

    pub fn has_rule(&self, chain: &str, rule: &Rule) -> bool {
        self.chains.get(chain).is_some_and(|(_, digests)| digests.contains(&rule.digest()))
    }

    /// Keeps only the sets and chains of some names, for a table with several writers.
    pub fn only(mut self, is_kept: impl Fn(&str) -> bool) -> Present {
        self.sets.retain(|name, _| is_kept(name));
        self.chains.retain(|name, _| is_kept(name));
        self
    }
}

/// The comment that names a chain's hook, unless the kernel has detached the chain from its link. Some kernels keep
/// such a chain when the link is deleted, and do not attach it to the next link of that name.
fn hook(chain: Attributes) -> Option<String> {
    let link = chain.get(NFTA_CHAIN_HOOK).and_then(|hook| hook.text(NFTA_HOOK_DEV)).unwrap_or_default();
    let is_true = |comment: &String| !comment.starts_with("Egress") || *comment == Hook::Egress(link).comment();
    comment(chain, NFTA_CHAIN_USERDATA).filter(is_true)
}

/// Returns the numbers that are in a dynamic set, each with its remaining time. Does not wait for transactions.
pub fn look_up(
    netlink: &Netlink,
    table: TableId,
    set: &str,
    numbers: impl IntoIterator<Item = u32>,
) -> io::Result<BTreeMap<u32, Duration>> {
    // A dump may show elements that a rule has deleted.
    let (mut requests, mut found) = (Requests::default(), BTreeMap::new());
    for number in numbers {
        let key = encoding::list(table, set, &[encoding::element(&number.to_ne_bytes(), &Value::None)]);
        requests.push("reading an element", 0, table.message(NfTablesMessage::GetSetElement(key)));
    }
    let read = |payload: &[u8]| {
        let (_, element) = Attributes::of_netfilter(payload).get(NFTA_SET_ELEM_LIST_ELEMENTS)?.all().next()?;
        let number = u32::from_ne_bytes(element.get(NFTA_SET_ELEM_KEY)?.array(NFTA_DATA_VALUE)?);
        let left = element.array(NFTA_SET_ELEM_EXPIRATION).map(u64::from_be_bytes);
        Some((number, left.map_or(Duration::MAX, Duration::from_millis)))
    };
    or_missing(netlink.send(&requests, |payload| found.extend(read(payload))))?;
    Ok(found)
}

/// The addresses in a dynamic set, of both families, each with the time until it expires.
pub fn expiries(netlink: &Netlink, table: TableId, set: &str) -> io::Result<BTreeMap<IpAddr, Duration>> {
    let read = |it: Attributes| {
        let left = u64::from_be_bytes(it.array(NFTA_SET_ELEM_EXPIRATION)?);
        Some((from_octets(&element(it)?.0)?, Duration::from_millis(left)))
    };
    let [four, six] = Family::BOTH.map(|family| or_missing(elements(netlink, table, &set_name(set, family), read)));
    Ok(four?.into_iter().chain(six?).collect())
}

fn elements<T>(
    netlink: &Netlink,
    table: TableId,
    set: &str,
    read: impl Fn(Attributes) -> Option<T>,
) -> io::Result<Vec<T>> {
    let attributes = vec![SetElementList::Table(table.name()), SetElementList::Set(set.to_owned())];
    let message = table.message(NfTablesMessage::GetSetElement(SetElementMessage { attributes }));
    let parts = netlink.dump("listing elements", message, |payload| {
        let list = Attributes::of_netfilter(payload).get(NFTA_SET_ELEM_LIST_ELEMENTS)?;
        Some(list.all().filter_map(|(_, it)| read(it)).collect::<Vec<_>>())
    })?;
    Ok(parts.into_iter().flatten().collect())
}

/// Whether a table has a strict reverse path filter: a rule with `fib saddr . iif`.
pub fn has_reverse_path_filter(netlink: &Netlink, table: TableId) -> io::Result<bool> {
    let strict = NFTA_FIB_F_SADDR | NFTA_FIB_F_IIF;
    let flags = |rule: Attributes| expression(rule, "fib")?.array(NFTA_FIB_FLAGS).map(u32::from_be_bytes);
    Ok(rules(netlink, table, flags)?.iter().any(|(_, flags)| flags & strict == strict))
}

/// The attributes of a rule's first expression of this name.
fn expression<'a>(rule: Attributes<'a>, name: &str) -> Option<Attributes<'a>> {
    let mut expressions = rule.get(NFTA_RULE_EXPRESSIONS)?.all().map(|(_, it)| it);
    expressions.find(|it| it.text(NFTA_EXPR_NAME).is_some_and(|found| found == name))?.get(NFTA_EXPR_DATA)
}

/// The counters of each chain that has any, in the order of its rules.
pub fn counters(netlink: &Netlink, table: TableId) -> io::Result<BTreeMap<String, Vec<Count>>> {
    let counted = rules(netlink, table, |rule| {
        let counter = expression(rule, "counter")?;
        let number = |kind| counter.array(kind).map(u64::from_be_bytes);
        Some(Count { packets: number(NFTA_COUNTER_PACKETS)?, bytes: number(NFTA_COUNTER_BYTES)? })
    });
    let mut by_chain = BTreeMap::<_, Vec<_>>::new();
    counted?.into_iter().for_each(|(chain, count)| by_chain.entry(chain).or_default().push(count));
    Ok(by_chain)
}

fn rules<T>(netlink: &Netlink, table: TableId, read: impl Fn(Attributes) -> Option<T>) -> io::Result<Vec<(String, T)>> {
    let message = NfTablesMessage::GetRule(RuleMessage { attributes: vec![RuleAttribute::Table(table.name())] });
    netlink.dump("listing rules", table.message(message), |payload| {
        let rule = Attributes::of_netfilter(payload);
        rule.text(NFTA_RULE_CHAIN).zip(read(rule))
    })
}

/// Whether an object can be read as a chain, a rule with a counter, or a set's element. Each is tried.
pub fn recognises(object: Attributes) -> bool {
    [hook(object).is_some(), expression(object, "counter").is_some(), element(object).is_some()].contains(&true)
}

fn element(element: Attributes) -> Option<(Vec<u8>, Value)> {
    let value = if let Some(data) = element.get(NFTA_SET_ELEM_DATA) {
        match data.get(NFTA_DATA_VERDICT) {
            Some(verdict) => Value::Goto(verdict.text(NFTA_VERDICT_CHAIN).unwrap_or_default()),
            None => Value::Data(data.get(NFTA_DATA_VALUE)?.0.to_vec()),
        }
    } else if element.array(NFTA_SET_ELEM_FLAGS) == Some(1u32.to_be_bytes()) {
        Value::End
    } else {
        comment(element, NFTA_SET_ELEM_USERDATA).map_or(Value::None, Value::Comment)
    };
    Some((element.get(NFTA_SET_ELEM_KEY)?.get(NFTA_DATA_VALUE)?.0.to_vec(), value))
}

/// A comment is user data of the type 0, with its length and its text.
fn comment(object: Attributes, kind: u16) -> Option<String> {
    let [0, _, text @ .., 0] = object.get(kind)?.0 else { return None };
    String::from_utf8(text.to_vec()).ok()
}

#[test]
fn a_chain_without_its_link_has_no_hook() {
    use crate::netlink::socket::{attribute, encoded, nested};
    let of_link = |link: Option<&str>| {
        let device: Vec<_> = link.map(|name| attribute(NFTA_HOOK_DEV, name)).into_iter().collect();
        let comment = attribute(NFTA_CHAIN_USERDATA, *b"\0\x0dEgress(eth0)\0");
        hook(Attributes(&encoded(&[nested(NFTA_CHAIN_HOOK, &device), comment])))
    };
    assert_eq!([Some("eth0"), Some("eth1"), None].map(of_link), [Some("Egress(eth0)".to_owned()), None, None]);
}
