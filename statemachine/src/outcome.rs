//! Command results: outcomes and rejections. They are structured, so callers never parse text.
//! R15.12 and the following rules specify them.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use crate::waiting::{PoolRoom, Waiting};

use crate::attachment::AttachmentId;
use crate::conflict::Conflict;
use crate::holder::{Holder, PodRef};
use crate::mode::Mode;
use crate::object::{PoolId, ReservationId, Source};
use crate::settings::Policy;
use crate::tenant_denial::Barred;
use crate::waiting::format_address_outside;
use crate::withheld::Withheld;
use crate::{Name, Revision, Rules, address};

/// The result of an accepted command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The ledger's revision after the command.
    pub revision: Revision,
    /// Whether anything changed.
    pub changed: bool,
    /// Why the object is still pending. The ledger retries automatically.
    pub waiting: Vec<Waiting>,
    /// Addresses that this command granted to its object; for a `Grant`, all that the owner holds.
    pub granted: Vec<Granted>,
    /// The egress IPs that `Drain`, `Undrain`, `Pin` or `Rebalance` moved.
    pub moves: Vec<Move>,
    /// Informational notes.
    pub notes: Vec<Note>,
}

/// Consecutive addresses granted together: `first`, `first + 1`, and so on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Granted {
    /// From this pool.
    pub pool: PoolId,
    /// The lowest address.
    pub first: IpAddr,
    /// The number of addresses.
    pub count: u32,
    /// The ordinal of the first address; the next addresses belong to the next ordinals. `None`
    /// outside a reservation.
    pub ordinal: Option<u32>,
    /// The grant's id: the revision of the first.
    pub revision: Revision,
}

impl Granted {
    pub(crate) fn single(
        pool: PoolId,
        address: IpAddr,
        ordinal: Option<u32>,
        revision: Revision,
    ) -> Granted {
        Granted {
            pool,
            first: address,
            count: 1,
            ordinal,
            revision,
        }
    }

    /// Appends a single address to `runs`, merging it into the last run if it continues that:
    /// R15.14.
    pub(crate) fn append_to_runs(self, runs: &mut Vec<Granted>) {
        if let Some(run) = runs.last_mut()
            && run.pool == self.pool
            && self.ordinal.is_some()
            && run.ordinal.and_then(|first| first.checked_add(run.count)) == self.ordinal
            && address::offset(run.first, u128::from(run.count)) == Some(self.first)
        {
            run.count += 1;
        } else {
            runs.push(self);
        }
    }
}

/// One egress IP moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The Egress.
    pub egress: Name,
    /// Which of its addresses.
    pub address: IpAddr,
    /// The previous Node.
    pub from: Option<Name>,
    /// The new Node.
    pub to: Option<Name>,
}

/// Information about a command that is neither a rejection nor a pending reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// A release named an owner, UID or revision that holds nothing (any more): nothing was done.
    NotHeld {
        /// The UID that holds it now, if one does.
        held_by_uid: Option<Name>,
        /// The revision of the current grant, if there is one.
        revision: Option<Revision>,
    },
    /// An address was granted that was cooling for someone else.
    WasCooling {
        /// The previous holder.
        former: Holder,
    },
    /// An address was granted that lay in the headroom of another reservation.
    WasHeadroom {
        /// The reservation.
        of: ReservationId,
    },
    /// The requested capacity was clamped to 0..=255.
    CapacityClamped {
        /// The requested capacity.
        asked: i64,
        /// The effective capacity.
        used: u32,
    },
    /// A `Sweep` skipped some objects: R14.2.
    LeftAlone {
        /// The number of skipped objects.
        objects: u32,
    },
    /// A retired pool of this name still has allocated addresses. It is removed when the last is
    /// released.
    Retired {
        /// The number of allocated addresses.
        held: u64,
    },
    /// Something that was to be adopted contradicts the ledger.
    Conflict(Conflict),
    /// An allocated address is now withheld from new holders: R25.5.
    Withheld {
        /// The address.
        address: IpAddr,
        /// The holder, which keeps it.
        by: Holder,
        /// Why it is withheld.
        why: Withheld,
    },
}

