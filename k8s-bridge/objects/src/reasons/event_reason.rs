//! Event reasons, with their type and priority.

use std::fmt;

use serde::Serialize;

/// The reason of an Event. Its name is what the API server shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub enum EventReason {
    /// A previously rejected object is now accepted.
    Accepted,
    /// A Pod runs without an address that is reserved for it.
    AddressNotUsed,
    /// An Egress no longer holds an address.
    AddressReleased,
    /// Two Egresses have one address.
    AddressShared,
    /// Existing allocations conflicted during the import on the first start.
    AdoptConflict,
    /// An Egress holds a new address.
    Allocated,
    /// An annotation, a label or a readiness gate is misspelled or misplaced.
    AnnotationIgnored,
    /// An annotation is invalid, so its fallback applies.
    AnnotationMalformed,
    /// An entry of an IPPool's `status.ipAddresses` is invalid, in `antrea` mode.
    BadEntry,
    /// A Node's annotation asks for a capacity beyond the bounds.
    CapacityClamped,
    /// Another client keeps overwriting fields that Holdfast owns.
    Contested,
    /// Two running Pods use one IP.
    DuplicateAddress,
    /// A CIDR has host bits set.
    HostBitsSet,
    /// A pool's pending ranges are now in effect.
    InForce,
    /// A StatefulSet moved to other IPs, or an egress IP to another Node.
    Moved,
    /// A StatefulSet no longer waits.
    NoLongerWaiting,
    /// The import on the first start skipped an allocation.
    NotAdopted,
    /// The edit of a pool's ranges is not complete.
    NotInForce,
    /// An egress IP was assigned to a Node.
    Placed,
    /// An object was rejected.
    Refused,
    /// A StatefulSet no longer holds addresses.
    Released,
    /// A StatefulSet holds new addresses.
    Reserved,
    /// The API server rejects the update that writes the allocated IP to an Egress's spec.
    SpecNotWritten,
    /// The addresses in an Egress's spec were restored.
    SpecRestored,
    /// A status was restored.
    StatusRestored,
    /// A Pod's name has no ordinal.
    UnexpectedName,
    /// The cluster fails preflight for the controller's mode.
    Unfit,
    /// An egress IP is no longer assigned to a Node.
    Unplaced,
    /// IPs cannot be allocated yet.
    Waiting,
    /// An agent reports a failed node check.
    NodeMisconfigured,
    /// An owner holds an address that would not be allocated now.
    AddressWithheld,
    /// Another host answered a probe for a Pod's address.
    AddressConflict,
    /// A BGPPolicy has ignored fields, advertises nothing, or loses Nodes to an older one.
    NotFullyApplied,
    /// A BGP password is missing or too long, or its Secret cannot be read.
    PasswordUnavailable,
    /// An owner got other IPs than it had.
    Renumbered,
    /// The leader has replaced a Raft member that came back empty.
    MemberReplaced,
    /// The leader has given a replica another volume.
    VolumeReplaced,
    /// The leader cannot give a replica another volume.
    RepairBlocked,
    /// A Pod's floating IP does not work.
    FloatingIPNotHosted,
}

/// The priority of an Event when the rate limit is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventPriority {
    /// An operator must act.
    Act,
    /// Informational.
    Know,
    /// A repetition, or a hint about an object's spec or annotations.
    Remember,
}

impl EventReason {
    /// Whether its Events are of the type `Warning`.
    pub fn is_warning(self) -> bool {
        use EventReason::{
            Accepted, AddressReleased, Allocated, InForce, MemberReplaced, Moved, NoLongerWaiting,
            Placed, Released, Reserved, SpecRestored, StatusRestored, VolumeReplaced,
        };
        !matches!(
            self,
            Accepted
                | AddressReleased
                | Allocated
                | InForce
                | MemberReplaced
                | Moved
                | NoLongerWaiting
                | Placed
                | Released
                | Reserved
                | SpecRestored
                | StatusRestored
                | VolumeReplaced
        )
    }

    /// The priority of its Events when they are first recorded.
    ///
    /// Findings that hold until the object is edited come last, because each new leader detects
    /// them again.
    pub fn priority(self) -> EventPriority {
        use EventReason::{
            AddressNotUsed, AddressShared, AddressWithheld, AnnotationIgnored, AnnotationMalformed,
            BadEntry, CapacityClamped, HostBitsSet, UnexpectedName,
        };
        match self {
            AddressNotUsed | AddressShared | AddressWithheld | AnnotationIgnored
            | AnnotationMalformed | BadEntry | CapacityClamped | HostBitsSet | UnexpectedName => {
                EventPriority::Remember
            }
            _ if self.is_warning() => EventPriority::Act,
            _ => EventPriority::Know,
        }
    }
}

impl fmt::Display for EventReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
