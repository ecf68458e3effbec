//! The leader lease: the period in which no other replica can have been elected.
//!
//! openraft's own lease knows no keep-alives, so slow disks would end it. This replica therefore
//! records the *send* time of each append that a voter
//! acknowledges. That voter votes for no other replica until the minimum election timeout after
//! that time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use crate::types::{Membership, NodeId};

/// The leader's record of its followers' acknowledgements.
#[derive(Debug, Default)]
pub(crate) struct LeaderLease {
    /// The newest append that each replica acknowledged: its term, and when it was sent.
    last_acks: Mutex<BTreeMap<NodeId, (u64, Instant)>>,
    /// Each replica's process clock in its last response; see `LeaderContact::clock`.
    clocks: Mutex<BTreeMap<NodeId, u64>>,
    /// The term in which appends are paused, and the end of the pause.
    paused_until: Mutex<Option<(u64, Instant)>>,
    /// The newest term whose lease this replica has given up. The first term is 1.
    given_up: AtomicU64,
}

impl LeaderLease {
    /// Ignores all acknowledgements for this term and earlier ones. This replica calls it before it
    /// helps to elect another, because the quorum of its lease includes itself and that other
    /// replica.
    pub(crate) fn give_up(&self, term: u64) {
        self.given_up.fetch_max(term, Ordering::AcqRel);
    }

    /// Sends no appends of this term before `until`.
    ///
    /// A leader without a quorum may still reach some replicas, which then vote for no other. If
    /// another quorum needs them, no leader can be elected for as long as that lasts.
    pub(crate) fn pause_appends(&self, term: u64, until: Instant) {
        *self.paused_until.lock() = Some((term, until));
    }

    /// The pause applies to one term. If this replica is elected again, it leads a newer term and
    /// sends appends.
    pub(crate) fn are_appends_paused(&self, term: u64, now: Instant) -> bool {
        let pause = self.paused_until.lock();
        pause.is_some_and(|(of_term, until)| of_term == term && now < until)
    }

    /// Whether any replica has acknowledged an append of this term that was sent at or after
    /// `since`.
    pub(crate) fn has_ack_since(&self, term: u64, since: Instant) -> bool {
        let newest = self.last_acks.lock();
        newest
            .values()
            .any(|(of_term, sent)| *of_term == term && *sent >= since)
    }

    /// Records that a follower acknowledged an append of this term that was sent at `sent`.
    pub(crate) fn record_ack(&self, node: NodeId, term: u64, sent: Instant) {
        let mut newest = self.last_acks.lock();
        let known = newest.entry(node).or_insert((term, sent));
        *known = (*known).max((term, sent));
    }

    /// When the newest append of this term that a member has acknowledged was sent.
    pub(crate) fn find_last_ack(&self, node: NodeId, term: u64) -> Option<Instant> {
        let (of_term, sent) = *self.last_acks.lock().get(&node)?;
        if of_term != term {
            return None;
        }
        Some(sent)
    }

    pub(crate) fn is_given_up(&self, term: u64) -> bool {
        term <= self.given_up.load(Ordering::Acquire)
    }

    pub(crate) fn set_peer_clock(&self, node: NodeId, clock: u64) {
        self.clocks.lock().insert(node, clock);
    }

    /// A replica's process clock in its last response; `None` if it has never responded.
    pub(crate) fn peer_clock(&self, node: NodeId) -> Option<u64> {
        self.clocks.lock().get(&node).copied()
    }

