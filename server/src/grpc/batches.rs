//! Scans that release the ledger's lock between batches, so that writes do not wait for them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;

use holdfast_statemachine::row::GrantRow;
use holdfast_statemachine::{Ledger, Store, Tables};

/// Rows read per batch. Each batch blocks applying log entries.
const BATCH_ROWS: usize = 256;

/// Visits each row of a table, in batches of [`BATCH_ROWS`].
pub fn visit_in_batches<K: Ord + Clone, R>(
    store: &Store,
    table: impl Fn(&Tables) -> &BTreeMap<K, R>,
    mut visit: impl FnMut(&Ledger, &K, &R),
) {
    read_batches(store, |ledger, after| {
        let rows = table(ledger.tables()).range((after, Bound::Unbounded));
        let mut last = None;
        for (key, row) in rows.take(BATCH_ROWS) {
            visit(ledger, key, row);
            last = Some(key);
        }
        last.cloned()
    });
}

/// The same for the grants, whose table is packed.
pub fn visit_grants_in_batches(store: &Store, mut visit: impl FnMut(&Ledger, IpAddr, &GrantRow)) {
    read_batches(store, |ledger, after| {
        let rows = ledger.tables().grants().range((after, Bound::Unbounded));
        let mut last = None;
        for (address, row) in rows.take(BATCH_ROWS) {
            visit(ledger, address, &row);
            last = Some(address);
        }
        last
    });
}

/// `read` gets the bound at which its batch begins, and returns the batch's last key.
fn read_batches<K>(store: &Store, mut read: impl FnMut(&Ledger, Bound<K>) -> Option<K>) {
    let mut after = Bound::Unbounded;
    while let Some(last) = store.read(|ledger| read(ledger, after)) {
        after = Bound::Excluded(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::replica::Replica;
    use crate::grpc::tests::mock_replica::MockReplica;
    use crate::grpc::tests::{ip_pool, reserve};

    #[test]
    fn a_scan_of_several_batches_visits_each_grant_once() {
        let replica = MockReplica::new();
        replica.apply_actions(vec![
            ip_pool("p", "10.0.1.0", "10.0.9.0"),
            reserve("db", 600, "p"),
        ]);
        let store = replica.store();
        while store.read(Ledger::next_deadline) == Some(0) {
            replica.apply_empty_entry();
        }

        let mut visited = Vec::new();
        visit_grants_in_batches(&store, |_, address, _| visited.push(address));
        assert!(visited.len() > 2 * BATCH_ROWS);
        assert!(store.read(|ledger| ledger.tables().grants().keys().eq(visited)));
    }
}
