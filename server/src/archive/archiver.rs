//! Keeps the archive up to date while this replica is the leader. Writes never wait for it.
//!
//! A leader trusts only the objects that it uploaded itself, while they are unchanged. If a restore
//! would read any other, it archives a new snapshot.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_raft::{Contents, Node};
use tokio::time::sleep;
use tracing::{info, warn};

use super::error::ArchiveError;
use super::folder::{Folder, Versions};
use super::location::Location;
use super::progress::Progress;

/// The interval between two syncs. With log archiving, a disaster loses about this much of the log.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The archive is listed this often, or once in its period if that is shorter. Nothing else would
/// show that a quiet cluster has lost its objects or its credentials.
const LIST_INTERVAL: Duration = Duration::from_mins(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A requested snapshot that has not appeared after this long is requested again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);

/// The archive's location, schedule and retention.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory or bucket.
    pub location: Location,
    /// Whether the log is archived, too.
    pub log: bool,
    /// A snapshot is taken when the archive's newest one is this old.
    pub period: Duration,
    /// The number of snapshots to keep; at least 1.
    pub keep: usize,
}

/// Keeps the archive up to date while this replica leads.
pub struct Archiver {
    node: Node,
    options: Options,
    progress: Arc<Progress>,
    /// When the pending snapshot was requested.
    snapshot_requested_at: Option<Instant>,
    /// The archive's objects as this leader last knew them.
    versions: Versions,
    /// The archive needs a snapshot with this entry, because an earlier object may be damaged.
    repair_index: Option<u64>,
}

impl Archiver {
    /// Starts archiving, until the process exits.
    pub fn spawn(node: Node, options: Options) -> Arc<Progress> {
        let progress = Arc::new(Progress::default());
        tokio::spawn(
            Archiver {
                node,
                options,
                progress: progress.clone(),
                snapshot_requested_at: None,
                versions: Versions::new(),
                repair_index: None,
            }
            .run(),
        );
        progress
    }

    async fn run(mut self) {
        let mut leads = self.node.leadership();
        while leads.wait_for(Option::is_some).await.is_ok() {
            let pause = if let Err(error) = self.list_and_sync().await {
                warn!(%error, will_retry = true, "the archive is behind; retrying");
                self.progress.record_failure();
                RETRY_INTERVAL
            } else {
                SYNC_INTERVAL
            };
            sleep(pause).await;
        }
    }

    /// Lists the archive, and keeps it up to date until the next list is due or the term ends.
    async fn list_and_sync(&mut self) -> Result<(), ArchiveError> {
        let (Some(term), Some(group)) = (self.node.leads_now(), self.node.cluster()) else {
            return Ok(());
        };
        let mut folder = Folder::open(&self.options.location, &group.to_string()).await?;
        let listed_at = Instant::now();

        if let Some(object) = folder.find_changed_object(&self.versions) {
            if self.versions.contains_key(&object) {
                warn!(%object, "an archived object has changed; archiving a new snapshot");
                self.progress.record_failure();
            } else {
                info!(%object, "an earlier leader wrote the archive; archiving a new snapshot");
            }
            self.repair_index = self.node.status().await.applied;
        }

        let synced = async {
            loop {
                self.sync_once(&mut folder).await?;
                if listed_at.elapsed() >= LIST_INTERVAL.min(self.options.period) {
                    return Ok(());
                }
                sleep(SYNC_INTERVAL).await;
                if self.node.leads_now() != Some(term) {
                    return Ok(());
                }
            }
        }
        .await;
        self.versions = folder.versions;
        synced
    }

    async fn sync_once(&mut self, folder: &mut Folder) -> Result<(), ArchiveError> {
        let status = self.node.status().await;
        let applied = status.applied.unwrap_or(0);
        let newest = folder
            .snapshots
            .last_key_value()
            .map(|(index, at)| (*index, *at));
        let is_up_to_date = match newest {
            Some((index, at)) => {
                let is_fresh =
                    index >= applied || at.elapsed().unwrap_or_default() < self.options.period;
                let has_log = !self.options.log || self.archive_log(folder, index, applied).await?;
                has_log && is_fresh && self.repair_index.is_none()
            }
            None => false,
        };
        if !is_up_to_date
            && self
                .snapshot_requested_at
                .is_none_or(|at| at.elapsed() >= SNAPSHOT_RETRY)
        {
            self.snapshot_requested_at = Some(Instant::now());
            if self.node.has_room_for_snapshot() {
                // This fails only if the replica stops.
                drop(self.node.take_snapshot().await);
            } else {
                warn!(
                    "the archive is behind: not enough disk space for a snapshot on this replica"
                );
                self.progress.record_failure();
            }
        }
        let is_repair = self.repair_index.is_some() && status.snapshot >= self.repair_index;
        if is_repair || status.snapshot > newest.map(|(index, _)| index) {
            self.archive_snapshot(folder, newest.map(|(index, _)| index))
                .await?;
        }
        if is_up_to_date {
            self.progress.record_success();
        }
        folder.prune(self.options.keep).await
    }

    /// Archives the log after a snapshot. Returns `false` if this replica has purged entries that
    /// the archive lacks.
    async fn archive_log(
        &self,
        folder: &mut Folder,
        snapshot: u64,
        last: u64,
    ) -> Result<bool, ArchiveError> {
        while folder.last_contiguous_index(snapshot) < last {
            let Some(segment) = self
                .node
                .log_segment(folder.last_contiguous_index(snapshot) + 1)
                .await?
            else {
                return Ok(false);
            };
            folder.put_segment(segment).await?;
        }
        Ok(true)
    }

    /// Verifies and archives this replica's newest snapshot. `before` is the index of the archive's
    /// newest one.
    async fn archive_snapshot(
        &mut self,
        folder: &mut Folder,
        before: Option<u64>,
    ) -> Result<(), ArchiveError> {
        let Some(file) = self.node.snapshot_file() else {
            return Ok(());
        };
        let path = file.clone();
        let contents = tokio::task::spawn_blocking(move || Contents::read(&path)).await;
        let Contents { index, bytes, .. } = contents.map_err(std::io::Error::other)??;
        // The archived log must have no gap between the two snapshots.
        if let Some(before) = before.filter(|_| self.options.log) {
            self.archive_log(folder, before, index).await?;
        }
        folder.put_snapshot(index, &file).await?;
        self.snapshot_requested_at = None;
        self.repair_index.take_if(|needed| index >= *needed);
        info!(index, bytes, "archived a snapshot");
        Ok(())
    }
}
