//! Finds Pods that the ledger binds to an address that the IPPool status assigns to another owner.
//!
//! Holdfast and antrea-controller can reserve the same address concurrently. A Pod that was bound
//! in that window stops the ledger from giving the address up, although it never used it. Such a
//! Pod is bound again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_objects::Object;
use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::address;
use holdfast_statemachine::row::Holder;

use super::entries::{Entry, OrdinalId};
use super::holdings::ReservedAddress;
use super::shared_list::{Ownership, SharedList};
use crate::ledger::term_ledger::TermLedger;
use crate::watch::Cache;

/// The inputs of the search, for one version of a pool.
pub struct DisplacedPods<'a> {
    pub ledger: &'a TermLedger,
    pub cache: &'a Cache,
    pub list: &'a SharedList,
    /// The pool's addresses that the ledger reserves for ordinals.
    pub held: &'a BTreeMap<IpAddr, ReservedAddress>,
}

impl DisplacedPods<'_> {
    /// `is_observed` says whether the ledger has already recorded the other writers' entries.
    pub fn find(
        &self,
        entries: &[Entry],
        ownership: &[Ownership],
        is_observed: bool,
    ) -> BTreeSet<Key> {
        let others = || {
            entries
                .iter()
                .zip(ownership)
                .filter(|(_, it)| **it == Ownership::Others)
                .map(|(entry, _)| entry)
        };
        let taken: BTreeSet<IpAddr> = others().map(|entry| entry.address).collect();
        // Ordinals to which another writer has given an address that the ledger has not recorded
        // yet.
        let renamed: BTreeSet<&OrdinalId> = others()
            .filter(|_| !is_observed)
            .filter_map(|entry| entry.ordinal.as_ref())
            .collect();
        let mut displaced = BTreeSet::new();
        for (address, held) in self.held {
            // The ledger took such an entry over, but only after the Pod was bound.
            let was_superseded = held.is_superseded && held.is_used;
            if (was_superseded || taken.contains(address) || renamed.contains(&held.ordinal))
                && let Some((pod, _)) = &held.pod
                && self.was_never_used(*address, held)
                && self.is_safe_to_unbind(&held.ordinal)
            {
                displaced.insert(pod.clone());
            }
        }
        displaced
    }

    /// Whether the bound Pod cannot be using an address: the status has never listed it for the
    /// ordinal, and either the Pod has other IPs, or it has none yet and the address was granted
    /// during this leader session.
    fn was_never_used(&self, address: IpAddr, held: &ReservedAddress) -> bool {
        let Some((key, uid)) = &held.pod else {
            return true;
        };
        let Some(live) = self.cache.get(key).filter(|live| live.uid == *uid) else {
            return false;
        };
        let Ok(Object::Pod(pod)) = &live.object else {
            return false;
        };
        let used: Vec<IpAddr> = pod
            .status
            .pod_ips
            .iter()
            .filter_map(|it| address::parse(&it.ip).ok())
            .collect();
        let is_unused = if used.is_empty() {
            held.since > self.ledger.start_revision()
        } else {
            !used.contains(&address)
        };
        is_unused && !self.list.was_listed(address, &held.ordinal)
    }

    /// Whether unbinding the Pod frees no address that it may use: its ordinal is within the
    /// replica range, and the Pod has never used any of the ordinal's superseded addresses.
    fn is_safe_to_unbind(&self, (id, ordinal): &OrdinalId) -> bool {
        let former: Option<Vec<IpAddr>> = self.ledger.read(|ledger| {
            let tables = ledger.tables();
            let spec = tables.reservations().get(id)?.spec.as_ref()?;
            let is_wanted = *ordinal >= spec.start && ordinal - spec.start < spec.replicas;
            let is_former = |address: &IpAddr| {
                let holder = tables.grants().get(address).map(|grant| grant.holder);
                matches!(holder, Some(Holder::Ordinal { former: true, .. }))
            };
            is_wanted.then(|| {
                ledger
                    .addresses_of_ordinal(id, *ordinal)
                    .into_iter()
                    .filter(is_former)
                    .collect()
            })
        });
        former.is_some_and(|former| {
            former.iter().all(|address| {
                self.held
                    .get(address)
                    .is_some_and(|held| self.was_never_used(*address, held))
            })
        })
    }
}
