//! Decides when the next pass over the kernel's state is due. No clock and no I/O.

use std::time::{Duration, Instant};

/// How often the kernel is reconciled while nothing changes.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);
/// The delay after a failed pass.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Notifications come in bursts. A pass waits this long for the rest, and at least as long as the
/// last pass took.
const DEBOUNCE: Duration = Duration::from_millis(10);
/// After passes have failed for this long, the Node reports that it cannot host IPs.
const FAILURE_GRACE: Duration = Duration::from_secs(2);

pub struct Schedule {
    pub due: Instant,
    debounce: Duration,
    failing_since: Option<Instant>,
}

impl Schedule {
    pub fn new(now: Instant) -> Schedule {
        Schedule {
            due: now + RESYNC_INTERVAL,
            debounce: DEBOUNCE,
            failing_since: None,
        }
    }

    /// Makes the next pass due no later than this.
    pub fn advance_to(&mut self, time: Instant) {
        self.due = self.due.min(time);
    }

    /// A new fault may be a race with another program.
    pub fn retry_soon(&mut self, now: Instant) {
        self.advance_to(now + RETRY_INTERVAL);
    }

    pub fn record_notification(&mut self, now: Instant) {
        self.advance_to(now + self.debounce);
    }

    /// Returns whether passes have failed for so long that the leader must know.
    pub fn record_pass(&mut self, began: Instant, took: Duration, has_failed: bool) -> bool {
        self.failing_since = has_failed.then(|| self.failing_since.unwrap_or(began));
        let retries = self
            .failing_since
            .is_some_and(|since| began < since + FAILURE_GRACE);
        let is_broken = has_failed && !retries;

        self.due = began
            + if retries {
                RETRY_INTERVAL
            } else {
                RESYNC_INTERVAL
            };
        // A pass that fails may cause notifications itself.
        self.debounce = took.max(if is_broken { RETRY_INTERVAL } else { DEBOUNCE });
        is_broken
    }
}
