//! Finds the step at which the new connections of a path stop, from samples of its counters. No
//! clock and no I/O.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use holdfast_api::v1::traffic_report::Step;

/// A step has stalled after this many consecutive misses, the first of which is older than
/// [`STALL_GRACE`].
const MISSED_MIN: u64 = 3;
pub const STALL_GRACE: Duration = Duration::from_secs(3);
/// A stall ends when a connection passes, or after this time without any.
pub const STALL_EXPIRY: Duration = Duration::from_mins(2);

/// The steps of a path, in the order in which they are reported.
const STEPS: [Step; 3] = [Step::Sent, Step::Answered, Step::DatagramAnswered];

/// A Pod, and the destination of its connection.
pub type Example = (IpAddr, SocketAddr);

/// The counters of a path, in the order of its chain. A pair is for TCP and for other protocols.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    /// The SYNs that were repeated after they were sent on. One that was dropped before has no
    /// conntrack entry, so it enters again.
    pub retransmitted: u64,
    pub entered: u64,
    pub sent: [u64; 2],
    /// The early replies.
    pub answered: [u64; 2],
}

impl Counts {
    pub fn from_counters(packets: [u64; 6]) -> Counts {
        let [
            retransmitted,
            entered,
            sent_tcp,
            sent_other,
            answered_tcp,
            answered_other,
        ] = packets;
        Counts {
            retransmitted,
            entered,
            sent: [sent_tcp, sent_other],
            answered: [answered_tcp, answered_other],
        }
    }
}

#[derive(Default)]
pub struct PathTracker {
    counters: [u64; 6],
    /// For each of [`STEPS`].
    misses: [Option<Misses>; 3],
    /// When a connection last left the Node, and when one of any protocol was last answered.
    last_sent: Option<Instant>,
    last_answered: Option<Instant>,
    /// A stall that only the previous agent has seen may last until this time.
    unknown_until: Option<Instant>,
}

/// Consecutive connections that have not passed a step.
#[derive(Clone, Copy)]
pub struct Misses {
    pub first: Instant,
    pub last: Instant,
    count: u64,
    after_grace: u64,
    pub example: Option<Example>,
}

impl Misses {
    pub fn is_sustained(&self) -> bool {
        self.after_grace >= MISSED_MIN
    }
}

impl PathTracker {
    /// A tracker that ignores these connections.
    pub fn starting_at(counters: [u64; 6]) -> PathTracker {
        PathTracker {
            counters,
            ..PathTracker::default()
        }
    }

    pub fn inherit_counters(counters: [u64; 6], now: Instant) -> PathTracker {
        let has_traffic = Counts::from_counters(counters).entered > 0;
        PathTracker {
            unknown_until: has_traffic.then_some(now + STALL_EXPIRY),
            ..PathTracker::starting_at(counters)
        }
    }

    /// Returns the growth since the last sample.
    pub fn add_sample(&mut self, counters: [u64; 6], now: Instant) -> Counts {
        // A chain that was written again counts from zero.
        let was_reset = counters
            .iter()
            .zip(self.counters)
            .any(|(now, before)| *now < before);
        let before = if was_reset { [0; 6] } else { self.counters };
        let growth =
            Counts::from_counters(std::array::from_fn(|index| counters[index] - before[index]));
        self.counters = counters;

        // An answer in another protocol, such as a resolver's, says nothing about TCP.
        let Counts {
            retransmitted,
            entered,
            sent: [sent_tcp, sent_other],
            answered: [tcp, other],
        } = growth;
        let steps = [
            (entered, sent_tcp + sent_other),
            (sent_tcp + retransmitted, tcp),
            (sent_other, tcp + other),
        ];
        for (misses, (tried, passed)) in self.misses.iter_mut().zip(steps) {
            misses.take_if(|it| passed > 0 || now > it.last + STALL_EXPIRY);
            if tried > 0 && passed == 0 {
                let misses = misses.get_or_insert(Misses {
                    first: now,
                    last: now,
                    count: 0,
                    after_grace: 0,
                    example: None,
                });
                misses.last = now;
                misses.count += tried;
                misses.after_grace += if now >= misses.first + STALL_GRACE {
                    tried
                } else {
                    0
                };
            }
        }

        self.last_sent = (sent_tcp + sent_other > 0)
            .then_some(now)
            .or(self.last_sent);
        self.last_answered = (tcp + other > 0).then_some(now).or(self.last_answered);
        self.unknown_until
            .take_if(|until| tcp + other > 0 || now > *until);
        growth
    }

    /// The first step that has stalled.
    pub fn find_stall(&mut self, now: Instant) -> Option<(Step, &mut Misses)> {
        STEPS
            .into_iter()
            .zip(&mut self.misses)
            .find_map(|(step, misses)| {
                Some((
                    step,
                    misses
                        .as_mut()
                        .filter(|it| it.count >= MISSED_MIN && now >= it.first + STALL_GRACE)?,
                ))
            })
    }

    pub fn last_sent(&self) -> Option<Instant> {
        self.last_sent
    }

    pub fn last_answered(&self) -> Option<Instant> {
        self.last_answered
    }

    pub fn is_known(&self) -> bool {
        self.unknown_until.is_none()
    }
}

#[test]
fn a_step_stalls_when_no_connection_passes_it() {
    let mut tracker = PathTracker::default();
    let start = Instant::now();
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
        let [entered, sent, answered, retransmitted] = counts;
        tracker.add_sample([retransmitted, entered, sent, 0, answered, 0], now);
        assert_eq!(
            tracker
                .find_stall(now)
                .map(|(step, it)| (step, it.is_sustained())),
            stall,
            "after {second} s"
        );
    }
}

#[test]
fn answers_of_tcp_and_of_other_protocols_count_apart() {
    let start = Instant::now();
    for (each_sample, step) in [
        ([0, 2, 1, 1, 0, 1], Some(Step::Answered)),
        ([0, 2, 1, 1, 1, 0], None),
        ([0, 1, 0, 1, 0, 0], Some(Step::DatagramAnswered)),
    ] {
        let mut tracker = PathTracker::default();
        for sample in 1..=5 {
            tracker.add_sample(
                each_sample.map(|it| it * sample),
                start + Duration::from_secs(2 * sample),
            );
        }
        assert_eq!(
            tracker
                .find_stall(start + Duration::from_secs(10))
                .map(|(step, _)| step),
            step,
            "{each_sample:?}"
        );
    }
}
