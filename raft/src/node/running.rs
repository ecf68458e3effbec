//! The components of a replica that run only while it is a cluster member.

use std::sync::Arc;

use crate::divergence::DivergenceDetector;
use crate::election::{Leadership, PreVote};
use crate::membership::ChangeRouter;
use crate::network::members::Members;
use crate::request::read_index::ReadIndex;
use crate::request::{GroupCommit, Proposer};
use crate::types::Raft;

pub(crate) struct Running {
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) pre_vote: Arc<PreVote>,
    pub(crate) group_commit: Arc<GroupCommit>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) reads: Arc<ReadIndex>,
    pub(crate) member_changes: ChangeRouter,
    pub(crate) comparison: Arc<DivergenceDetector>,
}
