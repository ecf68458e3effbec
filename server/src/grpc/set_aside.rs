//! Counts and filters the addresses that wait for absent owners.

use std::ops::Bound;

use holdfast_api::v1;
use holdfast_statemachine::Store;
use holdfast_statemachine::ledger::Strength;
use holdfast_statemachine::row::SetAsideReason;

use crate::wire::Invalid;

/// Rows read per batch. Each batch blocks applying log entries.
const BATCH_ROWS: usize = 4_096;

/// How many addresses are refused to all but their previous owners until a deadline.
pub fn count_set_aside_addresses(store: &Store) -> usize {
    let mut count = 0;
    let mut after = Bound::Unbounded;
    loop {
        let last = store.read(|ledger| {
            let batch = ledger.list_set_aside((after, Bound::Unbounded));
            let mut last = None;
            for (address, set_aside) in batch.take(BATCH_ROWS) {
                count += usize::from(matches!(set_aside.strength, Strength::Strict { .. }));
                last = Some(address);
            }
            last
        });
        let Some(address) = last else {
            return count;
        };
        after = Bound::Excluded(address);
    }
}

/// Removes the references of the kind `Reason` from a filter, and parses them.
pub fn take_reasons(of: &mut Vec<v1::Reference>) -> Result<Vec<SetAsideReason>, Invalid> {
    let all = || SetAsideReason::ALL.iter().copied();
    let parse = |reference: v1::Reference| {
        all()
            .find(|reason| reason.name() == reference.name)
            .ok_or_else(|| {
                Invalid::new(
                    "of.name",
                    reference.name,
                    all()
                        .map(SetAsideReason::name)
                        .collect::<Vec<_>>()
                        .join(", "),
                )
            })
    };
    of.extract_if(.., |reference| reference.kind == "Reason")
        .map(parse)
        .collect()
}
