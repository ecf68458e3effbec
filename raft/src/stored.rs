//! The layouts of Raft's own types, on disk and between replicas. `raft/FORMATS.md` specifies them.
//!
//! openraft's types are never serialized, so that no version of it can change a stored byte.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_statemachine::codec::{self, CodecError, Kind};
use openraft::EntryPayload;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::types::{
    Entry, LeaderId, LogId, Member, Membership, NodeId, Proposal, StoredMembership, Vote,
};

/// A type that is stored in a layout of ours.
pub(crate) trait Stored: Sized {
    type Layout: Serialize + DeserializeOwned;

    fn to_layout(&self) -> Self::Layout;

    fn from_layout(layout: Self::Layout) -> Self;

    fn encode_as(&self, kind: Kind) -> Result<Vec<u8>, CodecError> {
        codec::encode(kind, &self.to_layout())
    }

    fn decode_as(kind: Kind, bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(kind, bytes).map(Self::from_layout)
    }
}

impl<T: Stored> Stored for Option<T> {
    type Layout = Option<T::Layout>;

    fn to_layout(&self) -> Self::Layout {
        self.as_ref().map(T::to_layout)
    }

    fn from_layout(layout: Self::Layout) -> Option<T> {
        layout.map(T::from_layout)
    }
}

impl<T: Stored> Stored for Vec<T> {
    type Layout = Vec<T::Layout>;

    fn to_layout(&self) -> Self::Layout {
        self.iter().map(T::to_layout).collect()
    }

    fn from_layout(layout: Self::Layout) -> Vec<T> {
        layout.into_iter().map(T::from_layout).collect()
    }
}

impl Stored for LogId {
    /// The term, its leader and the index.
    type Layout = (u64, NodeId, u64);

    fn to_layout(&self) -> Self::Layout {
        (self.leader_id.term, self.leader_id.node_id, self.index)
    }

    fn from_layout((term, node_id, index): Self::Layout) -> LogId {
        LogId::new(LeaderId { term, node_id }, index)
    }
}

impl Stored for Vote {
    /// The term, the candidate, and whether it has won.
    type Layout = (u64, NodeId, bool);

    fn to_layout(&self) -> Self::Layout {
        (self.leader_id.term, self.leader_id.node_id, self.committed)
    }

    fn from_layout((term, node_id, committed): Self::Layout) -> Vote {
        Vote {
            leader_id: LeaderId { term, node_id },
            committed,
        }
    }
}

impl Stored for Membership {
    /// The sets of voters, and all members.
    type Layout = (Vec<BTreeSet<NodeId>>, BTreeMap<NodeId, Member>);

    fn to_layout(&self) -> Self::Layout {
        let members = self.nodes().map(|(node, member)| (*node, member.clone()));
        (self.get_joint_config().clone(), members.collect())
    }

    /// A voter that is no member gets an empty name and address, at which nothing responds.
    fn from_layout((voter_sets, mut members): Self::Layout) -> Membership {
        for voter in voter_sets.iter().flatten() {
            members.entry(*voter).or_default();
        }
        Membership::new(voter_sets, members).expect("every voter is a member")
    }
}

impl Stored for StoredMembership {
    type Layout = (
        Option<<LogId as Stored>::Layout>,
        <Membership as Stored>::Layout,
    );

    fn to_layout(&self) -> Self::Layout {
        (self.log_id().to_layout(), self.membership().to_layout())
    }

    fn from_layout((log_id, membership): Self::Layout) -> StoredMembership {
        StoredMembership::new(Stored::from_layout(log_id), Stored::from_layout(membership))
    }
}

/// What an entry of a log segment holds. The order of the variants is stored.
#[derive(Serialize, Deserialize)]
pub(crate) enum PayloadLayout {
    Blank,
    Proposal(Vec<u8>),
    Membership(<Membership as Stored>::Layout),
}

impl Stored for Entry {
    type Layout = (<LogId as Stored>::Layout, PayloadLayout);

    fn to_layout(&self) -> Self::Layout {
        let payload = match &self.payload {
            EntryPayload::Blank => PayloadLayout::Blank,
            EntryPayload::Normal(proposal) => PayloadLayout::Proposal(proposal.bytes.to_vec()),
            EntryPayload::Membership(members) => PayloadLayout::Membership(members.to_layout()),
        };
        (self.log_id.to_layout(), payload)
    }

    fn from_layout((log_id, payload): Self::Layout) -> Entry {
        let payload = match payload {
            PayloadLayout::Blank => EntryPayload::Blank,
            PayloadLayout::Proposal(bytes) => EntryPayload::Normal(Proposal::from(bytes)),
            PayloadLayout::Membership(members) => {
                EntryPayload::Membership(Stored::from_layout(members))
            }
        };
        Entry {
            log_id: LogId::from_layout(log_id),
            payload,
        }
    }
}
