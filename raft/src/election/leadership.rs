//! Tracks whether this replica is the leader, and in which term.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_statemachine::rules::FLOOR;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::standing::Standing;
use crate::storage::applied::Applied;
use crate::time::leader_lease::LeaderLease;
use crate::types::{Raft, Vote};

/// How many times longer a new leader may wait for its first lease.
const FIRST_LEASE_FACTOR: u32 = 5;

/// Tracks whether this replica is the leader.
///
/// It leads a term once it has applied an entry of that term, so that its ledger has everything
/// committed before. It leads only while it holds the lease, whatever openraft reports. It resumes
/// in the same term if it regains the lease before another replica is elected.
///
/// A leader *serves* once its ledger has reached [`FLOOR`]. Until then it only replicates its log
/// and changes the members.
pub(crate) struct Leadership {
    raft: Raft,
    standing: watch::Receiver<Standing>,
    lease: Arc<LeaderLease>,
    /// How long a renewed lease lasts: the minimum election timeout.
    lease_time: Duration,
    /// How long a leader without a quorum may keep reaching followers before it pauses its
    /// heartbeats.
    step_down_timeout: Duration,
    /// Publishes the term in which this replica leads.
    term: watch::Sender<Option<u64>>,
    /// Publishes the term in which it serves.
    serving_term: watch::Sender<Option<u64>>,
    applied: watch::Receiver<Applied>,
    /// Why it cannot raise the cluster version to [`FLOOR`].
    floor_obstacle: Mutex<Option<String>>,
    transferring: AtomicBool,
}

impl Leadership {
    pub(crate) fn new(
        raft: Raft,
        standing: watch::Receiver<Standing>,
        lease: Arc<LeaderLease>,
        (lease_time, step_down_timeout): (Duration, Duration),
        [term, serving_term]: [watch::Sender<Option<u64>>; 2],
        applied: watch::Receiver<Applied>,
    ) -> Leadership {
        Leadership {
            raft,
            standing,
            lease,
            lease_time,
            step_down_timeout,
            term,
            serving_term,
            applied,
            floor_obstacle: Mutex::default(),
            transferring: AtomicBool::new(false),
        }
    }

    /// The term in which this replica leads. Unlike [`Leadership::subscribe`], this ends with the
    /// lease even before [`Leadership::track_term`] has noticed.
    pub(crate) fn term(&self) -> Option<u64> {
        let term = (*self.term.borrow())?;

        // From the end of the lease on, another replica may have been elected.
        let lease_end = self.lease_end(term)?;
        if Instant::now() >= lease_end {
            return None;
        }
        Some(term)
    }

