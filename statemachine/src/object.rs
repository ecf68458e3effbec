//! Object IDs, and the source (Kubernetes, manifests or the API) that manages an object.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Name;
use crate::owner_kind::{CLAIM_PREFIX, ReservationOwner};

/// The network of a floating reservation, and the interface of a Pod's own floating IP. No
/// Kubernetes object has an underscore in its name.
pub const FLOATING_LABEL: &str = "floating_ip";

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

/// A StatefulSet's identity; also that of its reservation. Its reservation on a network is named
/// `SET@NETWORK`: R24.1. The reservation of an IPAMClaim is named `ipamclaim:NAME`: R26.1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReservationId {
    /// Namespace.
    pub namespace: Name,
    /// Name.
    pub name: Name,
}

impl ReservationId {
    /// Whether this reservation is of floating IPs: R29.1.
    pub fn is_floating(&self) -> bool {
        self.network() == Some(FLOATING_LABEL)
    }

    /// The kind of the pools that this reservation draws from.
    pub fn pool_kind(&self) -> PoolKind {
        if self.is_floating() {
            PoolKind::ExternalIpPool
        } else {
            PoolKind::IpPool
        }
    }

    /// The reservation of an IPAMClaim.
    pub fn for_claim(namespace: &str, claim: &str) -> ReservationId {
        ReservationId {
            namespace: namespace.into(),
            name: format!("{CLAIM_PREFIX}{claim}").into(),
        }
    }

    /// The kind of the reservation's owner.
    #[doc(hidden)]
    pub fn owner(&self) -> ReservationOwner<'_> {
        ReservationOwner::parse(&self.name)
    }

    /// The name of the IPAMClaim that has the reservation, if one does.
    pub fn claim_name(&self) -> Option<&str> {
        match self.owner() {
            ReservationOwner::IpamClaim(claim) => Some(claim),
            ReservationOwner::StatefulSet(_) | ReservationOwner::Network { .. } => None,
        }
    }

    /// The kind of the reservation's owner, and its `NAMESPACE/NAME`.
    pub fn owner_kind_and_name(&self) -> (&'static str, String) {
        match self.owner() {
            ReservationOwner::IpamClaim(claim) => {
                ("IPAMClaim", format!("{}/{claim}", self.namespace))
            }
            ReservationOwner::StatefulSet(_) | ReservationOwner::Network { .. } => {
                ("StatefulSet", self.to_string())
            }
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
        match self.owner() {
            ReservationOwner::IpamClaim(_) => owner,
            ReservationOwner::StatefulSet(_) | ReservationOwner::Network { .. } => {
                format!("ordinal {ordinal} of {owner}")
            }
        }
    }

    /// The name of the StatefulSet, without a network.
    pub fn set_name(&self) -> &str {
        match self.owner() {
            ReservationOwner::StatefulSet(set) | ReservationOwner::Network { set, .. } => set,
            ReservationOwner::IpamClaim(_) => &self.name,
        }
    }

    /// The network that the reservation is on.
    pub fn network(&self) -> Option<&str> {
        match self.owner() {
            ReservationOwner::Network { network, .. } => Some(network),
            ReservationOwner::StatefulSet(_) | ReservationOwner::IpamClaim(_) => None,
        }
    }

    /// The reservation of the same StatefulSet on a network.
    #[must_use]
    pub fn on_network(&self, network: &str) -> ReservationId {
        ReservationId {
            namespace: self.namespace.clone(),
            name: format!("{}@{network}", self.set_name()).into(),
        }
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
