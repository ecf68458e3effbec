//! A follower's view of its leader: the last contact, the leader's clock, and the staleness bound of local reads.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::time::deadline::millis;

/// What a follower knows of its leader.
#[derive(Debug)]
pub(crate) struct LeaderContact {
    /// The clock of this process: where it began, and when. It begins at a random number, so that what a leader heard
    /// from a previous process names no time of this one.
    clock: (u64, Instant),
    known: Mutex<Known>,
}

impl Default for LeaderContact {
    fn default() -> LeaderContact {
        LeaderContact { clock: (rand::random::<u64>() >> 1, Instant::now()), known: Mutex::default() }
    }
}

#[derive(Debug, Default)]
struct Known {
    /// When this replica last answered a leader as its follower.
    followed: Option<Instant>,
    leader_time: Option<LeaderTime>,
    /// The latest time for which it is known that all that was acknowledged by then is applied here.
    up_to_date: Option<Instant>,
    /// An entry that is not applied here yet. Once it is, so is all that was acknowledged by this time.
    missing: Option<(u64, Instant)>,
}

/// What a leader's clock showed when it sent an append, and when that append was received here.
///
/// The append was sent before it was received. So a time that is computed from both is never ahead of the leader's
/// clock, as long as both clocks run equally fast.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderTime {
    /// The leader's term.
    pub(crate) term: u64,
    /// Milliseconds since the leader's start, by its own clock.
    pub(crate) millis: u64,
    /// When the append was received, by the clock here.
    pub(crate) received: Instant,
}

/// For so long a time that was received is preferred to later ones that were longer on their way. No longer, because
/// clocks do not run equally fast.
const PREFERRED: Duration = Duration::from_secs(2);

impl LeaderTime {
    /// What the leader's clock will show at `deadline`, or a little less.
    pub(crate) fn at(&self, deadline: Instant) -> u64 {
        self.millis.saturating_add(millis(deadline.saturating_duration_since(self.received)))
    }

    /// Whether this is of a later term, or closer to the leader's clock, or the known one is old.
    fn replaces(&self, known: &LeaderTime) -> bool {
        let is_better = self.millis >= known.at(self.received) || self.received >= known.received + PREFERRED;
        self.term > known.term || (self.term == known.term && is_better)
    }
}

impl LeaderContact {
    /// This replica answered a leader as its follower.
    pub(crate) fn follow(&self, now: Instant) {
        self.known.lock().followed = Some(now);
    }

    /// When this replica last answered a leader as its follower.
    pub(crate) fn last_followed(&self) -> Option<Instant> {
        self.known.lock().followed
    }

    /// Notes what the clock of the leader that this replica follows showed.
    pub(crate) fn set_leader_time(&self, leader_time: LeaderTime) {
        let mut known = self.known.lock();
        if known.leader_time.is_none_or(|known| leader_time.replaces(&known)) {
            known.leader_time = Some(leader_time);
        }
    }

    /// The clock of the leader that this replica follows.
    pub(crate) fn leader_time(&self) -> Option<LeaderTime> {
        self.known.lock().leader_time
    }

    /// What the clock of this process shows, in milliseconds. Every answer to a leader carries it, and the leader repeats
    /// the newest that it had. Otherwise a follower could not know how long an append was on its way.
    pub(crate) fn clock(&self, now: Instant) -> u64 {
        let (first, began) = self.clock;
        first + millis(now.saturating_duration_since(began))
    }

    /// When the clock of this process showed this; `None` if it never did.
    fn time_of(&self, clock: u64) -> Option<Instant> {
        let (first, began) = self.clock;
        let time = began.checked_add(Duration::from_millis(clock.checked_sub(first)?))?;
        (time <= Instant::now()).then_some(time)
    }

    /// The leader had applied this entry, and with it all that was acknowledged, later than the clock here showed
    /// `answered`. `applied` is the last entry applied here.
    pub(crate) fn set_leader_applied(&self, index: u64, answered: u64, applied: Option<u64>) {
        if let Some(since) = self.time_of(answered) {
            self.known.lock().set_leader_applied(index, since, applied);
        }
    }

    /// How old a read here may be: all that was acknowledged before that is applied. `None` if nothing is known since the
    /// start.
    pub(crate) fn staleness(&self, applied: Option<u64>, now: Instant) -> Option<Duration> {
        let mut known = self.known.lock();
        known.set_applied(applied);
        known.up_to_date.map(|since| now.saturating_duration_since(since))
    }
}

impl Known {
    fn set_leader_applied(&mut self, index: u64, since: Instant, applied: Option<u64>) {
        self.set_applied(applied);
        if Some(index) <= applied {
            // An append that was long on its way takes nothing back.
            self.up_to_date = self.up_to_date.max(Some(since));
        } else if self.missing.is_none() {
            self.missing = Some((index, since));
        }
    }

    fn set_applied(&mut self, applied: Option<u64>) {
        if let Some((index, named)) = self.missing
            && applied >= Some(index)
        {
            self.up_to_date = self.up_to_date.max(Some(named));
            self.missing = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_that_was_shortest_on_its_way_is_preferred_for_a_while() {
        let (contact, start) = (LeaderContact::default(), Instant::now());
        let at = |millis| start + Duration::from_millis(millis);
        let received = |term, millis, received| {
            contact.set_leader_time(LeaderTime { term, millis, received: at(received) });
            contact.leader_time().expect("a time was received").at(at(10_000))
        };
        assert_eq!(received(2, 500, 1_000), 9_500);
        assert_eq!(received(2, 600, 2_000), 9_500, "the second was longer on its way");
        assert_eq!(received(2, 1_700, 2_100), 9_600);
        assert_eq!(received(1, 9_000, 2_200), 9_600, "a former leader does not count");
        assert_eq!(received(2, 1_800, 4_100), 7_700, "the preferred one is old");
        assert_eq!(received(3, 10, 4_200), 5_810);
    }

    #[test]
    fn staleness_counts_from_the_last_time_that_nothing_was_missing() {
        let (mut known, start) = (Known::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        known.set_leader_applied(5, at(1), Some(5));
        assert_eq!(known.up_to_date, Some(at(1)));
        known.set_leader_applied(8, at(4), Some(5));
        known.set_leader_applied(9, at(5), Some(6));
        known.set_applied(Some(7));
        assert_eq!(known.up_to_date, Some(at(1)), "8 is not applied");
        known.set_applied(Some(8));
        assert_eq!(known.up_to_date, Some(at(4)), "8 was the last one at 4");
        known.set_leader_applied(8, at(2), Some(8));
        assert_eq!(known.up_to_date, Some(at(4)), "an append of 2 arrives late");
    }

    #[test]
    fn an_append_counts_from_before_it_was_sent() {
        let contact = LeaderContact::default();
        assert_eq!(contact.staleness(None, Instant::now()), None);
        let (clock, answered) = (contact.clock(Instant::now()), Instant::now());
        contact.set_leader_applied(5, clock, Some(5));
        let later = answered + Duration::from_secs(7);
        assert!(contact.staleness(Some(5), later) >= Some(Duration::from_secs(7)), "the append was 7 s on its way");
        let of_former_process = clock.wrapping_add(1 << 40);
        contact.set_leader_applied(5, of_former_process, Some(5));
        contact.set_leader_applied(5, 1, Some(5));
        assert!(contact.staleness(Some(5), later) >= Some(Duration::from_secs(7)));
    }
}
