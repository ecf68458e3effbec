//! The ledger's rows: its persistent state, from which everything else is derived. `kinds` has
//! their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use crate::address_user::NamedAddresses;
pub use crate::attachment::{AgentRow, AttachmentRow};
pub use crate::command::PoolOptions;
pub use crate::floating::FloatingRow;
pub use crate::holder::{Holder, PodRef};
pub use crate::object::{PoolId, PoolKind};
pub use crate::ports::PortsRow;
pub use crate::remembered::{ConfirmedRow, DisplacedRow, RememberedRow};
pub use crate::session::{ExclusionRow, Liveness, Session};
pub use crate::set_aside::{IdentityRow, SetAsideReason};
pub use crate::settings::{AllocationOrder, Policy, Settings};
pub use crate::stamp::Stamp;
pub use crate::witness::Witnesses;

use crate::command::{Kubelet, PutPool, ReserveSpec, Retention};
use crate::conflict::Conflict;
use crate::mode::Mode;
use crate::object::{ReservationId, Source};
use crate::waiting::Waiting;
use crate::{Millis, Name, Range, Revision, Rules};

/// The ledger's own position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    /// The revision of the latest change.
    pub revision: Revision,
    /// The ledger's time: R1.7.
    pub time: Millis,
    /// The revision of the latest change to any placement.
    pub placements: Revision,
    /// The current cluster version.
    pub rules: Rules,
}

impl Default for Clock {
    /// That of a ledger to which nothing was applied yet.
    fn default() -> Clock {
        Clock {
            revision: 0,
            time: 0,
            placements: 0,
            rules: 1,
        }
    }
}

/// A declared pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolRow {
    /// The source that manages it.
    pub source: Source,
    /// The desired spec.
    pub wanted: PutPool,
    /// The usable ranges in effect, in order. There are none until the pool is first accepted.
    pub ranges: Vec<Range>,
    /// Why the wanted ranges are not in effect, and the revision of the first wait.
    pub waiting: Option<(Revision, Waiting)>,
    /// When the declaration, or what is in effect of it, last changed.
    pub stamp: Stamp,
}

/// The exclusions of a pool: R25.6.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolExclusions {
    /// The ranges as declared. There is at least one.
    pub ranges: Vec<Range>,
}

/// The addresses of a Node: R25.6.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddresses {
    /// The addresses as declared. There is at least one.
    pub addresses: Vec<IpAddr>,
}

/// The addresses that an ordinal's Pod reports that it runs with: R25.8.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningRow {
    /// The Pod's UID.
    pub uid: Name,
    /// At least one address, and at most one of each family.
    pub addresses: Vec<IpAddr>,
}

/// When an address of a pool was last granted or freed. This is a row of its own because the
/// [`PoolRow`] is long and seldom changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolUse {
    /// When an address of it was last granted, bound or freed, or the [`PoolRow`] was last stamped.
    #[cfg_attr(feature = "next-rules", serde(with = "crate::next_rules"))]
    pub stamp: Stamp,
}

/// The allocated remainder of pools of one kind and name that were deleted or lost ranges: R3.26.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredRow {
    /// Nothing new is granted from them, but they still count for overlaps.
    pub ranges: Vec<Range>,
    /// The cool-down of its released addresses, in milliseconds.
    pub cool_down: Millis,
    /// When it was retired, or last shrank.
    pub stamp: Stamp,
}

/// The pending reconciliation of the users of a pool that was deleted or lost ranges (R18.26).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolWork {
    /// The ledger's revision when the work began. Older work is done first.
    pub since: Revision,
    /// The next user to reconcile.
    pub next: PoolUser,
}

/// An object that references a pool. A pool's users are reconciled in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PoolUser {
    /// A reservation names an IPPool.
    Reservation(ReservationId),
    /// An Egress names an ExternalIPPool.
    Egress(CreationKey),
}

/// An address that someone holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantRow {
    /// Its pool, of which there may be only a [`RetiredRow`] left.
    pub pool: PoolId,
    /// The holder.
    pub holder: Holder,
    /// When it was granted. The revision is the grant's id.
    pub stamp: Stamp,
}

