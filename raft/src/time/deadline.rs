//! The time remaining until a deadline.

use std::time::{Duration, Instant};

/// A duration in whole milliseconds, as sent in messages.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The milliseconds that are left until a deadline, at least 1.
pub(crate) fn millis_until(deadline: Instant) -> u64 {
    millis(deadline.saturating_duration_since(Instant::now())).max(1)
}

/// Waits an eighth of a heartbeat before something is tried again. Returns `false` if the deadline
/// comes first.
pub(crate) async fn pause_before_retry(heartbeat: Duration, deadline: Instant) -> bool {
    let pause = (heartbeat / 8).max(Duration::from_millis(1));
    let now = Instant::now();
    tokio::time::sleep_until(deadline.min(now + pause).into()).await;
    now + pause < deadline
}