/// Why a command was refused. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// A field of the command is invalid.
    #[error("{field}: {value:?} is not allowed; expected {allowed}")]
    Malformed {
        /// Which field, by its name in the API.
        field: Name,
        /// The invalid value.
        value: Name,
        /// A description of the allowed values.
        allowed: Name,
    },
    /// A field of an IPPool that never changes.
    #[error("{pool}: {field} is immutable, and cannot change from {held} to {asked}")]
    Immutable {
        /// The pool.
        pool: PoolId,
        /// Which field.
        field: Name,
        /// The recorded value.
        held: Name,
        /// The requested value.
        asked: Name,
    },
    /// The object was declared by another source.
    #[error("{kind} {name} is managed by {source_of}")]
    OtherSource {
        /// Its kind.
        kind: Name,
        /// Its name.
        name: Name,
        /// The source that manages it.
        source_of: Source,
    },
    /// The command was meant for another term.
    #[error(
        "the leader has changed: the command is for Raft term {meant}, but the current term is {term}"
    )]
    StaleTerm {
        /// The term named.
        meant: u64,
        /// The entry's term.
        term: u64,
    },
    /// Something named does not exist.
    #[error("there is no {kind} named {name}")]
    Unknown {
        /// Its kind.
        kind: Name,
        /// Its name.
        name: Name,
    },
    /// No pool of this family has a free address.
    #[error(
        "{pool} is exhausted: {needed} needed, {free} free, largest free run {largest_free_run}"
    )]
    PoolExhausted {
        /// The last pool tried.
        pool: PoolId,
        /// Addresses needed.
        needed: u128,
        /// Addresses free.
        free: u128,
        /// The longest free run.
        largest_free_run: u128,
    },
    /// An explicitly requested address is held by someone else.
    #[error("{address} is allocated to {by}")]
    AddressHeld {
        /// The address.
        address: IpAddr,
        /// The current holder.
        by: Holder,
    },
    /// An explicitly requested address is not allocatable from the named pools.
    #[error("{}", format_address_outside(*.address, .pools))]
    AddressOutside {
        /// The address.
        address: IpAddr,
        /// The pools named.
        pools: Vec<PoolId>,
    },
    /// The owner already holds an address that does not match its request.
    #[error("{owner} already has {address} of {pool}: release it first")]
    OwnerHolds {
        /// The owner.
        owner: Holder,
        /// The address that it holds.
        address: IpAddr,
        /// From this pool.
        pool: PoolId,
    },
    /// The Node cannot host the address.
    #[error("Node {node} cannot host {address}: {why}")]
    Ineligible {
        /// The Node.
        node: Name,
        /// The address.
        address: IpAddr,
        /// Which test it failed.
        why: Ineligible,
    },
    /// Draining the Node would leave addresses without one.
    #[error("draining Node {node} would leave {} without a Node", format_fraction(*.left, *.carried, "its", "address"))]
    NoRoom {
        /// The Node.
        node: Name,
        /// Addresses that no other Node could take.
        left: u32,
        /// Addresses that it hosts.
        carried: u32,
    },
    /// A placement changed after the revision at which the plan was made.
    #[error(
        "an assignment changed at revision {changed}, after the plan was made at revision {at}"
    )]
    PlacementsChanged {
        /// The revision named.
        at: Revision,
        /// The latest change of a placement.
        changed: Revision,
    },
    /// The placement policy does not allow it.
    #[error("policy {policy} does not allow {what}")]
    Policy {
        /// The policy.
        policy: Policy,
        /// The rejected operation.
        what: Name,
    },
    /// Allocation is paused until the adoption completes.
    #[error("allocation is paused until existing allocations are imported (adoption)")]
    NotAdopted,
    /// No adoption is in progress.
    #[error("no adoption is in progress")]
    NotAdopting,
    /// The ledger was created in another mode, which cannot change.
    #[error(
        "the ledger was created in mode {recorded}, which cannot change; mode {asked} needs a new installation"
    )]
    OtherMode {
        /// The mode that it began with.
        recorded: Mode,
        /// The requested mode.
        asked: Mode,
    },
    /// The ledger's mode does not allow it.
    #[error("mode {mode} does not allow {what}: {why}")]
    Mode {
        /// The mode.
        mode: Mode,
        /// The rejected operation.
        what: Name,
        /// The reason.
        why: Name,
    },
    /// The settings would leave egress IPs without a Node that have one.
    #[error("the change would leave {} without a Node", format_fraction(*.left, *.placed, "the", "assigned egress IP"))]
    WouldUnplace {
        /// Addresses that would lose their Node and find no other.
        left: u32,
        /// Addresses that have a Node now.
        placed: u32,
    },
    /// The command needs a higher cluster version.
    #[error(
        "{what} needs cluster version {needs}, but the cluster is at version {in_force}: \
         not all members are upgraded yet, or an operator holds the version back"
    )]
    NotYet {
        /// The rejected operation.
        what: Name,
        /// The cluster version that it needs.
        needs: Rules,
        /// The active cluster version.
        in_force: Rules,
    },
    /// The Node cannot be fenced, because its kubelet is ready: R12.16.
    #[error(
        "Node {node} is Ready and cannot be fenced: its kubelet stops deleted Pods, \
         and their addresses are released after the grace period"
    )]
    NodeReady {
        /// The Node.
        node: Name,
    },
    /// A pool denies the Pod's Namespace: R20.10.
    #[error("{0}")]
    Barred(Barred),
    /// An ordinal is not spare, so its addresses are not freed: R6.23.
    #[error("{} {why}", .id.describe_ordinal(*.ordinal))]
    StillNeeded {
        /// The reservation.
        id: ReservationId,
        /// The ordinal.
        ordinal: u32,
        /// Why it is not spare.
        why: Need,
    },
    /// A Node that is out of service has no agent: R21.3.
    #[error("Node {node} is out of service: remove its taint node.kubernetes.io/out-of-service")]
    OutOfService {
        /// The Node.
        node: Name,
    },
    /// Another machine has attachments under the name of this Node: R21.3.
    #[error(
        "another machine has Pods under the Node name {node}: if that machine is gone, delete the Node, or stop this \
         kubelet and run `holdfast node fence {node}`"
    )]
    OtherAgent {
        /// The Node.
        node: Name,
    },
    /// The sender is not the recorded agent of the Node: R21.4.
    #[error("this agent is not the registered agent of Node {node}")]
    NoAgent {
        /// The Node.
        node: Name,
    },
    /// The attachment has ended already: R21.8.
    #[error("{id} has been deleted, and cannot be added again")]
    Detached {
        /// The attachment.
        id: AttachmentId,
    },
    /// The end of another Pod of this name is not recorded yet: R21.11.
    #[error("another Pod named {}/{} (UID {}) still has the addresses", .pod.namespace, .pod.name, .pod.uid)]
    OtherPod {
        /// The other Pod.
        pod: PodRef,
    },
    /// The Pod's ordinal has no address yet: R21.13.
    #[error("{} has no address yet{}", .id.describe_ordinal(*.ordinal), format_reasons(.waiting))]
    Unreserved {
        /// The reservation.
        id: ReservationId,
        /// The ordinal.
        ordinal: u32,
        /// The reservation's recorded pending reasons.
        waiting: Vec<Waiting>,
    },
    /// Another attachment has the address: R21.15.
    #[error(
        "{address} is still in use by Pod {}/{} (UID {}) on Node {node}: wait until it has stopped, or power off the \
         Node and run `holdfast node fence {node}`",
        .pod.namespace, .pod.name, .pod.uid, node = .by.node
    )]
    InUse {
        /// The address.
        address: IpAddr,
        /// The other attachment.
        by: AttachmentId,
        /// Its Pod.
        pod: PodRef,
    },
    /// An explicitly requested address is withheld: R25.3.
    #[error("{address} cannot be allocated: {why}")]
    AddressWithheld {
        /// The address.
        address: IpAddr,
        /// The reason.
        why: Withheld,
    },
    /// A lost Pod may still run with the address: R19.4.
    #[error(
        "{address} may still be in use by the deleted Pod {}/{} (UID {}): wait until its kubelet has had the time to \
         stop it, or power off its Node and run `holdfast node fence {}`",
        .pod.namespace, .pod.name, .pod.uid, .node.as_deref().unwrap_or("NODE")
    )]
    MayBeInUse {
        /// The address.
        address: IpAddr,
        /// The lost Pod.
        pod: PodRef,
        /// Its Node, if that is known.
        node: Option<Name>,
    },
}

