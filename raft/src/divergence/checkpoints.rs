//! The digests of a replica's ledger at recent log indexes.

use std::collections::{BTreeMap, VecDeque};

use holdfast_statemachine::store::KindDigests;
use parking_lot::Mutex;

/// The digest is kept at every entry whose index is a multiple of this. Replicas that apply entries all the time are
/// seldom at the same one, so they are compared at these.
const EVERY: u64 = 64;
/// The newest so many digests are kept. A replica that is further behind is compared later.
const KEPT: usize = 64;

/// The digests of a replica's ledger at some entries.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    /// Those at every 64th entry, oldest first.
    regular: VecDeque<Checkpoint>,
    /// The one at the newest entry. An idle cluster is compared at it.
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
    /// An entry was applied, and the ledger has this digest with these parts.
    pub(crate) fn applied(&self, index: u64, digest: u128, kinds: KindDigests) {
        let checkpoint = Checkpoint { index, digest, kinds };
        let mut kept = self.0.lock();
        if index.is_multiple_of(EVERY) {
            if kept.regular.len() == KEPT {
                kept.regular.pop_front();
            }
            kept.regular.push_back(checkpoint.clone());
        }
        kept.newest = Some(checkpoint);
    }

    /// All digests, by index.
    pub(crate) fn all(&self) -> BTreeMap<u64, u128> {
        self.0.lock().iter().map(|checkpoint| (checkpoint.index, checkpoint.digest)).collect()
    }

    /// The digest at an entry, and its parts.
    pub(super) fn at(&self, index: u64) -> Option<(u128, KindDigests)> {
        let kept = self.0.lock();
        let found = kept.iter().find(|checkpoint| checkpoint.index == index)?;
        Some((found.digest, found.kinds.clone()))
    }
}

impl Kept {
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
        let last = EVERY * 100 - 1;
        for index in 0..=last {
            checkpoints.applied(index, u128::from(index), KindDigests::default());
        }
        let mut all: Vec<u64> = checkpoints.all().into_keys().collect();
        assert_eq!(all.pop(), Some(last));
        assert_eq!((all.len(), all.pop()), (KEPT, Some(EVERY * 99)));
        assert_eq!(checkpoints.at(last).map(|(digest, _)| digest), Some(u128::from(last)));
        assert_eq!(checkpoints.at(last - 1), None);
    }
}
