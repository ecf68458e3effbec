//! Backoff between retries.

use std::time::Duration;

/// The longest first pause.
const FIRST_MAX: Duration = Duration::from_millis(500);
/// The longest pause.
pub const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The pause after so many earlier failures in a row. It doubles up to [`PAUSE_MAX`], and half of it is jitter.
pub fn pause(failures: u32) -> Duration {
    let doubled = FIRST_MAX * 2_u32.saturating_pow(failures.min(16));
    doubled.min(PAUSE_MAX).mul_f64(rand::random_range(0.5..1.0))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest() {
        for (failures, most) in (0..).zip([500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]) {
            let pause = pause(failures);
            let most = Duration::from_millis(most);
            assert!(pause <= most && pause >= most / 2, "after {failures}: {pause:?}");
        }
    }
}
