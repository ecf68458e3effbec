//! Pre-vote: a replica starts an election only if a quorum would vote for it.
//!
//! Otherwise a partitioned replica would raise its term at every election, and depose a healthy
//! leader when it reconnects. openraft's own pre-vote knows neither keep-alives nor fitness, and
//! waits for the voter's disk. So `Config::enable_elect` disables its election timer, and this
//! module triggers elections.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_api::raft::v1 as pb;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use super::campaign::{Campaign, Mandate, is_quorum};
use super::leader_contact::LeaderContact;
use super::leadership::Leadership;
use super::standing::Standing;
use super::voter::{HAS_LEADER_REASON, IS_LEADER_REASON, Voter};
use crate::config::Timings;
use crate::fitness::FitnessMonitor;
use crate::lifecycle::Lifecycle;
use crate::log::LogStore;
use crate::network::members::Members;
use crate::network::{Peers, wire};
use crate::types::{LeaderId, LogId, Member, NodeId, Raft};

/// Why a replica refuses its vote when it has just started; see [`PreVote::has_just_started`].
pub(crate) const JUST_STARTED_REASON: &str =
    "the replica has just started, and does not vote until an earlier leader's lease has expired";

/// After this many maximum election timeouts without a leader, an unfit one is better than none.
const TIMEOUTS_FOR_FITTER: u32 = 3;

/// Decides when this replica starts an election, and which candidates it would vote for.
pub(crate) struct PreVote {
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) contact: Arc<LeaderContact>,
    pub(crate) voter: Voter,
    pub(crate) log: LogStore,
    /// The last leader that has chosen this replica as its successor.
    pub(crate) handover: watch::Sender<LeaderId>,
    pub(crate) peers: Peers,
    pub(crate) fitness: Arc<FitnessMonitor>,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) timings: Timings,
    pub(crate) started: Instant,
    /// Whether this replica had voted or stored an entry before it started.
    pub(crate) has_prior_state: bool,
}

impl PreVote {
    /// Starts an election whenever no leader has been in contact for a random time between the
    /// minimum and the maximum election timeout, and a quorum grants the pre-vote.
    pub(crate) async fn run_election_timer(self: Arc<Self>) {
        let mut standing = self.leadership.subscribe_to_standing();
        let mut handover = self.handover.subscribe();
        // The start of the current period without leader contact, and its timeout.
        let mut silent_since = Instant::now();
        // The election of a bootstrap must be over before a canvass for the next term begins.
        let mut timeout = self.timings.election_min + self.timings.heartbeat;
        let mut not_before = silent_since;
        loop {
            let Standing {
                state,
                vote,
                voter_sets,
                ..
            } = standing.borrow_and_update().clone();
            let leader = vote.leader_id.node_id;

            let may_campaign = state != ServerState::Leader && state != ServerState::Shutdown;
            if !may_campaign || !voter_sets.iter().any(|voters| voters.contains(&self.node)) {
                if standing.changed().await.is_err() {
                    return;
                }
                silent_since = Instant::now();
                continue;
            }
            if self.lifecycle.is_stopping() {
                return;
            }

            let is_only_voter = voter_sets.iter().all(|voters| voters.len() == 1);
            if let Some(last_contact) = self.contact.last_contact()
                && last_contact > silent_since
            {
                silent_since = last_contact;
                timeout = self.choose_election_timeout(&voter_sets, leader);
            }

            let due = if is_only_voter {
                not_before
            } else {
                (silent_since + timeout).max(not_before)
            };
            if Instant::now() >= due {
                let campaigns = if is_only_voter {
                    self.start_election().await;
                    // Another election would discard this one, so this waits for its sync.
                    self.voter.read_synced_vote().await;
                    true
                } else {
                    self.campaign_after_pre_vote(&voter_sets, silent_since.elapsed())
                        .await
                };

                // A lost election has collided with another replica's, so the next attempt waits
                // longer. Repeating a pre-vote disrupts nothing.
                let pause = if campaigns {
                    self.timings.election_min / 2
                } else {
                    self.timings.heartbeat / 2
                };
                not_before = Instant::now() + random_between(pause, pause * 2);
            }

            let until = due.max(not_before);
            tokio::select! {
                () = tokio::time::sleep_until(until.into()) => {}
                changed = standing.changed() => if changed.is_err() { return },
                Ok(()) = handover.changed() => {
                    let resigned = *handover.borrow();
                    self.campaign(Mandate::Handover(resigned), &self.members.voter_sets()).await;
                }
            }
        }
    }

    /// A random timeout in this follower's part of the election window, so that followers rarely
    /// split the vote.
    fn choose_election_timeout(&self, voter_sets: &[BTreeSet<NodeId>], leader: NodeId) -> Duration {
        // The target of a leadership transfer is asked to start an election within the minimum
        // timeout. The extra heartbeat lets it go first.
        let earliest = self.timings.election_min + self.timings.heartbeat;

        let followers = voter_sets
            .iter()
            .flatten()
            .copied()
            .filter(|voter| *voter != leader)
            .collect();
        let (least, most) =
            election_window(self.node, &followers, earliest, self.timings.election_max);
        random_between(least, most)
    }

