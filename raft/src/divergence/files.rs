//! Checks the ledger store's files for corruption while it is open, and stops this replica if they
//! are damaged.

use std::sync::Arc;
use std::time::Duration;

use holdfast_statemachine::{Store, StoreError};
use prometheus_client::metrics::counter::Counter;

use crate::error::Error;
use crate::lifecycle::Lifecycle;
use crate::storage::disk::DataDisk;

/// Periodically checks the files of the ledger's store. A replica whose files have lost a row
/// stops. On restart it rebuilds the store from its snapshot and its log.
pub(crate) struct FileCheck {
    pub(crate) store: Arc<Store>,
    pub(crate) disk: DataDisk,
    /// The bytes that must stay free after a check has made its copy.
    pub(crate) disk_watermark: u64,
    pub(crate) lifecycle: Lifecycle,
    /// The mean time between two checks.
    pub(crate) interval: Duration,
    pub(crate) skipped: Counter,
}

impl FileCheck {
    pub(crate) async fn run(self) {
        loop {
            // Jitter keeps replicas that started together from loading their disks at the same
            // time.
            tokio::time::sleep(self.interval.mul_f64(rand::random_range(0.75..1.25))).await;
            if !self.has_room_for_copy() {
                tracing::warn!("skipping the ledger file check: not enough disk space for a copy");
                self.skipped.inc();
                continue;
            }
            let store = self.store.clone();
            let checked = tokio::task::spawn_blocking(move || {
                let checked = store.check_files();
                if let Err(why @ StoreError::Rotten { .. }) = &checked
                    && let Err(error) = store.mark_corrupt(why)
                {
                    tracing::error!(%error, "cannot mark the store as damaged; the next start may reuse it");
                }
                checked
            });
            match checked.await {
                Ok(Ok(())) => tracing::debug!("the ledger file check passed"),
                Ok(Err(rotten @ StoreError::Rotten { .. })) => {
                    let dir = self.store.dir().to_owned();
                    return self.lifecycle.report_fatal(&Error::Rotten {
                        dir,
                        why: rotten.to_string(),
                    });
                }
                Ok(Err(error)) => tracing::warn!(%error, "failed to check the ledger files"),
                Err(panicked) => tracing::warn!(%panicked, "failed to check the ledger files"),
            }
        }
    }

    fn has_room_for_copy(&self) -> bool {
        let wanted = self
            .store
            .disk_bytes()
            .map_or(u64::MAX, |bytes| bytes.saturating_add(self.disk_watermark));
        self.disk.free_bytes().is_some_and(|free| free >= wanted)
    }
}
