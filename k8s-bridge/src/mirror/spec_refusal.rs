//! An update of an Egress's spec that the API server rejected.

use std::time::Duration;

use holdfast_k8s_client::{PAUSE_MAX, pause};
use tokio::time::Instant;

/// The longest reason that is kept, in bytes. A webhook may give one of any length.
const WHY_MAX: usize = 512;

/// Why the spec cannot be written, and when that is tried again. The status is written meanwhile.
#[derive(Debug)]
pub struct SpecRefusal {
    /// The API server's error, in one line.
    pub why: String,
    pub retry_at: Instant,
    failures: u32,
}

impl SpecRefusal {
    /// The backoff continues from `previous`, and is at least the API server's `after`, up to the
    /// maximum backoff.
    pub fn new(
        previous: Option<&SpecRefusal>,
        mut why: String,
        after: Option<Duration>,
        now: Instant,
    ) -> SpecRefusal {
        why.truncate(why.floor_char_boundary(WHY_MAX));
        let failures = previous.map_or(0, |previous| previous.failures.saturating_add(1));
        let retry_at = now
            + pause(failures)
                .max(after.unwrap_or_default())
                .min(PAUSE_MAX);
        SpecRefusal {
            why,
            retry_at,
            failures,
        }
    }
}
