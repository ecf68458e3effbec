//! The digests of a replica's ledger at recent log indexes.

use std::collections::{BTreeMap, VecDeque};

use holdfast_statemachine::store::KindDigests;
use parking_lot::Mutex;

/// A checkpoint is kept at every index that is a multiple of this. Busy replicas are seldom at the
/// same index, so they are compared at these.
const CHECKPOINT_INTERVAL: u64 = 64;
/// The number of periodic checkpoints kept. A replica that lags further is compared later.
const CHECKPOINTS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Checkpoints(Mutex<CheckpointBuffer>);

#[derive(Debug, Default)]
struct CheckpointBuffer {
    /// The periodic checkpoints, oldest first.
    regular: VecDeque<Checkpoint>,
    /// The checkpoint of the newest entry, at which an idle cluster is compared.
    newest: Option<Checkpoint>,
}

#[derive(Clone, Debug)]
struct Checkpoint {
    index: u64,
    digest: u128,
    /// The parts of the digest, one for each kind of row.
    kinds: KindDigests,
}

impl Checkpoints {
    /// Records the ledger's digest and its per-kind parts after an entry was applied.
    pub(crate) fn record(&self, index: u64, digest: u128, kinds: KindDigests) {
        let checkpoint = Checkpoint {
            index,
            digest,
            kinds,
        };
        let mut kept = self.0.lock();
        if index.is_multiple_of(CHECKPOINT_INTERVAL) {
            if kept.regular.len() == CHECKPOINTS_MAX {
                kept.regular.pop_front();
            }
            kept.regular.push_back(checkpoint.clone());
        }
        kept.newest = Some(checkpoint);
    }

    pub(crate) fn digests_by_index(&self) -> BTreeMap<u64, u128> {
        self.0
            .lock()
            .iter()
            .map(|checkpoint| (checkpoint.index, checkpoint.digest))
            .collect()
    }

    pub(super) fn digest_at(&self, index: u64) -> Option<(u128, KindDigests)> {
        let kept = self.0.lock();
        let found = kept.iter().find(|checkpoint| checkpoint.index == index)?;
        Some((found.digest, found.kinds.clone()))
    }
}

impl CheckpointBuffer {
    fn iter(&self) -> impl Iterator<Item = &Checkpoint> {
        self.newest.iter().chain(self.regular.iter().rev())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_digest_and_those_at_the_last_regular_entries_are_kept() {
        let checkpoints = Checkpoints::default();
        let last = CHECKPOINT_INTERVAL * 100 - 1;
        for index in 0..=last {
            checkpoints.record(index, u128::from(index), KindDigests::default());
        }
        let mut all: Vec<u64> = checkpoints.digests_by_index().into_keys().collect();
        assert_eq!(all.pop(), Some(last));
        assert_eq!(
            (all.len(), all.pop()),
            (CHECKPOINTS_MAX, Some(CHECKPOINT_INTERVAL * 99))
        );
        assert_eq!(
            checkpoints.digest_at(last).map(|(digest, _)| digest),
            Some(u128::from(last))
        );
        assert_eq!(checkpoints.digest_at(last - 1), None);
    }
}
