//! The holder of an allocated IP: a StatefulSet ordinal, a Pod, an Egress or a named owner.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Name;
use crate::object::{ReservationId, Source};
use crate::owner_kind::ReservationOwner;

/// The `interface` under which a Pod without an ordinal holds its floating IPs.
pub(crate) const FLOATING_INTERFACE: &str = "floating_ip";

/// A Pod. The sandbox and the interface are known only for requests from the CNI plugin.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PodRef {
    /// Namespace.
    pub namespace: Name,
    /// Name.
    pub name: Name,
    /// UID.
    pub uid: Name,
    /// The container ID of the requesting sandbox.
    pub container_id: Option<Name>,
    /// The interface inside the sandbox.
    pub interface: Option<Name>,
}

/// The holder of an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Holder {
    /// An ordinal of a reservation.
    Ordinal {
        /// The reservation.
        id: ReservationId,
        /// The ordinal.
        ordinal: u32,
        /// Whether the address was superseded, and is only kept while a Pod may use it: R5.1.
        former: bool,
    },
    /// A named owner.
    Named {
        /// Its name.
        name: Name,
        /// Its UID; may be empty.
        uid: Name,
        /// The source that requested the address.
        source: Source,
    },
    /// A Pod outside any reservation.
    Pod {
        /// The Pod.
        pod: PodRef,
        /// The source that requested the address.
        source: Source,
    },
    /// An Egress.
    Egress {
        /// Its name.
        name: Name,
    },
    /// Another allocator of the same pool: R14.9.
    Observed {
        /// The owner, as that allocator names it.
        owner: Name,
    },
}

impl Holder {
    /// Whether it holds its address as a floating IP.
    pub fn is_floating(&self) -> bool {
        match self {
            Holder::Ordinal { id, .. } => id.is_floating(),
            Holder::Pod { pod, .. } => pod.interface.as_deref() == Some(FLOATING_INTERFACE),
            Holder::Named { .. } | Holder::Egress { .. } | Holder::Observed { .. } => false,
        }
    }

    /// Whether `next` gets back what this owner had: R27.3. `identity` is the name of its identity,
    /// if it is a Pod that has one.
    pub(crate) fn is_succeeded_by(&self, next: &Holder, identity: Option<&Name>) -> bool {
        match (self, next) {
            (
                Holder::Ordinal { id, ordinal, .. },
                Holder::Ordinal {
                    id: next_id,
                    ordinal: next_ordinal,
                    ..
                },
            ) => id == next_id && ordinal == next_ordinal,
            (Holder::Ordinal { id, ordinal, .. }, Holder::Pod { pod, .. }) => {
                id.namespace == pod.namespace && id.pod_name(*ordinal) == pod.name
            }
            (Holder::Pod { pod, .. }, Holder::Pod { pod: next, .. }) => {
                pod.namespace == next.namespace && pod.name == *identity.unwrap_or(&next.name)
            }
            (Holder::Egress { name }, Holder::Egress { name: next })
            | (Holder::Named { name, .. }, Holder::Named { name: next, .. }) => name == next,
            _ => false,
        }
    }

    /// The holder's Namespace. Only ordinals and Pods have one: R20.5.
    pub fn namespace(&self) -> Option<&Name> {
        match self {
            Holder::Ordinal { id, .. } => Some(&id.namespace),
            Holder::Pod { pod, .. } => Some(&pod.namespace),
            Holder::Named { .. } | Holder::Egress { .. } | Holder::Observed { .. } => None,
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Holder::Ordinal { id, ordinal, .. } => match id.owner() {
                ReservationOwner::IpamClaim(_) => f.write_str(&id.describe_owner()),
                ReservationOwner::StatefulSet(_)
                | ReservationOwner::Network { .. }
                | ReservationOwner::FloatingIps(_) => {
                    write!(f, "StatefulSet {id} ordinal {ordinal}")
                }
            },
            Holder::Named { name, .. } => write!(f, "{name}"),
            Holder::Pod { pod, .. } => write!(f, "Pod {}/{}", pod.namespace, pod.name),
            Holder::Egress { name } => write!(f, "Egress {name}"),
            Holder::Observed { owner } => write!(f, "{owner} (observed)"),
        }
    }
}