fn format_reasons(waiting: &[Waiting]) -> String {
    let all: Vec<String> = waiting.iter().map(ToString::to_string).collect();
    if all.is_empty() {
        String::new()
    } else {
        format!(": {}", all.join("; "))
    }
}

/// Why an ordinal is not spare: R6.24.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Need {
    /// This Pod is bound to it.
    Pod(PodRef),
    /// It is among the replicas of its StatefulSet.
    Wanted,
    /// Its StatefulSet was adopted and is not declared yet, so nobody knows whether it is wanted.
    Undeclared,
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Need::Pod(pod) => write!(f, "is used by Pod {}/{}", pod.namespace, pod.name),
            Need::Wanted => f.write_str("is within spec.replicas"),
            Need::Undeclared => f.write_str("may be within spec.replicas, which is not known yet"),
        }
    }
}

/// "3 of its 4 addresses", "all its 4 addresses", "its only address".
fn format_fraction(some: u32, all: u32, whose: &str, what: &str) -> String {
    let plural = if what.ends_with('s') { "es" } else { "s" };
    match (some, all) {
        (_, 1) => format!("{whose} only {what}"),
        (some, all) if some == all => format!("all {whose} {all} {what}{plural}"),
        _ => format!("{some} of {whose} {all} {what}{plural}"),
    }
}