/// A released address in cool-down: R4.3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoolingRow {
    /// The start of the cool-down.
    pub since: Millis,
    /// The end of the cool-down. `None` while a Pod may run with the address: R19.9.
    pub until: Option<Millis>,
    /// Whether the cool-down holds even if the pool has no other free address: R4.21.
    pub strict: bool,
    /// The previous holder.
    pub former: Holder,
    /// The pool of which it was held.
    pub pool: PoolId,
}

impl CoolingRow {
    /// Whether the address is *closed*: only its previous holder may get it (R4.22).
    pub fn is_closed(&self) -> bool {
        self.strict || self.until.is_none()
    }

    /// Why the address is set aside, given the reason that is stored beside this row: R27.16.
    pub(crate) fn resolve_reason(&self, stored: Option<SetAsideReason>) -> SetAsideReason {
        match self.until {
            None => SetAsideReason::InUse,
            Some(_) => stored.unwrap_or(SetAsideReason::Unknown),
        }
    }
}

/// The lost Pods that may still run with an address, whoever holds it now: R19.2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostRow {
    /// In the order in which they were lost. There is at least one, and at most
    /// [`LostRow::PODS_MAX`].
    pub pods: Vec<LostPod>,
}

impl LostRow {
    /// The maximum number of Pods that are tracked individually: R19.5.
    pub const PODS_MAX: usize = 8;
}

/// A Pod whose object is gone, and whose containers may still run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostPod {
    /// The Pod.
    pub pod: PodRef,
    /// Its Node. `None` if that is not known.
    pub node: Option<Name>,
    /// The time that a ready kubelet may take to terminate it, in milliseconds.
    pub grace: Millis,
    /// When it was lost.
    pub since: Millis,
    /// The time after which it counts as terminated: R19.6.
    pub until: Millis,
}

/// A StatefulSet's reservation. Its addresses are in [`GrantRow`]s, and its Pods in
/// [`OrdinalRow`]s.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservationRow {
    /// The source that declared it, or first bound a Pod to it.
    pub source: Source,
    /// The StatefulSet's UID. It is empty while only Pods of the StatefulSet are known.
    pub uid: Name,
    /// The desired spec. `None` before the StatefulSet was declared, and after it was deleted.
    pub spec: Option<ReserveSpec>,
    /// The `when_deleted` of the last spec.
    pub when_deleted: Retention,
    /// Everything that the reservation waits for, and the revision of the first wait. The list is
    /// never empty.
    pub waiting: Option<(Revision, Vec<Waiting>)>,
    /// When any of the above last changed.
    pub stamp: Stamp,
    /// The work that earlier entries left.
    pub pending: Option<Pending>,
}

/// Work on a reservation that the next entries continue: R18.14.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// The ledger's revision when the work began. Older work is done first.
    pub since: Revision,
    /// Whether allocations are still to be planned and granted.
    pub plan: bool,
    /// The next ordinal to reconcile.
    pub next: u32,
    /// The retention for the unwanted ordinals of a previous StatefulSet after a takeover: R6.16.
    pub left: Option<Retention>,
}

/// An ordinal that has or had a Pod. One that never had any has no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrdinalRow {
    /// The Pod that is bound to it.
    pub pod: Option<BoundPod>,
    /// Its retention, if that is limited in time.
    pub retained: Option<Retained>,
    /// When any of the above last changed. It is compared with the stamps of grants to find the
    /// address that a Pod started with.
    pub stamp: Stamp,
    /// The retention inherited from a previous StatefulSet of this name: R6.16. Never `Retain`.
    pub left: Option<Retention>,
}

/// How long an ordinal is kept that is neither wanted nor bound: R6.9.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retained {
    /// The end of the retention.
    pub until: Millis,
    /// The duration that the rule gave, in milliseconds. If the rule gives another one, the
    /// retention restarts.
    pub for_ms: Millis,
}

