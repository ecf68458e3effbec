//! Tells an entry that has just been committed from one that is replayed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::election::LeaderContact;
use crate::types::LogId;

/// The oldest entry that is compared with the clock. It is far below any skew that is reported.
const AGE_MAX: Duration = Duration::from_secs(5);

/// What a replica knows about the age of the entries that it applies.
#[derive(Debug)]
pub(crate) struct Recency {
    pub(crate) contact: Arc<LeaderContact>,
    /// The term in which this replica leads, if it does.
    pub(crate) leader_term: watch::Receiver<Option<u64>>,
}

impl Recency {
    /// Whether the entry that is being applied has just been committed.
    pub(super) fn is_recent(&self, entry: LogId, now: Instant) -> bool {
        if *self.leader_term.borrow() == Some(entry.leader_id.term) {
            return true;
        }

        // If nothing was missing a moment ago, the next entry was committed since.
        self.contact
            .staleness(entry.index.checked_sub(1), now)
            .is_some_and(|staleness| staleness <= AGE_MAX)
    }
}
