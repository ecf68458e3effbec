//! Witness sets: the agents that renew the leases of Egress Nodes while there is no Raft leader
//! (`spec/23-witnesses-and-exclusions.md`).

use std::fmt;

use serde::{Deserialize, Serialize, Serializer};

use crate::{Millis, Name};

/// The witness sets that every leader must know: R23.1. See
/// [`Action::PutWitnesses`](crate::Action::PutWitnesses).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witnesses {
    /// The ID of the Raft cluster that wrote the row. A restored cluster has another one.
    pub cluster: u64,
    /// At most [`Witnesses::SETS_MAX`] sets. The last one is current, and earlier ones are being
    /// retired.
    pub sets: Vec<WitnessSet>,
}

impl Witnesses {
    /// How many sets are recorded at most. With [`WitnessSet::MEMBERS_MAX`], this keeps the row
    /// below 256 KiB.
    pub const SETS_MAX: usize = 16;
}

/// One generation of witnesses. Its `Debug` output omits the key, and its JSON has zeros instead.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessSet {
    /// Distinguishes the set from earlier ones.
    pub generation: u64,
    /// The lease that its members vouch for, in milliseconds.
    pub lease: Millis,
    /// The secret that authenticates their messages. It must not reach an event, an export or a log
    /// line: R23.4.
    #[serde(serialize_with = "redact_in_text")]
    pub key: [u8; 32],
    /// At most [`WitnessSet::MEMBERS_MAX`] agents.
    pub members: Vec<Witness>,
}

impl WitnessSet {
    /// How many members a set has at most. A majority of five survives two failures.
    pub const MEMBERS_MAX: usize = 5;
}

/// An export writes rows as JSON, and readers may call it. The log and the store use a binary
/// format.
fn redact_in_text<S: Serializer>(key: &[u8; 32], serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        [0; 32]
    } else {
        *key
    }
    .serialize(serializer)
}

impl fmt::Debug for WitnessSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WitnessSet")
            .field("generation", &self.generation)
            .field("lease", &self.lease)
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}

/// The agent of one Node, in one boot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// The Node's name.
    pub node: Name,
    /// The UID of the Node object.
    pub node_uid: Name,
    /// The machine ID.
    pub machine: Name,
    /// The boot ID.
    pub boot: Name,
}
