//! How long the log's syncs take, which determines the length of an election.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// An idle disk may have recovered after this time.
const MEMORY: Duration = Duration::from_mins(1);

/// The last two syncs. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct SyncTimes(Arc<Mutex<LastSyncs>>);

#[derive(Debug, Default)]
struct LastSyncs {
    took: [Duration; 2],
    ended: Option<Instant>,
}

impl SyncTimes {
    pub(super) fn record(&self, took: Duration) {
        let mut last = self.0.lock();
        last.took = [last.took[1], took];
        last.ended = Some(Instant::now());
    }

    /// The shorter of the two, because one stall says nothing about the next sync.
    pub(crate) fn estimate_next(&self) -> Duration {
        let last = self.0.lock();
        if last.ended.is_some_and(|ended| ended.elapsed() < MEMORY) {
            last.took[0].min(last.took[1])
        } else {
            Duration::ZERO
        }
    }
}
