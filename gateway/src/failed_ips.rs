//! Moves an egress IP off a Node on which that IP itself is the fault, without letting it circle. No
//! clock and no I/O.
//!
//! Such a Node looks healthy as soon as the IP has left, and the next Node may fail in the same way.
//! So the Node is avoided for a while, and each further move of the pool waits longer.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_statemachine::Name;
use tracing::info;

use crate::damping::Damping;

/// The agent tries again within this time, which is enough after a race with another program.
const WAIT_MIN: Duration = Duration::from_secs(2);
/// How long a Node is avoided after the last sign of its failure.
const AVOIDANCE: Duration = Duration::from_mins(5);
/// A pool that has had no failure for this long has found a Node that works.
const RECOVERY: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_hours(1);

/// The reason why an IP fails, by its pool and its Node.
pub type Failures = BTreeMap<(Name, Name), String>;

#[derive(Default)]
pub struct FailedIps {
    failing_since: BTreeMap<(Name, Name), Instant>,
    /// The reason why each Node is avoided for a pool, and until when.
    avoided: BTreeMap<(Name, Name), (String, Instant)>,
    /// The next wait and the last failure of each pool that has not recovered.
    outages: BTreeMap<Name, (Duration, Instant)>,
    damping: Damping,
}

impl FailedIps {
    pub fn update(&mut self, failures: Failures, now: Instant) {
        self.failing_since
            .retain(|key, _| failures.contains_key(key));
        self.avoided.retain(|_, (_, until)| now < *until);
        self.outages.retain(|_, (_, last)| now < *last + RECOVERY);

        for (key, why) in failures {
            let (pool, node) = &key;
            let since = *self.failing_since.entry(key.clone()).or_insert(now);
            let (backoff, last) = self.outages.entry(pool.clone()).or_insert((WAIT_MIN, now));
            *last = now;

            if !self.avoided.contains_key(&key) {
                if now < since + self.damping.wait_for(pool, now).max(*backoff) {
                    continue;
                }

                info!(%node, %pool, why, "avoiding a Node on which an egress IP fails");
                self.damping.record_move(pool, now);
                *backoff = WAIT_MAX.min(*backoff * 3);
            }
            self.avoided.insert(key, (why, now + AVOIDANCE));
        }
    }

    /// Whether the passing of time alone may change a verdict.
    pub fn has_timers(&self) -> bool {
        !(self.failing_since.is_empty() && self.avoided.is_empty())
    }

    pub fn is_failing(&self, pool: &Name, node: &Name) -> bool {
        self.failing_since
            .contains_key(&(pool.clone(), node.clone()))
    }

    /// Why a pool's IPs should go to another Node, if there is one that is not avoided too.
    pub fn find_reason_to_avoid(&self, pool: &Name, node: &Name) -> Option<&String> {
        let (why, _) = self.avoided.get(&(pool.clone(), node.clone()))?;
        Some(why)
    }
}

#[test]
fn an_ip_that_fails_everywhere_moves_ever_more_rarely() {
    for count in [2, 3, 5, 50] {
        let pool = Name::from("p");
        let nodes: Vec<Name> = (0..count)
            .map(|number| format!("n{number}").into())
            .collect();
        let start = Instant::now();
        let mut failed = FailedIps::default();
        let mut host = &nodes[0];

        let mut moves = Vec::new();
        for second in 0..6 * 3_600 {
            let failures = [((pool.clone(), host.clone()), "refused".to_owned())];
            failed.update(failures.into(), start + Duration::from_secs(second));

            let is_avoided = |node: &Name| failed.find_reason_to_avoid(&pool, node).is_some();
            if is_avoided(host)
                && let Some(next) = nodes.iter().find(|node| !is_avoided(node))
            {
                host = next;
                moves.push(second);
            }
        }

        let (early, late) = moves.split_at(moves.partition_point(|second| *second < 3_600));
        assert!(early[0] == 2 && early.len() <= 9, "{count}: {moves:?}");
        assert!((4..=6).contains(&late.len()), "{count}: {moves:?}");
    }
}

#[test]
fn a_failure_that_ends_within_the_wait_moves_nothing() {
    let key = (Name::from("p"), Name::from("a"));
    let start = Instant::now();
    let mut failed = FailedIps::default();

    for second in 0..30 {
        let mut failures = Failures::new();
        if second % 3 != 2 {
            failures.insert(key.clone(), "a race".to_owned());
        }
        failed.update(failures, start + Duration::from_secs(second));
        assert_eq!(failed.find_reason_to_avoid(&key.0, &key.1), None);
    }
    assert!(!failed.has_timers());
}
