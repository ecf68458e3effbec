//! `v1` Pod.

use holdfast_statemachine::Name;
use serde::{Deserialize, Deserializer};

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
pub struct PodStatus {
    /// `Pending`, `Running`, `Succeeded`, `Failed`, `Unknown`.
    #[serde(default)]
    pub phase: Option<Name>,
    /// The addresses that it has, as the kubelet reports them.
    #[serde(default, rename = "podIPs", deserialize_with = "null_is_default")]
    pub pod_ips: Vec<PodIp>,
    /// Whether its condition `PodReadyToStartContainers` is false.
    #[serde(
        default,
        rename = "conditions",
        deserialize_with = "read_sandbox_condition"
    )]
    pub needs_sandbox: bool,
}

/// Reads the one condition that matters, so that changes of the others make no new version of a
/// Pod.
fn read_sandbox_condition<'de, D: Deserializer<'de>>(conditions: D) -> Result<bool, D::Error> {
    #[derive(Deserialize)]
    struct Condition {
        r#type: Option<Name>,
        status: Option<Name>,
    }
    let conditions: Vec<Condition> = null_is_default(conditions)?;
    let sandbox = conditions
        .iter()
        .find(|it| it.r#type.as_deref() == Some("PodReadyToStartContainers"));
    Ok(sandbox.is_some_and(|it| it.status.as_deref() == Some("False")))
}

/// One item of `status.podIPs`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct PodIp {
    /// The address.
    #[serde(default)]
    pub ip: Name,
}
