//! The key of an object in caches and work queues.

use std::fmt;

use holdfast_statemachine::Name;
use holdfast_statemachine::command::{ObjectId, ReservationId};
use holdfast_statemachine::owner_kind::{EgressOwner, ReservationOwner};
use holdfast_statemachine::row::{PoolId, PoolKind};

use crate::Kind;

/// The key of an object. Keys sort by kind, in the order of proposal to the ledger, then by
/// namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// Its kind.
    pub kind: Kind,
    /// Its namespace. It is empty for a cluster-scoped kind.
    pub namespace: Name,
    /// Its name.
    pub name: Name,
}

impl Key {
    /// The key of an object of a cluster-scoped kind.
    pub fn cluster(kind: Kind, name: Name) -> Key {
        Key {
            kind,
            namespace: "".into(),
            name,
        }
    }

    /// The key of a pool.
    pub fn pool(pool: &PoolId) -> Key {
        let kind = match pool.kind {
            PoolKind::IpPool => Kind::IpPool,
            PoolKind::ExternalIpPool => Kind::ExternalIpPool,
        };
        Key::cluster(kind, pool.name.clone())
    }

    /// The key of a Pod.
    pub fn pod(namespace: &Name, name: &Name) -> Key {
        Key {
            kind: Kind::Pod,
            namespace: namespace.clone(),
            name: name.clone(),
        }
    }

    /// The key of the StatefulSet that has a reservation, or of the IPAMClaim.
    pub fn owner_of(id: &ReservationId) -> Key {
        let (kind, name) = match id.owner() {
            ReservationOwner::StatefulSet(set)
            | ReservationOwner::Network { set, .. }
            | ReservationOwner::FloatingIps(set) => (Kind::StatefulSet, set),
            ReservationOwner::IpamClaim(claim) => (Kind::IpamClaim, claim),
        };
        Key {
            kind,
            namespace: id.namespace.clone(),
            name: name.into(),
        }
    }

    /// The key of an Egress of the ledger, or of the Cilium policy that it was made for.
    pub fn egress(name: &str) -> Key {
        let (kind, name) = match EgressOwner::parse(name) {
            EgressOwner::Egress(egress) => (Kind::Egress, egress),
            EgressOwner::CiliumPolicy(policy) => (Kind::CiliumPolicy, policy),
        };
        Key::cluster(kind, name.into())
    }

    /// The key of an object that the ledger records.
    pub fn of(object: &ObjectId) -> Key {
        match object {
            ObjectId::Pool(pool) => Key::pool(pool),
            ObjectId::Reservation(id) => Key::owner_of(id),
            ObjectId::Egress(name) => Key::egress(name),
            ObjectId::Node(name) => Key::cluster(Kind::Node, name.clone()),
            ObjectId::Pod(namespace, name) => Key::pod(namespace, name),
        }
    }

    /// The object's ID in the ledger. `None` for the kinds that the ledger does not record one by
    /// one.
    pub fn object(&self) -> Option<ObjectId> {
        let namespace = self.namespace.clone();
        let name = self.name.clone();
        Some(match self.kind {
            Kind::Namespace | Kind::Network | Kind::CiliumPolicy => return None,
            Kind::IpamClaim => ObjectId::Reservation(ReservationId::for_claim(&namespace, &name)),
            Kind::IpPool => ObjectId::Pool(PoolId {
                kind: PoolKind::IpPool,
                name,
            }),
            Kind::ExternalIpPool => ObjectId::Pool(PoolId {
                kind: PoolKind::ExternalIpPool,
                name,
            }),
            Kind::Node => ObjectId::Node(name),
            Kind::Pod => ObjectId::Pod(namespace, name),
            Kind::StatefulSet => {
                ObjectId::Reservation(ReservationId::for_stateful_set(namespace, name))
            }
            Kind::Egress => ObjectId::Egress(name),
        })
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        if self.namespace.is_empty() {
            write!(f, " {}", self.name)
        } else {
            write!(f, " {}/{}", self.namespace, self.name)
        }
    }
}
