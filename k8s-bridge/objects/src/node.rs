//! `v1` Node.

use holdfast_statemachine::Name;
use holdfast_statemachine::command::Kubelet;
use jiff::Timestamp;
use serde::Deserialize;

use super::ObjectMeta;
use super::metadata::null_is_default;

/// A kubelet reports a graceful shutdown only by this message in its `Ready` condition
/// (`ShutdownStatus` in `pkg/kubelet/nodeshutdown` of Kubernetes 1.36).
const SHUTTING_DOWN: &str = "node is shutting down";

/// The taint that marks a Node as powered off, so that its Pods no longer run. Kubernetes then
/// deletes them.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// A Node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Node {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// The desired state.
    #[serde(default, deserialize_with = "null_is_default")]
    pub spec: NodeSpec,
    /// The state that the kubelet and the node controller report.
    #[serde(default, deserialize_with = "null_is_default")]
    pub status: NodeStatus,
}

impl Node {
    /// The annotations with the addresses that Calico has detected for the Node.
    pub const CALICO_ADDRESSES: [&str; 2] = [
        "projectcalico.org/IPv4Address",
        "projectcalico.org/IPv6Address",
    ];

    /// The condition `Ready`. A Node has none until a kubelet or the node controller reports on it.
    pub fn ready_condition(&self) -> Option<&NodeCondition> {
        let mut conditions = self.status.conditions.iter();
        conditions.find(|condition| &*condition.kind == "Ready")
    }

    /// The state of its kubelet. The Node is ready exactly if that is [`Kubelet::Ready`].
    pub fn kubelet_state(&self) -> Kubelet {
        // A kubelet that reports is running, whatever the taints say.
        let condition = self.ready_condition();
        if condition.is_some_and(|condition| &*condition.status == "True") {
            return Kubelet::Ready;
        }

        let mut taints = self.spec.taints.iter();
        if taints.any(|taint| &*taint.key == OUT_OF_SERVICE) {
            Kubelet::OutOfService
        } else {
            Kubelet::Silent
        }
    }

    /// Whether its kubelet reports a graceful shutdown.
    pub fn is_shutting_down(&self) -> bool {
        self.ready_condition()
            .is_some_and(|condition| condition.message.contains(SHUTTING_DOWN))
    }

    /// Whether the CNI says that it is not ready here: by the condition `NetworkUnavailable`, or by
    /// Cilium's taint.
    pub fn has_unready_network(&self) -> bool {
        self.spec
            .taints
            .iter()
            .any(|taint| &*taint.key == "node.cilium.io/agent-not-ready")
            || self
                .status
                .conditions
                .iter()
                .any(|it| &*it.kind == "NetworkUnavailable" && &*it.status == "True")
    }
}

/// `spec` of a Node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct NodeSpec {
    /// Taints.
    #[serde(default, deserialize_with = "null_is_default")]
    pub taints: Vec<Taint>,
    /// Whether it is cordoned.
    #[serde(default, deserialize_with = "null_is_default")]
    pub unschedulable: bool,
    /// The Pod CIDRs, if Kubernetes allocates them.
    #[serde(default, rename = "podCIDRs", deserialize_with = "null_is_default")]
    pub pod_cidrs: Vec<Name>,
}

/// One taint of a Node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Taint {
    /// Its key.
    pub key: Name,
}

/// `status` of a Node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct NodeStatus {
    /// Conditions.
    #[serde(default, deserialize_with = "null_is_default")]
    pub conditions: Vec<NodeCondition>,
    /// Its addresses and host names.
    #[serde(default, deserialize_with = "null_is_default")]
    pub addresses: Vec<NodeAddress>,
}

/// One item of `status.addresses`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct NodeAddress {
    /// `InternalIP`, `ExternalIP`, `Hostname`, ...
    #[serde(default, rename = "type")]
    pub kind: Name,
    /// The address or the name.
    #[serde(default)]
    pub address: Name,
}

/// One condition of a Node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct NodeCondition {
    /// `Ready`, ...
    #[serde(rename = "type")]
    pub kind: Name,
    /// `True`, `False` or `Unknown`.
    pub status: Name,
    /// The time of the last transition of `status`.
    #[serde(default, rename = "lastTransitionTime")]
    pub since: Option<Timestamp>,
    /// The human-readable reason for the status.
    #[serde(default, deserialize_with = "null_is_default")]
    pub message: Name,
}
