//! Translates a Node into a ledger command.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Node};
use holdfast_statemachine::address;
use holdfast_statemachine::command::{CAPACITY_MAX, Kubelet, PutNode};

use super::annotations;
use super::uid::uid;
use super::validation::Diagnostics;

/// The taint that marks a Node as powered off, so that its Pods no longer run. Kubernetes then
/// deletes them.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// A Node is ready unless it has a Ready condition that is other than `True`. So one written by
/// hand, without conditions, is ready. With an unreadable capacity it has the default one, as with
/// Antrea.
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

    let ready = node
        .status
        .conditions
        .iter()
        .all(|condition| &*condition.kind != "Ready" || &*condition.status == "True");
    let is_out_of_service = node
        .spec
        .taints
        .iter()
        .any(|taint| &*taint.key == OUT_OF_SERVICE);
    PutNode {
        name: metadata.name.clone(),
        uid: uid(Kind::Node, metadata),
        labels: metadata.labels.clone(),
        ready,
        capacity,
        kubelet: match (ready, is_out_of_service) {
            (true, _) => Kubelet::Ready,
            (false, false) => Kubelet::Silent,
            (false, true) => Kubelet::OutOfService,
        },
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
