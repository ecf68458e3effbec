//! The objects from which a repair is decided, and the questions that the planner asks of them.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt;

use super::label::{Role, has_role};
use super::placement::{choose_free_node, is_node_ready};
use super::volume::{
    LocalVolume, bound_volume_name, can_bind, find_node_pin, has_provisioner, is_provisioned,
    is_usable_on, uses_local_storage, was_bound_to,
};

/// The replicas' Pods and PVCs, and all volumes and Nodes, as just read from the API server.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    pub(super) pods: Vec<Pod>,
    pub(super) claims: Vec<PersistentVolumeClaim>,
    pub(super) volumes: Vec<PersistentVolume>,
    pub(super) nodes: Vec<Node>,
}

pub(super) fn find_named<'a, K: ResourceExt>(objects: &'a [K], name: &str) -> Option<&'a K> {
    objects
        .iter()
        .find(|object| object.meta().name.as_deref() == Some(name))
}

pub(crate) fn format_claim_name(member: &str) -> String {
    format!("data-{member}")
}

pub(super) fn find_scheduled_node(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

pub(super) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

impl Snapshot {
    pub(super) fn find_claim(&self, pod: &Pod) -> Option<&PersistentVolumeClaim> {
        find_named(&self.claims, &format_claim_name(&pod.name_any()))
    }

    pub(super) fn find_bound_volume(
        &self,
        claim: &PersistentVolumeClaim,
    ) -> Option<&PersistentVolume> {
        find_named(&self.volumes, bound_volume_name(claim)?)
    }

    /// The volumes of this PVC, and of earlier ones with its name.
    pub(super) fn list_volumes_of<'a>(
        &'a self,
        claim: &'a PersistentVolumeClaim,
    ) -> impl Iterator<Item = &'a PersistentVolume> {
        self.volumes
            .iter()
            .filter(|volume| was_bound_to(volume, claim))
    }

    /// The Node that has this replica's data, whether or not it exists.
    pub(super) fn find_data_node(&self, pod: &Pod) -> Option<String> {
        let claim = self.find_claim(pod)?;
        let original = self
            .list_volumes_of(claim)
            .find(|volume| has_role(volume, Role::Original));
        let volume = original.or_else(|| self.find_bound_volume(claim))?;
        Some(find_node_pin(volume, claim)?.node)
    }

    /// The name of the one Node that a volume is tied to, if that Node does not exist.
    pub(super) fn find_deleted_node(
        &self,
        volume: &PersistentVolume,
        claim: &PersistentVolumeClaim,
    ) -> Option<String> {
        let pin = find_node_pin(volume, claim)?;

        // A Node that has just registered may lack a CSI driver's label, and a hostname may differ
        // from the Node's name.
        let has_label = |node: &Node| {
            pin.label
                .as_ref()
                .is_some_and(|label| node.labels().get(label) == Some(&pin.node))
        };
        let exists =
            find_named(&self.nodes, &pin.node).is_some() || self.nodes.iter().any(has_label);
        (!exists).then_some(pin.node)
    }

    /// Whether a kubelet will confirm this Pod's deletion, or none has to.
    pub(super) fn can_delete_pod(&self, pod: &Pod) -> bool {
        find_scheduled_node(pod)
            .is_none_or(|name| find_named(&self.nodes, name).is_some_and(is_node_ready))
    }

    /// The hostname of a free Node on which the Pod could use this volume.
    pub(super) fn find_node_with(&self, pod: &Pod, volume: &PersistentVolume) -> Option<String> {
        self.find_free_node(pod, |node| is_usable_on(volume, node))
    }

    /// The hostname of a free Node on which the Pod could get an empty volume. The Nodes of the
    /// `avoided` volumes do not count.
    pub(super) fn find_replacement(
        &self,
        pod: &Pod,
        claim: &PersistentVolumeClaim,
        avoided: &[&PersistentVolume],
    ) -> Option<String> {
        let is_made_on_demand = has_provisioner(claim)
            || self.find_bound_volume(claim).is_some_and(is_provisioned)
            || (uses_local_storage(claim)
                && LocalVolume::find_latest(&self.volumes, claim).is_some());
        let available: Vec<&PersistentVolume> = self
            .volumes
            .iter()
            .filter(|volume| can_bind(volume, claim))
            .collect();

        self.find_free_node(pod, |node| {
            let has_one_of = |volumes: &[&PersistentVolume]| {
                volumes.iter().any(|volume| is_usable_on(volume, node))
            };
            !has_one_of(avoided) && (is_made_on_demand || has_one_of(&available))
        })
    }

    fn find_free_node(&self, pod: &Pod, is_wanted: impl Fn(&Node) -> bool) -> Option<String> {
        let mut taken = BTreeSet::new();
        for other in self
            .pods
            .iter()
            .filter(|other| other.metadata.name != pod.metadata.name)
        {
            taken.extend(find_scheduled_node(other).map(str::to_owned));
        }

        // A Pod that is not scheduled yet has a Node too, if its volume has one.
        let own_claim = format_claim_name(&pod.name_any());
        for claim in self
            .claims
            .iter()
            .filter(|claim| claim.name_any() != own_claim)
        {
            let latest = LocalVolume::find_latest(&self.volumes, claim).map(|latest| latest.volume);
            let volume = self.find_bound_volume(claim).or(latest.as_ref());
            taken.extend(volume.and_then(|volume| Some(find_node_pin(volume, claim)?.node)));
        }

        choose_free_node(&self.nodes, pod.spec.as_ref()?, &taken, is_wanted)
    }
}