    /// Watches the term in which this replica leads.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<u64>> {
        self.term.subscribe()
    }

    /// The term in which this replica serves at this moment.
    pub(crate) fn serving_term(&self) -> Option<u64> {
        if self.is_below_floor() {
            None
        } else {
            self.term()
        }
    }

    /// Watches the term in which this replica serves.
    pub(crate) fn subscribe_to_serving(&self) -> watch::Receiver<Option<u64>> {
        self.serving_term.subscribe()
    }

    fn is_below_floor(&self) -> bool {
        self.applied.borrow().rules < FLOOR
    }

    /// Why this replica would not serve if it led.
    pub(crate) fn check_floor(&self) -> Result<(), String> {
        if !self.is_below_floor() {
            return Ok(());
        }

        let obstacle = self.floor_obstacle.lock().clone();
        Err(obstacle
            .unwrap_or_else(|| format!("the leader is raising the cluster version to {FLOOR}")))
    }

    /// Whether this replica has found that it cannot raise the cluster version yet.
    pub(crate) fn has_floor_obstacle(&self) -> bool {
        self.floor_obstacle.lock().is_some()
    }

    /// Returns whether it has changed.
    pub(crate) fn set_floor_obstacle(&self, obstacle: Option<String>) -> bool {
        let mut current = self.floor_obstacle.lock();
        let has_changed = *current != obstacle;
        *current = obstacle;
        has_changed
    }

    /// The time before which no other replica can be elected, if this one was elected in `term`.
    pub(crate) fn lease_end(&self, term: u64) -> Option<Instant> {
        Some(self.lease_renewed_at(term)? + self.lease_time)
    }

    /// When the lease for a term was last renewed; see [`LeaderLease::renewed_at`].
    pub(crate) fn lease_renewed_at(&self, term: u64) -> Option<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        self.lease
            .renewed_at(metrics.id, term, membership, Instant::now())
    }

    /// Ends the lease for this term and all earlier ones; see [`LeaderLease::give_up`].
    pub(crate) fn give_up_lease(&self, term: u64) {
        self.lease.give_up(term);
    }

    /// The vote by which this replica is elected, unless it has resigned. It may lack the lease.
    pub(crate) fn find_own_vote(&self) -> Option<Vote> {
        let vote = self.standing.borrow().find_winning_vote()?;
        if self.lease.is_given_up(vote.leader_id.term) {
            return None;
        }
        Some(vote)
    }

    pub(crate) fn subscribe_to_standing(&self) -> watch::Receiver<Standing> {
        self.standing.clone()
    }

    /// Waits until [`Leadership::find_own_vote`] finds one. Returns `None` if openraft stops first.
    pub(crate) async fn wait_for_own_vote(&self) -> Option<Vote> {
        let mut standing = self.subscribe_to_standing();
        loop {
            if let Some(vote) = self.find_own_vote() {
                return Some(vote);
            }
            standing.changed().await.ok()?;
        }
    }

    /// Steps down in this term and pauses appends, so that the voters' leader leases expire.
    ///
    /// The lease is not restored if the transfer fails, because the successor may still receive the
    /// `Elect` request.
    pub(crate) fn resign(&self, term: u64) {
        self.give_up_lease(term);
        self.lease
            .pause_appends(term, Instant::now() + self.step_down_timeout * 2);
        self.set_term(None, false);
    }

    /// A leader accepts neither proposals nor reads during a transfer.
    pub(crate) fn is_transferring(&self) -> bool {
        self.transferring.load(Ordering::Acquire)
    }

    /// Returns `None` if a transfer is already in progress.
    pub(crate) fn begin_transfer(&self) -> Option<LeadershipTransferGuard<'_>> {
        if self.transferring.swap(true, Ordering::AcqRel) {
            return None;
        }
        Some(LeadershipTransferGuard(self))
    }

    /// Keeps [`Leadership::term`] up to date until openraft stops. This wakes when the leader
    /// changes and when the lease may have expired, but not at every entry.
    pub(crate) async fn track_term(self: Arc<Self>, heartbeat: Duration) {
        let mut applied = self.applied.clone();
        let mut standing = self.subscribe_to_standing();
        // The start of the period in which this replica is elected, has no lease, and still reaches
        // some follower.
        let mut blocking_since: Option<Instant> = None;
        loop {
            let elected = standing.borrow_and_update().find_winning_vote();
            let elected = elected.map(|vote| (vote.leader_id.term, vote.leader_id.node_id));

            // Only after an entry of its own term does the ledger have everything that was
            // committed before.
            let applied_of = applied
                .borrow_and_update()
                .log_id
                .map(|id| (id.leader_id.term, id.leader_id.node_id));
            let term = match elected {
                Some((term, _)) if applied_of == elected => Some(term),
                _ => None,
            };

            // openraft never deposes an isolated leader, so the lease decides.
            let lease_end = term.and_then(|term| self.lease_end(term));
            let has_lease = lease_end.is_some_and(|end| Instant::now() < end);
            let leads = if has_lease { term } else { None };

            let now = Instant::now();
            let is_blocking_election =
                elected.is_some_and(|(term, _)| self.is_blocking_election(term, now));
            let since = *blocking_since.get_or_insert(now);
            if !is_blocking_election {
                blocking_since = None;
            } else if let Some((term, _)) = elected
                && now >= since + self.choose_step_down_timeout(term)
            {
                tracing::warn!(
                    will_retry = true,
                    "the leader has no quorum; pausing heartbeats so that another replica can be elected"
                );
                self.lease
                    .pause_appends(term, now + self.step_down_timeout * 2);
                blocking_since = None;
            }

            // The lease may be renewed until it ends. After that, an acknowledgement may restore it
            // at any time.
            let next_check = match leads {
                Some(_) => lease_end,
                None if elected.is_some() => Some(now + heartbeat),
                None => None,
            };
            let is_below_floor = self.is_below_floor();
            self.set_term(leads, term.is_some());

            let waits_for_entry = elected.is_some() && (term.is_none() || is_below_floor);
            let changed = tokio::select! {
                changed = standing.changed() => changed,
                Ok(()) = applied.changed(), if waits_for_entry => Ok(()),
                () = sleep_until(next_check) => Ok(()),
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// A follower acknowledges keep-alives only after an append, for which it may need two syncs.
    fn choose_step_down_timeout(&self, term: u64) -> Duration {
        if self.lease_end(term).is_none() && !self.lease.is_given_up(term) {
            self.step_down_timeout * FIRST_LEASE_FACTOR
        } else {
            self.step_down_timeout
        }
    }

    /// Whether this replica has no lease for its term, but still reaches a follower, which then
    /// votes for no other.
    fn is_blocking_election(&self, term: u64, now: Instant) -> bool {
        let has_lease = self.lease_end(term).is_some_and(|end| now < end);
        !has_lease
            && now
                .checked_sub(self.lease_time)
                .is_some_and(|since| self.lease.has_ack_since(term, since))
    }

    fn set_term(&self, leads: Option<u64>, is_elected: bool) {
        let serves = if self.is_below_floor() { None } else { leads };
        self.serving_term
            .send_if_modified(|term| std::mem::replace(term, serves) != serves);

        let changed = self
            .term
            .send_if_modified(|term| std::mem::replace(term, leads) != leads);
        match leads {
            Some(term) if changed => tracing::info!(term, "became the leader"),
            None if changed && is_elected => {
                tracing::warn!(
                    "lost leadership: no response from a quorum within the minimum election timeout"
                );
            }
            None if changed => tracing::info!("lost leadership"),
            _ => {}
        }
    }
}

async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}

/// A leadership transfer in progress. It ends when this is dropped, even if the caller is
/// cancelled.
pub(crate) struct LeadershipTransferGuard<'a>(&'a Leadership);

impl Drop for LeadershipTransferGuard<'_> {
    fn drop(&mut self) {
        self.0.transferring.store(false, Ordering::Release);
    }
}
