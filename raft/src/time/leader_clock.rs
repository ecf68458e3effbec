//! The timestamps that a leader puts on its entries.
//!
//! The ledger expires things by this time alone. It must be monotonic, and a wrong wall clock must
//! not expire anything.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use holdfast_statemachine::{Millis, Rules, TIME_STEP_MAX, rules};

use super::deadline::millis;

/// How far a leader follows its own wall clock ahead of the ledger. For more, it needs a majority.
pub(crate) const CLOCK_TOLERANCE: Millis = 1_000;

/// The leader's clock. During a term it advances with the monotonic clock, so it never stops or
/// runs backwards, whatever the wall clock does.
#[derive(Debug, Default)]
pub(crate) struct LeaderClock {
    /// The current term, a time that is known to have passed, and since when that is known.
    term: Option<(u64, Millis, Instant)>,
    last: Millis,
}

impl LeaderClock {
    /// The time now. A term begins at the time of the `ledger`.
    pub(crate) fn now(&mut self, term: u64, ledger: Millis) -> Millis {
        self.time_at(term, ledger, Instant::now(), wall_clock_ms())
    }

    pub(crate) fn is_running(&self, term: u64) -> bool {
        self.term.is_some_and(|(current, ..)| current == term)
    }

    /// Continues from a time that a majority has confirmed.
    pub(crate) fn advance_to(&mut self, term: u64, confirmed: Millis) {
        self.term = Some((term, confirmed.max(self.last), Instant::now()));
    }

    fn time_at(&mut self, term: u64, ledger: Millis, now: Instant, wall: Millis) -> Millis {
        // An empty ledger has no time yet.
        let first = if ledger == 0 { wall } else { ledger };
        // The ledger may never have learnt of a jump in the previous term.
        if self
            .term
            .take_if(|(current, ..)| *current != term)
            .is_some()
        {
            self.last = 0;
        }
        let (_, began, since) = *self.term.get_or_insert((term, first, now));

        let monotonic = began.saturating_add(millis(now.duration_since(since)));
        self.last = follow_wall_clock(wall, monotonic, CLOCK_TOLERANCE).max(self.last);
        self.last
    }
}

/// The wall clock if it is ahead of the ledger by at most `lead_max`, and otherwise the ledger's
/// time. No later entry could undo what a wrong clock has expired.
pub(crate) fn follow_wall_clock(wall: Millis, ledger: Millis, lead_max: Millis) -> Millis {
    if ledger == 0 || wall <= ledger.saturating_add(lead_max) {
        wall.max(ledger)
    } else {
        ledger
    }
}

/// How many empty entries have to precede the next one, so that the next one reaches the leader's
/// time. An entry moves the ledger's time by at most [`TIME_STEP_MAX`], unless the ledger is empty
/// or the cluster version exempts the entry.
pub(crate) fn catch_up_entry_count(ledger: Millis, now: Millis, in_force: Rules) -> u64 {
    let steps = if ledger == 0 {
        0
    } else {
        now.saturating_sub(ledger).saturating_sub(1) / TIME_STEP_MAX
    };
    if rules::empty_entry_takes_any_time(in_force) {
        steps.min(1)
    } else {
        steps
    }
}

/// A clock that jumps further than this, a week, is wrong even if the others jump with it.
pub(crate) const CLOCK_JUMP_MAX: Millis = 7 * 24 * TIME_STEP_MAX;

/// Milliseconds since the Unix epoch; 0 before it.
pub(crate) fn wall_clock_ms() -> Millis {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_leader_clock_follows_a_close_wall_clock_and_is_monotonic() {
        let mut clock = LeaderClock::default();
        let start = Instant::now();
        let later = |ms| start + Duration::from_millis(ms);
        assert_eq!(clock.time_at(1, 8_500, start, 9_000), 9_000);
        assert_eq!(clock.time_at(1, 8_500, later(10), 9_010), 9_010);
        assert_eq!(
            clock.time_at(1, 8_500, later(20), 2_000),
            9_010,
            "the wall clock was set back"
        );
        assert_eq!(clock.time_at(2, 9_010, later(30), 2_000), 9_010);
        assert_eq!(
            clock.time_at(2, 9_010, later(90), 2_000),
            9_070,
            "time goes on all the same"
        );
    }

    #[test]
    fn a_wall_clock_gains_no_more_than_the_tolerance_in_steps_of_any_size() {
        for step in [300, 1_001, 60_000, 3_650 * 24 * TIME_STEP_MAX] {
            let mut clock = LeaderClock::default();
            let start = Instant::now();
            let mut ledger = 5_000;
            for steps in 1..20 {
                ledger = clock.time_at(1, ledger, start, 5_000 + step * steps);
            }
            assert!(ledger <= 5_000 + CLOCK_TOLERANCE, "{step}: {ledger}");
        }
    }

    #[test]
    fn a_ledger_that_is_far_behind_needs_empty_entries_first() {
        let hour = TIME_STEP_MAX;
        assert_eq!(
            catch_up_entry_count(0, 90 * hour, 1),
            0,
            "the first entry may bring any time"
        );
        assert_eq!(
            [hour, hour + 1, 2 * hour, 60 * hour].map(|ahead| catch_up_entry_count(
                7,
                7 + ahead,
                1
            )),
            [0, 1, 1, 59]
        );
        assert_eq!(
            [3, hour, Millis::MAX].map(|now| catch_up_entry_count(7, now, 2)),
            [0, 0, 1]
        );
    }

    #[test]
    fn a_ledger_ahead_of_the_wall_clock_advances_with_the_monotonic_clock() {
        let mut clock = LeaderClock::default();
        let start = Instant::now();
        assert_eq!(clock.time_at(7, 50_000, start, 1_000), 50_000);
        assert_eq!(
            clock.time_at(7, 50_000, start + Duration::from_millis(250), 1_250),
            50_250
        );
    }
}
