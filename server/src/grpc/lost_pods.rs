//! Counts the addresses that deleted Pods may still be using.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_statemachine::command::ObjectId;
use holdfast_statemachine::row::{Holder, PodRef};
use holdfast_statemachine::{Ledger, Store, Tables};

use super::batches::visit_in_batches;

/// Whether the ledger has recorded the end of a Pod that is still attached to an address. It has no
/// record of the Pods of an IPAMClaim (R26.2), so it cannot tell for those.
pub fn is_pod_gone(ledger: &Ledger, pod: &PodRef, address: IpAddr) -> bool {
    let holder = ledger
        .tables()
        .grants()
        .get(&address)
        .map(|grant| grant.holder);
    if matches!(holder, Some(Holder::Ordinal { id, .. }) if id.claim_name().is_some()) {
        return false;
    }

    ledger
        .recorded(&ObjectId::Pod(pod.namespace.clone(), pod.name.clone()))
        .is_none_or(|(_, uid)| uid != pod.uid)
}

/// How many addresses have a lost Pod (R19.2), or an attachment that has outlived its Pod (R21.19).
pub fn lost_pod_addresses(store: &Store) -> usize {
    let mut addresses: BTreeSet<IpAddr> =
        store.read(|ledger| ledger.list_ips_of_lost_pods().collect());
    visit_in_batches(store, Tables::attachments, |ledger, _, row| {
        let attached = row.addresses.iter().map(|one| one.address);
        addresses.extend(attached.filter(|address| is_pod_gone(ledger, &row.pod, *address)));
    });
    addresses.len()
}
