//! Snapshot transfers in progress. The log after each snapshot is kept, because the receiver
//! continues from there.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::types::NodeId;

/// How long the log is kept for a replica that has received a snapshot and whose lag does not
/// shrink. Over a slow link a single append may take most of this.
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(1);

/// The newest transfer to each replica.
#[derive(Debug, Default)]
pub(crate) struct SnapshotTransfers {
    by_node: Mutex<BTreeMap<NodeId, Transfer>>,
    /// For each replica, the last index of its newest snapshot, and the most parts sent of that.
    sent: Mutex<BTreeMap<NodeId, (u64, usize)>>,
    next_number: AtomicU64,
    /// The index up to which the log is being purged.
    purge_target: watch::Sender<u64>,
}

#[derive(Debug)]
struct Transfer {
    /// A sequence number, so that the end of an earlier transfer does not end this one.
    number: u64,
    /// The replica has the log up to this index, or will have it once the snapshot is installed.
    reached: u64,
    /// How far the replica has caught up since the transfer ended.
    ended: Option<SmallestLag>,
}

/// The smallest lag that a replica has reached, in entries, and when.
#[derive(Debug)]
struct SmallestLag {
    missing: u64,
    at: Instant,
}

/// A transfer in progress. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct SnapshotTransferGuard<'a> {
    transfers: &'a SnapshotTransfers,
    to: NodeId,
    number: u64,
}

impl SnapshotTransfers {
    pub(crate) fn begin(&self, to: NodeId, last_index: u64) -> SnapshotTransferGuard<'_> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.by_node.lock().insert(
            to,
            Transfer {
                number,
                reached: last_index,
                ended: None,
            },
        );
        SnapshotTransferGuard {
            transfers: self,
            to,
            number,
        }
    }

    /// Sending the same part again is no progress.
    pub(crate) fn record_part(&self, to: NodeId, last_index: u64, part: usize) {
        let mut sent = self.sent.lock();
        let furthest = sent.entry(to).or_default();
        *furthest = (*furthest).max((last_index, part));
    }

    /// A value that changes whenever a snapshot for this replica gets further.
    pub(crate) fn find_progress(&self, to: NodeId) -> Option<(u64, usize)> {
        self.sent.lock().get(&to).copied()
    }

    pub(crate) fn set_purge_target(&self, index: u64) {
        self.purge_target
            .send_if_modified(|target| std::mem::replace(target, index) != index);
    }

    /// Waits until a replica that lacks this entry needs a snapshot.
    pub(crate) async fn wait_until_due_for_purge(&self, index: u64) {
        let mut target = self.purge_target.subscribe();
        // `self` keeps the channel open.
        drop(target.wait_for(|target| *target >= index.max(1)).await);
    }

    /// The index up to which no transfer needs the log.
    ///
    /// The log is kept behind each snapshot that is being sent. After that it is kept for as long
    /// as the replica gains on the end of the log, which is at `last_index`. This bounds the log: a
    /// replica that falls behind needs another snapshot anyway. `matched` returns the last index
    /// that a replica is known to have.
    pub(crate) fn purge_limit(
        &self,
        last_index: u64,
        matched: impl Fn(NodeId) -> Option<u64>,
        now: Instant,
    ) -> Option<u64> {
        let mut by_node = self.by_node.lock();
        by_node.retain(|node, transfer| {
            let Some(closest) = &mut transfer.ended else {
                return true;
            };
            transfer.reached = transfer.reached.max(matched(*node).unwrap_or(0));
            let missing = last_index.saturating_sub(transfer.reached);
            if missing < closest.missing {
                *closest = SmallestLag { missing, at: now };
            }
            missing > 0 && now < closest.at + CATCH_UP_TIMEOUT
        });
        by_node.values().map(|transfer| transfer.reached).min()
    }
}

impl Drop for SnapshotTransferGuard<'_> {
    fn drop(&mut self) {
        let mut by_node = self.transfers.by_node.lock();
        if let Some(transfer) = by_node
            .get_mut(&self.to)
            .filter(|transfer| transfer.number == self.number)
        {
            transfer.ended = Some(SmallestLag {
                missing: u64::MAX,
                at: Instant::now(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_kept_for_replicas_that_catch_up() {
        let transfers = SnapshotTransfers::default();
        let start = Instant::now();
        let later = |timeouts: f64| Instant::now() + CATCH_UP_TIMEOUT.mul_f64(timeouts);
        let unknown = |_| None;
        assert_eq!(transfers.purge_limit(1_000, unknown, start), None);
        let first = transfers.begin(2, 700);
        let second = transfers.begin(3, 900);
        assert_eq!(
            transfers.purge_limit(1_000, unknown, later(9.0)),
            Some(700),
            "both snapshots are on their way"
        );
        drop(first);
        assert_eq!(transfers.purge_limit(1_000, unknown, later(0.0)), Some(700));
        assert_eq!(
            transfers.purge_limit(1_200, |_| Some(950), later(0.9)),
            Some(900),
            "250 are missing, after 300"
        );
        assert_eq!(
            transfers.purge_limit(1_300, |_| Some(1_040), later(1.8)),
            Some(900),
            "260 are missing"
        );
        assert_eq!(
            transfers.purge_limit(1_300, unknown, later(2.0)),
            Some(900),
            "replica 2 is given up"
        );
        drop(second);
        assert_eq!(
            transfers.purge_limit(1_300, |_| Some(1_250), later(0.0)),
            Some(1_250)
        );
        assert_eq!(
            transfers.purge_limit(1_300, |_| Some(1_300), later(0.1)),
            None,
            "nothing is missing"
        );
    }

    #[test]
    fn the_end_of_a_previous_transfer_does_not_end_the_new_one() {
        let transfers = SnapshotTransfers::default();
        let former = transfers.begin(2, 700);
        let _again = transfers.begin(2, 800);
        drop(former);
        assert_eq!(
            transfers.purge_limit(1_000, |_| None, Instant::now() + CATCH_UP_TIMEOUT * 2),
            Some(800)
        );
    }
}
