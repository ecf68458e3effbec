//! Transfers leadership to another voter.
//!
//! openraft's own transfer needs its core, which a stuck disk blocks, and skips the canvass. So the
//! leader gives up its lease, stops sending heartbeats, and asks its successor to campaign. The
//! other voters refuse to vote for the minimum election timeout after the last heartbeat. With three
//! voters, the leader and its successor are a quorum, so the successor is elected at once. A larger
//! cluster waits for that timeout.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::raft::v1 as pb;
use openraft::async_runtime::WatchReceiver;

use super::change::{deadline_error, refused_error};
use super::poller::MemberPoller;
use crate::election::Leadership;
use crate::error::MemberError;
use crate::fitness::FitnessMonitor;
use crate::network::members::{Members, matched_index};
use crate::network::{Peers, wire};
use crate::request::GroupCommit;
use crate::types::{Member, NodeId, Raft, Vote};

/// The extra time to wait after a leader lease should have expired.
const LEASE_MARGIN: Duration = Duration::from_millis(10);

/// Transfers leadership from this replica to another voter.
pub(crate) struct LeadershipTransfer {
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) group_commit: Arc<GroupCommit>,
    pub(crate) peers: Peers,
    pub(crate) poller: MemberPoller,
    pub(crate) fitness: Arc<FitnessMonitor>,
    pub(crate) election_min: Duration,
}

impl LeadershipTransfer {
    /// Transfers leadership to the voter of this name, or to the one whose log is the most
    /// advanced. If the successor fails after this replica has resigned, the cluster elects a
    /// leader as it does after a crash.
    pub(crate) async fn run(&self, to: Option<&str>, deadline: Instant) -> Result<(), MemberError> {
        let (node, member) = self.pick_successor(to, deadline).await?;
        if node == self.node {
            return Ok(());
        }
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let both = BTreeSet::from([self.node, node]);
        let are_quorum = self
            .members
            .voter_sets()
            .iter()
            .all(|voters| voters.intersection(&both).count() > voters.len() / 2);
        let Some(_transferring) = self.leadership.begin_transfer() else {
            return refused_error("a leadership transfer is already in progress");
        };
        // New proposals are rejected, and those in flight finish.
        self.group_commit.drain(deadline).await;
        // Nothing is served meanwhile, so a successor that has failed must not keep the cluster
        // waiting.
        let give_up = deadline.min(Instant::now() + self.election_min * 4);
        if !self.wait_until_caught_up(node, give_up).await {
            return deadline_error(format!("{} is not up to date", member.name));
        }
        if self.leadership.term() != Some(vote.leader_id.term) {
            return deadline_error("this replica is no longer the leader");
        }
        tracing::info!(to = member.name, "transferring leadership");
        self.hand_over(node, &member, vote, are_quorum, deadline)
            .await
    }

    /// Resigns in favour of this voter. Unlike a transfer, this needs neither openraft nor the disk.
    pub(crate) async fn resign_for(&self, node: NodeId, vote: Vote) -> Result<(), MemberError> {
        let Some(member) = self.members.get(node) else {
            return refused_error("the successor is no longer a member");
        };

        // Another transfer may be in progress, and wait for the very operation that is stuck.
        let _transferring = self.leadership.begin_transfer();
        let give_up = Instant::now() + self.election_min / 2;
        self.group_commit.drain(give_up).await;
        self.wait_until_caught_up(node, give_up).await;

        let deadline = Instant::now() + self.election_min * 2;
        self.hand_over(node, &member, vote, false, deadline).await
    }

    async fn wait_until_caught_up(&self, node: NodeId, deadline: Instant) -> bool {
        let mut metrics = self.raft.metrics();
        let caught_up = metrics.wait_until(|metrics| {
            metrics.current_leader != Some(metrics.id)
                || matched_index(metrics, node) == metrics.last_log_index
        });
        matches!(
            tokio::time::timeout_at(deadline.into(), caught_up).await,
            Ok(Ok(_))
        )
    }

    /// Gives up the lease, and asks the successor to campaign. Unless these two `are_quorum`, the
    /// other voters must be free to vote first.
    async fn hand_over(
        &self,
        node: NodeId,
        member: &Member,
        vote: Vote,
        are_quorum: bool,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        self.leadership.resign(vote.leader_id.term);

        let mut metrics = self.raft.metrics();
        let elected = async {
            if !are_quorum {
                tokio::time::sleep(self.election_min + LEASE_MARGIN).await;
            }
            let mut client = self
                .peers
                .message_client(&member.address)
                .map_err(|status| status.to_string())?;
            let request = pb::ElectRequest {
                route: Some(self.peers.route_to(node)),
                resigned: Some(wire::encode_vote(&vote)),
            };
            client
                .elect(request)
                .await
                .map_err(|status| status.message().to_owned())?;
            let over = metrics.wait_until(|metrics| {
                metrics
                    .current_leader
                    .is_some_and(|leader| leader != metrics.id)
            });
            over.await.map(drop).map_err(|error| error.to_string())
        };
        match tokio::time::timeout_at(deadline.into(), elected).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(why)) => deadline_error::<()>(why),
            Err(_) => deadline_error("no other replica was elected"),
        }
    }

    /// The first candidate that responds, can win, and is no less fit than this replica. In an idle
    /// cluster, the log of a voter that is down is as long as any.
    async fn pick_successor(
        &self,
        to: Option<&str>,
        deadline: Instant,
    ) -> Result<(NodeId, Member), MemberError> {
        let mut refusals = Vec::new();
        for node in self.rank_candidates(to)? {
            let Some(member) = self.members.get(node) else {
                continue;
            };
            let vitals = self.fitness.find_peer(node).unwrap_or_default();
            let fitness = self.fitness.assess();
            if node != self.node && !fitness.syncs_in_time(&vitals) {
                refusals.push(format!(
                    "the disk of {} is too slow for it to win an election",
                    member.name
                ));
                continue;
            }
            if let Some(problem) = fitness.find_objection_to(&vitals) {
                refusals.push(format!(
                    "{} is unfit to lead: {}",
                    member.name,
                    problem.describe(None)
                ));
                continue;
            }

            let timeout =
                (self.election_min * 2).min(deadline.saturating_duration_since(Instant::now()) / 2);
            if node == self.node
                || self
                    .poller
                    .poll_member(node, &member, timeout)
                    .await
                    .is_some()
            {
                return Ok((node, member));
            }
            refusals.push(format!("{} is unreachable", member.name));
        }
        refused_error(if refusals.is_empty() {
            "there is no other voter".to_owned()
        } else {
            refusals.join(", ")
        })
    }

    /// The voter of this name, or else all other voters with the fit and most advanced ones first.
    fn rank_candidates(&self, to: Option<&str>) -> Result<Vec<NodeId>, MemberError> {
        if let Some(name) = to {
            let (node, voter) = self.members.find_unique_by_name(name)?;
            return if voter {
                Ok(vec![node])
            } else {
                refused_error(format!("{name} is not a voter"))
            };
        }
        let mut others: Vec<_> = self
            .members
            .next_voters()
            .into_iter()
            .filter(|node| *node != self.node)
            .collect();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let fitness = self.fitness.assess();
        others.sort_by_cached_key(|node| {
            let is_fit = self
                .fitness
                .find_peer(*node)
                .is_some_and(|vitals| fitness.is_peer_fit(&vitals));
            Reverse((is_fit, matched_index(&metrics, *node)))
        });
        Ok(others)
    }
}
