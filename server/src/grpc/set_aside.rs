//! Counts the addresses that wait for absent owners.

use std::ops::Bound;

use holdfast_statemachine::Store;

/// Rows read per batch. Each batch blocks applying log entries.
const BATCH_ROWS: usize = 4_096;

/// How many addresses are refused to all but their previous owners until a deadline.
pub fn count_set_aside_addresses(store: &Store) -> usize {
    let mut count = 0;
    let mut after = Bound::Unbounded;
    loop {
        let last = store.read(|ledger| {
            let batch = ledger
                .tables()
                .cooling()
                .range((after, Bound::Unbounded))
                .take(BATCH_ROWS);
            batch
                .inspect(|(_, row)| count += usize::from(row.strict && row.until.is_some()))
                .last()
        });
        let Some((address, _)) = last else {
            return count;
        };
        after = Bound::Excluded(address);
    }
}
