//! Lets the leader replicate entries in parallel with its own fsync.
//!
//! openraft 0.9.25 replicates an entry only after the log has acknowledged it
//! (`RaftCore::run_command`), so a write would wait for two syncs in series. The log therefore
//! acknowledges the leader's own proposals at once. openraft then counts the leader towards the
//! quorum too early, and may treat an entry as committed when only one follower has it on disk.
//!
//! That is safe as long as nothing acts on this commit index before the sync. The index leaves
//! openraft in two ways, and both wait for [`Unsynced::wait_until_synced`]: applying entries, and
//! appends to peers. `raft/REPLICATION.md` has the full argument.

use std::collections::BTreeSet;
use std::io;

use tokio::sync::watch;

/// The appends that the log has acknowledged but not synced yet. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Unsynced(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    /// The first index of each append.
    firsts: BTreeSet<u64>,
    /// Why a sync failed. Its append stays in `firsts`.
    failure: Option<String>,
}

/// The sync of one append. Dropping this before it completes counts as a failure, because
/// chunked-wal 0.2.3 drops everything queued behind a failed write (`FlushWorker::run_inner`).
#[derive(Debug)]
pub struct PendingSync {
    unsynced: Unsynced,
    first: u64,
    result: Option<io::Result<()>>,
}

impl PendingSync {
    pub(super) fn complete(mut self, result: io::Result<()>) {
        self.result = Some(result);
    }
}

impl Drop for PendingSync {
    fn drop(&mut self) {
        self.unsynced
            .0
            .send_modify(|state| match self.result.take() {
                Some(Ok(())) => drop(state.firsts.remove(&self.first)),
                Some(Err(error)) => state.failure = Some(error.to_string()),
                None => drop(
                    state
                        .failure
                        .get_or_insert_with(|| "an earlier write failed".to_owned()),
                ),
            });
    }
}

impl Unsynced {
    /// Registers the append that starts at index `first`, before it is acknowledged.
    pub(super) fn begin_sync(&self, first: u64) -> PendingSync {
        // This change need not wake any waiter.
        self.0.send_if_modified(|state| {
            state.firsts.insert(first);
            false
        });
        PendingSync {
            unsynced: self.clone(),
            first,
            result: None,
        }
    }

    /// Waits until a sync fails, and returns the error. openraft sees the failure only if the entry
    /// is committed.
    pub(crate) async fn failure(&self) -> String {
        let mut state = self.0.subscribe();
        let state = state.wait_for(|state| state.failure.is_some()).await;
        state
            .ok()
            .and_then(|state| state.failure.clone())
            .expect("`self` keeps the channel open")
    }

    /// Waits until all acknowledged entries up to this index are on disk. Fails permanently once a
    /// sync has failed.
    pub(crate) async fn wait_until_synced(&self, index: u64) -> io::Result<()> {
        let is_synced = |state: &State| state.firsts.first().is_none_or(|first| *first > index);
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
        let synced = |index| {
            unsynced
                .wait_until_synced(index)
                .now_or_never()
                .map(|result| result.is_ok())
        };
        let [five, seven] = [5, 7].map(|first| unsynced.begin_sync(first));
        assert_eq!([4, 5, 7].map(synced), [Some(true), None, None]);
        five.complete(Ok(()));
        assert_eq!([6, 7].map(synced), [Some(true), None]);
        seven.complete(Err(io::Error::other("the disk is full")));
        assert_eq!([7, 8].map(synced), [Some(false); 2]);
        assert_eq!(
            unsynced.failure().now_or_never().as_deref(),
            Some("the disk is full")
        );
    }

    #[test]
    fn a_sync_that_is_dropped_has_failed() {
        let unsynced = Unsynced::default();
        drop(unsynced.begin_sync(5));
        assert!(matches!(
            unsynced.wait_until_synced(5).now_or_never(),
            Some(Err(_))
        ));
    }
}
