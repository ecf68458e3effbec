//! Backoff between retries.

use std::time::Duration;

use holdfast_backoff::ExponentialBackoff;

/// The upper bound of every delay.
pub const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The delay after `failures` consecutive failures. It doubles up to [`PAUSE_MAX`], and half of it
/// is jitter.
pub fn pause(failures: u32) -> Duration {
    ExponentialBackoff {
        min: Duration::from_millis(500),
        max: PAUSE_MAX,
        jitter: 0.5,
    }
    .delay_after(failures)
}

/// The retry backoff of one watch. A success resets it.
#[derive(Debug, Default)]
pub struct Backoff {
    failures: u32,
}

impl Iterator for Backoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        let pause = pause(self.failures);
        self.failures = self.failures.saturating_add(1);
        Some(pause)
    }
}

impl kube::runtime::utils::Backoff for Backoff {
    fn reset(&mut self) {
        self.failures = 0;
    }
}
