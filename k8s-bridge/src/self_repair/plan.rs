//! Decides the next step towards a usable volume for a replica. There is no I/O and no clock here.
//!
//! Each step follows from the objects alone, so the next leader continues where this one has
//! stopped. No step deletes a volume or its data.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt;

use super::volume::{LocalVolume, NodePin, bound_volume_name, is_retained};

/// The objects of a replica that does not answer.
#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub(super) pod: Pod,
    pub(super) claim: Option<PersistentVolumeClaim>,
    /// The volume that the claim is bound to. For an unbound claim, its latest local volume.
    pub(super) volume: Option<PersistentVolume>,
    /// The one Node of that volume.
    pub(super) pin: Option<NodePin>,
    /// Whether the API server has confirmed that this Node does not exist.
    pub(super) is_node_deleted: bool,
    /// With local storage, the claim's latest volume.
    pub(super) latest_local: Option<LocalVolume>,
    /// The hostname of a Node that could run the replica. It is looked up only if a local volume's
    /// Node is deleted.
    pub(super) free_node: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// The replica has a usable volume, or Kubernetes is about to act.
    Wait,
    /// The replica needs a local volume on another Node, and there is none.
    WaitForFreeNode,
    CreateVolume(Box<PersistentVolume>),
    /// Sets the reclaim policy to `Retain`. The machine may still have the data, which a
    /// provisioner would delete.
    RetainVolume,
    DeleteClaim,
    /// The StatefulSet controller recreates a missing claim together with its Pod.
    DeletePod,
}

pub(super) fn decide_next_step(replica: &Replica) -> Step {
    let Some(claim) = &replica.claim else {
        let is_scheduled = replica
            .pod
            .spec
            .as_ref()
            .is_some_and(|spec| spec.node_name.is_some());
        return if is_scheduled {
            Step::Wait
        } else {
            Step::DeletePod
        };
    };
    if claim.metadata.deletion_timestamp.is_some() {
        return Step::Wait;
    }

    if bound_volume_name(claim).is_some() {
        decide_for_bound_claim(replica, claim)
    } else {
        decide_for_unbound_claim(replica, claim)
    }
}

/// A claim is given up only if its volume's Node is deleted. A Node that is not Ready or cordoned
/// may come back.
fn decide_for_bound_claim(replica: &Replica, claim: &PersistentVolumeClaim) -> Step {
    let Some(volume) = replica.volume.as_ref().filter(|_| replica.is_node_deleted) else {
        return Step::Wait;
    };

    // A provisioned volume does not wait for a free Node: an autoscaler adds one only for an
    // unbound claim, and a Node that returns under its name may lack the volume.
    match (&replica.latest_local, &replica.free_node) {
        (Some(_), None) => Step::WaitForFreeNode,
        (Some(latest), Some(node)) if latest.claim_uid().is_some() => {
            Step::CreateVolume(Box::new(latest.build_successor(claim, node)))
        }
        _ if !is_retained(volume) => Step::RetainVolume,
        _ => Step::DeleteClaim,
    }
}

/// A recreated claim cannot bind to the local volume of its predecessor, and no provisioner makes
/// another.
fn decide_for_unbound_claim(replica: &Replica, claim: &PersistentVolumeClaim) -> Step {
    let is_released = |it: &&LocalVolume| {
        it.claim_uid()
            .is_some_and(|uid| Some(uid) != claim.uid().as_deref())
    };
    let Some(latest) = replica.latest_local.as_ref().filter(is_released) else {
        return Step::Wait;
    };

    // While the Node exists, the replica returns to its data there.
    let own_node = replica
        .pin
        .as_ref()
        .filter(|_| !replica.is_node_deleted)
        .map(|pin| &pin.node);
    match own_node.or(replica.free_node.as_ref()) {
        Some(node) => Step::CreateVolume(Box::new(latest.build_successor(claim, node))),
        None => Step::WaitForFreeNode,
    }
}
