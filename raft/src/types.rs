//! Replica and cluster IDs, and openraft's type configuration.

use std::fmt;
use std::path::PathBuf;

use bytes::Bytes;
use holdfast_statemachine::codec::{self, CodecError, Kind};
use holdfast_statemachine::{Command, Millis, Outcome, Rejection, Revision};
use serde::{Deserialize, Serialize};

use crate::state_machine::StateMachine;
use crate::telemetry::Traces;

/// A replica's id. It is random and kept in the data directory, and it is never used again after
/// that data is lost.
pub type NodeId = u64;

/// A Raft cluster's ID. It begins with the time of bootstrap or restore, so a later cluster has a
/// higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

openraft::declare_raft_types!(
    /// Holdfast's types, for openraft.
    pub TypeConfig:
        D = Proposal,
        R = Reply,
        NodeId = NodeId,
        Node = Member,
        LeaderId = LeaderId,
);

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
/// A term and a candidate. Two candidates of one term are ordered by their IDs.
pub type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>;
/// An entry of the log.
pub type Entry = openraft::Entry<LeaderId, Payload>;
/// What an entry holds.
pub type Payload = openraft::EntryPayload<Proposal, Membership>;
/// The id of an entry: its term, its leader, its index.
pub type LogId = openraft::LogId<LeaderId>;
/// The vote that a replica has given in its current term.
pub type Vote = openraft::Vote<LeaderId>;
/// The voters and the other members.
pub type Membership = openraft::Membership<NodeId, Member>;
/// A membership, with the id of the entry that holds it.
pub type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
/// The last entry in a snapshot, and the membership there.
pub type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
/// A snapshot's file and what it holds.
pub type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotFile>;

/// A member's name and address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name, unique in the Raft cluster.
    pub name: String,
    /// `host:port` where the other replicas reach it.
    pub address: String,
}

/// A snapshot's file, complete or being received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    /// The file's path.
    pub path: PathBuf,
}

/// The commands of one entry. The leader encodes them once: the same bytes go to the log and to the
/// peers, and they are decoded when the entry is applied.
#[derive(Clone, Debug)]
pub struct Proposal {
    pub(crate) bytes: Bytes,
    /// The traces of the requests in this entry. Only the proposing replica has them.
    pub(crate) traces: Traces,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes.len())
    }
}

impl From<Bytes> for Proposal {
    fn from(bytes: Bytes) -> Proposal {
        Proposal {
            bytes,
            traces: Traces::default(),
        }
    }
}

impl From<Vec<u8>> for Proposal {
    fn from(bytes: Vec<u8>) -> Proposal {
        Bytes::from(bytes).into()
    }
}

impl From<Proposal> for Vec<u8> {
    fn from(proposal: Proposal) -> Vec<u8> {
        proposal.bytes.into()
    }
}

impl Proposal {
    /// `proposed_at` is the leader's time. The commands are applied in this order.
    pub(crate) fn encode(
        proposed_at: Millis,
        commands: &[&Command],
    ) -> Result<Proposal, CodecError> {
        codec::encode(Kind::LogEntry, &(proposed_at, commands)).map(Proposal::from)
    }

    /// An entry without bytes, at which the members' rows are compared. It changes no row.
    pub(crate) fn comparison_mark() -> Proposal {
        Bytes::new().into()
    }

    pub(crate) fn is_mark(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(crate) fn decode(&self) -> Result<(Millis, Vec<Command>), CodecError> {
        codec::decode(Kind::LogEntry, &self.bytes)
    }
}

/// The result of applying an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// One for each command, in order.
    pub outcomes: Vec<Result<Outcome, Rejection>>,
    /// The ledger's revision after the entry.
    pub revision: Revision,
}
