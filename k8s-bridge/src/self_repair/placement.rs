//! Chooses a Node for a replica. A local volume must name its Node before the scheduler sees the
//! Pod.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, PodSpec, Taint, Toleration};
use kube::ResourceExt;

use super::node_selector::matches_term;
use super::volume::HOSTNAME_LABEL;

const ARCHITECTURE_LABEL: &str = "kubernetes.io/arch";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The hostname of a Node that can run the Pod. `taken` has the names or hostnames of the other
/// replicas' Nodes.
///
/// An architecture on which the image is known to run comes first, then a zone without a replica,
/// and then the newest Node, which a rolling replacement reaches last.
pub(super) fn choose_free_node(
    nodes: &[Node],
    pod: &PodSpec,
    taken: &BTreeSet<String>,
    is_wanted: impl Fn(&Node) -> bool,
) -> Option<String> {
    let hostname = |node: &Node| node.labels().get(HOSTNAME_LABEL).cloned();
    let zone = |node: &Node| node.labels().get(ZONE_LABEL).cloned();
    let architecture = |node: &Node| node.labels().get(ARCHITECTURE_LABEL).cloned();
    let is_taken = |node: &&Node| {
        taken.contains(&node.name_any()) || hostname(node).is_some_and(|it| taken.contains(&it))
    };

    let taken_zones: BTreeSet<Option<String>> = nodes.iter().filter(is_taken).map(zone).collect();
    let known_architectures: BTreeSet<Option<String>> =
        nodes.iter().filter(is_taken).map(architecture).collect();
    let free = nodes.iter().filter(|node| {
        !is_taken(node) && is_schedulable(node) && admits_pod(node, pod) && is_wanted(node)
    });
    let ranked = free.filter_map(|node| {
        let is_foreign = !known_architectures.contains(&architecture(node));
        Some((
            is_foreign,
            taken_zones.contains(&zone(node)),
            Reverse(node.creation_timestamp()),
            hostname(node)?,
        ))
    });
    ranked.min().map(|(.., hostname)| hostname)
}

/// The rule of `holdfast_k8s_objects::Node::kubelet_state`, for the whole Node that a repair reads.
pub(super) fn is_node_ready(node: &Node) -> bool {
    let mut conditions = node
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

fn is_schedulable(node: &Node) -> bool {
    let is_cordoned = node
        .spec
        .as_ref()
        .is_some_and(|spec| spec.unschedulable == Some(true));
    let is_windows = node
        .labels()
        .get("kubernetes.io/os")
        .is_some_and(|os| os == "windows");

    is_node_ready(node) && !is_cordoned && !is_windows && node.metadata.deletion_timestamp.is_none()
}

/// Applies the Pod's node selector, required node affinity and tolerations.
fn admits_pod(node: &Node, pod: &PodSpec) -> bool {
    let has_labels = pod
        .node_selector
        .iter()
        .flatten()
        .all(|(name, value)| node.labels().get(name) == Some(value));

    let affinity = pod
        .affinity
        .as_ref()
        .and_then(|it| it.node_affinity.as_ref());
    let required = affinity.and_then(|it| {
        it.required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    let has_affinity = required.is_none_or(|it| {
        it.node_selector_terms
            .iter()
            .any(|term| matches_term(node, term))
    });

    let taints = node
        .spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten());
    let mut hard_taints = taints.filter(|taint| taint.effect != "PreferNoSchedule");
    let is_tolerated = hard_taints.all(|taint| {
        pod.tolerations
            .iter()
            .flatten()
            .any(|it| tolerates(it, taint))
    });

    has_labels && has_affinity && is_tolerated
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let covers = |own: &Option<String>, other: &str| {
        own.as_deref()
            .is_none_or(|own| own.is_empty() || own == other)
    };
    let has_value = toleration.operator.as_deref() == Some("Exists")
        || toleration.value.as_deref().unwrap_or_default()
            == taint.value.as_deref().unwrap_or_default();

    covers(&toleration.key, &taint.key) && covers(&toleration.effect, &taint.effect) && has_value
}