/// A Pod bound to an ordinal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundPod {
    /// The Pod.
    pub pod: PodRef,
    /// The pools that its own annotation named when it was bound.
    pub pools: Vec<Name>,
    /// The source that reported it.
    pub source: Source,
}

/// An Egress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressRow {
    /// The source that manages it.
    pub source: Source,
    /// The object's UID.
    pub uid: Name,
    /// Its sort key among Egresses.
    pub created: CreationKey,
    /// Whether the object uses the plural fields.
    pub plural: bool,
    /// Its addresses, in the order of the spec.
    pub items: Vec<EgressItemRow>,
    /// When the declaration, an address or a placement of it last changed.
    pub stamp: Stamp,
}

/// The rest of an Egress's declaration, which the ledger keeps and does not read. This is a row of
/// its own because the [`EgressRow`] changes with every placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressRest {
    /// Canonical text of at most [`PutEgress::REST_MAX`](crate::command::PutEgress::REST_MAX)
    /// bytes. It is never empty.
    pub text: Name,
}

/// The topology that an Egress's IPs are spread over, in addition to Nodes: R11.44. Most Egresses
/// have no such row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EgressSpread {
    /// The zones of the Nodes.
    Zones,
}

/// One item of an Egress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressItemRow {
    /// The ExternalIPPool; `None` for a static Egress.
    pub pool: Option<Name>,
    /// The address that the spec requests, unless the ledger chose it.
    pub asked: Option<IpAddr>,
    /// The address that the ledger chose.
    pub chosen: Option<IpAddr>,
    /// Why it has no address, and the revision of the first wait.
    pub waiting: Option<(Revision, Waiting)>,
}

impl EgressItemRow {
    /// The address that is granted for this item. A static one has none.
    pub fn granted(&self) -> Option<IpAddr> {
        if self.pool.is_none() || self.waiting.is_some() {
            return None;
        }
        self.asked.or(self.chosen)
    }
}

/// The sort key of an Egress: R10.20.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CreationKey {
    /// Seconds since the Unix epoch.
    pub seconds: i64,
    /// 0 if the object has a `creationTimestamp`.
    pub revision: Revision,
    /// The Egress.
    pub name: Name,
}

/// An egress IP on a Node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementRow {
    /// The Egress.
    pub egress: Name,
    /// The Node.
    pub node: Name,
    /// Whether an operator pinned it.
    pub pinned: bool,
    /// When it was placed. The revision is the placement's epoch.
    pub stamp: Stamp,
}

/// A Node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    /// The source that manages it.
    pub source: Source,
    /// The object's UID.
    pub uid: Name,
    /// Labels.
    pub labels: BTreeMap<Name, Name>,
    /// Whether it is ready. [`Tables::life`](crate::Tables::life) says whether it is live.
    pub ready: bool,
    /// Its own capacity, clamped to 0..=255.
    pub capacity: Option<u32>,
    /// Whether an operator drained it.
    pub drained: bool,
    /// The state of its kubelet.
    pub kubelet: Kubelet,
    /// The time at which the kubelet entered that state.
    pub kubelet_since: Millis,
    /// Whether an operator fenced it: R12.15.
    pub fenced: bool,
    /// When any of the above last changed.
    pub stamp: Stamp,
}

/// The progress and result of the adoption: R16.1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptionRow {
    /// The mode in which the controller runs.
    pub mode: Mode,
    /// Whether the adoption has ended.
    pub complete: bool,
    /// Whether the adoption was begun again because the ledger was restored: R16.37. From cluster
    /// version 7 it is reset once the agents have reported: R16.42.
    pub restored: bool,
    /// The first [`AdoptionRow::CONFLICTS_MAX`] conflicts.
    pub conflicts: Vec<Conflict>,
    /// The total number of conflicts.
    pub conflicts_total: u64,
    /// Fingerprints of the other conflicts, until the adoption has ended. They keep one from being
    /// counted twice.
    pub others: BTreeSet<u64>,
    /// When any of the above last changed.
    pub stamp: Stamp,
}

impl AdoptionRow {
    /// The maximum number of conflicts that are stored in full.
    pub const CONFLICTS_MAX: usize = 256;
}
