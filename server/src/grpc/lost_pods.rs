//! Counts the addresses that deleted Pods may still be using.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Bound;

use holdfast_statemachine::attachment::AttachmentId;
use holdfast_statemachine::command::ObjectId;
use holdfast_statemachine::row::{Holder, PodRef};
use holdfast_statemachine::{Ledger, Store};

/// Attachments read per batch. Each batch blocks applying log entries.
const BATCH_ROWS: usize = 256;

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
        store.read(|ledger| ledger.tables().lost().keys().copied().collect());
    let mut after = Bound::Unbounded;
    while let Some(last) =
        store.read(|ledger| collect_orphaned_addresses(ledger, after.clone(), &mut addresses))
    {
        after = Bound::Excluded(last);
    }
    addresses.len()
}

/// Scans one batch of attachments, and adds the addresses of those whose Pods are gone. Returns the
/// last ID read.
fn collect_orphaned_addresses(
    ledger: &Ledger,
    after: Bound<AttachmentId>,
    addresses: &mut BTreeSet<IpAddr>,
) -> Option<AttachmentId> {
    let mut last = None;
    for (id, row) in ledger
        .tables()
        .attachments()
        .range((after, Bound::Unbounded))
        .take(BATCH_ROWS)
    {
        let attached = row.addresses.iter().map(|it| it.address);
        addresses.extend(attached.filter(|address| is_pod_gone(ledger, &row.pod, *address)));
        last = Some(id);
    }
    last.cloned()
}
