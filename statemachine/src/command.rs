//! Command payloads. Like the types of `entry`, they are serialized into the Raft log.
//!
//! Commands are declarative: each names an object and its desired state. They are therefore
//! idempotent, and a client that gets no response can retry.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::holder::{Holder, PodRef};
pub use crate::object::{ObjectId, ReservationId, Source};
use crate::object::{PoolId, PoolKind};
pub use crate::pool_options::{PeerSource, PoolOptions};
use crate::settings::Policy;
use crate::{Family, Millis, Name, Revision, Rules};

/// One item of `ipRanges`, as written. R2.2 and the following rules define its allocatable
/// addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RangeSpec {
    /// `{cidr}`.
    Cidr(Name),
    /// `{start, end}`.
    StartEnd(Name, Name),
}

/// `subnetInfo`, as written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    /// The gateway's address, which is never allocated.
    pub gateway: Name,
    /// 1..=31 for IPv4, 1..=127 for IPv6.
    pub prefix_length: u32,
    /// 802.1Q tag, 0..=4094. The ledger only keeps it, for those who configure interfaces.
    pub vlan: Option<u32>,
}

/// See [`Action::PutPool`](crate::Action::PutPool).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutPool {
    /// Identity.
    pub pool: PoolId,
    /// The object's UID. Another UID under the same name means another object.
    pub uid: Name,
    /// The ranges, in allocation order. At least one.
    pub ranges: Vec<RangeSpec>,
    /// An IPPool must have one, and its `gateway` and `prefix_length` never change.
    pub subnet: Option<Subnet>,
    /// Which Nodes may host addresses of this pool. Only an ExternalIPPool has a selector.
    pub node_selector: Selector,
    /// How long a freed address is kept from other owners, in milliseconds: R4.3.
    pub cool_down: Millis,
    /// Whether the cool-down holds even if the pool has no other free address: R4.21.
    pub strict: bool,
    /// The pool's Namespace selector and quota.
    pub tenants: Tenants,
}

impl PutPool {
    /// The most exclusions of a pool. Each change of a Node inside the pool reads all of them.
    pub const EXCLUDE_MAX: usize = 1_024;
}

/// The Namespaces that may allocate from a pool, and their quota: R20.1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenants {
    /// The labels that a Namespace must have. An empty selector matches every Namespace.
    pub namespaces: Selector,
    /// The maximum number of addresses per Namespace. `None` means no limit.
    pub quota: Option<u32>,
}

/// Labels with their values.
pub type Labels = BTreeMap<Name, Name>;

/// A Kubernetes label selector. An empty one matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Selector {
    /// Labels that must be there with these values.
    pub match_labels: BTreeMap<Name, Name>,
    /// Requirements that must all hold.
    pub match_expressions: Vec<Requirement>,
}

/// One requirement of a [`Selector`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Requirement {
    /// The label.
    pub key: Name,
    /// How its value is tested.
    pub operator: Operator,
    /// The values of `In` and `NotIn`. The other operators have none.
    pub values: Vec<Name>,
}

/// Kubernetes' four set-based operators. `NotIn` and `DoesNotExist` hold if the label is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Operator {
    /// The value is one of these.
    In,
    /// The label is missing or its value none of these.
    NotIn,
    /// The label is there.
    Exists,
    /// The label is missing.
    DoesNotExist,
}

impl Selector {
    /// Whether these labels satisfy every requirement.
    pub fn matches(&self, labels: &BTreeMap<Name, Name>) -> bool {
        self.match_labels
            .iter()
            .all(|(key, value)| labels.get(key) == Some(value))
            && self.match_expressions.iter().all(|requirement| {
                let value = labels.get(&requirement.key);
                let listed = value.is_some_and(|v| requirement.values.contains(v));
                match requirement.operator {
                    Operator::In => listed,
                    Operator::NotIn => !listed,
                    Operator::Exists => value.is_some(),
                    Operator::DoesNotExist => value.is_none(),
                }
            })
    }
}

/// See [`Action::DeletePool`](crate::Action::DeletePool).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletePool {
    /// Identity.
    pub pool: PoolId,
    /// Deletes only the object with this UID.
    pub uid: Name,
}

/// How long an ordinal keeps its addresses once it has no Pod and is outside `spec.replicas`: R6.6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retention {
    /// Until the StatefulSet is deleted. Not for `when_deleted`.
    Retain,
    /// Released immediately.
    Release,
    /// For this many milliseconds.
    After(Millis),
}

/// Whether a StatefulSet requires contiguous addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Contiguity {
    /// It gets one block, or waits.
    Required,
    /// It gets one block if there is one, and otherwise the lowest free addresses.
    Preferred,
}

