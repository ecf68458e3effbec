//! A follower's view of its leader: the last contact, the leader's clock, and the staleness bound
//! of local reads.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::time::deadline::millis;
use crate::types::Vote;

#[derive(Debug)]
pub(crate) struct LeaderContact {
    /// The process clock's initial value and start time. The value is random, so that a reading
    /// which a leader received from a previous process maps to no time in this one.
    clock: (u64, Instant),
    known: Mutex<ContactState>,
}

impl Default for LeaderContact {
    fn default() -> LeaderContact {
        LeaderContact {
            clock: (rand::random::<u64>() >> 1, Instant::now()),
            known: Mutex::default(),
        }
    }
}

#[derive(Debug, Default)]
struct ContactState {
    /// When this replica last acknowledged a leader's append.
    last_contact: Option<Instant>,
    /// The leader of that append, unless this replica may have voted or campaigned since.
    followed: Option<Vote>,
    leader_time: Option<LeaderTime>,
    /// Every write that was acknowledged before this time is known to be applied locally.
    fresh_as_of: Option<Instant>,
    /// An index that is not applied locally yet, and the value that `fresh_as_of` gets once it is.
    awaited_entry: Option<(u64, Instant)>,
}

/// A sample of the leader's clock: its reading when an append was sent, and the local time of
/// receipt.
///
/// Sending precedes receipt, so an estimate from this sample is never ahead of the leader's clock,
/// as long as both clocks run at the same rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderTime {
    /// The leader's term.
    pub(crate) term: u64,
    /// Milliseconds since the leader's start, by its own clock.
    pub(crate) millis: u64,
    /// When the append was received, by the clock here.
    pub(crate) received: Instant,
}

/// How long a clock sample is preferred to later ones with a higher latency. This is bounded
/// because clocks drift.
const CLOCK_SAMPLE_TTL: Duration = Duration::from_secs(2);

impl LeaderTime {
    /// A lower bound for the leader's clock at `deadline`.
    pub(crate) fn leader_millis_at(&self, deadline: Instant) -> u64 {
        self.millis
            .saturating_add(millis(deadline.saturating_duration_since(self.received)))
    }

    /// A sample is better if its term is later, its latency is lower, or the known one has expired.
    fn is_better_than(&self, known: &LeaderTime) -> bool {
        let is_better = self.millis >= known.leader_millis_at(self.received)
            || self.received >= known.received + CLOCK_SAMPLE_TTL;
        self.term > known.term || (self.term == known.term && is_better)
    }
}

impl LeaderContact {
    /// Records an append that openraft has accepted. The caller holds the lock on appends.
    pub(crate) fn record_contact(&self, leader: Vote, now: Instant) {
        let mut known = self.known.lock();
        known.last_contact = known.last_contact.max(Some(now));
        known.followed = Some(leader);
    }

    /// Records a keep-alive, if it is from the leader that this replica follows.
    pub(crate) fn try_record_keep_alive(&self, leader: Vote, now: Instant) -> bool {
        let mut known = self.known.lock();

        // This replica may have voted for another since, so it can promise this leader nothing.
        if known.followed != Some(leader) {
            return false;
        }

        known.last_contact = known.last_contact.max(Some(now));
        true
    }

    /// Stops acknowledging keep-alives, so that this replica may vote or campaign. Returns `false`
    /// instead if it has acknowledged its leader within `lease_time`. The caller holds the lock on
    /// appends until openraft has its request.
    pub(crate) fn try_stop_following(&self, lease_time: Duration) -> bool {
        let mut known = self.known.lock();
        if known.followed.is_some()
            && known
                .last_contact
                .is_some_and(|at| at.elapsed() < lease_time)
        {
            return false;
        }

        known.followed = None;
        true
    }

    pub(crate) fn follows(&self, candidate: Vote) -> bool {
        self.known
            .lock()
            .followed
            .is_some_and(|leader| leader.leader_id == candidate.leader_id)
    }

    pub(crate) fn last_contact(&self) -> Option<Instant> {
        self.known.lock().last_contact
    }

    /// Records a sample of the leader's clock, unless a better one is known.
    pub(crate) fn set_leader_time(&self, leader_time: LeaderTime) {
        let mut known = self.known.lock();
        if known
            .leader_time
            .is_none_or(|known| leader_time.is_better_than(&known))
        {
            known.leader_time = Some(leader_time);
        }
    }

    pub(crate) fn leader_time(&self) -> Option<LeaderTime> {
        self.known.lock().leader_time
    }

