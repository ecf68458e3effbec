//! `v1` Pod.

use holdfast_statemachine::Name;
use serde::Deserialize;

use super::ObjectMeta;
use super::metadata::null_is_default;

/// The label in which a StatefulSet gives each of its Pods their name.
pub const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";

/// A Pod.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Pod {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// The desired state.
    #[serde(default, deserialize_with = "null_is_default")]
    pub spec: PodSpec,
    /// The state that the kubelet reports.
    #[serde(default, deserialize_with = "null_is_default")]
    pub status: PodStatus,
}

impl Pod {
    /// Whether it has a sandbox with addresses. A terminated or restored Pod still reports those of
    /// an earlier one.
    pub fn has_sandbox(&self) -> bool {
        let is_finished = matches!(self.status.phase.as_deref(), Some("Succeeded" | "Failed"));
        !is_finished && !self.status.needs_sandbox && !self.status.pod_ips.is_empty()
    }
}

/// `spec` of a Pod or of a Pod template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodSpec {
    /// Whether it uses its Node's addresses.
    #[serde(default, deserialize_with = "null_is_default")]
    pub host_network: bool,
    /// The Node that it is scheduled to, if any.
    #[serde(default)]
    pub node_name: Option<Name>,
    /// The time that its containers have to terminate, in seconds.
    #[serde(default)]
    pub termination_grace_period_seconds: Option<i64>,
}

/// `status` of a Pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "WrittenStatus")]
pub struct PodStatus {
    /// `Pending`, `Running`, `Succeeded`, `Failed`, `Unknown`.
    pub phase: Option<Name>,
    /// The addresses that it has, as the kubelet reports them.
    pub pod_ips: Vec<PodIp>,
    /// Whether its condition `PodReadyToStartContainers` is false.
    pub needs_sandbox: bool,
    /// When that condition last changed, which tells two sandboxes with one address apart.
    pub sandbox_changed_at: Option<Name>,
}

#[derive(Deserialize)]
struct WrittenStatus {
    phase: Option<Name>,
    #[serde(default, rename = "podIPs", deserialize_with = "null_is_default")]
    pod_ips: Vec<PodIp>,
    #[serde(default, deserialize_with = "null_is_default")]
    conditions: Vec<WrittenCondition>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenCondition {
    r#type: Option<Name>,
    status: Option<Name>,
    last_transition_time: Option<Name>,
}

/// Keeps the one condition that matters, so that changes of the others make no new version of a Pod.
impl From<WrittenStatus> for PodStatus {
    fn from(written: WrittenStatus) -> PodStatus {
        let sandbox = written
            .conditions
            .into_iter()
            .find(|condition| condition.r#type.as_deref() == Some("PodReadyToStartContainers"))
            .unwrap_or_default();
        PodStatus {
            phase: written.phase,
            pod_ips: written.pod_ips,
            needs_sandbox: sandbox.status.as_deref() == Some("False"),
            sandbox_changed_at: sandbox.last_transition_time,
        }
    }
}

/// One item of `status.podIPs`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct PodIp {
    /// The address.
    #[serde(default)]
    pub ip: Name,
}
