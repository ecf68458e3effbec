//! Backoff between relists after a `resourceVersion` has expired.

use std::time::{Duration, Instant};

use holdfast_k8s_client::pause;

/// The backoff resets after this long without an expiry. It is about the lifetime of a watch.
const RESET_AFTER: Duration = Duration::from_mins(5);

/// The relist backoff of one watch.
///
/// One expiry is normal, and its relist must not wait. If each new watch expires as well, the API
/// server would list all objects endlessly, so these relists back off. The backoff of kube's
/// watcher does not cover this, because each list in between counts as a success.
#[derive(Debug, Default)]
pub struct RelistBackoff {
    last: Option<Instant>,
    in_a_row: u32,
}

impl RelistBackoff {
    /// Records an expiry, and returns the delay before the relist.
    pub fn next_delay(&mut self, now: Instant) -> Duration {
        let is_first = self
            .last
            .replace(now)
            .is_none_or(|last| now.duration_since(last) > RESET_AFTER);
        if is_first {
            self.in_a_row = 0;
            return Duration::ZERO;
        }
        self.in_a_row += 1;
        pause(self.in_a_row - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_expiries_back_off() {
        let mut expiries = RelistBackoff::default();
        let begin = Instant::now();
        assert_eq!(expiries.next_delay(begin), Duration::ZERO);
        let second = expiries.next_delay(begin + Duration::from_secs(1));
        assert!(
            second >= Duration::from_millis(250) && second <= Duration::from_millis(500),
            "{second:?}"
        );
        let tenth = (2..10)
            .map(|at| expiries.next_delay(begin + Duration::from_secs(at)))
            .last()
            .expect("some");
        assert!(tenth >= Duration::from_secs(15), "{tenth:?}");
        assert_eq!(
            expiries.next_delay(begin + Duration::from_mins(10)),
            Duration::ZERO
        );
    }
}
