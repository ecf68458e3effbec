//! The replicas' volumes, and the Nodes that they are tied to.

use std::collections::BTreeMap;

use bytesize::ByteSize;
use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, ObjectReference,
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, VolumeNodeAffinity,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use kube::api::ObjectMeta;
use kube::core::{Selector, SelectorExt};

use super::node_selector::matches_term;

pub(super) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
pub(super) const RETAIN: &str = "Retain";
/// The scheduler names the Node here for which a volume is provisioned.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Kubernetes sets this on a PVC when it asks a provisioner for its volume.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// How Kubernetes and CSI drivers end the keys of labels that name one Node.
const NODE_LABEL_ENDINGS: [&str; 4] = ["/hostname", "/node", "/nodename", "/nodeid"];
/// The only field that a node selector can match.
const NAME_FIELD: &str = "metadata.name";

/// The one Node on which a volume can be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodePin {
    /// The label that names the Node. `None` if its name is matched.
    pub(super) label: Option<String>,
    pub(super) node: String,
}

/// Returns `None` for a volume that may outlive a Node. A zone without Nodes still has its disks,
/// so a label counts only if its key says so, or if its value is the name of the Node for which
/// the volume was provisioned.
pub(super) fn find_node_pin(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
) -> Option<NodePin> {
    let selector = volume
        .spec
        .as_ref()?
        .node_affinity
        .as_ref()?
        .required
        .as_ref()?;
    let [term] = selector.node_selector_terms.as_slice() else {
        return None;
    };

    let mut requirements = term
        .match_expressions
        .iter()
        .chain(&term.match_fields)
        .flatten();
    requirements.find_map(|requirement| {
        let [node] = requirement
            .values
            .as_deref()
            .filter(|_| requirement.operator == "In")?
        else {
            return None;
        };
        let label = Some(requirement.key.clone()).filter(|key| key != NAME_FIELD);
        let names_node = label.as_deref().is_none_or(|label| {
            NODE_LABEL_ENDINGS
                .iter()
                .any(|ending| label.ends_with(ending))
        }) || claim.annotations().get(SELECTED_NODE) == Some(node);
        names_node.then(|| NodePin {
            label,
            node: node.clone(),
        })
    })
}

pub(super) fn is_usable_on(volume: &PersistentVolume, node: &Node) -> bool {
    let required = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    required.is_none_or(|selector| {
        selector
            .node_selector_terms
            .iter()
            .any(|term| matches_term(node, term))
    })
}

/// Whether the volume names this PVC, or an earlier one with its name.
pub(super) fn was_bound_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let reference = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.claim_ref.as_ref());
    reference.is_some_and(|named| {
        named.namespace == claim.metadata.namespace && named.name == claim.metadata.name
    })
}

/// The UID of the PVC that the volume is or was bound to.
pub(super) fn find_claim_uid(volume: &PersistentVolume) -> Option<&str> {
    let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
    reference.uid.as_deref().filter(|uid| !uid.is_empty())
}

pub(super) fn has_provisioner(claim: &PersistentVolumeClaim) -> bool {
    claim.annotations().contains_key(PROVISIONER)
}

/// A PVC that has got its volume back was never provisioned itself, so only the volume shows this.
/// The static provisioner for local disks makes no volume on demand.
pub(super) fn is_provisioned(volume: &PersistentVolume) -> bool {
    let provisioner = volume.annotations().get("pv.kubernetes.io/provisioned-by");
    provisioner.is_some_and(|name| !name.starts_with("local-volume-provisioner"))
}

/// Whether Kubernetes would bind a new PVC like this one to the volume.
pub(super) fn can_bind(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let (Some(offered), Some(wanted)) = (&volume.spec, &claim.spec) else {
        return false;
    };

    let is_reserved = was_bound_to(volume, claim) && find_claim_uid(volume).is_none();
    let selector = Selector::try_from(wanted.selector.clone().unwrap_or_default());
    let is_selected = offered.claim_ref.is_none()
        && selector.is_ok_and(|selector| selector.matches(volume.labels()));

    (is_reserved || is_selected) && fits_claim(volume, claim)
}

