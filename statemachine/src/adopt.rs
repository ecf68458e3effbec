//! Adoption: the import of existing allocations from the Kubernetes API, before the ledger
//! allocates any address itself (`spec/16-adoption.md`).

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use crate::conflict::{Conflict, ConflictReason};
pub use crate::mode::Mode;

use crate::Name;
use crate::command::{Owner, PodOwner, PutEgress};
use crate::holder::Holder;
use crate::object::{PoolId, ReservationId};

/// See [`crate::Action::Adopt`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Adopt {
    /// Starts the adoption, and pauses allocation until it ends.
    Begin {
        /// The mode in which the controller is to run.
        mode: Mode,
    },
    /// A batch of at most [`Adopt::ITEMS_MAX`] existing allocations. Each item is applied
    /// independently.
    Held(Vec<AdoptItem>),
    /// All existing allocations have been reported, and waiters resume.
    End,
    /// Revokes at most [`Adopt::ITEMS_MAX`] addresses from their holders, each named with its
    /// actual user. An address that is named with its own holder was given up by that holder.
    Revoke(Vec<(IpAddr, Holder)>),
    /// Begins the adoption again as after a restore, because another ledger has been in charge.
    /// Since cluster version 5.
    Reopen,
    /// The agents have reported their attachments to a restored ledger, so IPPools allocate again.
    /// Since cluster version 7.
    AgentsReported,
}

impl Adopt {
    /// The maximum number of items in one `Held`.
    pub const ITEMS_MAX: usize = 256;
}

/// An existing allocation that the Kubernetes API records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdoptItem {
    /// An address of a pool.
    Address {
        /// The pool.
        pool: PoolId,
        /// The address.
        address: IpAddr,
        /// The holder.
        by: AdoptedBy,
    },
    /// An Egress with its IPs and their Nodes.
    Egress {
        /// The object.
        put: PutEgress,
        /// The IPs that an allocator chose, as opposed to those that a user requested.
        chosen: Vec<IpAddr>,
        /// The Node of each IP.
        placed: Vec<(IpAddr, Name)>,
    },
}

/// The holder of an adopted address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdoptedBy {
    /// An ordinal of a StatefulSet.
    Ordinal {
        /// The StatefulSet.
        id: ReservationId,
        /// Its UID.
        uid: Name,
        /// The ordinal.
        ordinal: u32,
        /// The Pod that runs with it.
        pod: Option<PodOwner>,
        /// The pools that the Pod's own annotation names.
        pools: Vec<Name>,
    },
    /// A Pod outside reservations, or a named owner.
    Owner(Owner),
}
