//! The callback by which raft-log reports that records are synced to disk.

use std::io;
use std::sync::mpsc;
use std::time::Instant;

use holdfast_statemachine::store::OperationGuard;
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::oneshot;

use super::sync_times::SyncTimes;
use super::unsynced::PendingSync;

/// The callback by which raft-log reports that records are on disk, or that the write failed.
///
/// openraft counts an entry for the quorum, and sends a vote, once this callback runs. That is safe
/// because raft-log 0.4.6 calls it after the sync of everything that was written before
/// (`FlushWorker::run_inner` in chunked-wal 0.2.3).
pub enum FlushCallback {
    /// Notifies openraft of appended entries. The histogram records the time since the append
    /// began.
    Entries(PendingSync, Instant, Histogram),
    /// Ends the timing of the sync, and then runs the other callback.
    Timed(OperationGuard, Instant, SyncTimes, Box<FlushCallback>),
    /// Wakes a task.
    Task(oneshot::Sender<io::Result<()>>),
    /// Wakes a blocked thread.
    Thread(mpsc::Sender<io::Result<()>>),
}

impl raft_log::Callback for FlushCallback {
    fn send(self, result: io::Result<()>) {
        match self {
            FlushCallback::Entries(mut syncing, began, seconds) => {
                seconds.observe(began.elapsed().as_secs_f64());
                syncing.complete(result);
            }
            FlushCallback::Timed(syncing, began, times, callback) => {
                times.record(began.elapsed());
                drop(syncing);
                callback.send(result);
            }
            // The receiver is gone if the replica is stopping.
            FlushCallback::Task(waiter) => drop(waiter.send(result)),
            FlushCallback::Thread(waiter) => drop(waiter.send(result)),
        }
    }
}
