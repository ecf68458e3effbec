//! Exponential backoff with jitter.

use std::time::Duration;

/// A schedule of delays between retries.
#[derive(Clone, Copy, Debug)]
pub struct ExponentialBackoff {
    /// The first delay.
    pub min: Duration,
    /// The longest delay.
    pub max: Duration,
    /// The largest fraction by which a delay is shortened at random, so that clients do not retry
    /// together.
    pub jitter: f64,
}

impl ExponentialBackoff {
    /// The delay after this many earlier failures in a row. It doubles with each.
    pub fn delay_after(self, failures: u32) -> Duration {
        self.clamp_and_jitter(self.min.saturating_mul(2_u32.saturating_pow(failures)))
    }

    /// Limits a delay to the schedule's range, and then applies the jitter.
    pub fn clamp_and_jitter(self, delay: Duration) -> Duration {
        delay
            .clamp(self.min, self.max)
            .mul_f64(1.0 - self.jitter * rand::random::<f64>())
    }
}

#[test]
fn delays_double_up_to_the_maximum() {
    let backoff = ExponentialBackoff {
        min: Duration::from_secs(1),
        max: Duration::from_secs(6),
        jitter: 0.5,
    };
    for (failures, most) in [(0, 1), (1, 2), (2, 4), (3, 6), (u32::MAX, 6)] {
        let delay = backoff.delay_after(failures);
        let most = Duration::from_secs(most);
        assert!(
            delay <= most && delay >= most / 2,
            "after {failures}: {delay:?}"
        );
    }
}
