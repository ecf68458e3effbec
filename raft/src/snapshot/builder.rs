//! Takes a snapshot without blocking the application of entries.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use holdfast_statemachine::{Store, StoreError};
use openraft::RaftSnapshotBuilder;

use super::directory::{SnapshotDir, name_snapshot, to_raft_meta};
use crate::error::Error;
use crate::storage::applied::Position;
use crate::telemetry::Telemetry;
use crate::types::{Snapshot, SnapshotFile, SnapshotMeta, TypeConfig};

/// Takes a snapshot while entries go on being applied.
#[derive(Clone, Debug)]
pub struct SnapshotBuilder {
    pub(crate) store: Arc<Store>,
    pub(crate) snapshots: Arc<SnapshotDir>,
    pub(crate) telemetry: Arc<Telemetry>,
}

impl SnapshotBuilder {
    /// The snapshot holds the rows as they are when the scan begins. The store keeps the old values
    /// of rows that change meanwhile, up to a bound, and beyond that bound another scan begins.
    fn build(&self) -> Result<(SnapshotMeta, SnapshotFile), Error> {
        let part = self.snapshots.new_part_file();
        let began = Instant::now();

        loop {
            match self.store.begin_snapshot().write_to(&part.path) {
                Ok(info) => {
                    let meta = to_raft_meta(&info)?;
                    let file =
                        self.snapshots
                            .keep(&part, &meta, meta.last_log_id.map(|id| id.index))?;
                    tracing::info!(snapshot = name_snapshot(&meta), "took a snapshot");
                    self.telemetry
                        .metrics
                        .snapshot_take
                        .observe(began.elapsed().as_secs_f64());
                    return Ok((meta, file));
                }
                Err(StoreError::SnapshotOverrun { bytes, allowed }) => {
                    tracing::warn!(
                        bytes,
                        allowed,
                        "too many changes during a snapshot; retrying"
                    );
                }
                Err(StoreError::SnapshotReplaced) => {
                    if let Some(newest) = self.snapshots.newest() {
                        return Ok(newest);
                    }
                }
                Err(error) => {
                    // The unfinished file takes space that may be short.
                    drop(std::fs::remove_file(&part.path));
                    return Err(Error::Store(error.to_string()));
                }
            }
        }
    }

    /// The newest snapshot that openraft knows of, or an empty one.
    fn newest_installed(&self) -> (SnapshotMeta, SnapshotFile) {
        // openraft does not know of a snapshot that was received and is not installed yet.
        let position = Position::decode(self.store.position().as_deref()).ok();
        let applied = position.and_then(|position| position.applied);
        let newest = self
            .snapshots
            .newest()
            .filter(|(meta, _)| meta.last_log_id <= applied);
        newest.unwrap_or_else(|| (SnapshotMeta::default(), self.snapshots.new_part_file()))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    /// Returns the newest snapshot if another one cannot be taken, and never an error. openraft
    /// stops permanently if this call fails (`sm::Worker::build_snapshot`), and it ignores a
    /// snapshot that is not newer than the one it knows (`Engine::on_building_snapshot_done`).
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let builder = self.clone();
        let built = tokio::task::spawn_blocking(move || builder.build()).await;
        let built = built
            .map_err(|error| Error::Store(error.to_string()))
            .flatten();
        let (meta, file) = built.unwrap_or_else(|error| {
            tracing::error!(%error, will_retry = true, "failed to take a snapshot; keeping the previous one");
            self.telemetry.metrics.snapshots_failed.inc();
            self.newest_installed()
        });
        Ok(Snapshot {
            meta,
            snapshot: file,
        })
    }
}
