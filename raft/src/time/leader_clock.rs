//! The timestamps that a leader puts on its entries.
//!
//! The ledger expires things by this time alone. It must be monotonic, and a wrong wall clock must
//! not expire anything.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use holdfast_statemachine::{Millis, Rules, TIME_STEP_MAX, rules};

/// The leader's clock: the wall clock or the ledger's time, whichever is later. During a term the
/// ledger's time advances with the monotonic clock, so this clock never stops or runs backwards,
/// whatever the wall clock does.
#[derive(Debug, Default)]
pub(crate) struct LeaderClock {
    /// The current term, the ledger's time when it began, and when that was.
    term: Option<(u64, Millis, Instant)>,
    last: Millis,
}

impl LeaderClock {
    /// The time now. `ledger` returns the ledger's time after all entries of earlier terms. It is
    /// called once a term.
    pub(crate) fn now(&mut self, term: u64, ledger: impl FnOnce() -> Millis) -> Millis {
        self.time_at(term, ledger, Instant::now(), wall_clock_ms())
    }

    /// Follows the wall clock from now on in this term, however far it is ahead of the ledger.
    pub(crate) fn trust_wall_clock(&mut self, term: u64, wall: Millis) {
        self.term = Some((term, wall, Instant::now()));
    }

    fn time_at(
        &mut self,
        term: u64,
        ledger: impl FnOnce() -> Millis,
        now: Instant,
        wall: Millis,
    ) -> Millis {
        let (began, since) = match self.term {
            Some((current, began, since)) if current == term => (began, since),
            _ => {
                // An empty ledger has no time yet. The cluster's time begins with the wall clock.
                let began = Some(ledger()).filter(|time| *time > 0).unwrap_or(wall);
                self.term = Some((term, began, now));
                (began, now)
            }
        };
        let elapsed = u64::try_from(now.duration_since(since).as_millis()).unwrap_or(u64::MAX);
        self.last = trusted_time(wall, began.saturating_add(elapsed)).max(self.last);
        self.last
    }
}

/// The wall clock or the ledger's time, whichever is later.
///
/// A wall clock that is more than a week ahead of the ledger is not trusted. It would expire at
/// once what should last a month, and no later entry could undo that. Until the voters confirm it
/// (`wall_clock`), the ledger's time advances with the monotonic clock, and `status` shows by how
/// much the clocks differ.
pub(crate) fn trusted_time(wall: Millis, ledger: Millis) -> Millis {
    let farthest = if ledger == 0 {
        Millis::MAX
    } else {
        ledger.saturating_add(TRUSTED_CLOCK_LEAD_MAX)
    };
    if wall > farthest {
        ledger
    } else {
        wall.max(ledger)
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

/// How far a leader's wall clock may be ahead of the ledger without a confirmation. This is a week.
pub(crate) const TRUSTED_CLOCK_LEAD_MAX: Millis = 7 * 24 * TIME_STEP_MAX;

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
    fn the_leader_clock_follows_the_wall_clock_and_is_monotonic() {
        let mut clock = LeaderClock::default();
        let start = Instant::now();
        let later = |ms| start + Duration::from_millis(ms);
        assert_eq!(clock.time_at(1, || 5_000, start, 9_000), 9_000);
        assert_eq!(clock.time_at(1, || 5_000, later(10), 9_010), 9_010);
        assert_eq!(
            clock.time_at(1, || 5_000, later(20), 2_000),
            9_010,
            "the wall clock was set back"
        );
        assert_eq!(clock.time_at(2, || 9_010, later(30), 2_000), 9_010);
        assert_eq!(
            clock.time_at(2, || 9_010, later(90), 2_000),
            9_070,
            "time goes on all the same"
        );
    }

    #[test]
    fn a_clock_ten_years_ahead_is_not_trusted() {
        let day = 24 * TIME_STEP_MAX;
        let years = 3_650 * 24 * TIME_STEP_MAX;
        assert_eq!(trusted_time(years, 0), years, "the first entry of a group");
        assert_eq!(trusted_time(day + 7 * day, day), 8 * day);
        assert_eq!(trusted_time(day + 7 * day + 1, day), day);
        assert_eq!(
            trusted_time(5, day),
            day,
            "a clock that is behind is not followed"
        );
        let mut clock = LeaderClock::default();
        let start = Instant::now();
        assert_eq!(clock.time_at(1, || day, start, years), day);
        assert_eq!(
            clock.time_at(1, || day, start + Duration::from_millis(250), years + 250),
            day + 250,
            "time goes on all the same"
        );
        let mut clock = LeaderClock::default();
        assert_eq!(clock.time_at(1, || 0, start, years), years);
        assert_eq!(
            clock.time_at(1, || 0, start + Duration::from_millis(250), years + 200),
            years + 250,
            "a new group follows its own clock"
        );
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
        assert_eq!(clock.time_at(7, || 50_000, start, 1_000), 50_000);
        assert_eq!(
            clock.time_at(7, || 50_000, start + Duration::from_millis(250), 1_250),
            50_250
        );
    }
}
