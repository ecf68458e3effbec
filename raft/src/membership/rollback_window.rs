//! The time after an upgrade during which the cluster version stays, so that the previous release
//! can still run.
//!
//! Each replica counts from when it first saw, as the leader, that all members support a version.
//! Nothing is stored, because the previous release would not reset it in a rollback. So a restart
//! or an election only extends the window.

use std::time::{Duration, Instant};

use holdfast_statemachine::rules::Rules;
use parking_lot::Mutex;

/// If a member does not answer for this long, or another replica leads, it may have crashed or been
/// rolled back.
const GAP_MAX: Duration = Duration::from_mins(1);

/// The newest cluster version that all members support, and when they first and last reported it.
#[derive(Clone, Copy, Debug)]
struct Support {
    version: Rules,
    first: Instant,
    last: Instant,
}

#[derive(Debug)]
pub(crate) struct RollbackWindow {
    length: Duration,
    supported: Mutex<Option<Support>>,
}

impl RollbackWindow {
    pub(crate) fn new(length: Duration) -> RollbackWindow {
        RollbackWindow {
            length,
            supported: Mutex::default(),
        }
    }

    /// Records the newest version that all members support. The window starts again after a change
    /// or a gap.
    pub(crate) fn record_support(&self, version: Rules, now: Instant) {
        let mut supported = self.supported.lock();
        let first = supported
            .filter(|it| it.version == version && now <= it.last + GAP_MAX)
            .map_or(now, |it| it.first);
        *supported = Some(Support {
            version,
            first,
            last: now,
        });
    }

    /// The time until a version above `current` may be activated, or `None` if none is waiting.
    pub(crate) fn remaining(&self, current: Rules, now: Instant) -> Option<Duration> {
        let since = self
            .supported
            .lock()
            .filter(|it| it.version > current)?
            .first;
        Some(self.length.saturating_sub(now - since)).filter(|it| !it.is_zero())
    }
}

#[test]
fn a_rollback_or_a_long_silence_restarts_the_window() {
    let window = RollbackWindow::new(Duration::from_secs(10));
    let start = Instant::now();
    // The second, the version that all support then, and the seconds that remain at version 2.
    for (second, version, remaining) in [
        (0, 2, None),
        (50, 3, Some(10)),
        (59, 3, Some(1)),
        (59, 2, None),
        (70, 3, Some(10)),
        (80, 3, None),
        (200, 3, Some(10)),
    ] {
        let now = start + Duration::from_secs(second);
        window.record_support(version, now);
        assert_eq!(
            window.remaining(2, now),
            remaining.map(Duration::from_secs),
            "at {second} s"
        );
    }
}
