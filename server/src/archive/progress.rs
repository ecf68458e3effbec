//! The archive's progress, for metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use parking_lot::Mutex;

/// The archiver's last success and failure count. They change only on the leader.
#[derive(Debug, Default)]
pub struct Progress {
    last_success: Mutex<Option<SystemTime>>,
    failures: AtomicU64,
}

impl Progress {
    /// When this replica last knew the archive to be up to date; `None` if it never did since its
    /// start.
    pub fn last_success(&self) -> Option<SystemTime> {
        *self.last_success.lock()
    }

    /// How many attempts to bring the archive up to date have failed.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    pub(super) fn record_success(&self) {
        *self.last_success.lock() = Some(SystemTime::now());
    }

    pub(super) fn record_failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }
}
