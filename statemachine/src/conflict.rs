//! Adoption conflicts: allocations in the Kubernetes API that contradict the ledger (R16.11).

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::holder::{Holder, PodRef};
use crate::object::{PoolId, ReservationId};
use crate::waiting::Waiting;
use crate::{Name, codec};

/// An allocation in the Kubernetes API that the ledger does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    /// The address.
    pub address: IpAddr,
    /// The pool, according to the API.
    pub pool: PoolId,
    /// The holder, according to the API.
    pub claimed_by: Holder,
    /// Why the claim was not imported.
    pub why: ConflictReason,
}

impl Conflict {
    /// A hash that identifies a conflict that the ledger does not store in full: R16.13.
    pub fn fingerprint(&self) -> u64 {
        let bytes = codec::encode(codec::Kind::Row, self).unwrap_or_default();
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Conflict {
            address,
            pool,
            claimed_by,
            why,
        } = self;
        if matches!(why, ConflictReason::Revoked { from } if from == claimed_by) {
            return write!(
                f,
                "the allocation of {address} from {pool} is out of date: {why}"
            );
        }
        write!(
            f,
            "{address} of {pool} is claimed by {claimed_by}, but {why}"
        )
    }
}

/// Why the ledger does not import an allocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictReason {
    /// Someone else holds it. The first claimant keeps an address.
    Held {
        /// The current holder.
        by: Holder,
    },
    /// There is no such pool.
    UnknownPool,
    /// The address is not allocatable from the pool.
    Outside,
    /// The ordinal has another address of the family, and the API names no Pod that runs with this
    /// one.
    OrdinalHolds {
        /// The address that it has.
        address: IpAddr,
    },
    /// The Pod is bound to another ordinal, and holds the address itself.
    PodBound {
        /// The reservation.
        id: ReservationId,
        /// The ordinal.
        ordinal: u32,
    },
    /// Another Pod is bound to the ordinal. The one that the API names holds the address itself.
    OrdinalBound {
        /// The Pod bound.
        pod: PodRef,
    },
    /// Another owner of the same name, with another UID, holds addresses.
    OwnerHolds {
        /// That owner.
        by: Holder,
        /// The lowest address that it holds.
        address: IpAddr,
    },
    /// The command that adopts it would be refused. That can be a `PutEgress`, or ending what
    /// another source reported.
    Refused {
        /// The rejection's code.
        code: Name,
    },
    /// Someone else held it in a restored ledger, and has lost it: R16.38.
    Revoked {
        /// The previous holder.
        from: Holder,
    },
}

impl ConflictReason {
    /// Why an Egress cannot have an address that it named, if that is a conflict: R16.28.
    pub(crate) fn from_waiting(waiting: &Waiting) -> Option<ConflictReason> {
        match waiting {
            Waiting::UnknownPool { .. } => Some(ConflictReason::UnknownPool),
            Waiting::AddressOutside { .. } => Some(ConflictReason::Outside),
            Waiting::AddressHeld { by, .. } => Some(ConflictReason::Held { by: by.clone() }),
            _ => None,
        }
    }

    /// A stable code for programs.
    pub fn code(&self) -> &'static str {
        match self {
            ConflictReason::Held { .. } => "Held",
            ConflictReason::UnknownPool => "UnknownPool",
            ConflictReason::Outside => "Outside",
            ConflictReason::OrdinalHolds { .. } => "OrdinalHolds",
            ConflictReason::PodBound { .. } => "PodBound",
            ConflictReason::OrdinalBound { .. } => "OrdinalBound",
            ConflictReason::OwnerHolds { .. } => "OwnerHolds",
            ConflictReason::Refused { .. } => "Refused",
            ConflictReason::Revoked { .. } => "Revoked",
        }
    }
}

impl fmt::Display for ConflictReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConflictReason::Held { by } => write!(f, "it is allocated to {by}"),
            ConflictReason::UnknownPool => f.write_str("there is no such pool"),
            ConflictReason::Outside => f.write_str("it is not an allocatable address of the pool"),
            ConflictReason::OrdinalHolds { address } => {
                write!(f, "the ordinal already has {address}")
            }
            ConflictReason::PodBound { id, ordinal } => {
                write!(
                    f,
                    "the Pod is bound to ordinal {ordinal} of StatefulSet {id}"
                )
            }
            ConflictReason::OrdinalBound { pod } => {
                write!(
                    f,
                    "Pod {}/{} is bound to the ordinal",
                    pod.namespace, pod.name
                )
            }
            ConflictReason::OwnerHolds { by, address } => write!(f, "another {by} has {address}"),
            ConflictReason::Refused { code } => write!(f, "its import was rejected: {code}"),
            ConflictReason::Revoked { from } => write!(
                f,
                "the restored backup allocated it to {from}, which loses it"
            ),
        }
    }
}