/// See [`Action::Reserve`](crate::Action::Reserve).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reserve {
    /// Identity.
    pub id: ReservationId,
    /// The StatefulSet's UID. Another UID takes the reservation over: R6.15.
    pub uid: Name,
    /// The requested addresses and policies.
    pub spec: ReserveSpec,
}

/// The IPAM request of a StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReserveSpec {
    /// The first wanted ordinal.
    pub start: u32,
    /// How many ordinals are wanted. `start + replicas` is at most 2^31.
    pub replicas: u32,
    /// IPPools by name, in order of preference. If there are none, nothing is wanted any more.
    pub pools: Vec<Name>,
    /// The fixed addresses. Those of each family map to the ordinals in order, from `start`: R5.16.
    pub fixed: Vec<IpAddr>,
    /// The number of addresses after the block that others get only if nothing else is free: R4.10.
    pub headroom: u32,
    /// Whether the addresses must be contiguous.
    pub contiguity: Contiguity,
    /// The retention of ordinals after a scale-down.
    pub when_scaled: Retention,
    /// The retention of all ordinals after the StatefulSet is deleted. `Release` or `After`.
    pub when_deleted: Retention,
    /// Whether the rollout is complete, so that no Pod of an old template can start any more.
    pub rolled_out: bool,
    /// The labels of its Namespace, for pools that select Namespaces: R20.3.
    pub namespace_labels: Labels,
}

impl ReserveSpec {
    /// The maximum number of pools.
    pub const POOLS_MAX: usize = 16;
    /// The maximum number of fixed addresses, of both families together.
    pub const FIXED_MAX: usize = 4_096;
    /// The maximum headroom, in addresses.
    pub const HEADROOM_MAX: u32 = 65_536;
    /// The maximum number of Namespace labels.
    pub const LABELS_MAX: usize = 64;
    /// The maximum number of reservations per Namespace.
    pub const PER_NAMESPACE_MAX: usize = 10_000;

    /// The wanted ordinals: R5.3.
    pub fn wanted(&self) -> std::ops::Range<u32> {
        if self.pools.is_empty() {
            0..0
        } else {
            self.start..self.start.saturating_add(self.replicas)
        }
    }

    /// The fixed address of a family for an ordinal: R5.16.
    pub fn fixed_for(&self, ordinal: u32, family: Family) -> Option<IpAddr> {
        let nth = usize::try_from(ordinal.checked_sub(self.start)?).ok()?;
        self.fixed
            .iter()
            .copied()
            .filter(|address| Family::of(*address) == family)
            .nth(nth)
    }

    /// The pools named, in order: R5.4.
    pub fn named_pools(&self) -> Vec<PoolId> {
        self.pools
            .iter()
            .map(|name| PoolId {
                kind: PoolKind::IpPool,
                name: name.clone(),
            })
            .collect()
    }

    /// The same for this reservation, which may be a floating one.
    pub fn pools_for(&self, id: &ReservationId) -> Vec<PoolId> {
        let kind = id.pool_kind();
        self.pools
            .iter()
            .map(|name| PoolId {
                kind,
                name: name.clone(),
            })
            .collect()
    }
}

/// See [`Action::ReleaseReservation`](crate::Action::ReleaseReservation).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseReservation {
    /// Identity.
    pub id: ReservationId,
    /// Releases only the reservation of the StatefulSet with this UID.
    pub uid: Name,
}

/// See [`Action::ReleaseRetained`](crate::Action::ReleaseRetained).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseRetained {
    /// The reservation.
    pub id: ReservationId,
    /// The ordinal. `None` means all spare ordinals.
    pub ordinal: Option<u32>,
}

/// The requester of an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Owner {
    /// Anything with a name, such as a VM or an appliance.
    Named {
        /// Unique among named owners.
        name: Name,
        /// Distinguishes it from a previous owner of the same name. May be empty.
        uid: Name,
    },
    /// A Pod.
    Pod(PodOwner),
}

impl Owner {
    /// The name alone, without the UID.
    pub fn reference(&self) -> OwnerRef {
        match self {
            Owner::Named { name, .. } => OwnerRef::Named(name.clone()),
            Owner::Pod(pod) => OwnerRef::Pod(pod.namespace.clone(), pod.name.clone()),
        }
    }

    /// The [`Holder`] for addresses that `source` requested for this owner.
    pub fn holder(&self, source: &Source) -> Holder {
        let source = source.clone();
        match self {
            Owner::Named { name, uid } => Holder::Named {
                name: name.clone(),
                uid: uid.clone(),
                source,
            },
            Owner::Pod(pod) => Holder::Pod {
                pod: pod.to_pod_ref(),
                source,
            },
        }
    }
}