impl Rejection {
    /// A stable code for programs.
    pub fn code(&self) -> &'static str {
        match self {
            Rejection::Malformed { .. } => "Malformed",
            Rejection::Immutable { .. } => "Immutable",
            Rejection::OtherSource { .. } => "OtherSource",
            Rejection::StaleTerm { .. } => "StaleTerm",
            Rejection::Unknown { .. } => "Unknown",
            Rejection::PoolExhausted { .. } => "PoolExhausted",
            Rejection::AddressHeld { .. } => "AddressHeld",
            Rejection::AddressOutside { .. } => "AddressOutside",
            Rejection::OwnerHolds { .. } => "OwnerHolds",
            Rejection::Ineligible { .. } => "Ineligible",
            Rejection::NoRoom { .. } => "NoRoom",
            Rejection::PlacementsChanged { .. } => "PlacementsChanged",
            Rejection::Policy { .. } => "Policy",
            Rejection::NotAdopted => "NotAdopted",
            Rejection::NotAdopting => "NotAdopting",
            Rejection::OtherMode { .. } => "OtherMode",
            Rejection::Mode { .. } => "Mode",
            Rejection::WouldUnplace { .. } => "WouldUnplace",
            Rejection::NotYet { .. } => "NotYet",
            Rejection::NodeReady { .. } => "NodeReady",
            Rejection::Barred(barred) => barred.code(),
            Rejection::StillNeeded { .. } => "StillNeeded",
            Rejection::OutOfService { .. } => "OutOfService",
            Rejection::OtherAgent { .. } => "OtherAgent",
            Rejection::NoAgent { .. } => "NoAgent",
            Rejection::Detached { .. } => "Detached",
            Rejection::OtherPod { .. } => "OtherPod",
            Rejection::Unreserved { .. } => "Unreserved",
            Rejection::InUse { .. } => "InUse",
            Rejection::AddressWithheld { .. } => "AddressWithheld",
            Rejection::MayBeInUse { .. } => "MayBeInUse",
        }
    }
}

/// Why a Node is ineligible for an egress IP: R11.1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ineligible {
    /// It is not ready.
    NotReady,
    /// It does not run Linux.
    NotLinux,
    /// The pool's selector does not match it.
    SelectorMismatch,
    /// An operator drained it.
    Drained,
    /// It has no room for another address.
    AtCapacity {
        /// How many it hosts now.
        carried: u32,
        /// How many it may host.
        capacity: u32,
    },
    /// Its agent has no active session: R22.10, R22.11.
    NoAgent,
    /// It is excluded from the pool: R23.9.
    Excluded,
}

impl Ineligible {
    /// The reason as conditions and metric labels spell it.
    pub fn name(&self) -> &'static str {
        match self {
            Ineligible::NotReady => "NotReady",
            Ineligible::NoAgent => "NoAgent",
            Ineligible::NotLinux => "NotLinux",
            Ineligible::SelectorMismatch => "SelectorMismatch",
            Ineligible::Drained => "Drained",
            Ineligible::Excluded => "Excluded",
            Ineligible::AtCapacity { .. } => "AtCapacity",
        }
    }
}

impl fmt::Display for Ineligible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        if let Ineligible::AtCapacity { carried, capacity } = self {
            write!(f, " {carried}/{capacity}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::PoolKind;

    #[test]
    fn a_count_of_one_is_worded_in_the_singular() {
        let pool = |name: &str| PoolId {
            kind: PoolKind::IpPool,
            name: name.into(),
        };
        let outside = Rejection::AddressOutside {
            address: [10, 0, 0, 7].into(),
            pools: vec![pool("a"), pool("b")],
        };
        assert_eq!(
            outside.to_string(),
            "10.0.0.7 is not an allocatable address of any of IPPool a, IPPool b"
        );
        let drain = |left, carried| {
            Rejection::NoRoom {
                node: "n".into(),
                left,
                carried,
            }
            .to_string()
        };
        assert_eq!(
            drain(3, 4),
            "draining Node n would leave 3 of its 4 addresses without a Node"
        );
        assert_eq!(
            drain(4, 4),
            "draining Node n would leave all its 4 addresses without a Node"
        );
        assert_eq!(
            drain(1, 1),
            "draining Node n would leave its only address without a Node"
        );
        let unplaces = |left, placed| Rejection::WouldUnplace { left, placed }.to_string();
        assert_eq!(
            unplaces(2, 5),
            "the change would leave 2 of the 5 assigned egress IPs without a Node"
        );
        assert_eq!(
            unplaces(1, 1),
            "the change would leave the only assigned egress IP without a Node"
        );
    }
}
