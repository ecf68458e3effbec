//! The types of conditions, and their reasons.

use std::fmt;

use holdfast_statemachine::{Rejection, Waiting};
use serde::Serialize;

/// The type of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub enum ConditionType {
    /// Whether the ranges of a pool are in force as they are written.
    Ready,
    /// Whether a pool has no free address.
    Exhausted,
    /// Whether an Egress has all its addresses.
    IPAllocated,
    /// Whether each address of an Egress has a Node.
    IPAssigned,
    /// Whether the addresses of an Egress could be written into its spec. Only there while they could not.
    SpecWritten,
    /// Whether an Egress gets all Pods that it selects. Only there while it does not.
    AppliedToAll,
    /// Whether a StatefulSet counts as it is written.
    Accepted,
    /// Whether each replica of a StatefulSet has its addresses.
    Granted,
}

impl fmt::Display for ConditionType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The reason of a condition: one word in CamelCase, for programs.
///
/// It is one of the constants here, or a code of the ledger. Nothing else makes one, so that the documentation can be
/// checked for all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct ConditionReason(&'static str);

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $text:literal;)*) => {
        impl ConditionReason {
            $($(#[$doc])* pub const $name: ConditionReason = ConditionReason($text);)*
            /// Every reason that is no code of the ledger.
            pub const OWN: &[ConditionReason] = &[$(ConditionReason::$name),*];
        }
    };
}

reasons! {
    /// An Egress has all its addresses.
    ALLOCATED = "Allocated";
    /// An Egress lacks an address.
    ALLOCATION_ERROR = "AllocationError";
    /// Each address of an Egress has a Node.
    ASSIGNED = "Assigned";
    /// An address of an Egress has no Node.
    ASSIGNMENT_ERROR = "AssignmentError";
    /// A pool has free addresses.
    FREE = "Free";
    /// Each replica of a StatefulSet has its addresses.
    GRANTED = "Granted";
    /// What is written is in force.
    IN_FORCE = "InForce";
    /// A field or an annotation cannot be read. The ledger has the same word for what it cannot read.
    MALFORMED = "Malformed";
    /// The ledger has never accepted a StatefulSet.
    NOT_ACCEPTED = "NotAccepted";
    /// A pool has no free address.
    NONE_FREE = "NoneFree";
    /// Antrea's agents do not know all addresses of a StatefulSet.
    NOT_LISTED = "NotListed";
    /// An older Egress selects some of the same Pods.
    OLDER_EGRESS = "OlderEgress";
    /// A StatefulSet wants no addresses any more.
    RELEASING = "Releasing";
    /// An object is too large for an entry of the log.
    TOO_LARGE = "TooLarge";
    /// The API server does not take a write.
    WRITE_FAILED = "WriteFailed";
}

impl From<&Waiting> for ConditionReason {
    fn from(waiting: &Waiting) -> ConditionReason {
        ConditionReason(waiting.code())
    }
}

impl From<&Rejection> for ConditionReason {
    fn from(rejection: &Rejection) -> ConditionReason {
        ConditionReason(rejection.code())
    }
}

impl fmt::Display for ConditionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}
