//! Adds, promotes, moves, replaces and removes members, as leader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::rules::FLOOR;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use tokio::sync::{MutexGuard, watch};

use super::change::{deadline_error, refused_error};
use super::poller::MemberPoller;
use super::transfer::LeadershipTransfer;
use crate::error::{MemberError, SET_ASIDE_COMMAND};
use crate::network::members::{Members, matched_index};
use crate::network::{JoinClient, wire};
use crate::storage::applied::Applied;
use crate::types::{Member, NodeId, Raft, TypeConfig};

/// The interval at which a change checks whether the previous one is committed.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before the one retry to an unreachable replica.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// How long a member may take to respond, and to replicate the entries that the log had when it was
/// polled.
const MEMBER_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// Changes the membership, on the leader. Every change is idempotent, and first completes any
/// half-finished one.
pub(crate) struct MemberChanger {
    pub(crate) node: NodeId,
    /// This replica's advertised `host:port`.
    pub(crate) address: String,
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) join_client: JoinClient,
    pub(crate) poller: MemberPoller,
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) transfer: LeadershipTransfer,
    /// Held while the members are changed, and while the cluster version is raised to one that a
    /// new member may not support.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
    /// The last successor that this replica has chosen by itself for each member name.
    pub(crate) chosen_successors: parking_lot::Mutex<BTreeMap<String, NodeId>>,
}

/// The result of a membership change that did not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeOutcome {
    Done,
    /// This replica is the one to remove, so it transferred leadership. The new leader has to make
    /// the change.
    ByNextLeader,
}

/// A member's replication state, which decides whether it would count towards a quorum now.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SyncState {
    /// It responds, and has every entry that the log had when it was polled.
    UpToDate,
    /// It responds, but lacks entries.
    Behind {
        has: u64,
        of: u64,
    },
    Unreachable,
}

impl SyncState {
    fn describe(self, name: &str) -> String {
        match self {
            SyncState::UpToDate => format!("{name} is up to date"),
            SyncState::Behind { has, of } => {
                format!("{name} has replicated {has} of {of} log entries")
            }
            SyncState::Unreachable => format!("{name} is unreachable"),
        }
    }
}

/// The lock on membership changes. There is one change at a time, and it begins with one committed
/// set of voters.
type ChangeGuard<'a> = MutexGuard<'a, ()>;

impl MemberChanger {
    /// Adds the empty replica at this address as a learner. It catches up afterwards.
    pub(crate) async fn add_learner(
        &self,
        name: &str,
        address: &str,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        let turn = self.lock_membership(deadline).await?;
        if let Some((node, ..)) = self.members.find_by_name(name).first() {
            let there = self.identify_with_retry(address, deadline).await?.node;
            if there == *node {
                return Ok(());
            }
            return refused_error(format!(
                "a member named {name} already exists: if its data is lost, run `holdfast member replace {name} \
                 --address {address}`"
            ));
        }
        self.join_as_learner(&turn, name, address, deadline)
            .await
            .map(drop)
    }

    /// Promotes a learner to a voter, if it has caught up.
    pub(crate) async fn promote(&self, name: &str, deadline: Instant) -> Result<(), MemberError> {
        let turn = self.lock_membership(deadline).await?;
        let (node, voter) = self.members.find_unique_by_name(name)?;
        let Some(member) = self.members.get(node).filter(|_| !voter) else {
            return Ok(());
        };
        let Some(answer) = self
            .poller
            .poll_member(node, &member, member_timeout(deadline))
            .await
        else {
            return refused_error(SyncState::Unreachable.describe(name));
        };
        self.check_build(name, answer.build)?;
        match self.sync_state(node, deadline).await {
            SyncState::UpToDate => {}
            other => {
                return refused_error(format!(
                    "{}: promote it when it has caught up",
                    other.describe(name)
                ));
            }
        }
        let mut voters = self.members.voters();
        voters.insert(node);
        self.check_quorum(&voters, deadline).await?;
        self.commit_change(&turn, ChangeMembers::AddVoterIds([node].into()), deadline)
            .await
    }

