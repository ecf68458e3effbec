//! The members and the leader, from openraft's metrics.

use std::collections::BTreeSet;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use crate::error::MemberError;
use crate::types::{Member, NodeId, Raft, TypeConfig};

/// The members and the leader, as openraft's metrics have them.
///
/// Each function borrows the metrics once and releases them before it returns. A thread that
/// borrows them twice can wait for openraft, which waits for the first borrow to end.
#[derive(Clone)]
pub(crate) struct Members(Raft);

impl Members {
    pub(crate) fn new(raft: Raft) -> Members {
        Members(raft)
    }

    /// All members, and whether each votes.
    pub(crate) fn all(&self) -> Vec<(NodeId, Member, bool)> {
        let metrics = self.0.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let votes = |node: NodeId| membership.voter_ids().any(|voter| voter == node);
        membership
            .nodes()
            .map(|(node, member)| (*node, member.clone(), votes(*node)))
            .collect()
    }

    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        self.0
            .metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .voter_ids()
            .collect()
    }

    /// The set of voters. While the voters are being changed, these are the old set and the new
    /// one, and a decision needs a quorum of each.
    pub(crate) fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        self.0
            .metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .get_joint_config()
            .clone()
    }

    /// The voters once the change in progress is complete, if there is one.
    pub(crate) fn next_voters(&self) -> BTreeSet<NodeId> {
        self.voter_sets().pop().unwrap_or_default()
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<Member> {
        self.0
            .metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .get_node(&node)
            .cloned()
    }

    /// The members with this name, and whether each votes. There are two during a replacement.
    pub(crate) fn find_by_name(&self, name: &str) -> Vec<(NodeId, Member, bool)> {
        let mut all = self.all();
        all.retain(|(_, member, _)| member.name == name);
        all
    }

    /// The ID of the only member with this name, and whether it votes.
    pub(crate) fn find_unique_by_name(&self, name: &str) -> Result<(NodeId, bool), MemberError> {
        match self.find_by_name(name).as_slice() {
            [(node, _, voter)] => Ok((*node, *voter)),
            [] => Err(MemberError::Unknown {
                name: name.to_owned(),
            }),
            _ => {
                let why = format!(
                    "{name} is being replaced: `holdfast member replace {name}` must complete first"
                );
                Err(MemberError::Refused { why })
            }
        }
    }

    /// The leader, if it is known and is not this replica.
    pub(crate) fn remote_leader(&self) -> Option<(NodeId, Member)> {
        let metrics = self.0.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics
            .current_leader
            .filter(|leader| *leader != metrics.id)?;
        let member = metrics.membership_config.membership().get_node(&leader)?;
        Some((leader, member.clone()))
    }
}

/// The last index that a member's log is known to share with the leader's.
pub(crate) fn matched_index(metrics: &RaftMetrics<TypeConfig>, node: NodeId) -> Option<u64> {
    metrics.replication.as_ref()?.get(&node)?.map(|id| id.index)
}
