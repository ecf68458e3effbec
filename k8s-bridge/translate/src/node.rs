//! Translates a Node into a ledger command.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Node, NodeCondition, Object};
use holdfast_statemachine::command::{CAPACITY_MAX, Kubelet, PutNode};
use holdfast_statemachine::{Name, address};

use super::annotations;
use super::uid::uid;
use super::validation::Diagnostics;

/// No kubelet reports on a manifest, so a Node that is written without a `Ready` condition gets
/// one that is `True`. Every other object stays as it is.
pub(super) fn with_default_readiness(manifest: &Object) -> Cow<'_, Object> {
    if let Object::Node(node) = manifest
        && node.ready_condition().is_none()
    {
        let mut node = node.clone();
        node.status.conditions.push(NodeCondition {
            kind: "Ready".into(),
            status: "True".into(),
            since: None,
            message: Name::default(),
        });
        return Cow::Owned(Object::Node(node));
    }
    Cow::Borrowed(manifest)
}

/// A Node with an unreadable capacity has the default one, as with Antrea.
pub(super) fn translate_node(node: &Node, diagnostics: &mut Diagnostics) -> PutNode {
    let metadata = &node.metadata;
    let key = annotations::CAPACITY;
    let capacity = diagnostics.parse_or_fallback(
        &metadata.annotations,
        key,
        annotations::capacity,
        None,
        "the default capacity",
    );
    let capacity = capacity.map(|asked| {
        let used = asked.clamp(0, CAPACITY_MAX);
        if used != asked {
            // The ledger would note it, too, but only if the command changed something.
            let field = annotations::field_path("metadata", key);
            let text =
                format!("{field}: {asked} is outside the range 0 to {CAPACITY_MAX}; using {used}");
            diagnostics.warn(EventReason::CapacityClamped, text);
        }
        used
    });

    // The ledger has no use for the router ID, but this reports a mistake in it.
    let key = annotations::ROUTER_ID;
    let used = "the default router ID";
    diagnostics.parse_or_fallback(
        &metadata.annotations,
        key,
        annotations::router_id,
        None,
        used,
    );

    let kubelet = node.kubelet_state();
    PutNode {
        name: metadata.name.clone(),
        uid: uid(Kind::Node, metadata),
        labels: metadata.labels.clone(),
        ready: kubelet == Kubelet::Ready,
        capacity,
        kubelet,
    }
}

/// The IPs in `status.addresses`, ascending. Host names are not resolved.
pub(super) fn node_ips(node: &Node) -> Vec<IpAddr> {
    let all = node
        .status
        .addresses
        .iter()
        .filter_map(|entry| address::parse(&entry.address).ok());
    all.collect::<BTreeSet<IpAddr>>()
        .into_iter()
        .take(PutNode::ADDRESSES_MAX)
        .collect()
}
