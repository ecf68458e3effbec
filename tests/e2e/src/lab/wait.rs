//! Polls until a condition holds.

use std::fmt::Debug;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// How long anything may take. It is shorter than the lifetime of an address and than the lease of
/// a restart, so that no case passes because one of those has run out.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The pause between two looks that make work for a server.
const PAUSE: Duration = Duration::from_millis(40);

static EXTENDED_PATIENCE: OnceLock<Duration> = OnceLock::new();

/// Gives every [`until`] of this process a longer limit than [`PATIENCE`].
pub fn extend_patience(limit: Duration) {
    EXTENDED_PATIENCE.set(limit).expect("it is set only once");
}

/// Looks until it sees what is wanted, and returns that.
#[track_caller]
pub fn until<T: Debug>(what: &str, look: impl FnMut() -> T, is_wanted: impl Fn(&T) -> bool) -> T {
    let limit = EXTENDED_PATIENCE.get().unwrap_or(&PATIENCE);
    until_within(*limit, what, look, is_wanted)
}

/// Like [`until`], with another time limit.
#[track_caller]
pub fn until_within<T: Debug>(
    limit: Duration,
    what: &str,
    look: impl FnMut() -> T,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    poll(PAUSE, limit, what, look, is_wanted)
}

/// Waits for a condition that is cheap to test, and returns as soon as it holds.
#[track_caller]
pub fn as_soon_as(what: &str, holds: impl FnMut() -> bool) {
    poll(Duration::from_millis(3), PATIENCE, what, holds, |holds| {
        *holds
    });
}

#[track_caller]
fn poll<T: Debug>(
    pause: Duration,
    limit: Duration,
    what: &str,
    mut look: impl FnMut() -> T,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        let seen = look();
        if is_wanted(&seen) {
            return seen;
        }
        assert!(
            Instant::now() < deadline,
            "not within {limit:?}: {what}; last seen: {seen:?}"
        );
        std::thread::sleep(pause);
    }
}
