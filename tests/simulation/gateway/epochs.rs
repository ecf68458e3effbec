//! Checks that an epoch names one placement: once an IP was assigned to another Node, its earlier
//! epochs never return.
//!
//! A leader takes a Node that reports the current epoch for the IP's rightful host, and waits for
//! no other Node's lease.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_statemachine::{Name, Revision};

#[derive(Default)]
pub struct EpochChecker(BTreeMap<String, History>);

/// The assignments of one IP.
#[derive(Default)]
struct History {
    node: Name,
    /// The epochs in which that Node has had it since any other.
    current: BTreeSet<u64>,
    ended: BTreeSet<u64>,
    latest: u64,
}

impl EpochChecker {
    /// Returns a violation.
    pub fn check_assignment(&mut self, node: &Name, assignment: &v1::Assignment) -> Option<String> {
        let v1::Assignment { address, epoch, .. } = assignment;
        let history = self.0.entry(address.clone()).or_default();
        if history.node != *node {
            history.node = node.clone();
            history.ended.append(&mut history.current);
        }

        history.latest = *epoch;
        history.current.insert(*epoch);
        let is_repeated = history.ended.contains(epoch);
        is_repeated.then(|| format!("{node} gets {address} in the epoch {epoch}, which has ended"))
    }

    /// The epoch in which the IP was last assigned.
    pub fn read_latest(&self, ip: IpAddr) -> u64 {
        self.0[&ip.to_string()].latest
    }

    /// A restored or new ledger counts on from this revision, as an earlier one may have done.
    pub fn record_restore(&mut self, revision: Revision) {
        for history in self.0.values_mut() {
            history.current.retain(|epoch| *epoch < revision);
            history.ended.retain(|epoch| *epoch < revision);
        }
    }
}
