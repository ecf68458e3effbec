//! The leader lease: the period in which no other replica can have been elected.
//!
//! In openraft 0.9.25 an isolated leader never steps down: `RaftCore::handle_tick_election` returns at once on a
//! leader. So this replica records the *send* time of each append that a voter acknowledges. That voter votes for no
//! other replica until the minimum election timeout after that time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use crate::types::{Membership, NodeId};

/// What a leader knows of those who follow it.
#[derive(Debug, Default)]
pub(crate) struct LeaderLease {
    /// The newest append that each replica answered: its term, and when it was sent.
    newest: Mutex<BTreeMap<NodeId, (u64, Instant)>>,
    /// What the clock of each replica showed when it last answered; see `LeaderContact::clock`.
    clocks: Mutex<BTreeMap<NodeId, u64>>,
    /// The term in which this replica fell silent, and until when.
    silent: Mutex<Option<(u64, Instant)>>,
    /// The newest term whose lease this replica has given up. The first term is 1.
    given_up: AtomicU64,
}

impl LeaderLease {
    /// No answer counts for this term or an earlier one any more. This replica calls it before it helps another one to
    /// be elected, because the quorum of its lease includes itself and that other one.
    pub(crate) fn give_up(&self, term: u64) {
        self.given_up.fetch_max(term, Ordering::AcqRel);
    }

    /// Sends no appends of this term until this time.
    ///
    /// A leader without a quorum may still be heard by some replicas, which then vote for no other. If they are needed
    /// for another quorum, nobody could lead for as long as this lasts.
    pub(crate) fn fall_silent(&self, term: u64, until: Instant) {
        *self.silent.lock() = Some((term, until));
    }

    /// Whether this replica sends no appends of this term now. If it is elected again, it leads a newer term and sends.
    pub(crate) fn is_silent(&self, term: u64, now: Instant) -> bool {
        let silent = self.silent.lock();
        silent.is_some_and(|(of_term, until)| of_term == term && now < until)
    }

    /// Whether any replica has answered an append of this term that was sent since then.
    pub(crate) fn is_heard(&self, term: u64, since: Instant) -> bool {
        let newest = self.newest.lock();
        newest.values().any(|(of_term, sent)| *of_term == term && *sent >= since)
    }

    /// A replica answered an append that was sent at this time, as a follower of this term's leader.
    pub(crate) fn answered(&self, node: NodeId, term: u64, sent: Instant) {
        let mut newest = self.newest.lock();
        let known = newest.entry(node).or_insert((term, sent));
        *known = (*known).max((term, sent));
    }

    /// A replica answered, and its clock showed this.
    pub(crate) fn set_clock(&self, node: NodeId, clock: u64) {
        self.clocks.lock().insert(node, clock);
    }

    /// What the clock of a replica showed when it last answered; `None` if it never did.
    pub(crate) fn clock(&self, node: NodeId) -> Option<u64> {
        self.clocks.lock().get(&node).copied()
    }

    /// When the lease for a term was last renewed: the sending time of the newest append that a quorum has answered.
    /// This replica, `me`, counts for the quorum. While the voters are being changed, a quorum of both sets has to
    /// answer. `None` if no quorum has answered yet.
    pub(crate) fn renewed(&self, me: NodeId, term: u64, membership: &Membership, now: Instant) -> Option<Instant> {
        let newest = self.newest.lock();
        let counts = term > self.given_up.load(Ordering::Acquire);
        let answered = |voter: &NodeId| {
            let sent = newest.get(voter).filter(|(of_term, _)| counts && *of_term == term).map(|(_, sent)| *sent);
            if *voter == me { Some(now) } else { sent }
        };
        let by_quorum = |voters: &BTreeSet<NodeId>| {
            let mut times: Vec<Option<Instant>> = voters.iter().map(answered).collect();
            times.sort_unstable();
            // Counted from the newest, this is the first time that a quorum has reached.
            times.into_iter().rev().nth(voters.len() / 2).flatten()
        };
        membership.get_joint_config().iter().map(by_quorum).min().flatten()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::Member;

    fn membership(configs: &[&[NodeId]]) -> Membership {
        let configs: Vec<BTreeSet<NodeId>> = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let nodes: BTreeMap<NodeId, Member> = configs.iter().flatten().map(|node| (*node, Member::default())).collect();
        Membership::new(configs, nodes)
    }

    #[test]
    fn the_newest_append_that_a_quorum_answered_renews_the_lease() {
        let (lease, begin) = (LeaderLease::default(), Instant::now());
        let at = |seconds| begin + Duration::from_secs(seconds);
        let renewed = |configs: &[&[NodeId]], term, now| lease.renewed(1, term, &membership(configs), at(now));
        assert_eq!(renewed(&[&[1]], 7, 9), Some(at(9)), "a single voter is a quorum by itself");
        assert_eq!(renewed(&[&[1, 2, 3]], 7, 9), None);
        lease.answered(2, 7, at(3));
        assert_eq!(renewed(&[&[1, 2, 3]], 7, 9), Some(at(3)));
        lease.answered(3, 7, at(5));
        lease.answered(2, 7, at(2));
        assert_eq!(renewed(&[&[1, 2, 3]], 7, 9), Some(at(5)), "a late answer takes nothing back");
        assert_eq!(renewed(&[&[1, 2, 3, 4, 5]], 7, 9), Some(at(3)));
        assert_eq!(renewed(&[&[1, 2, 3], &[1, 4, 5]], 7, 9), None, "both sets need a quorum");
        lease.answered(4, 7, at(4));
        assert_eq!(renewed(&[&[1, 2, 3], &[1, 4, 5]], 7, 9), Some(at(4)));
        assert_eq!(renewed(&[&[1, 2, 3]], 8, 9), None, "answers in another term do not count");
        lease.give_up(7);
        lease.answered(2, 7, at(8));
        assert_eq!(renewed(&[&[1, 2, 3]], 7, 9), None, "a lease that was given up does not come back");
        lease.answered(2, 8, at(8));
        assert_eq!(renewed(&[&[1, 2, 3]], 8, 9), Some(at(8)));
    }

    #[test]
    fn a_leader_that_fell_silent_sends_again_in_its_next_term() {
        let (lease, now) = (LeaderLease::default(), Instant::now());
        lease.fall_silent(7, now + Duration::from_secs(5));
        assert!(lease.is_silent(7, now));
        assert!(!lease.is_silent(8, now));
        assert!(!lease.is_silent(7, now + Duration::from_secs(5)));
    }
}
