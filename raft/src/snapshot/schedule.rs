//! Decides when to take a snapshot, and how far to compact the log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use super::directory::SnapshotDir;
use super::transfers::SnapshotTransfers;
use crate::config::SnapshotPolicy;
use crate::log::LogStore;
use crate::storage::applied::Applied;
use crate::storage::disk::DataDisk;
use crate::types::{NodeId, Raft};

/// A snapshot that has not appeared this long after it was triggered may have failed, and is
/// triggered again.
const FAILED_RETRY_INTERVAL: Duration = Duration::from_mins(5);
/// The retry interval if the newest snapshot was set aside as corrupt or is older than the log,
/// because a replica may be waiting for another.
const MISSING_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The components that the snapshot schedule reads.
pub(crate) struct ScheduleInputs {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) snapshots: Arc<SnapshotDir>,
    pub(crate) transfers: Arc<SnapshotTransfers>,
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) disk: DataDisk,
}

/// Decides when a snapshot is taken and how far the log is purged. openraft does neither by
/// itself, because `Config::snapshot_policy` and `Config::max_in_snapshot_log_to_keep` disable
/// both.
pub(crate) struct SnapshotSchedule {
    inputs: ScheduleInputs,
    policy: SnapshotPolicy,
    /// Half of this must stay free after a snapshot, in bytes.
    disk_watermark: u64,
    /// The applied index and the log's byte counter when the last snapshot was triggered.
    last_request: (Option<u64>, u64),
    last_request_at: Instant,
}

impl SnapshotSchedule {
    pub(crate) fn new(
        inputs: ScheduleInputs,
        policy: SnapshotPolicy,
        disk_watermark: u64,
    ) -> SnapshotSchedule {
        let newest = inputs
            .snapshots
            .newest()
            .and_then(|(meta, _)| meta.last_log_id);
        // The log that was on disk at the start counts as new. It is a few files at most.
        let last_request = (newest.map(|id| id.index), 0);
        SnapshotSchedule {
            inputs,
            policy,
            disk_watermark,
            last_request,
            last_request_at: Instant::now(),
        }
    }

    /// Takes a snapshot if one is due and the disk has room for it.
    pub(crate) async fn take_if_due(&mut self) {
        let Some(applied) = self.inputs.applied.borrow().index() else {
            return;
        };
        let bytes = self.inputs.log.appended_bytes();
        let entries = applied - self.last_request.0.map_or(0, |index| index.min(applied));
        let due = entries >= self.policy.entries
            || (entries > 0 && bytes - self.last_request.1 >= self.policy.log_bytes);
        let newest = self.inputs.snapshots.newest();
        let newest_index = newest
            .as_ref()
            .and_then(|(meta, _)| meta.last_log_id)
            .map(|id| id.index);
        let has_failed = newest_index < self.last_request.0
            && self.last_request_at.elapsed() >= FAILED_RETRY_INTERVAL;
        // The file of a broken snapshot has another name.
        let is_missing = newest.is_some_and(|(_, file)| !file.path.exists());
        // A replica that was sent the newest one would lack what was purged after it, and be sent
        // it again.
        let is_too_old = newest_index < self.inputs.log.purged().map(|purged| purged.index);
        let is_missing =
            (is_missing || is_too_old) && self.last_request_at.elapsed() >= MISSING_RETRY_INTERVAL;
        if (due || has_failed || is_missing)
            && self
                .inputs
                .snapshots
                .has_room(&self.inputs.disk, self.disk_watermark)
        {
            self.last_request = (Some(applied), bytes);
            self.last_request_at = Instant::now();
            // This fails only after openraft has stopped, which is reported as fatal.
            drop(self.inputs.raft.trigger().snapshot().await);
        }
    }

    /// Purges the log that the snapshots replace. What stays:
    /// - `keep_entries` entries before the end of the newest snapshot;
    /// - what follows the oldest snapshot, if there are several;
    /// - what follows a snapshot that is being sent to another replica, and what a replica still
    ///   lacks that catches up after one. It would otherwise need another snapshot, again and
    ///   again. This ends when this disk runs full.
    pub(crate) async fn purge_log(&self) {
        let ScheduleInputs {
            raft,
            log,
            snapshots,
            transfers,
            ..
        } = &self.inputs;
        let newest = snapshots.newest().and_then(|(meta, _)| meta.last_log_id);
        let Some(newest) = newest else { return };
        let kept = newest.index.saturating_sub(self.policy.keep_entries);
        let needed = {
            let metrics = raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let matched =
                |node: NodeId| metrics.replication.as_ref()?.get(&node)?.map(|id| id.index);
            transfers.purge_limit(
                metrics.last_log.map_or(0, |id| id.index),
                matched,
                Instant::now(),
            )
        };
        let has_room = self
            .inputs
            .disk
            .free_bytes()
            .is_none_or(|free| free >= self.disk_watermark);
        let bounds = [
            Some(kept),
            snapshots.oldest_index(),
            needed.filter(|_| has_room),
        ];
        let upto = bounds.into_iter().flatten().min().unwrap_or(0);
        if upto > 0 && log.purged().is_none_or(|purged| purged.index < upto) {
            // This fails only after openraft has stopped, which is reported as fatal.
            drop(raft.trigger().purge_log(upto).await);
        }
        transfers.set_purge_target(upto);
    }
}
