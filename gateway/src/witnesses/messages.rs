//! Converts witness sets to and from their gRPC messages.

use holdfast_api::v1;
use holdfast_statemachine::witness::{Witness, WitnessSet};

use super::bounds::{GENERATION_MAX, MEMBERS_MIN};
use crate::options::LEASE_MAX;
use crate::options::to_millis;

/// The key of a set that an agent has reported. Such a set never becomes current, so it needs none.
pub(super) const NO_KEY: [u8; 32] = [0; 32];

pub fn to_message(set: &WitnessSet) -> v1::WitnessSet {
    let to_member = |witness: &Witness| v1::witness_set::Member {
        node: witness.node.to_string(),
        node_uid: witness.node_uid.to_string(),
        machine: witness.machine.to_string(),
        boot: witness.boot.to_string(),
    };
    v1::WitnessSet {
        generation: set.generation,
        lease_ms: set.lease,
        members: set.members.iter().map(to_member).collect(),
    }
}

/// `None` for a set that no leader can have made.
pub fn from_message(set: &v1::WitnessSet) -> Option<WitnessSet> {
    let members = set.members.iter().map(from_member);
    let members: Vec<_> = members.collect::<Option<_>>()?;

    // A leader records an empty set where the agents use no witnesses.
    if !members.is_empty() && !(MEMBERS_MIN..=WitnessSet::MEMBERS_MAX).contains(&members.len()) {
        return None;
    }
    // The leader would wait for such a lease, and would have to exceed such a generation.
    if set.lease_ms > to_millis(LEASE_MAX) || set.generation > GENERATION_MAX {
        return None;
    }

    Some(WitnessSet {
        generation: set.generation,
        lease: set.lease_ms,
        key: NO_KEY,
        members,
    })
}

/// `None` for a member that the ledger would reject (R23.3).
fn from_member(member: &v1::witness_set::Member) -> Option<Witness> {
    let ids = [&member.node_uid, &member.machine, &member.boot];
    if !(1..=253).contains(&member.node.len()) || ids.iter().any(|id| id.len() > 512) {
        return None;
    }

    Some(Witness {
        node: member.node.as_str().into(),
        node_uid: member.node_uid.as_str().into(),
        machine: member.machine.as_str().into(),
        boot: member.boot.as_str().into(),
    })
}
