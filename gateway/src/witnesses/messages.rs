//! Converts witness sets to and from their gRPC messages.

use holdfast_api::v1;
use holdfast_statemachine::Name;
use holdfast_statemachine::witness::{Witness, WitnessSet};

use super::bounds::{GENERATION_MAX, MEMBERS_MIN};
use crate::options::LEASE_MAX;
use crate::options::to_millis;

/// The key of a set that an agent has reported. Such a set never becomes current, so it needs none.
pub(super) const NO_KEY: [u8; 32] = [0; 32];

pub fn to_message(set: &WitnessSet) -> v1::WitnessSet {
    let member = |it: &Witness| v1::witness_set::Member {
        node: it.node.to_string(),
        node_uid: it.node_uid.to_string(),
        machine: it.machine.to_string(),
        boot: it.boot.to_string(),
    };
    v1::WitnessSet {
        generation: set.generation,
        lease_ms: set.lease,
        members: set.members.iter().map(member).collect(),
    }
}

/// `None` for a set that no leader can have made.
pub fn from_message(set: &v1::WitnessSet) -> Option<WitnessSet> {
    let member = |it: &v1::witness_set::Member| {
        let [node, node_uid, machine, boot] =
            [&it.node, &it.node_uid, &it.machine, &it.boot].map(|it| Name::from(it.as_str()));
        let fits = (1..=253).contains(&node.len())
            && [&node_uid, &machine, &boot]
                .iter()
                .all(|it| it.len() <= 512);
        fits.then_some(Witness {
            node,
            node_uid,
            machine,
            boot,
        })
    };
    let members: Vec<_> = set.members.iter().map(member).collect::<Option<_>>()?;
    let fits = (members.is_empty()
        || (MEMBERS_MIN..=WitnessSet::MEMBERS_MAX).contains(&members.len()))
        && set.lease_ms <= to_millis(LEASE_MAX)
        && set.generation <= GENERATION_MAX;
    fits.then_some(WitnessSet {
        generation: set.generation,
        lease: set.lease_ms,
        key: NO_KEY,
        members,
    })
}
