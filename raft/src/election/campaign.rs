//! One attempt to be elected, which lasts as long as the disks need.
//!
//! openraft requests votes only after it has synced its own (`Engine::elect`). On slow disks the
//! other voters would time out meanwhile, and their campaigns would collide with this one. But a
//! voter repeats a vote without a sync. So a candidate first *canvasses*: it sends the request that
//! openraft is going to send, and waits until a quorum has synced its votes. Only openraft counts
//! votes for the election.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::stream::{self, BoxStream, SelectAll, StreamExt};
use openraft::raft::{VoteRequest, VoteResponse};
use tracing::debug;

use super::voter::Voter;
use crate::config::Timings;
use crate::log::LogStore;
use crate::network::members::Members;
use crate::network::{Peers, wire};
use crate::types::{LeaderId, NodeId, TypeConfig, Vote};

/// The longest canvass, in minimum election timeouts. The next one asks for the same ballot, so a
/// later sync is not wasted.
const CANVASS_TIMEOUTS: u32 = 10;
/// The voters wait for a candidate this many times as long as it has waited for them. It needs two
/// syncs for their one.
const WAIT_FACTOR: u32 = 4;

/// Why a replica may campaign.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mandate {
    /// A quorum has granted its pre-vote, and no leader has made contact after this time.
    Silence(Option<Instant>),
    /// This leader has given up its lease, and has chosen it.
    Handover(LeaderId),
}

pub(super) struct Campaign<'a> {
    pub(super) node: NodeId,
    pub(super) mandate: Mandate,
    pub(super) voter_sets: &'a [BTreeSet<NodeId>],
    pub(super) voter: &'a Voter,
    pub(super) log: &'a LogStore,
    pub(super) members: &'a Members,
    pub(super) peers: &'a Peers,
    pub(super) timings: &'a Timings,
}

/// Each voter's answers, for as long as this is polled. `None` is a call that has failed.
type Answers<'a> = SelectAll<BoxStream<'a, (NodeId, Option<VoteResponse<TypeConfig>>)>>;

#[derive(Debug)]
enum Canvass {
    Granted,
    Refused,
    /// A voter has this higher vote.
    Outbid(Vote),
}

