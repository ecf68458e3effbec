//! A table, as the kernel has it.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use netlink_packet_netfilter::nftables::{
    ChainMessage, NfTablesMessage, RuleAttribute, RuleMessage, SetAttribute, SetElementList, SetElementMessage,
    SetMessage,
};

use super::rule::set_name;
use super::table::{Elements, Table, TableId, Value};
use crate::netlink::ip::{Family, from_octets};
use crate::netlink::socket::{Attributes, Netlink, or_missing};

const NFTA_CHAIN_TABLE: u16 = 1;
const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_CHAIN_USERDATA: u16 = 12;
const NFTA_RULE_CHAIN: u16 = 2;
const NFTA_RULE_EXPRESSIONS: u16 = 4;
const NFTA_RULE_USERDATA: u16 = 7;
const NFTA_EXPR_NAME: u16 = 1;
const NFTA_EXPR_DATA: u16 = 2;
const NFTA_COUNTER_BYTES: u16 = 1;
const NFTA_COUNTER_PACKETS: u16 = 2;
const NFTA_SET_NAME: u16 = 2;
const NFTA_SET_ELEM_LIST_ELEMENTS: u16 = 3;
const NFTA_SET_ELEM_KEY: u16 = 1;
const NFTA_SET_ELEM_DATA: u16 = 2;
const NFTA_SET_ELEM_FLAGS: u16 = 3;
const NFTA_SET_ELEM_USERDATA: u16 = 6;
const NFTA_DATA_VALUE: u16 = 1;
const NFTA_DATA_VERDICT: u16 = 2;
const NFTA_VERDICT_CHAIN: u16 = 2;

/// It is empty if the table does not exist.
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
            Some((name, (comment(chain, NFTA_CHAIN_USERDATA), Vec::new())))
        })?);
        for (chain, digest) in rules(netlink, table, |rule| Some(comment(rule, NFTA_RULE_USERDATA)))? {
            present.chains.entry(chain).or_default().1.push(digest.unwrap_or_default());
        }
        let sets = NfTablesMessage::GetSet(SetMessage { attributes: vec![SetAttribute::Table(table.name())] });
        let name = |payload: &[u8]| Attributes::of_netfilter(payload).text(NFTA_SET_NAME);
        // An anonymous set belongs to a rule that somebody has added, and goes with it.
        let names = or_missing(netlink.dump("listing sets", table.message(sets), name))?;
        for set in names.into_iter().filter(|name| !name.starts_with("__")) {
            let attributes = vec![SetElementList::Table(table.name()), SetElementList::Set(set.clone())];
            let message = table.message(NfTablesMessage::GetSetElement(SetElementMessage { attributes }));
            let parts = netlink.dump("listing elements", message, |payload| {
                let list = Attributes::of_netfilter(payload).get(NFTA_SET_ELEM_LIST_ELEMENTS)?;
                Some(list.all().filter_map(|(_, it)| element(it)).collect::<Vec<_>>())
            })?;
            present.sets.insert(set, parts.into_iter().flatten().collect());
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

    /// Leaves out the sets and chains of another writer.
    pub fn without(mut self, theirs: &Table) -> Present {
        self.sets.retain(|name, _| !theirs.sets.contains_key(name));
        self.chains.retain(|name, _| !theirs.chains.contains_key(name));
        self
    }
}

/// The counter of each chain that has one.
pub fn counters(netlink: &Netlink, table: TableId) -> io::Result<BTreeMap<String, Count>> {
    let counted = rules(netlink, table, |rule| {
        let mut expressions = rule.get(NFTA_RULE_EXPRESSIONS)?.all().map(|(_, it)| it);
        let counter = expressions.find(|it| it.text(NFTA_EXPR_NAME).is_some_and(|name| name == "counter"))?;
        let number = |kind| counter.get(NFTA_EXPR_DATA)?.array(kind).map(u64::from_be_bytes);
        Some(Count { packets: number(NFTA_COUNTER_PACKETS)?, bytes: number(NFTA_COUNTER_BYTES)? })
    });
    Ok(counted?.into_iter().collect())
}

fn rules<T>(netlink: &Netlink, table: TableId, read: impl Fn(Attributes) -> Option<T>) -> io::Result<Vec<(String, T)>> {
    let message = NfTablesMessage::GetRule(RuleMessage { attributes: vec![RuleAttribute::Table(table.name())] });
    netlink.dump("listing rules", table.message(message), |payload| {
        let rule = Attributes::of_netfilter(payload);
        rule.text(NFTA_RULE_CHAIN).zip(read(rule))
    })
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