    /// The process clock, in milliseconds. Every append response includes it, and the leader echoes
    /// the newest reading. Otherwise a follower could not bound how long an append was in flight.
    pub(crate) fn clock(&self, now: Instant) -> u64 {
        let (first, began) = self.clock;
        first + millis(now.saturating_duration_since(began))
    }

    /// Converts a reading of the process clock to an instant; `None` if this process cannot have
    /// produced it.
    fn clock_to_instant(&self, clock: u64) -> Option<Instant> {
        let (first, began) = self.clock;
        let time = began.checked_add(Duration::from_millis(clock.checked_sub(first)?))?;
        if time > Instant::now() {
            return None;
        }
        Some(time)
    }

    /// Records that the leader had applied `index`, and so every acknowledged write, after the
    /// process clock read `answered`. `applied` is the last index applied locally.
    pub(crate) fn set_leader_applied(&self, index: u64, answered: u64, applied: Option<u64>) {
        if let Some(since) = self.clock_to_instant(answered) {
            self.known.lock().set_leader_applied(index, since, applied);
        }
    }

    /// The staleness bound of a local read: every write acknowledged earlier than this is applied.
    /// `None` if nothing is known since startup.
    pub(crate) fn staleness(&self, applied: Option<u64>, now: Instant) -> Option<Duration> {
        let mut known = self.known.lock();
        known.set_applied(applied);
        known
            .fresh_as_of
            .map(|since| now.saturating_duration_since(since))
    }
}

impl ContactState {
    fn set_leader_applied(&mut self, index: u64, since: Instant, applied: Option<u64>) {
        self.set_applied(applied);
        if Some(index) <= applied {
            // A delayed append must not move this back.
            self.fresh_as_of = self.fresh_as_of.max(Some(since));
        } else if self.awaited_entry.is_none() {
            self.awaited_entry = Some((index, since));
        }
    }

    fn set_applied(&mut self, applied: Option<u64>) {
        if let Some((index, named)) = self.awaited_entry
            && applied >= Some(index)
        {
            self.fresh_as_of = self.fresh_as_of.max(Some(named));
            self.awaited_entry = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_latency_clock_sample_is_preferred_until_it_expires() {
        let contact = LeaderContact::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let received = |term, millis, received| {
            contact.set_leader_time(LeaderTime {
                term,
                millis,
                received: at(received),
            });
            contact
                .leader_time()
                .expect("a time was received")
                .leader_millis_at(at(10_000))
        };
        assert_eq!(received(2, 500, 1_000), 9_500);
        assert_eq!(
            received(2, 600, 2_000),
            9_500,
            "the second was longer on its way"
        );
        assert_eq!(received(2, 1_700, 2_100), 9_600);
        assert_eq!(
            received(1, 9_000, 2_200),
            9_600,
            "a former leader does not count"
        );
        assert_eq!(received(2, 1_800, 4_100), 7_700, "the preferred one is old");
        assert_eq!(received(3, 10, 4_200), 5_810);
    }

    #[test]
    fn staleness_counts_from_the_last_time_that_nothing_was_missing() {
        let mut known = ContactState::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        known.set_leader_applied(5, at(1), Some(5));
        assert_eq!(known.fresh_as_of, Some(at(1)));
        known.set_leader_applied(8, at(4), Some(5));
        known.set_leader_applied(9, at(5), Some(6));
        known.set_applied(Some(7));
        assert_eq!(known.fresh_as_of, Some(at(1)), "8 is not applied");
        known.set_applied(Some(8));
        assert_eq!(known.fresh_as_of, Some(at(4)), "8 was the last one at 4");
        known.set_leader_applied(8, at(2), Some(8));
        assert_eq!(
            known.fresh_as_of,
            Some(at(4)),
            "an append of 2 arrives late"
        );
    }

    #[test]
    fn an_append_counts_from_before_it_was_sent() {
        let contact = LeaderContact::default();
        assert_eq!(contact.staleness(None, Instant::now()), None);
        let clock = contact.clock(Instant::now());
        let answered = Instant::now();
        contact.set_leader_applied(5, clock, Some(5));
        let later = answered + Duration::from_secs(7);
        assert!(
            contact.staleness(Some(5), later) >= Some(Duration::from_secs(7)),
            "the append was 7 s on its way"
        );
        let of_former_process = clock.wrapping_add(1 << 40);
        contact.set_leader_applied(5, of_former_process, Some(5));
        contact.set_leader_applied(5, 1, Some(5));
        assert!(contact.staleness(Some(5), later) >= Some(Duration::from_secs(7)));
    }
}
