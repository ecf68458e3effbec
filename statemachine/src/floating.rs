//! Floating IPs, which are hosted on the Node of their Pod (`spec/29-floating-ips.md`).

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::command::{Labels, PodOwner, ReserveSpec};
use crate::holder::PodRef;
use crate::set_aside::PodIdentity;
use crate::stamp::Stamp;
use crate::{Family, Name, PoolId, Revision};

/// The most floating IPs on one Node, beside its egress IPs.
pub const PER_NODE_MAX: usize = 255;

/// See [`Action::Float`](crate::Action::Float).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Float {
    /// The Pod. Its ordinal, if it has one, is of a floating reservation.
    pub pod: PodOwner,
    /// The ExternalIPPools.
    pub pools: Vec<Name>,
    /// The addresses that it requests. Below cluster version 6, a Pod with an ordinal requests none.
    pub addresses: Vec<IpAddr>,
    /// The identity of a Pod without an ordinal.
    pub identity: Option<PodIdentity>,
    /// `None` until it is scheduled.
    pub node: Option<Name>,
    /// The addresses of its present sandbox.
    pub pod_ips: Vec<IpAddr>,
    /// Any text that differs between its sandboxes.
    pub sandbox: Option<Name>,
}

impl Float {
    /// Whether a reservation asks for the same as this Pod of its StatefulSet: R29.12.
    pub fn matches_spec(&self, spec: &ReserveSpec, ordinal: u32) -> bool {
        Family::ALL.into_iter().all(|family| {
            let requested = find_of_family(&self.addresses, family);
            self.matches_spec_in(spec, ordinal, family, requested)
        })
    }

    /// The same for one family, of which the Pod may get only `requested`.
    pub(crate) fn matches_spec_in(
        &self,
        spec: &ReserveSpec,
        ordinal: u32,
        family: Family,
        requested: Option<IpAddr>,
    ) -> bool {
        self.names_pools_of(spec, ordinal) && spec.fixed_for(ordinal, family) == requested
    }

    /// Whether a reservation wants addresses for this ordinal from just the Pod's pools.
    pub(crate) fn names_pools_of(&self, spec: &ReserveSpec, ordinal: u32) -> bool {
        spec.wanted().contains(&ordinal) && spec.pools == self.pools
    }
}

pub(crate) fn find_of_family(addresses: &[IpAddr], family: Family) -> Option<IpAddr> {
    let mut all = addresses.iter().copied();
    all.find(|address| Family::of(*address) == family)
}

/// Where a Pod with floating IPs runs. The key is its UID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingRow {
    /// Its Namespace.
    pub namespace: Name,
    /// Its name.
    pub name: Name,
    /// Its Node.
    pub node: Name,
    /// The addresses of its present sandbox.
    pub pod_ips: Vec<IpAddr>,
    /// Any text that differs between its sandboxes.
    pub sandbox: Option<Name>,
    /// When it was first recorded on that Node.
    pub placed: Stamp,
    /// The revision at which its Node, its sandbox or its Pod IPs last changed.
    pub changed: Revision,
    /// The labels of its Namespace: R29.17. Empty until it is recorded at cluster version 6.
    pub namespace_labels: Labels,
}

/// A floating IP, its Pod and the Pod's Node, as the history records them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingPlacement {
    /// The IP.
    pub address: IpAddr,
    /// The Pod, without a sandbox.
    pub pod: PodRef,
    /// The Node.
    pub node: Name,
}

/// A floating IP whose Pod is scheduled.
#[derive(Clone, Debug)]
pub struct FloatingIp<'a> {
    /// The IP.
    pub address: IpAddr,
    /// Its pool.
    pub pool: PoolId,
    /// The UID of its Pod.
    pub uid: &'a Name,
    /// Its Pod.
    pub pod: &'a FloatingRow,
    /// Its revision is the placement's epoch: R29.9.
    pub placed: Stamp,
    /// Why the Pod's Node may not host it.
    pub obstacle: Option<Obstacle>,
}

/// Why a Node may not host a floating IP: R29.8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe them")]
pub enum Obstacle {
    #[error("the pool is deleted, or lacks the annotation holdfast.dev/floating: \"true\"")]
    NotFloating,
    #[error("the Node is not known")]
    NodeGone,
    #[error("the pool's nodeSelector does not select the Node: give the Pod the same selector")]
    SelectorMismatch,
    #[error("the Node has {PER_NODE_MAX} floating IPs already")]
    AtCapacity,
}