/// A Pod that holds, or is to hold, an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PodOwner {
    /// Namespace.
    pub namespace: Name,
    /// Name.
    pub name: Name,
    /// UID. Never empty.
    pub uid: Name,
    /// The container ID of the requesting sandbox, if known.
    pub container_id: Option<Name>,
    /// The interface inside the sandbox, if it is known.
    pub interface: Option<Name>,
    /// The StatefulSet that it belongs to, if to any, and its ordinal there.
    pub ordinal: Option<(ReservationId, u32)>,
    /// The labels of its Namespace, for pools that select Namespaces: R20.3. Ignored for a Pod of a
    /// StatefulSet.
    pub namespace_labels: Labels,
}

impl PodOwner {
    pub(crate) fn to_pod_ref(&self) -> PodRef {
        PodRef {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            container_id: self.container_id.clone(),
            interface: self.interface.clone(),
        }
    }
}

/// See [`Action::Grant`](crate::Action::Grant).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The owner to allocate for.
    pub owner: Owner,
    /// The kind of the pools.
    pub kind: PoolKind,
    /// Pools by name, in order of preference. One address of each family named is granted. For a
    /// Pod of a StatefulSet, the pools that its own annotation names: they determine which of the
    /// ordinal's addresses it uses (R7.8).
    pub pools: Vec<Name>,
    /// Explicitly requested addresses, at most one of each family. Other families are allocated
    /// automatically. For a Pod of a StatefulSet, the addresses that it runs with: R25.8.
    pub addresses: Vec<IpAddr>,
}

/// Names an owner in a release.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OwnerRef {
    /// A named owner.
    Named(Name),
    /// A Pod, by namespace and name.
    Pod(Name, Name),
}

impl fmt::Display for OwnerRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OwnerRef::Named(name) => f.write_str(name),
            OwnerRef::Pod(namespace, name) => write!(f, "{namespace}/{name}"),
        }
    }
}

/// See [`Action::ReleaseGrant`](crate::Action::ReleaseGrant).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseGrant {
    /// The owner.
    pub owner: OwnerRef,
    /// The owner's UID. The addresses of an owner with another UID are not released.
    pub uid: Name,
    /// If set, only what was granted at this revision is released.
    pub revision: Option<Revision>,
}

/// One item of an Egress: a pool, an address, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressItem {
    /// The ExternalIPPool, by name. `None` in every item of a static Egress.
    pub pool: Option<Name>,
    /// The address that the spec names, if it names one.
    pub address: Option<IpAddr>,
}

/// See [`Action::PutEgress`](crate::Action::PutEgress).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutEgress {
    /// Identity.
    pub name: Name,
    /// The object's UID. Another UID under the same name means another object.
    pub uid: Name,
    /// The object's `creationTimestamp`, if it has one, in seconds since the Unix epoch.
    pub created: Option<i64>,
    /// Whether the object uses the plural fields. Its status is written in the same form.
    pub plural: bool,
    /// At least one. Either each has a pool of its own, or none has a pool and each has an address.
    pub items: Vec<EgressItem>,
    /// The rest of the declaration, as canonical text of at most [`PutEgress::REST_MAX`] bytes. The
    /// ledger keeps it and does not read it, but another text is another declaration.
    pub rest: Name,
}

impl PutEgress {
    /// The longest `rest`, in bytes.
    pub const REST_MAX: usize = 16 * 1024;
}

/// See [`Action::DeleteEgress`](crate::Action::DeleteEgress).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteEgress {
    /// Identity.
    pub name: Name,
    /// Deletes only the object with this UID.
    pub uid: Name,
}

/// See [`Action::PutNode`](crate::Action::PutNode).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutNode {
    /// Identity.
    pub name: Name,
    /// The object's UID. With another UID it is the same Node, recreated: R11.41.
    pub uid: Name,
    /// Labels. `kubernetes.io/os` other than `linux` excludes the Node.
    pub labels: BTreeMap<Name, Name>,
    /// Whether it is `Ready`.
    pub ready: bool,
    /// Its own capacity for egress IPs, if it says one. It is clamped to 0 to [`CAPACITY_MAX`]:
    /// R11.2.
    pub capacity: Option<i64>,
    /// The kubelet's state, which determines whether deleted Pods are terminated: R19.6.
    pub kubelet: Kubelet,
}

impl PutNode {
    /// The most addresses of a Node. Cloud providers list every secondary address of its
    /// interfaces.
    pub const ADDRESSES_MAX: usize = 256;
}

/// The most egress IPs that a Node can host: R11.2.
pub const CAPACITY_MAX: i64 = 255;

/// The state of a Node's kubelet, which determines whether deleted Pods are terminated: R19.6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kubelet {
    /// The Node's `Ready` condition is `True`, so deleted Pods are terminated. Unlike
    /// [`PutNode::ready`], this has no delay.
    Ready,
    /// The kubelet is unreachable, so deleted Pods may still be running.
    Silent,
    /// The kubelet is unreachable, and the taint `node.kubernetes.io/out-of-service` confirms that
    /// nothing runs.
    OutOfService,
}

