//! Object IDs, and the source (Kubernetes, manifests or the API) that manages an object.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Name;
use crate::owner_kind::ReservationOwner;

/// The two kinds of pool. Pools of both kinds may have one name, but no two pools have one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PoolKind {
    /// Addresses for Pods.
    IpPool,
    /// Addresses for Egress.
    ExternalIpPool,
}

impl PoolKind {
    /// The Kubernetes kind.
    pub fn name(self) -> &'static str {
        match self {
            PoolKind::IpPool => "IPPool",
            PoolKind::ExternalIpPool => "ExternalIPPool",
        }
    }
}

/// A pool's identity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PoolId {
    /// Which kind.
    pub kind: PoolKind,
    /// The object's name.
    pub name: Name,
}

impl fmt::Display for PoolId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name(), self.name)
    }
}

/// A reservation's identity: its Namespace and its [owner](ReservationOwner).
///
/// A StatefulSet has one *primary* reservation. Those on its networks (R24.1) and for its floating
/// IPs are *secondary*.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReservationId {
    /// Namespace.
    pub namespace: Name,
    /// The owner as text, because the order of keys and the ledger's tie-breaks depend on it.
    name: Name,
}

impl ReservationId {
    /// The primary reservation of a StatefulSet.
    pub fn for_stateful_set(namespace: impl Into<Name>, set: impl Into<Name>) -> ReservationId {
        ReservationId::from_encoded(namespace, set)
    }

    /// The reservation of an IPAMClaim.
    pub fn for_claim(namespace: &str, claim: &str) -> ReservationId {
        ReservationId::from_encoded(namespace, ReservationOwner::IpamClaim(claim).to_string())
    }

    /// The reservation of the same StatefulSet on a network.
    #[must_use]
    pub fn on_network(&self, network: &str) -> ReservationId {
        let set = self.set_name();
        self.with_owner(ReservationOwner::Network { set, network })
    }

    /// The reservation of the same StatefulSet's floating IPs.
    #[must_use]
    pub fn for_floating_ips(&self) -> ReservationId {
        self.with_owner(ReservationOwner::FloatingIps(self.set_name()))
    }

    fn with_owner(&self, owner: ReservationOwner<'_>) -> ReservationId {
        ReservationId::from_encoded(&self.namespace, owner.to_string())
    }

    /// The reservation of any owner, from its [`encoded_name`](Self::encoded_name).
    pub fn from_encoded(namespace: impl Into<Name>, name: impl Into<Name>) -> ReservationId {
        ReservationId {
            namespace: namespace.into(),
            name: name.into(),
        }
    }

    /// The name that is stored, sent and shown. To decide on it, use [`owner`](Self::owner).
    pub fn encoded_name(&self) -> &Name {
        &self.name
    }

    /// The key at which a Namespace's reservations begin.
    pub fn start_of_namespace(namespace: impl Into<Name>) -> ReservationId {
        ReservationId::from_encoded(namespace, Name::default())
    }

    /// The key at which the StatefulSet's secondary reservations begin. They are consecutive.
    #[must_use]
    pub fn start_of_secondaries(&self) -> ReservationId {
        self.on_network("")
    }

    /// The reservation's owner.
    pub fn owner(&self) -> ReservationOwner<'_> {
        ReservationOwner::parse(&self.name)
    }

    /// Whether it is a StatefulSet's reservation on a network, or of floating IPs.
    pub fn is_secondary(&self) -> bool {
        matches!(
            self.owner(),
            ReservationOwner::Network { .. } | ReservationOwner::FloatingIps(_)
        )
    }

    /// Whether this reservation is of floating IPs: R29.1.
    pub fn is_floating(&self) -> bool {
        matches!(self.owner(), ReservationOwner::FloatingIps(_))
    }

    /// The kind of the pools that this reservation draws from.
    pub fn pool_kind(&self) -> PoolKind {
        if self.is_floating() {
            PoolKind::ExternalIpPool
        } else {
            PoolKind::IpPool
        }
    }

    /// The name of the IPAMClaim that has the reservation, if one does.
    pub fn claim_name(&self) -> Option<&str> {
        match self.owner() {
            ReservationOwner::IpamClaim(claim) => Some(claim),
            _ => None,
        }
    }

    /// The kind of the reservation's owner, and its `NAMESPACE/NAME`.
    pub fn owner_kind_and_name(&self) -> (&'static str, String) {
        match self.claim_name() {
            Some(claim) => ("IPAMClaim", format!("{}/{claim}", self.namespace)),
            None => ("StatefulSet", self.to_string()),
        }
    }

    /// `StatefulSet db/pg` or `IPAMClaim vms/web.blue`.
    pub fn describe_owner(&self) -> String {
        let (kind, name) = self.owner_kind_and_name();
        format!("{kind} {name}")
    }

    /// `ordinal 2 of StatefulSet db/pg`, or the IPAMClaim, which has only one.
    pub fn describe_ordinal(&self, ordinal: u32) -> String {
        let owner = self.describe_owner();
        match self.claim_name() {
            Some(_) => owner,
            None => format!("ordinal {ordinal} of {owner}"),
        }
    }

    /// The name of the StatefulSet. For an IPAMClaim, it is a name that no StatefulSet has.
    pub fn set_name(&self) -> &str {
        self.owner().stateful_set().unwrap_or(&self.name)
    }

    /// The network that the reservation is on. Floating IPs are on none.
    pub fn network(&self) -> Option<&str> {
        match self.owner() {
            ReservationOwner::Network { network, .. } => Some(network),
            _ => None,
        }
    }

    /// The label of a secondary reservation, which users see as its network, also for floating IPs.
    /// [`on_network`](Self::on_network) reads it back.
    pub fn label(&self) -> Option<&str> {
        self.owner().label()
    }

    /// Whether this is the other reservation, or the StatefulSet that has it.
    pub fn includes(&self, other: &ReservationId) -> bool {
        self.namespace == other.namespace
            && (self.name == other.name || self.name == other.set_name())
    }

    /// The name that Kubernetes gives to the Pod of an ordinal.
    pub fn pod_name(&self, ordinal: u32) -> Name {
        format!("{}-{ordinal}", self.set_name()).into()
    }
}

impl fmt::Display for ReservationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Any declared object, and Pods bound to an ordinal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectId {
    /// A pool.
    Pool(PoolId),
    /// A StatefulSet's reservation.
    Reservation(ReservationId),
    /// An Egress.
    Egress(Name),
    /// A Node.
    Node(Name),
    /// A Pod, by namespace and name.
    Pod(Name, Name),
}

/// The source that manages an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Source {
    /// The Kubernetes API.
    Kubernetes,
    /// A set of manifests applied under this name.
    Manifests(Name),
    /// A client of the gRPC API.
    Api,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Kubernetes => f.write_str("kubernetes"),
            Source::Manifests(set) => write!(f, "manifests:{set}"),
            Source::Api => f.write_str("api"),
        }
    }
}
