//! Scans that release the ledger's lock between batches, so that writes do not wait for them.

use std::collections::BTreeMap;
use std::ops::Bound;

use holdfast_statemachine::{Ledger, Store, Tables};

/// Rows read per batch. Each batch blocks applying log entries.
pub const BATCH_ROWS: usize = 256;

/// Visits each row of a table, in batches of [`BATCH_ROWS`].
pub fn visit_in_batches<K: Ord + Clone, R>(
    store: &Store,
    table: impl Fn(&Tables) -> &BTreeMap<K, R>,
    mut visit: impl FnMut(&Ledger, &K, &R),
) {
    let mut after: Bound<K> = Bound::Unbounded;
    loop {
        let last = store.read(|ledger| {
            let mut last = None;
            for (key, row) in table(ledger.tables())
                .range((after.clone(), Bound::Unbounded))
                .take(BATCH_ROWS)
            {
                visit(ledger, key, row);
                last = Some(key);
            }
            last.cloned()
        });
        let Some(last) = last else { return };
        after = Bound::Excluded(last);
    }
}
