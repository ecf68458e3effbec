//! Whether a replica's wall clock can be used to measure how long the cluster was down.
//!
//! A wall clock that is far ahead of the ledger is either wrong, or the cluster was stopped for
//! that long. A clock that was set while its replica was running is known to be suspect. The others
//! are trusted if a majority of voters agree.

use std::time::Instant;

use holdfast_statemachine::Millis;

use super::deadline::millis;
use super::leader_clock::{CLOCK_JUMP_MAX, CLOCK_TOLERANCE, wall_clock_ms};

/// A replica's wall clock, with its reading at startup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WallClock {
    started: Instant,
    at_start: Millis,
}

impl WallClock {
    pub(crate) fn start() -> WallClock {
        WallClock {
            started: Instant::now(),
            at_start: wall_clock_ms(),
        }
    }

    /// The time, unless the clock has been stepped forward since startup by more than a leader
    /// would trust.
    pub(crate) fn now_if_steady(self) -> Option<Millis> {
        let expected = self.at_start.saturating_add(millis(self.started.elapsed()));
        Some(wall_clock_ms()).filter(|now| now.saturating_sub(expected) <= CLOCK_JUMP_MAX)
    }
}

/// The latest time that a majority of `voters` has reached, given the clocks of those that have
/// answered. A minority of clocks cannot move it ahead.
pub(crate) fn find_majority_time(clocks: &[Millis], voters: usize) -> Option<Millis> {
    let mut clocks = clocks.to_vec();
    clocks.sort_unstable();
    clocks.into_iter().nth_back(voters / 2)
}

/// Whether the real time may be later than `time`. It is not if a majority of `voters` says so,
/// because one of those has a right clock.
pub(crate) fn may_lag(time: Millis, clocks: &[Millis], voters: usize) -> bool {
    let not_ahead = clocks
        .iter()
        .filter(|clock| clock.saturating_sub(time) <= CLOCK_TOLERANCE);
    not_ahead.count() <= voters / 2
}
