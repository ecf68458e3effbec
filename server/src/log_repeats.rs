//! Logs a failure that is retried once, and not at every attempt.

use std::collections::HashMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The field that marks the line of a failed attempt. Other lines report changes, and may rightly
/// repeat.
const MARKER: &str = "will_retry";
/// A fault has ended once it has not recurred for this long. It must exceed the longest backoff
/// and the timeout of an attempt together.
const QUIET_TIME: Duration = Duration::from_mins(2);

/// Drops a marked line while it keeps recurring with the same fields.
#[derive(Default)]
pub(crate) struct RepeatFilter {
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// When each line last occurred, by its hash.
    lines: HashMap<u64, Instant>,
    pruned_at: Option<Instant>,
}

impl RepeatFilter {
    fn is_new(&self, line: u64, now: Instant) -> bool {
        let is_old = |time: Instant| now >= time + QUIET_TIME;
        let mut seen = self.seen.lock();

        if seen.pruned_at.is_none_or(is_old) {
            seen.lines.retain(|_, time| !is_old(*time));
            seen.pruned_at = Some(now);
        }
        seen.lines.insert(line, now).is_none_or(is_old)
    }
}

impl<S: Subscriber> Layer<S> for RepeatFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if event.metadata().fields().field(MARKER).is_none() {
            return true;
        }

        let mut hasher = FieldHasher::default();
        event.record(&mut hasher);
        self.is_new(hasher.0.finish(), Instant::now())
    }
}

/// Hashes the fields of a line, of which the message is one.
#[derive(Default)]
struct FieldHasher(DefaultHasher);

impl Visit for FieldHasher {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        (field.name(), format!("{value:?}")).hash(&mut self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_new_again_only_after_a_quiet_time() {
        let filter = RepeatFilter::default();
        let start = Instant::now();
        let is_new = |minutes| filter.is_new(7, start + Duration::from_mins(minutes));

        assert_eq!(
            [0, 1, 2, 3, 6, 7].map(is_new),
            [true, false, false, false, true, false]
        );
        assert!(filter.is_new(8, start + Duration::from_mins(7)));
    }
}