    /// When the lease for a term was last renewed: the send time of the newest append that a quorum
    /// has acknowledged. This replica, `me`, counts towards the quorum. Joint consensus needs a
    /// quorum of both sets. `None` if no quorum has acknowledged one yet.
    pub(crate) fn renewed_at(
        &self,
        me: NodeId,
        term: u64,
        membership: &Membership,
        now: Instant,
    ) -> Option<Instant> {
        let last_acks = self.last_acks.lock();
        let is_given_up = self.is_given_up(term);

        let acked_at = |voter: &NodeId| {
            if *voter == me {
                return Some(now);
            }
            // After giving up a term, this replica may have helped to elect another, so no
            // acknowledgement counts.
            if is_given_up {
                return None;
            }
            match last_acks.get(voter) {
                Some((ack_term, sent)) if *ack_term == term => Some(*sent),
                _ => None,
            }
        };

        // `None` is the least, so a voter set without a quorum leaves no lease.
        membership
            .get_joint_config()
            .iter()
            .map(|voters| find_quorum_time(voters, acked_at))
            .min()
            .flatten()
    }
}

/// The latest time that the acknowledgements of a majority of `voters` have reached.
fn find_quorum_time(
    voters: &BTreeSet<NodeId>,
    acked_at: impl Fn(&NodeId) -> Option<Instant>,
) -> Option<Instant> {
    let mut times: Vec<Option<Instant>> = voters.iter().map(acked_at).collect();
    times.sort_unstable();

    // Counted from the newest, this is the first time that a quorum has reached.
    times.into_iter().rev().nth(voters.len() / 2).flatten()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::Member;

    fn membership(configs: &[&[NodeId]]) -> Membership {
        let configs: Vec<BTreeSet<NodeId>> = configs
            .iter()
            .map(|voters| voters.iter().copied().collect())
            .collect();
        let nodes: BTreeMap<NodeId, Member> = configs
            .iter()
            .flatten()
            .map(|node| (*node, Member::default()))
            .collect();
        Membership::new(configs, nodes).expect("every voter is a member")
    }

    #[test]
    fn the_newest_append_that_a_quorum_acknowledged_renews_the_lease() {
        let lease = LeaderLease::default();
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let renewed = |configs: &[&[NodeId]], term, now| {
            lease.renewed_at(1, term, &membership(configs), at(now))
        };
        assert_eq!(
            renewed(&[&[1]], 7, 9),
            Some(at(9)),
            "a single voter is a quorum by itself"
        );
        assert_eq!(renewed(&[&[1, 2, 3]], 7, 9), None);
        lease.record_ack(2, 7, at(3));
        assert_eq!(renewed(&[&[1, 2, 3]], 7, 9), Some(at(3)));
        lease.record_ack(3, 7, at(5));
        lease.record_ack(2, 7, at(2));
        assert_eq!(
            renewed(&[&[1, 2, 3]], 7, 9),
            Some(at(5)),
            "a late answer takes nothing back"
        );
        assert_eq!(renewed(&[&[1, 2, 3, 4, 5]], 7, 9), Some(at(3)));
        assert_eq!(
            renewed(&[&[1, 2, 3], &[1, 4, 5]], 7, 9),
            None,
            "both sets need a quorum"
        );
        lease.record_ack(4, 7, at(4));
        assert_eq!(renewed(&[&[1, 2, 3], &[1, 4, 5]], 7, 9), Some(at(4)));
        assert_eq!(
            renewed(&[&[1, 2, 3]], 8, 9),
            None,
            "answers in another term do not count"
        );
        lease.give_up(7);
        lease.record_ack(2, 7, at(8));
        assert_eq!(
            renewed(&[&[1, 2, 3]], 7, 9),
            None,
            "a lease that was given up does not come back"
        );
        lease.record_ack(2, 8, at(8));
        assert_eq!(renewed(&[&[1, 2, 3]], 8, 9), Some(at(8)));
    }

    #[test]
    fn paused_appends_resume_in_the_next_term() {
        let lease = LeaderLease::default();
        let now = Instant::now();
        lease.pause_appends(7, now + Duration::from_secs(5));
        assert!(lease.are_appends_paused(7, now));
        assert!(!lease.are_appends_paused(8, now));
        assert!(!lease.are_appends_paused(7, now + Duration::from_secs(5)));
    }
}
