//! Finds the step at which the new connections of a path stop, from samples of its counters. No clock and no I/O.

use std::time::{Duration, Instant};

use holdfast_api::v1::traffic_report::Step;

/// A step has stalled after this many consecutive misses, the first of which is older than [`STALL_GRACE`].
const MISSED_MIN: u64 = 3;
pub const STALL_GRACE: Duration = Duration::from_secs(3);
/// A stall ends when a connection passes, or after this time without any.
pub const STALL_EXPIRY: Duration = Duration::from_mins(2);

/// How many connections have entered the Node and were sent on, how many early replies have come, and how many SYNs
/// were retransmitted after they were sent on. A SYN that was dropped before has no conntrack entry, so it enters
/// again.
pub type Counts = [u64; 4];

#[derive(Default)]
pub struct PathTracker {
    counts: Counts,
    /// For `Step::Sent` and `Step::Answered`.
    misses: [Option<Misses>; 2],
    /// A stall that only the previous agent has seen may last until this time.
    unknown_until: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Misses {
    first: Instant,
    last: Instant,
    count: u64,
    after_grace: u64,
}

impl PathTracker {
    /// A tracker that ignores these connections.
    pub fn starting_at(counts: Counts) -> PathTracker {
        PathTracker { counts, ..PathTracker::default() }
    }

    pub fn inherit_counts(counts: Counts, now: Instant) -> PathTracker {
        PathTracker { unknown_until: (counts[0] > 0).then_some(now + STALL_EXPIRY), ..PathTracker::starting_at(counts) }
    }

    /// Returns the growth since the last sample.
    pub fn add_sample(&mut self, counts: Counts, now: Instant) -> Counts {
        // A chain that was written again counts from zero.
        let was_reset = counts.iter().zip(self.counts).any(|(now, before)| *now < before);
        let growth = [0, 1, 2, 3].map(|step| counts[step] - if was_reset { 0 } else { self.counts[step] });
        self.counts = counts;
        let [entered, sent, replies, retransmitted] = growth;
        for (misses, (tried, passed)) in self.misses.iter_mut().zip([(entered, sent), (sent + retransmitted, replies)])
        {
            misses.take_if(|it| passed > 0 || now > it.last + STALL_EXPIRY);
            if tried > 0 && passed == 0 {
                let misses = misses.get_or_insert(Misses { first: now, last: now, count: 0, after_grace: 0 });
                (misses.last, misses.count) = (now, misses.count + tried);
                misses.after_grace += if now >= misses.first + STALL_GRACE { tried } else { 0 };
            }
        }
        self.unknown_until.take_if(|until| replies > 0 || now > *until);
        growth
    }

    /// The first step that has stalled, and whether that is sustained.
    pub fn find_stall(&self, now: Instant) -> Option<(Step, bool)> {
        [Step::Sent, Step::Answered].into_iter().zip(self.misses).find_map(|(step, misses)| {
            let misses = misses.filter(|it| it.count >= MISSED_MIN && now >= it.first + STALL_GRACE)?;
            Some((step, misses.after_grace >= MISSED_MIN))
        })
    }

    pub fn is_known(&self) -> bool {
        self.unknown_until.is_none()
    }
}

#[test]
fn a_step_stalls_when_no_connection_passes_it() {
    let (mut tracker, start) = (PathTracker::default(), Instant::now());
    for (second, counts, stall) in [
        (0, [90, 9, 1, 0], None),
        (2, [92, 9, 1, 0], None),
        (6, [92, 9, 1, 0], None),
        (8, [93, 9, 1, 0], Some((Step::Sent, false))),
        (10, [98, 14, 1, 0], None),
        (14, [98, 14, 1, 0], Some((Step::Answered, false))),
        (16, [3, 3, 0, 0], Some((Step::Answered, true))),
        (130, [3, 3, 0, 0], Some((Step::Answered, true))),
        (140, [3, 3, 0, 0], None),
        (142, [9, 9, 0, 0], None),
        (146, [9, 9, 1, 0], None),
        (148, [10, 10, 1, 1], None),
        (152, [10, 10, 1, 2], Some((Step::Answered, false))),
    ] {
        let now = start + Duration::from_secs(second);
        tracker.add_sample(counts, now);
        assert_eq!(tracker.find_stall(now), stall, "after {second} s");
    }
}
