//! A rate limit on the status writes that tenants cause: those of pools that Pods are waiting for,
//! and those of Reservations.
//!
//! These writes bypass the byte rate limit. Without a limit of their own, a user who creates
//! StatefulSets in a loop causes a large pool's status to be written ten times a second.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_statemachine::Name;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::rate_limit::RateLimit;

/// The burst of one Namespace, in seconds of the total status rate.
const BURST_SECONDS: u64 = 64;

/// A byte rate limit on the status writes that Pods are waiting for.
///
/// Each Namespace has its own limit, so it can only delay itself. A shared limit keeps many
/// Namespaces together from filling etcd.
#[derive(Debug)]
pub struct PodRateLimit {
    /// The total status rate, in bytes per second.
    rate: u64,
    all: RateLimit,
    /// Only the limits whose burst is partly used.
    namespaces: Mutex<BTreeMap<Name, RateLimit>>,
}

impl PodRateLimit {
    /// `rate` is the total status rate in bytes per second. Each Namespace gets half of it, and all
    /// together twice.
    pub fn new(rate: u64) -> PodRateLimit {
        PodRateLimit {
            rate,
            all: RateLimit::new(rate * 2, rate * BURST_SECONDS * 4),
            namespaces: Mutex::default(),
        }
    }

    /// When a status that Pods of these Namespaces wait for may be written. One Namespace with
    /// capacity is enough.
    pub fn available_at(&self, now: Instant, bytes: usize, namespaces: &BTreeSet<Name>) -> Instant {
        let known = self.namespaces.lock();
        let of = |namespace: &Name| {
            known
                .get(namespace)
                .map_or(now, |budget| budget.available_at(now, bytes as u64))
        };
        let first = namespaces.iter().map(of).min().unwrap_or(now);
        first.max(self.all.available_at(now, bytes as u64))
    }

    /// Charges a written status to the Namespaces whose Pods waited for it.
    pub fn charge(&self, now: Instant, bytes: usize, namespaces: &BTreeSet<Name>) {
        self.all.charge(now, bytes as u64);
        let mut known = self.namespaces.lock();
        known.retain(|_, budget| !budget.is_full(now));
        for namespace in namespaces {
            let new = || RateLimit::new(self.rate / 2, self.rate * BURST_SECONDS);
            known
                .entry(namespace.clone())
                .or_insert_with(new)
                .charge(now, bytes as u64);
        }
    }

    pub fn utilization(&self, now: Instant) -> f64 {
        self.all.utilization(now)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const MIB: usize = 1 << 20;

    /// Writes a status of 1 MiB for a Namespace as often as it may for so long. Returns how often.
    fn written(budget: &PodRateLimit, begin: Instant, seconds: u64, namespaces: &[&str]) -> usize {
        let end = begin + Duration::from_secs(seconds);
        let mut now = begin;
        let mut count = 0;
        let namespaces: BTreeSet<Name> = namespaces.iter().map(|name| Name::from(*name)).collect();
        loop {
            now = budget.available_at(now, MIB, &namespaces);
            if now >= end {
                return count;
            }
            budget.charge(now, MIB, &namespaces);
            count += 1;
            now += Duration::from_millis(100);
        }
    }

    #[test]
    fn a_namespace_over_its_limit_delays_only_itself() {
        let budget = PodRateLimit::new(512 << 10);
        let begin = Instant::now();
        // 32 MiB at once, and then 1 MiB every 4 s.
        let count = written(&budget, begin, 602, &["loop"]);
        assert!((170..=185).contains(&count), "{count}");
        let now = begin + Duration::from_secs(602);
        assert!(budget.available_at(now, MIB, &["loop".into()].into()) > now);
        assert_eq!(budget.available_at(now, MIB, &["other".into()].into()), now);
        assert_eq!(
            budget.available_at(now, MIB, &["loop".into(), "other".into()].into()),
            now
        );
        // Limits that have refilled are dropped.
        let later = now + Duration::from_mins(10);
        budget.charge(later, MIB, &["other".into()].into());
        assert_eq!(budget.namespaces.lock().len(), 1);
    }

    #[test]
    fn many_namespaces_together_have_a_bound_too() {
        let budget = PodRateLimit::new(512 << 10);
        let begin = Instant::now();
        // Every 6 s another Namespace starts, with its whole burst.
        let turn = |turn: u64| {
            written(
                &budget,
                begin + Duration::from_secs(6 * turn),
                6,
                &[&turn.to_string()],
            )
        };
        let count: usize = (0..100).map(turn).sum();
        assert!((700..=760).contains(&count), "{count}");
    }
}