    /// Starts an election if a quorum of each voter set grants the pre-vote, and no leader made
    /// contact meanwhile. Responses may be late, and a leader elected in between must not be
    /// deposed.
    async fn campaign_after_pre_vote(
        &self,
        voter_sets: &[BTreeSet<NodeId>],
        silence: Duration,
    ) -> bool {
        // Without the vitals, no voter can object that it is fitter.
        let mut vitals = None;
        if silence < self.timings.election_max * TIMEOUTS_FOR_FITTER {
            vitals = Some(self.fitness.assess().vitals);
        }

        let last_contact = self.contact.last_contact();
        if !self.collect_pre_votes(voter_sets, vitals).await {
            tracing::debug!(?silence, "not campaigning: no quorum grants the pre-vote");
            return false;
        }

        self.campaign(Mandate::Silence(last_contact), voter_sets)
            .await
    }

    async fn campaign(&self, mandate: Mandate, voter_sets: &[BTreeSet<NodeId>]) -> bool {
        let campaign = Campaign {
            node: self.node,
            mandate,
            voter_sets,
            voter: &self.voter,
            log: &self.log,
            members: &self.members,
            peers: &self.peers,
            timings: &self.timings,
        };
        campaign.run().await
    }

    async fn start_election(&self) {
        // This fails only after openraft has stopped, which is reported as fatal.
        drop(self.raft.trigger().elect(false).await);
    }

    async fn collect_pre_votes(
        &self,
        voter_sets: &[BTreeSet<NodeId>],
        vitals: Option<pb::Vitals>,
    ) -> bool {
        let last_log = self.raft.data_metrics().borrow_watched().last_log;
        let mut others = self.members.all();
        others.retain(|(node, ..)| {
            *node != self.node && voter_sets.iter().any(|voters| voters.contains(node))
        });

        let requests = others.iter().map(|(node, member, _)| async move {
            (
                *node,
                self.request_pre_vote(*node, member, last_log, vitals).await,
            )
        });
        let mut answers: FuturesUnordered<_> = requests.collect();

        let mut granted = BTreeSet::from([self.node]);
        while !is_quorum(voter_sets, |node| granted.contains(node)) {
            match answers.next().await {
                Some((node, true)) => drop(granted.insert(node)),
                Some((_, false)) => {}
                None => return false,
            }
        }
        true
    }

    async fn request_pre_vote(
        &self,
        node: NodeId,
        member: &Member,
        last_log: Option<LogId>,
        vitals: Option<pb::Vitals>,
    ) -> bool {
        let Ok(mut client) = self.peers.message_client(&member.address) else {
            return false;
        };
        let request = pb::WouldVoteRequest {
            route: Some(self.peers.route_to(node)),
            last_log: last_log.as_ref().map(wire::encode_log_id),
            vitals,
        };

        let answer =
            tokio::time::timeout(self.timings.election_min / 2, client.would_vote(request));
        let Ok(Ok(answer)) = answer.await else {
            return false;
        };

        let why_not = answer.into_inner().why_not;
        if !why_not.is_empty() {
            tracing::debug!(member = member.name, why_not, "pre-vote rejected");
            return false;
        }
        true
    }

    /// Why this replica would reject a candidate whose log ends with `last_log`; `None` if it would
    /// grant its vote.
    pub(crate) fn rejection_reason(
        &self,
        last_log: Option<LogId>,
        vitals: Option<pb::Vitals>,
    ) -> Option<&'static str> {
        if self.leadership.term().is_some() {
            return Some(IS_LEADER_REASON);
        }

        // The leader's lease relies on this replica to reject all candidates for the minimum
        // election timeout.
        let last_contact = self.contact.last_contact();
        if last_contact
            .is_some_and(|last_contact| Instant::now() < last_contact + self.timings.election_min)
        {
            return Some(HAS_LEADER_REASON);
        }
        if self.has_just_started() {
            return Some(JUST_STARTED_REASON);
        }

        // A candidate with an older log may lack committed entries.
        let own_log = self.raft.data_metrics().borrow_watched().last_log;
        if last_log < own_log {
            return Some("its log is more up to date");
        }

        // With a shorter log, this replica may be unable to win in the candidate's place.
        if last_log == own_log
            && let Some(vitals) = vitals
            && self.fitness.assess().find_objection_to(&vitals).is_some()
        {
            return Some("it is fitter to lead");
        }
        None
    }

    /// Whether a leader lease that this replica acknowledged before it restarted may still be
    /// valid.
    ///
    /// The time of that contact is lost, so this replica rejects every vote until the lease must have
    /// expired. A replica that transfers leadership has been elected since, so the earlier lease is
    /// over.
    pub(crate) fn has_just_started(&self) -> bool {
        self.has_prior_state
            && self.started.elapsed() < self.timings.election_max
            && !self.leadership.is_transferring()
    }
}

/// The range of a follower's election timeout. The followers divide the time between `least` and
/// `most` in the order of their IDs, and each uses the first quarter of its share. The rest is for
/// its election, so that the next one need not start another.
fn election_window(
    node: NodeId,
    followers: &BTreeSet<NodeId>,
    least: Duration,
    most: Duration,
) -> (Duration, Duration) {
    let count = |nodes: usize| u32::try_from(nodes).expect("a group is small");
    let share = most.saturating_sub(least) / count(followers.len().max(1));
    let begin = least + share * count(followers.range(..node).count());
    (begin, begin + share / 4)
}

/// Jitter, so that two replicas rarely start an election at the same moment.
fn random_between(least: Duration, most: Duration) -> Duration {
    least + most.saturating_sub(least).mul_f64(rand::random())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_windows_of_followers_do_not_overlap() {
        let ms = Duration::from_millis;
        let window = |node| election_window(node, &BTreeSet::from([3, 8]), ms(1_200), ms(1_400));
        assert_eq!(
            [3, 8].map(window),
            [(ms(1_200), ms(1_225)), (ms(1_300), ms(1_325))]
        );
    }
}
