//! Decides when the ledger's store is rewritten to give disk space back.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_statemachine::{Store, StoreError};
use prometheus_client::metrics::counter::Counter;

use super::disk::DataDisk;
use crate::lifecycle::Lifecycle;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_mins(1);
/// A smaller store is left alone.
const FLOOR_BYTES: u64 = 16 << 20;
/// The size of a fresh copy, in percent of its live bytes. This is measured.
const FRESH_PERCENT: u64 = 170;
/// The size at which a compaction is due. Together with its copy, the directory then stays below
/// three times a fresh one.
const DUE_PERCENT: u64 = 300;
/// If a copy turns out that large itself, it must grow to this share before the next one.
const REGROWTH_PERCENT: u64 = 125;

/// Compacts the store whenever it is mostly garbage.
#[derive(Clone)]
pub(crate) struct Compaction {
    pub(crate) store: Arc<Store>,
    pub(crate) disk: DataDisk,
    pub(crate) disk_watermark: u64,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) failures: Counter,
}

#[derive(Debug, thiserror::Error)]
enum CompactionError {
    #[error("there is not enough disk space for a copy of about {0} bytes")]
    NoRoom(u64),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Panicked(#[from] tokio::task::JoinError),
}

impl Compaction {
    pub(crate) async fn run(self) {
        let mut due_percent = DUE_PERCENT;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;

            let compaction = self.clone();
            let outcome =
                tokio::task::spawn_blocking(move || compaction.compact_if_due(due_percent)).await;
            match outcome.map_err(CompactionError::from).flatten() {
                Ok(measured) => due_percent = measured.unwrap_or(due_percent),
                Err(error) => {
                    tracing::warn!(%error, will_retry = true, "cannot compact the ledger store; retrying later");
                    self.failures.inc();
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// After a compaction, returns the `due_percent` for the next one.
    fn compact_if_due(&self, due_percent: u64) -> Result<Option<u64>, CompactionError> {
        let before = self.store.disk_bytes()?;
        if before <= FLOOR_BYTES {
            return Ok(None);
        }
        let live = self.store.live_bytes()?;
        let fresh = live * FRESH_PERCENT / 100;
        if before <= live * due_percent / 100 {
            return Ok(None);
        }

        // The copy must not take the log's room. But a nearly full disk needs a compaction most.
        let free = self.disk.free_bytes().unwrap_or(0);
        let reserved = self.disk_watermark.min(free / 2);
        let may_continue =
            || !self.lifecycle.is_stopping() && self.disk.free_bytes() >= Some(reserved);

        let began = Instant::now();
        if free < fresh + reserved || !self.store.compact(may_continue)? {
            return Err(CompactionError::NoRoom(fresh));
        }
        let after = self.store.disk_bytes()?;
        tracing::info!(before, after, live, took = ?began.elapsed(), "compacted the ledger store");

        // Below the floor, sled's fixed overhead would distort the ratio.
        let regrown = if after > FLOOR_BYTES {
            after * REGROWTH_PERCENT / live.max(self.store.live_bytes()?).max(1)
        } else {
            0
        };
        Ok(Some(regrown.max(DUE_PERCENT)))
    }
}
