//! The change feed: one record per revision. `watch` streams it, and the history stores it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::address_user::AddressUser;
use crate::attachment::AttachmentId;
use crate::conflict::Conflict;
use crate::floating::FloatingPlacement;
use crate::holder::{Holder, PodRef};
use crate::mode::Mode;
use crate::object::{ObjectId, PoolId, ReservationId};
use crate::session::{Liveness, Session};
use crate::waiting::Waiting;
use crate::{Millis, Name, Revision, Rules};

/// One change, at its own revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Its revision.
    pub revision: Revision,
    /// The log index of the entry that made it.
    pub index: u64,
    /// That entry's time.
    pub at: Millis,
    /// The cause.
    pub cause: Cause,
    /// The event.
    pub event: Event,
}

/// The cause of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A command and its target: R15.4.
    Command {
        /// The command's name, such as `Reserve`.
        name: Name,
        /// The object that it names.
        object: Name,
        /// Its source, as text.
        source: Name,
    },
    /// An expired deadline, or work left over from earlier entries: R15.5.
    Deadline,
}

/// The content of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// An object was declared, or its declaration changed.
    Put(ObjectId),
    /// An object is gone.
    Deleted(ObjectId),
    /// An object, or one item of an Egress, became pending, or its pending reason changed.
    Waits {
        /// The object.
        object: ObjectId,
        /// For an Egress, which item, from 0.
        item: Option<u32>,
        /// The pending reasons. Only a reservation can have several.
        waiting: Vec<Waiting>,
    },
    /// An object, or one item of an Egress, no longer waits.
    Met {
        /// The object.
        object: ObjectId,
        /// For an Egress, which item, from 0.
        item: Option<u32>,
    },
    /// An address was granted.
    Granted {
        /// The address.
        address: IpAddr,
        /// Its pool.
        pool: PoolId,
        /// The new holder.
        holder: Holder,
    },
    /// An address passed to another holder without being freed.
    Transferred {
        /// The address.
        address: IpAddr,
        /// Its pool now.
        pool: PoolId,
        /// The previous holder.
        from: Holder,
        /// The new holder.
        to: Holder,
    },
    /// An address was freed.
    Released {
        /// The address.
        address: IpAddr,
        /// Its pool.
        pool: PoolId,
        /// The previous holder.
        holder: Holder,
        /// The end of its cool-down, if it has one.
        cooling_until: Option<Millis>,
    },
    /// A Pod was bound to an ordinal.
    Bound {
        /// The reservation.
        id: ReservationId,
        /// The ordinal.
        ordinal: u32,
        /// The Pod.
        pod: PodRef,
    },
    /// A Pod is gone from its ordinal.
    Unbound {
        /// The reservation.
        id: ReservationId,
        /// The ordinal.
        ordinal: u32,
        /// The Pod.
        pod: PodRef,
    },
    /// The retention of an ordinal began, or ended because the ordinal is wanted or bound again.
    Retained {
        /// The reservation.
        id: ReservationId,
        /// The ordinal.
        ordinal: u32,
        /// The end of the retention; `None` if the retention ended.
        until: Option<Millis>,
    },
    /// A cool-down ended.
    Cooled {
        /// The address.
        address: IpAddr,
    },
    /// An egress IP was assigned or moved to a Node.
    Placed {
        /// The address.
        address: IpAddr,
        /// The Egress.
        egress: Name,
        /// The previous Node.
        from: Option<Name>,
        /// The new Node.
        to: Name,
        /// Why it moved.
        why: MoveReason,
    },
    /// An egress IP lost its Node.
    Unplaced {
        /// The address.
        address: IpAddr,
        /// The Egress.
        egress: Name,
        /// The previous Node.
        from: Name,
        /// Why it left.
        why: MoveReason,
    },
    /// A placement was pinned or unpinned.
    Pinned {
        /// The address.
        address: IpAddr,
        /// The Egress.
        egress: Name,
        /// Whether it is pinned now.
        pinned: bool,
    },
    /// A Node was drained, or its drain ended.
    Drained {
        /// The Node.
        node: Name,
        /// Whether it is drained now.
        drained: bool,
    },
    /// A retired pool changed: R15.2.
    Retired {
        /// The pool.
        pool: PoolId,
        /// How many of its addresses are still held. At 0 it is gone.
        held: u64,
    },
    /// Settings changed.
    Settings,
    /// An adoption began.
    AdoptionBegun {
        /// The mode in which the controller runs from now on.
        mode: Mode,
    },
    /// An allocation in the Kubernetes API contradicts the ledger.
    Conflict(Conflict),
    /// The adoption has ended.
    AdoptionEnded {
        /// The number of conflicts.
        conflicts: u64,
    },
    /// The cluster version changed.
    Rules {
        /// The previous cluster version.
        from: Rules,
        /// The new cluster version.
        to: Rules,
    },
    /// A Pod was deleted, but may still be running with an address: R19.2.
    PodLost {
        /// The address.
        address: IpAddr,
        /// The Pod.
        pod: PodRef,
        /// Its Node, if that is known.
        node: Option<Name>,
    },
    /// The lost Pods of an address have ended (R19.8), or the last attachment for which it was kept
    /// (R21.20).
    PodsEnded {
        /// The address.
        address: IpAddr,
        /// The end of the cool-down, if the address was retained for those Pods and now enters one.
        cooling_until: Option<Millis>,
    },
    /// An operator fenced a Node, confirming that nothing runs on it: R12.15.
    Fenced {
        /// The Node.
        node: Name,
    },
    /// The agent of a Node was accepted: R21.2.
    AgentAccepted {
        /// The Node.
        node: Name,
        /// Its boot.
        boot: Name,
    },
    /// A Node has no agent any more: R21.5.
    AgentRemoved {
        /// The Node.
        node: Name,
    },
    /// An interface of a Pod's sandbox got an address: R21.16.
    Attached {
        /// The address.
        address: IpAddr,
        /// The attachment.
        id: AttachmentId,
        /// The Pod.
        pod: PodRef,
    },
    /// An attachment ended: R21.17.
    Detached {
        /// The attachment.
        id: AttachmentId,
        /// An address that it had, and its Pod. `None` if it was never recorded.
        had: Option<(IpAddr, PodRef)>,
    },
    /// The liveness source changed: R22.4.
    Liveness(Liveness),
    /// The agent of a Node got a session.
    SessionBegun {
        /// The Node.
        node: Name,
        /// The session.
        session: Session,
    },
    /// The boot, lease or state of a session changed.
    SessionChanged {
        /// The Node.
        node: Name,
        /// The session as it is now.
        session: Session,
    },
    /// A Node has no session any more.
    SessionEnded {
        /// The Node.
        node: Name,
    },
    /// The witness sets changed: R23.2.
    Witnesses {
        /// The members of the current set.
        nodes: Vec<Name>,
    },
    /// The exclusions of a Node changed: R23.6.
    Excluded {
        /// The Node.
        node: Name,
        /// The ExternalIPPools for which it is not eligible now. Empty if it has no exclusions any
        /// more.
        pools: BTreeSet<Name>,
    },
    /// A Pod that was bound already reported the addresses that it runs with: R25.8.
    Running {
        /// The reservation.
        id: ReservationId,
        /// The ordinal.
        ordinal: u32,
        /// The Pod.
        pod: PodRef,
        /// Its addresses.
        addresses: Vec<IpAddr>,
    },
    /// Another host answered for the address of a Pod that was about to start: R25.14.
    Declined {
        /// The address.
        address: IpAddr,
        /// The Pod.
        pod: PodRef,
        /// Its Node.
        node: Name,
        /// The host's MAC address.
        mac: Name,
        /// The end of the cool-down, if the address was released.
        cooling_until: Option<Millis>,
    },
    /// An address was set aside for an owner: R27.7.
    SetAside {
        /// The address.
        address: IpAddr,
        /// Its pool.
        pool: PoolId,
        /// The owner that gets it back.
        owner: Holder,
        /// Until when.
        until: Millis,
        /// Whether it is refused to all others.
        strict: bool,
    },
    /// The addresses that an object names changed: R25.16.
    Withheld {
        /// The object.
        user: AddressUser,
        /// The addresses that it names now.
        addresses: Vec<IpAddr>,
    },
    /// A Pod on a Node got a floating IP: R29.25.
    FloatingPlaced(FloatingPlacement),
    /// A Pod no longer has a floating IP on that Node: R29.26.
    FloatingUnplaced(FloatingPlacement),
}

/// Why an egress IP moved or left its Node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveReason {
    /// It had no Node.
    Homeless,
    /// Its Node is not ready.
    NodeNotReady,
    /// Its Node is gone.
    NodeGone,
    /// Its Node no longer matches the pool's selector, or is not Linux.
    NodeMismatch,
    /// Its Node hosts more addresses than its capacity.
    OverCapacity,
    /// Its Node was drained.
    NodeDrained,
    /// An operator pinned it.
    Pin,
    /// A `Rebalance` moved it.
    Rebalance,
    /// The policy `consistent-hash` computed another Node.
    Recomputed,
    /// The Egress no longer has the address.
    AddressGone,
    /// Its Node is without an agent: R22.10.
    NoAgent,
    /// Its Node is excluded from its pool: R23.9.
    NodeExcluded,
}
