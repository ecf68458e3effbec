//! This replica's ledger rows as of the latest comparison mark in the log.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use holdfast_statemachine::store::{RowDigests, SnapshotScan, StoreError};
use parking_lot::Mutex;

use super::error::CompareError;

/// How long the rows of a mark stay available, and in memory.
pub(super) const MARK_TTL: Duration = Duration::from_mins(1);

type Rows = Result<Arc<RowDigests>, Arc<StoreError>>;
/// Rows are read on first request, so a mark that is applied again after a restart costs nothing.
type LazyRows = LazyLock<Rows, Box<dyn FnOnce() -> Rows + Send>>;

#[derive(Debug, Default)]
pub(crate) struct Marks {
    latest: Mutex<Option<Mark>>,
    /// Held while rows are read, so that callers with short deadlines cannot pile up scans.
    reading: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct Mark {
    index: u64,
    applied: Instant,
    rows: Arc<LazyRows>,
}

impl Marks {
    /// Records an applied mark, with a scan of the ledger as of that entry.
    pub(crate) fn record(&self, index: u64, scan: SnapshotScan) {
        let read = move || RowDigests::read(scan).map(Arc::new).map_err(Arc::new);
        *self.latest.lock() = Some(Mark {
            index,
            applied: Instant::now(),
            rows: Arc::new(LazyRows::new(Box::new(read))),
        });
    }

    /// The rows at an applied mark.
    pub(super) async fn rows_at(&self, index: u64) -> Result<Arc<RowDigests>, CompareError> {
        let turn = self.reading.clone().lock_owned().await;
        let rows = self
            .latest
            .lock()
            .as_ref()
            .filter(|mark| mark.index == index)
            .map(|mark| mark.rows.clone());
        let rows = rows.ok_or(CompareError::MarkExpired { index })?;
        let read = tokio::task::spawn_blocking(move || {
            // The scan continues if its caller is cancelled.
            let _turn = turn;
            LazyRows::force(&rows).clone()
        });
        read.await?.map_err(CompareError::Store)
    }

    pub(super) fn drop_expired(&self) {
        self.latest
            .lock()
            .take_if(|mark| mark.applied.elapsed() > MARK_TTL);
    }
}