/// Whether the volume has the class, the size and the modes that the PVC asks for. Kubernetes
/// ignores the class of a reserved volume, and skips one that is too small.
pub(super) fn fits_claim(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let (Some(offered), Some(wanted)) = (&volume.spec, &claim.spec) else {
        return false;
    };

    let has_class = offered.storage_class_name.as_deref().unwrap_or_default()
        == wanted.storage_class_name.as_deref().unwrap_or_default();
    let offered_modes = offered.access_modes.as_deref().unwrap_or_default();
    let has_modes = offered.volume_mode == wanted.volume_mode
        && wanted
            .access_modes
            .iter()
            .flatten()
            .all(|mode| offered_modes.contains(mode));
    let requests = wanted
        .resources
        .as_ref()
        .and_then(|resources| resources.requests.as_ref());
    let is_large_enough = parse_storage(offered.capacity.as_ref()) >= parse_storage(requests);

    has_class && has_modes && is_large_enough && volume.metadata.deletion_timestamp.is_none()
}

fn parse_storage(resources: Option<&BTreeMap<String, Quantity>>) -> Option<ByteSize> {
    resources?.get("storage")?.0.parse().ok()
}

pub(super) fn is_retained(volume: &PersistentVolume) -> bool {
    volume
        .spec
        .as_ref()
        .and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref())
        == Some(RETAIN)
}

pub(super) fn bound_volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim
        .spec
        .as_ref()?
        .volume_name
        .as_deref()
        .filter(|name| !name.is_empty())
}

/// Whether the claim is for the chart's local storage, which has no provisioner.
pub(super) fn uses_local_storage(claim: &PersistentVolumeClaim) -> bool {
    claim.spec.as_ref().is_some_and(|spec| {
        spec.storage_class_name.as_deref() == Some("") && spec.selector.is_some()
    })
}

/// A volume of the chart's local storage. The first one of a claim is named `NAMESPACE-CLAIM`, and
/// its successors `NAMESPACE-CLAIM-1` and so on. `deploy/chart/templates/_local-storage.tpl`
/// follows the same convention.
#[derive(Clone, Debug)]
pub(super) struct LocalVolume {
    pub(super) volume: PersistentVolume,
    first_name: String,
    generation: u32,
}

impl LocalVolume {
    /// The claim's volume with the highest generation.
    pub(super) fn find_latest(
        volumes: &[PersistentVolume],
        claim: &PersistentVolumeClaim,
    ) -> Option<LocalVolume> {
        let first_name = format!("{}-{}", claim.namespace()?, claim.name_any());
        let parse_generation =
            |volume: &PersistentVolume| match volume.name_any().strip_prefix(&first_name)? {
                "" => Some(0),
                suffix => suffix.strip_prefix('-')?.parse::<u32>().ok(),
            };

        let generations = volumes
            .iter()
            .filter_map(|volume| Some((parse_generation(volume)?, volume)));
        let (generation, volume) = generations.max_by_key(|(generation, _)| *generation)?;
        Some(LocalVolume {
            volume: volume.clone(),
            first_name,
            generation,
        })
    }

    /// The next generation: the same directory on the Node with this hostname, for the next claim
    /// of the same name.
    pub(super) fn build_successor(
        &self,
        claim: &PersistentVolumeClaim,
        hostname: &str,
    ) -> PersistentVolume {
        let on_node = NodeSelectorRequirement {
            key: HOSTNAME_LABEL.to_owned(),
            operator: "In".to_owned(),
            values: Some(vec![hostname.to_owned()]),
        };
        let term = NodeSelectorTerm {
            match_expressions: Some(vec![on_node]),
            match_fields: None,
        };
        let node_affinity = VolumeNodeAffinity {
            required: Some(NodeSelector {
                node_selector_terms: vec![term],
            }),
        };
        let claim_ref = ObjectReference {
            namespace: claim.namespace(),
            name: Some(claim.name_any()),
            ..ObjectReference::default()
        };

        // A directory has no size of its own, and the PVC may ask for more than its predecessor.
        let requested = claim.spec.clone().and_then(|spec| spec.resources?.requests);
        let previous = self.volume.spec.clone().unwrap_or_default();
        let spec = PersistentVolumeSpec {
            access_modes: previous.access_modes,
            capacity: requested.or(previous.capacity),
            host_path: previous.host_path,
            local: previous.local,
            claim_ref: Some(claim_ref),
            node_affinity: Some(node_affinity),
            persistent_volume_reclaim_policy: Some(RETAIN.to_owned()),
            ..PersistentVolumeSpec::default()
        };

        // Helm's labels and annotations are not copied, because the release does not own this one.
        let labels = claim
            .spec
            .as_ref()
            .and_then(|spec| spec.selector.clone()?.match_labels);
        let name = format!("{}-{}", self.first_name, self.generation.saturating_add(1));
        let metadata = ObjectMeta {
            name: Some(name),
            labels,
            ..ObjectMeta::default()
        };
        PersistentVolume {
            metadata,
            spec: Some(spec),
            status: None,
        }
    }
}
