//! The entries that are not on this disk yet, which the ledger must not apply.
//!
//! openraft applies an entry once a quorum has synced it, and that quorum need not include this
//! replica. After a power cut, the ledger could then be ahead of the log, which may still have the
//! entries that this one replaced. openraft refuses to start from that state
//! (`StorageHelper::get_initial_state`).

use std::io;

use openraft::storage::IOFlushed;
use tokio::sync::watch;

use crate::types::TypeConfig;

/// The appends that are not synced yet. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Unsynced(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    /// The first index of each append. After a truncation, two can have the same.
    firsts: Vec<u64>,
    /// Why a sync failed. Its append stays in `firsts`.
    failure: Option<String>,
}

/// The sync of one append. Dropping this before it completes counts as a failure, because
/// chunked-wal 0.2.3 drops everything queued behind a failed write (`FlushWorker::run_inner`).
pub struct PendingSync {
    unsynced: Unsynced,
    first: u64,
    /// `None` once it is complete.
    callback: Option<IOFlushed<TypeConfig>>,
}

impl PendingSync {
    /// Tells openraft the result. Only the first call has an effect.
    pub(super) fn complete(&mut self, result: io::Result<()>) {
        let Some(callback) = self.callback.take() else {
            return;
        };

        self.unsynced.0.send_modify(|state| match &result {
            Ok(()) => {
                if let Some(at) = state.firsts.iter().position(|first| *first == self.first) {
                    state.firsts.remove(at);
                }
            }
            Err(error) => drop(state.failure.get_or_insert_with(|| error.to_string())),
        });
        callback.io_completed(result);
    }
}

impl Drop for PendingSync {
    fn drop(&mut self) {
        if self.callback.is_some() {
            self.complete(Err(io::Error::other("an earlier write failed")));
        }
    }
}

impl Unsynced {
    /// Registers the append that starts at index `first`, before its entries can be read.
    pub(super) fn begin_sync(&self, first: u64, callback: IOFlushed<TypeConfig>) -> PendingSync {
        // This change need not wake any waiter.
        self.0.send_if_modified(|state| {
            state.firsts.push(first);
            false
        });
        PendingSync {
            unsynced: self.clone(),
            first,
            callback: Some(callback),
        }
    }

    /// Why a sync has failed, if one has.
    pub(crate) fn find_failure(&self) -> Option<String> {
        self.0.borrow().failure.clone()
    }

    /// Waits until all entries before this index are on disk. Fails permanently once a sync has
    /// failed.
    pub(super) async fn wait_until_synced(&self, end: u64) -> io::Result<()> {
        let is_synced = |state: &State| state.firsts.iter().all(|first| *first >= end);
        let mut state = self.0.subscribe();
        let state = state
            .wait_for(|state| state.failure.is_some() || is_synced(state))
            .await;

        let failure = state.map_err(io::Error::other)?.failure.clone();
        match failure {
            Some(why) => Err(io::Error::other(why)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn an_index_waits_for_every_append_up_to_it_and_a_failure_ends_all_waits() {
        let unsynced = Unsynced::default();
        let synced = |index: u64| {
            unsynced
                .wait_until_synced(index + 1)
                .now_or_never()
                .map(|result| result.is_ok())
        };
        let [mut replaced, mut five, mut seven] =
            [5, 5, 7].map(|first| unsynced.begin_sync(first, IOFlushed::noop()));

        replaced.complete(Ok(()));
        assert_eq!([4, 5, 7].map(synced), [Some(true), None, None]);
        five.complete(Ok(()));
        assert_eq!([6, 7].map(synced), [Some(true), None]);
        seven.complete(Err(io::Error::other("the disk is full")));
        assert_eq!([7, 8].map(synced), [Some(false); 2]);
        assert_eq!(unsynced.find_failure().as_deref(), Some("the disk is full"));
    }

    #[test]
    fn a_sync_that_is_dropped_has_failed() {
        let unsynced = Unsynced::default();
        drop(unsynced.begin_sync(5, IOFlushed::noop()));
        assert!(matches!(
            unsynced.wait_until_synced(6).now_or_never(),
            Some(Err(_))
        ));
    }
}