impl Campaign<'_> {
    /// Returns whether this replica has asked for votes.
    pub(super) async fn run(&self) -> bool {
        let Some((previous, request)) = self.announce().await else {
            return false;
        };

        let began = Instant::now();
        let mut answers = self.keep_asking(&request);
        let canvass = self.canvass(request.vote, &mut answers);
        let canvass =
            tokio::time::timeout(self.timings.election_min * CANVASS_TIMEOUTS, canvass).await;
        let took = began.elapsed();
        debug!(ballot = %request.vote, ?canvass, ?took, "canvassed the voters");

        match canvass {
            Ok(Canvass::Granted) => {
                let voters_wait = self.timings.election_min + took * WAIT_FACTOR;
                tokio::select! {
                    () = self.run_election(previous, request.vote) => {}
                    () = remind_voters(answers, voters_wait) => {}
                }
            }
            Ok(Canvass::Outbid(higher)) => {
                // As after any refused vote, this replica adopts the term. The answer goes nowhere.
                let vote = Vote {
                    committed: false,
                    ..higher
                };
                drop(
                    self.voter
                        .handle_vote_request(VoteRequest { vote, ..request })
                        .await,
                );
            }
            Ok(Canvass::Refused) | Err(_) => {}
        }
        *self.voter.own_request.lock() = None;
        true
    }

    /// Returns this replica's present vote, and the request of its next election.
    async fn announce(&self) -> Option<(Vote, VoteRequest<TypeConfig>)> {
        let _appending = self.voter.appending.write().await;
        let previous = self.voter.read_synced_vote().await?;
        if !self.try_leave_leader(previous) {
            return None;
        }

        let ballot = Vote::new(previous.leader_id.term + 1, self.node);
        let request = VoteRequest::new(ballot, self.log.last_log_id());
        *self.voter.own_request.lock() = Some(request.clone());
        Some((previous, request))
    }

    /// Stops following the leader, if the mandate still holds. The caller holds the lock on appends.
    fn try_leave_leader(&self, vote: Vote) -> bool {
        let mandate = self.mandate;

        // An earlier election may have been won just now.
        if vote.committed && vote.leader_id.node_id == self.node {
            debug!(%vote, ?mandate, "not campaigning: this replica has been elected");
            return false;
        }

        let lease_time = match mandate {
            Mandate::Silence(_) => {
                // The pre-vote says nothing about a leader that has made contact since.
                if self.is_silence_broken() {
                    debug!(%vote, "not campaigning: a leader has made contact");
                    return false;
                }
                // The winner's first append may be on its way.
                if self.voter.has_just_voted() {
                    debug!(%vote, "not campaigning: this replica has just voted for another");
                    return false;
                }
                self.timings.election_min
            }
            Mandate::Handover(resigned) => {
                // Only the leader that has stepped down can release this replica from its lease.
                if vote.leader_id != resigned {
                    debug!(%vote, ?mandate, "not campaigning: the hand-over is from another leader");
                    return false;
                }
                Duration::ZERO
            }
        };

        // The leader's lease counts on this replica for that long after each acknowledgement.
        if !self.voter.contact.try_stop_following(lease_time) {
            debug!(%vote, ?lease_time, "not campaigning: the leader's lease may be valid");
            return false;
        }
        true
    }

    fn is_silence_broken(&self) -> bool {
        matches!(self.mandate, Mandate::Silence(since) if since != self.voter.contact.last_contact())
    }

    /// Asks each voter again half a heartbeat after its answer. One that has refused may have become
    /// free to vote, and one that repeats its vote does not campaign meanwhile.
    fn keep_asking<'a>(&'a self, request: &'a VoteRequest<TypeConfig>) -> Answers<'a> {
        let mut others: BTreeSet<NodeId> = self.voter_sets.iter().flatten().copied().collect();
        others.remove(&self.node);

        let ask_forever = |node| {
            let ask = move |round: u32| async move {
                if round > 0 {
                    tokio::time::sleep(self.timings.heartbeat / 2).await;
                }
                (node, self.request_vote(node, request).await)
            };
            stream::iter(0..).then(ask).boxed()
        };
        others.into_iter().map(ask_forever).collect()
    }

    async fn request_vote(
        &self,
        node: NodeId,
        request: &VoteRequest<TypeConfig>,
    ) -> Option<VoteResponse<TypeConfig>> {
        let mut client = self
            .peers
            .message_client(&self.members.get(node)?.address)
            .ok()?;
        let request = wire::encode_vote_request(request, self.peers.route_to(node));
        let response = client.vote(request).await.ok()?;
        wire::decode_vote_response(response.get_ref()).ok()
    }

    async fn canvass(&self, ballot: Vote, answers: &mut Answers<'_>) -> Canvass {
        let mut grants = BTreeMap::from([(self.node, true)]);
        while !is_quorum(self.voter_sets, |node| grants.get(node) == Some(&true)) {
            let may_win = is_quorum(self.voter_sets, |node| grants.get(node) != Some(&false));
            if !may_win || self.is_silence_broken() {
                return Canvass::Refused;
            }

            match answers.next().await {
                Some((_, Some(answer))) if answer.vote > ballot => {
                    return Canvass::Outbid(answer.vote);
                }
                Some((node, answer)) => {
                    grants.insert(node, answer.is_some_and(|answer| answer.vote_granted))
                }
                None => return Canvass::Refused,
            };
        }
        Canvass::Granted
    }

    /// Returns when openraft can no longer win this election, or sends appends.
    async fn run_election(&self, previous: Vote, ballot: Vote) {
        // This replica must not respond to a leader or a candidate between the last check and the
        // election.
        let appending = self.voter.appending.write().await;
        if self.voter.read_synced_vote().await != Some(previous) {
            debug!(%ballot, %previous, "not campaigning: the vote has changed during the canvass");
            return;
        }
        if !self.try_leave_leader(previous) {
            return;
        }

        // This fails only after openraft has stopped, which is reported as fatal.
        drop(self.voter.raft.trigger().elect(false).await);
        drop(appending);

        // The requests are sent after the sync of its own vote. A vote that has won is higher, too.
        self.voter.read_synced_vote().await;
        let mut standing = self.voter.leadership.subscribe_to_standing();
        let decided = standing.wait_for(|standing| standing.vote > ballot);
        drop(
            tokio::time::timeout(self.timings.election_min + self.timings.heartbeat, decided).await,
        );
    }
}

/// Keeps the voters from campaigning for this long. After that, the candidate's disk is much slower
/// than theirs, or stuck. This never returns.
async fn remind_voters(answers: Answers<'_>, time: Duration) {
    tokio::time::timeout(time, answers.count()).await.ok();
    std::future::pending::<()>().await;
}

/// Whether a majority of each voter set counts.
pub(super) fn is_quorum(voter_sets: &[BTreeSet<NodeId>], counts: impl Fn(&NodeId) -> bool) -> bool {
    voter_sets
        .iter()
        .all(|voters| voters.iter().filter(|node| counts(node)).count() > voters.len() / 2)
}