    /// Removes a member from the cluster. If that is this replica, it only transfers its
    /// leadership.
    pub(crate) async fn remove(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<ChangeOutcome, MemberError> {
        let turn = self.lock_membership(deadline).await?;
        let (node, voter) = self.members.find_unique_by_name(name)?;
        if !voter {
            return self
                .commit_change(&turn, ChangeMembers::RemoveNodes([node].into()), deadline)
                .await
                .map(|()| ChangeOutcome::Done);
        }
        let mut voters = self.members.voters();
        voters.remove(&node);
        if voters.is_empty() {
            return refused_error(format!("{name} is the only voter"));
        }
        self.check_quorum(&voters, deadline).await?;
        if node == self.node {
            self.transfer.run(None, deadline).await?;
            return Ok(ChangeOutcome::ByNextLeader);
        }
        self.commit_change(&turn, ChangeMembers::RemoveVoters([node].into()), deadline)
            .await
            .map(|()| ChangeOutcome::Done)
    }

    /// Changes the address of a member, which listens there already.
    ///
    /// openraft warns that a wrong address can split the cluster
    /// (`ChangeMembers::SetNodes`). Here it cannot, because each message names the replica that it
    /// is meant for.
    pub(crate) async fn update_address(
        &self,
        name: &str,
        address: &str,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        let turn = self.lock_membership(deadline).await?;
        let (node, _) = self.members.find_unique_by_name(name)?;
        let there = self.identify_with_retry(address, deadline).await?;
        if there.node != node {
            let other = &there.name;
            let found = there.node;
            return refused_error(format!(
                "the replica at {address} is {other} with ID {found:016x}, but member {name} has ID {node:016x}"
            ));
        }
        let member = Member {
            name: name.to_owned(),
            address: address.to_owned(),
        };
        if self.members.get(node).as_ref() == Some(&member) {
            return Ok(());
        }
        self.commit_change(
            &turn,
            ChangeMembers::SetNodes([(node, member)].into()),
            deadline,
        )
        .await
    }

    /// Replaces a member whose data is lost with an empty replica. The new one joins as a learner
    /// and catches up. Then one joint consensus change swaps the two as voters.
    pub(crate) async fn replace(
        &self,
        name: &str,
        address: Option<&str>,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        let turn = self.lock_membership(deadline).await?;
        let former = self.members.find_by_name(name);
        let Some((_, lost, _)) = former.iter().max_by_key(|(_, _, voter)| *voter) else {
            return Err(MemberError::Unknown {
                name: name.to_owned(),
            });
        };
        let address = address.unwrap_or(&lost.address).to_owned();
        let node = self
            .join_as_learner(&turn, name, &address, deadline)
            .await?;

        // Catching up may take long, so other changes are allowed meanwhile.
        drop(turn);
        self.wait_until_caught_up(node, name, deadline).await?;

        let turn = self.lock_membership(deadline).await?;
        let former = self.members.find_by_name(name);
        let others: BTreeSet<NodeId> = former
            .iter()
            .map(|(other, ..)| *other)
            .filter(|other| *other != node)
            .collect();
        if others.is_empty() {
            // A script that repeats `member replace` until it succeeds must end, also if
            // self-repair was faster.
            let was_repaired = self.chosen_successors.lock().get(name) == Some(&node);
            return if was_repaired {
                Ok(())
            } else {
                Err(MemberError::NothingToReplace {
                    name: name.to_owned(),
                })
            };
        }

        let voters = self.members.voters();
        if !voters.is_disjoint(&others) {
            let voters: BTreeSet<NodeId> =
                voters.difference(&others).copied().chain([node]).collect();
            self.check_quorum(&voters, deadline).await?;
            self.commit_change(&turn, ChangeMembers::ReplaceAllVoters(voters), deadline)
                .await?;
        }

        let left: BTreeSet<NodeId> = others
            .into_iter()
            .filter(|node| self.members.get(*node).is_some())
            .collect();
        if left.is_empty() {
            return Ok(());
        }
        self.commit_change(&turn, ChangeMembers::RemoveNodes(left), deadline)
            .await
    }

    /// Makes the empty replica at an address a learner. If it is a member already, nothing is done.
    ///
    /// The cluster version is not raised while the lock is held, so the replica becomes a member
    /// before a version that its build may not support takes effect.
    async fn join_as_learner(
        &self,
        turn: &ChangeGuard<'_>,
        name: &str,
        address: &str,
        deadline: Instant,
    ) -> Result<NodeId, MemberError> {
        let answer = self.identify_with_retry(address, deadline).await?;
        if answer.name != name {
            return refused_error(format!("the replica at {address} is named {}", answer.name));
        }
        self.check_build(name, answer.build.clone())?;

        let node = answer.node;
        if self.members.get(node).is_some() {
            return Ok(node);
        }
        if !answer.empty && !self.was_never_added(&answer) {
            return refused_error(format!(
                "the replica at {address} has data from Raft cluster {:016x}: check the address; only if that \
                 cluster no longer needs the replica, stop it, run {SET_ASIDE_COMMAND}, and start it again",
                answer.cluster
            ));
        }

        if answer.empty {
            self.join_client
                .request_join(
                    self.join_client.peers.route_to(node),
                    address,
                    &BTreeMap::new(),
                    member_timeout(deadline),
                )
                .await
                .or_else(|error| deadline_error(error.to_string()))?;
        }

        let member = Member {
            name: name.to_owned(),
            address: address.to_owned(),
        };
        self.commit_change(
            turn,
            ChangeMembers::AddNodes([(node, member)].into()),
            deadline,
        )
        .await?;
        Ok(node)
    }

    /// Whether a replica got entries of this cluster from a leader that failed before it had
    /// committed the addition.
    pub(super) fn was_never_added(&self, answer: &pb::IdentifyResponse) -> bool {
        let is_ours = self
            .join_client
            .peers
            .cluster()
            .is_some_and(|cluster| cluster.0 == answer.cluster);
        let membership = wire::decode_membership(&answer.membership).unwrap_or_default();
        is_ours && membership.membership().get_node(&answer.node).is_none()
    }

    /// Refuses a build that does not support the current cluster version, or the floor.
    fn check_build(&self, name: &str, build: Option<pb::Build>) -> Result<(), MemberError> {
        let in_force = self.applied.borrow().rules.max(FLOOR);
        let known = wire::decode_build(build).map_or(0, |build| build.rules);
        if known >= in_force {
            return Ok(());
        }
        Err(MemberError::Rules {
            name: name.to_owned(),
            known,
            in_force,
        })
    }

    /// Rejects a voter set in which fewer than a quorum are up to date. The cluster would become
    /// unavailable with it.
    async fn check_quorum(
        &self,
        voters: &BTreeSet<NodeId>,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        let quorum = voters.len() / 2 + 1;
        let name = |node: NodeId| {
            self.members
                .get(node)
                .map_or_else(|| format!("{node:016x}"), |member| member.name)
        };
        let sync_states = voters
            .iter()
            .map(async |node| (*node, self.sync_state(*node, deadline).await));
        let mut sync_states: FuturesUnordered<_> = sync_states.collect();
        let mut current = 0;
        let mut missing = BTreeSet::new();
        while let Some((node, sync_state)) = sync_states.next().await {
            if sync_state == SyncState::UpToDate {
                current += 1;
            } else {
                missing.insert(sync_state.describe(&name(node)));
            }
            if current == quorum {
                return Ok(());
            }
        }
        let all = voters.len();
        let missing = Vec::from_iter(missing).join(", ");
        refused_error(format!(
            "the Raft cluster would lose quorum, because it would need {quorum} of {all} voters: {missing}"
        ))
    }

    /// Polls a member, and waits briefly for it to catch up.
    async fn sync_state(&self, node: NodeId, deadline: Instant) -> SyncState {
        if node == self.node {
            return SyncState::UpToDate;
        }
        let Some(member) = self.members.get(node) else {
            return SyncState::Unreachable;
        };
        if self
            .poller
            .poll_member(node, &member, member_timeout(deadline))
            .await
            .is_none()
        {
            return SyncState::Unreachable;
        }
        if self
            .wait_until_caught_up(
                node,
                &member.name,
                Instant::now() + member_timeout(deadline),
            )
            .await
            .is_ok()
        {
            return SyncState::UpToDate;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        SyncState::Behind {
            has: matched_index(&metrics, node).unwrap_or(0),
            of: metrics.last_log_index.unwrap_or(0),
        }
    }

    /// Waits until a member has every entry that the log has now. openraft would call a
    /// member up to date that lacks thousands of entries
    /// (`Raft::add_learner`, `Config::replication_lag_threshold`).
    async fn wait_until_caught_up(
        &self,
        node: NodeId,
        name: &str,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        let mut metrics = self.raft.metrics();
        let wanted = metrics.borrow_watched().last_log_index;
        let there = metrics.wait_until(|metrics| {
            metrics.current_leader != Some(metrics.id)
                || node == metrics.id
                || matched_index(metrics, node) >= wanted
        });
        match tokio::time::timeout_at(deadline.into(), there).await {
            Ok(Ok(metrics)) if metrics.current_leader == Some(metrics.id) => Ok(()),
            Ok(_) => deadline_error("this replica is no longer the leader"),
            Err(_) => deadline_error(format!("{name} is not yet up to date")),
        }
    }

    async fn identify_with_retry(
        &self,
        address: &str,
        deadline: Instant,
    ) -> Result<pb::IdentifyResponse, MemberError> {
        let until = Instant::now() + member_timeout(deadline);
        let ask = || {
            self.join_client
                .identify_within(until.saturating_duration_since(Instant::now()), address)
        };
        match ask().await {
            // The replica was often started just now. Calls fail until the connection to its
            // predecessor has closed.
            Err(_) if Instant::now() + 2 * RECONNECT_DELAY < until => {
                tokio::time::sleep(RECONNECT_DELAY).await;
                ask()
                    .await
                    .or_else(|error| refused_error(error.to_string()))
            }
            answer => answer.or_else(|error| refused_error(error.to_string())),
        }
    }

    /// Waits until no other change is in progress, and completes a half-finished one.
    ///
    /// Otherwise a retried change would find its result in the membership and report success, while
    /// the cluster still needs a quorum of its previous voters. The next loss of a replica could
    /// then stop the cluster permanently.
    async fn lock_membership(&self, deadline: Instant) -> Result<ChangeGuard<'_>, MemberError> {
        let turn = tokio::time::timeout_at(deadline.into(), self.changing.lock()).await;
        let turn = turn.or_else(|_| deadline_error("another membership change is in progress"))?;
        self.finish_joint_consensus(&turn, deadline).await?;
        Ok(turn)
    }

    /// Leaves joint consensus. A change of voters has two steps, and between them the leader may
    /// fail or the caller may be cancelled.
    async fn finish_joint_consensus(
        &self,
        turn: &ChangeGuard<'_>,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        let voter_sets =
            tokio::time::timeout_at(deadline.into(), self.wait_for_committed_voters()).await;
        let voter_sets = voter_sets
            .or_else(|_| deadline_error("an earlier membership change is not committed yet"))??;
        let [_, wanted] = voter_sets.as_slice() else {
            return Ok(());
        };
        if !wanted.contains(&self.node) {
            // A leader does not remove itself, so that it can learn from the others that it was
            // removed.
            self.transfer.run(None, deadline).await?;
            return deadline_error("leadership was transferred");
        }
        self.commit_change(
            turn,
            ChangeMembers::ReplaceAllVoters(wanted.clone()),
            deadline,
        )
        .await
    }

    /// Waits until the last change of the members in the log is committed, and returns its sets of
    /// voters.
    async fn wait_for_committed_voters(&self) -> Result<Vec<BTreeSet<NodeId>>, MemberError> {
        loop {
            let committed = self.raft.with_raft_state(|state| {
                let last = state.membership_state.effective();
                let committed = state.membership_state.committed();
                (last.log_id() == committed.log_id())
                    .then(|| last.membership().get_joint_config().clone())
            });
            match committed.await {
                Ok(Some(voter_sets)) => return Ok(voter_sets),
                Ok(None) => tokio::time::sleep(COMMIT_POLL_INTERVAL).await,
                Err(stopped) => return deadline_error(stopped.to_string()),
            }
        }
    }

    async fn commit_change(
        &self,
        _: &ChangeGuard<'_>,
        change: ChangeMembers<NodeId, Member>,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        match tokio::time::timeout_at(deadline.into(), self.raft.change_membership(change, false))
            .await
        {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => map_change_error(&error),
            Err(_) => deadline_error("the change is not committed yet"),
        }
    }

    /// Updates the leader's own address in the membership, if it was started at a new address and
    /// elected before an operator recorded that. The others could forward nothing to this replica,
    /// not even the operator's request.
    pub(crate) async fn update_own_address(&self, deadline: Instant) {
        let Some(known) = self
            .members
            .get(self.node)
            .filter(|known| known.address != self.address)
        else {
            return;
        };
        // A replica that was started without its options advertises an address at which no other
        // machine finds it.
        if is_loopback(&self.address) && !is_loopback(&known.address) {
            return;
        }
        // The recorded address may be another name for this replica.
        if self
            .join_client
            .identify(&known.address)
            .await
            .is_ok_and(|there| there.node == self.node)
        {
            return;
        }
        match self
            .update_address(&known.name, &self.address, deadline)
            .await
        {
            Ok(()) => tracing::info!(
                former = known.address,
                "updated this replica's member address"
            ),
            Err(error) => tracing::debug!(%error, "failed to update this replica's member address"),
        }
    }

    /// Completes a half-finished change of voters, unless another task holds the lock.
    pub(crate) async fn finish_abandoned_change(&self, deadline: Instant) {
        let Ok(turn) = self.changing.try_lock() else {
            return;
        };
        if self.members.voter_sets().len() > 1
            && let Err(error) = self.finish_joint_consensus(&turn, deadline).await
        {
            tracing::debug!(%error, "failed to complete a joint consensus change");
        }
    }
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address
            .parse()
            .is_ok_and(|at: SocketAddr| at.ip().is_loopback())
}

/// How long to wait for a member, so that enough time is left to commit the change.
fn member_timeout(deadline: Instant) -> Duration {
    MEMBER_TIMEOUT_MAX.min(deadline.saturating_duration_since(Instant::now()) / 2)
}

fn map_change_error<T>(
    error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
) -> Result<T, MemberError> {
    match error {
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => deadline_error("an earlier membership change is not committed yet"),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            refused_error(error.to_string())
        }
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
        ) => deadline_error("this replica is no longer the leader"),
        RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => {
            deadline_error(error.to_string())
        }
        RaftError::Fatal(error) => deadline_error(error.to_string()),
    }
}