/// See [`Action::DeleteNode`](crate::Action::DeleteNode).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteNode {
    /// Identity.
    pub name: Name,
    /// Deletes only the object with this UID.
    pub uid: Name,
}

/// See [`Action::Drain`](crate::Action::Drain).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// The Node.
    pub node: Name,
    /// Drain it even if some addresses would be left without a Node.
    pub force: bool,
}

/// See [`Action::Undrain`](crate::Action::Undrain).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undrain {
    /// The Node.
    pub node: Name,
}

/// See [`Action::Fence`](crate::Action::Fence).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The Node.
    pub node: Name,
}

/// See [`Action::LosePod`](crate::Action::LosePod).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LosePod {
    /// The Pod's namespace.
    pub namespace: Name,
    /// The Pod's name.
    pub name: Name,
    /// The Pod's UID. A Pod with another UID is left alone.
    pub uid: Name,
    /// The Node on which it ran. `None` if that is not known.
    pub node: Option<Name>,
    /// The time that a ready kubelet may take to terminate it, in milliseconds.
    pub grace: Millis,
}

/// See [`Action::Pin`](crate::Action::Pin).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The Egress.
    pub egress: Name,
    /// Which of its addresses. Can be left out if it has only one.
    pub address: Option<IpAddr>,
    /// The Node to which the address goes.
    pub node: Name,
}

/// See [`Action::Unpin`](crate::Action::Unpin).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unpin {
    /// The Egress.
    pub egress: Name,
    /// Which of its addresses. Can be left out if it has only one.
    pub address: Option<IpAddr>,
}

/// See [`Action::Rebalance`](crate::Action::Rebalance).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalance {
    /// The maximum number of moves; 1..=256.
    pub max_moves: u32,
    /// The revision at which the moves were planned. If a placement changed since, the command is
    /// refused.
    pub at: Option<Revision>,
}

/// See [`Action::PutSettings`](crate::Action::PutSettings). A setting that is `None` stays as it
/// is. What each means, and its bounds: R13.1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutSettings {
    /// See [`Settings::policy`](crate::row::Settings::policy).
    pub policy: Option<Policy>,
    /// See [`Settings::default_capacity`](crate::row::Settings::`default_capacity`).
    pub default_capacity: Option<u32>,
    /// See [`Settings::history_rows`](crate::row::Settings::`history_rows`).
    pub history_rows: Option<u64>,
    /// See [`Settings::history_age`](crate::row::Settings::`history_age`).
    pub history_age: Option<Millis>,
    /// See [`Settings::max_replicas`](crate::row::Settings::`max_replicas`).
    pub max_replicas: Option<u32>,
    /// See [`Settings::unready_share`](crate::row::Settings::`unready_share`).
    pub unready_share: Option<u32>,
    /// See [`Settings::entry_changes`](crate::row::Settings::`entry_changes`).
    pub entry_changes: Option<u32>,
    /// See [`Settings::rules_hold`](crate::row::Settings::`rules_hold`).
    pub rules_hold: Option<Rules>,
    /// See [`Settings::lost_pod_age`](crate::row::Settings::`lost_pod_age`).
    pub lost_pod_age: Option<Millis>,
    /// Change them even if egress IPs lose their Node.
    pub force: bool,
}

/// See [`Action::RaiseRules`](crate::Action::RaiseRules).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseRules {
    /// The cluster version that is in effect from the next command on.
    pub to: Rules,
}

/// See [`Action::Sweep`](crate::Action::Sweep).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sweep {
    /// The objects that are gone; at most 256.
    pub gone: Vec<Gone>,
}

/// An object that a complete list of its source no longer has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gone {
    /// Which object.
    pub object: ObjectId,
    /// The UID that the ledger had when the list began.
    pub uid: Name,
    /// The ledger's revision before the list began. An object that changed since is left alone.
    pub unchanged_since: Revision,
}

/// See [`Action::Observe`](crate::Action::Observe).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observe {
    /// An IPPool.
    pub pool: Name,
    /// Other allocators' allocations, and anyone's StatefulSet reservations, that the ledger does
    /// not have yet.
    pub entries: Vec<Observed>,
    /// Addresses that others held, and hold no longer.
    pub gone: Vec<IpAddr>,
}

impl Observe {
    /// Whether it reports no change.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.gone.is_empty()
    }
}

/// One address that another allocator holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    /// The address.
    pub address: IpAddr,
    /// Its owner, as that allocator names it.
    pub owner: Name,
    /// The ordinal that it is reserved for, if it is reserved for a StatefulSet.
    pub ordinal: Option<(ReservationId, u32)>,
}
