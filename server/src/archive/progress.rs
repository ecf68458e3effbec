//! The archive's progress, for metrics and the status.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::SystemTime;

use parking_lot::Mutex;

/// The archiver's last success and failure count. They change only on the leader.
#[derive(Debug, Default)]
pub struct Progress {
    last_success: Mutex<Option<SystemTime>>,
    failures: AtomicU64,
    is_failing: AtomicBool,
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

    /// Whether the archive has not been up to date since the last failure.
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    pub(super) fn record_success(&self) {
        self.is_failing.store(false, Ordering::Relaxed);
        *self.last_success.lock() = Some(SystemTime::now());
    }

    pub(super) fn record_failure(&self) {
        self.is_failing.store(true, Ordering::Relaxed);
        self.failures.fetch_add(1, Ordering::Relaxed);
    }
}
