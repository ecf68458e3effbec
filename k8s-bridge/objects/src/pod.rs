//! `v1` Pod.

use holdfast_statemachine::Name;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};

use super::ObjectMeta;
use super::metadata::null_is_default;
use super::spelling::closest_match;

/// The label in which a StatefulSet gives each of its Pods their name.
pub const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";

/// The readiness gate, and the type of the condition, by which a Pod waits for its floating IPs.
pub const FLOATING_IP_GATE: &str = "holdfast.dev/floating-ip";

/// Whether a readiness gate seems to mean [`FLOATING_IP_GATE`], but differs from it. Holdfast opens
/// no other gate under its prefix, while another project's prefix may have a `floating-ip`.
pub(super) fn is_misspelt_gate(gate: &str) -> bool {
    let resembles = |text, known| closest_match(text, [known]).is_some();

    match gate.split_once('/') {
        _ if gate == FLOATING_IP_GATE => false,
        Some((prefix, _)) => prefix.split('.').any(|label| resembles(label, "holdfast")),
        None => resembles(gate, "floating-ip") || resembles(gate, FLOATING_IP_GATE),
    }
}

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

    /// Whether it has one of the two built-in priority classes, which no other class can reach.
    pub fn is_system_critical(&self) -> bool {
        self.spec.priority >= Some(2_000_000_000)
    }

    /// Deserializes a Pod and its progress in one pass.
    pub fn deserialize_with_progress<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<(Pod, PodProgress), D::Error> {
        let WrittenPod {
            metadata,
            spec,
            status,
        } = WrittenPod::deserialize(deserializer)?;
        let progress = PodProgress::new(&spec, &status);

        let spec = PodSpec {
            host_network: spec.host_network,
            node_name: spec.node_name,
            priority: spec.priority,
            termination_grace_period_seconds: spec.termination_grace_period_seconds,
        };
        let status = status.into();
        Ok((
            Pod {
                metadata,
                spec,
                status,
            },
            progress,
        ))
    }
}

/// How far a Pod has come on its way to readiness.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "they are separate facts of the API"
)]
pub struct PodProgress {
    /// Whether any container has ever started, init containers included.
    pub has_started: bool,
    /// Whether any of them runs now.
    pub is_running: bool,
    /// Whether it lists the readiness gate [`FLOATING_IP_GATE`].
    pub has_gate: bool,
    /// Whether the condition of that gate is true.
    pub is_gate_open: bool,
    /// The message of that condition.
    pub gate_message: Option<Name>,
    /// See [`PodKeys::misspelt_gates`](crate::PodKeys::misspelt_gates).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub misspelt_gates: Vec<Name>,
}

impl PodProgress {
    fn new(spec: &WrittenSpec, status: &WrittenStatus) -> PodProgress {
        let containers = || {
            status
                .init_container_statuses
                .iter()
                .chain(&status.container_statuses)
        };
        let is_in_phase_running = status.phase.as_deref() == Some("Running");

        // That phase also covers containers that wait for their restart.
        let is_running = if containers().next().is_none() {
            is_in_phase_running
        } else {
            containers().any(|container| container.state.running.is_some())
        };
        let has_ended_once = containers().any(|container| {
            container.restart_count > 0
                || container.state.terminated.is_some()
                || container.last_state.terminated.is_some()
        });

        let mut gates = spec.readiness_gates.iter();
        let mut conditions = status.conditions.iter();
        let condition = conditions.find(|it| it.r#type.as_deref() == Some(FLOATING_IP_GATE));
        PodProgress {
            has_started: is_in_phase_running || is_running || has_ended_once,
            is_running,
            has_gate: gates.any(|gate| gate.condition_type == FLOATING_IP_GATE),
            is_gate_open: condition.is_some_and(|it| it.status.as_deref() == Some("True")),
            gate_message: condition.and_then(|it| it.message.clone()),
            misspelt_gates: spec
                .readiness_gates
                .iter()
                .map(|gate| gate.condition_type.clone())
                .filter(|gate| is_misspelt_gate(gate))
                .collect(),
        }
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
    /// The priority that admission has given it.
    #[serde(default)]
    pub priority: Option<i32>,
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
struct WrittenPod {
    metadata: ObjectMeta,
    #[serde(default, deserialize_with = "null_is_default")]
    spec: WrittenSpec,
    #[serde(default, deserialize_with = "null_is_default")]
    status: WrittenStatus,
}

/// It repeats [`PodSpec`], because `flatten` would buffer every field of every Pod.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WrittenSpec {
    #[serde(deserialize_with = "null_is_default")]
    host_network: bool,
    node_name: Option<Name>,
    priority: Option<i32>,
    termination_grace_period_seconds: Option<i64>,
    #[serde(deserialize_with = "null_is_default")]
    readiness_gates: Vec<WrittenGate>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WrittenGate {
    condition_type: Name,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenStatus {
    phase: Option<Name>,
    #[serde(default, rename = "podIPs", deserialize_with = "null_is_default")]
    pod_ips: Vec<PodIp>,
    #[serde(default, deserialize_with = "null_is_default")]
    conditions: Vec<WrittenCondition>,
    #[serde(default, deserialize_with = "null_is_default")]
    init_container_statuses: Vec<WrittenContainer>,
    #[serde(default, deserialize_with = "null_is_default")]
    container_statuses: Vec<WrittenContainer>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WrittenContainer {
    #[serde(deserialize_with = "null_is_default")]
    restart_count: i64,
    #[serde(deserialize_with = "null_is_default")]
    state: WrittenState,
    #[serde(deserialize_with = "null_is_default")]
    last_state: WrittenState,
}

#[derive(Default, Deserialize)]
struct WrittenState {
    running: Option<IgnoredAny>,
    terminated: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenCondition {
    r#type: Option<Name>,
    status: Option<Name>,
    message: Option<Name>,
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn init_containers_and_restarts_count_as_a_start() {
        let waiting = json!({"state": {"waiting": {}}, "lastState": {}, "restartCount": 0});
        let crashing = json!({"state": {"waiting": {}}, "lastState": {"terminated": {}}});
        let running = json!({"state": {"running": {}}});
        let finished = json!({"state": {"terminated": {}}});

        for (phase, init, main, expected) in [
            ("Pending", &waiting, &waiting, (false, false)),
            ("Pending", &running, &waiting, (true, true)),
            ("Pending", &crashing, &waiting, (true, false)),
            ("Pending", &finished, &waiting, (true, false)),
            ("Running", &finished, &crashing, (true, false)),
            ("Running", &finished, &running, (true, true)),
        ] {
            let written = json!({
                "metadata": {"name": "p"},
                "spec": {"nodeName": "n", "hostNetwork": true, "terminationGracePeriodSeconds": 7},
                "status": {"phase": phase, "initContainerStatuses": [init], "containerStatuses": [main]},
            });
            let (pod, progress) = Pod::deserialize_with_progress(&written).unwrap();

            assert_eq!(
                (progress.has_started, progress.is_running),
                expected,
                "{written}"
            );
            assert_eq!(pod, Pod::deserialize(&written).unwrap());
        }
    }
}
