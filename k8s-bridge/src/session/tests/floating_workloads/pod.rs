//! A Pod, and what its kubelet does with it.

use std::net::IpAddr;

use holdfast_k8s_translate::annotations::{FIRST_FLOATING_IPS, FLOATING_IPS, FLOATING_POOLS};
use serde_json::{Value, json};

use super::node::{Node, name_node, to_timestamp};
use super::pool::PoolName;
use super::template::{GATE, Image, Template};

const GRACE_SECONDS: u32 = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    NoSandbox,
    Pulling,
    Initializing,
    Running,
    Stopped,
    /// It has stopped, and stays in the API, where its replica set ignores it.
    Failed,
    Gone,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pod {
    pub name: String,
    pub uid: String,
    /// Its ordinal in a StatefulSet, or its Node in a DaemonSet.
    pub slot: usize,
    pub revision: usize,
    pub template: Template,
    /// The pools that it named before each edit of its annotation.
    pub previous_pools: Vec<Vec<PoolName>>,
    pub node: Option<usize>,
    pub stage: Stage,
    /// The number of its sandbox, which decides its Pod IPs.
    pub sandbox: u16,
    /// Whether any of its containers has ever started.
    pub has_started: bool,
    pub is_ready: bool,
    /// What is left of its grace period, in seconds.
    pub grace_left: Option<u32>,
    /// The IPs in the annotation that the bridge writes.
    pub ips: Vec<IpAddr>,
    pub has_first_ips: bool,
    /// The condition that the bridge writes, or null.
    pub gate: Value,
}

impl Pod {
    pub fn path(&self) -> String {
        format!("/api/v1/namespaces/shop/pods/{}", self.name)
    }

    pub fn delete(&mut self) {
        self.grace_left.get_or_insert(GRACE_SECONDS);
    }

    pub fn is_terminating(&self) -> bool {
        self.grace_left.is_some()
    }

    pub fn is_overdue(&self) -> bool {
        self.grace_left == Some(0)
    }

    pub fn is_available(&self) -> bool {
        self.is_ready && !self.is_terminating()
    }

    pub fn has_sandbox(&self) -> bool {
        matches!(
            self.stage,
            Stage::Pulling | Stage::Initializing | Stage::Running
        )
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.stage, Stage::Stopped | Stage::Gone)
    }

    pub fn is_gate_true(&self) -> bool {
        self.gate["status"] == "True"
    }

    /// Each list of pools that it has ever named.
    pub fn list_requests(&self) -> impl Iterator<Item = &Vec<PoolName>> {
        let all = self.previous_pools.iter().chain([&self.template.pools]);
        all.filter(|pools| !pools.is_empty())
    }

    pub fn list_pod_ips(&self) -> [IpAddr; 2] {
        let [high, low] = self.sandbox.to_be_bytes();
        [
            IpAddr::from([10, 244, high, low]),
            IpAddr::from([0xfd44, 0, 0, 0, 0, 0, 0, self.sandbox]),
        ]
    }

    /// One second on its Node. `sandboxes` counts those of the whole cluster.
    pub fn advance(&mut self, node: Node, sandboxes: &mut u16) {
        self.grace_left = self.grace_left.map(|left| left.saturating_sub(1));
        // Without a kubelet, the status stays as it is, and nothing completes a deletion.
        if !node.is_alive() {
            self.is_ready &= node.is_ready();
            return;
        }

        self.stage = match (self.stage, self.template.image) {
            (Stage::Stopped | Stage::Gone, _) => Stage::Gone,
            _ if self.is_overdue() => Stage::Stopped,
            (stage, _) if self.is_terminating() => stage,
            (Stage::NoSandbox, _) => {
                *sandboxes += 1;
                self.sandbox = *sandboxes;
                Stage::Pulling
            }
            (Stage::Pulling, Image::Missing) => Stage::Pulling,
            (Stage::Pulling, Image::AwaitsIp) => Stage::Initializing,
            (Stage::Initializing, _) if self.ips.is_empty() => Stage::Initializing,
            _ => Stage::Running,
        };
        self.has_started |= matches!(self.stage, Stage::Initializing | Stage::Running);
        self.is_ready =
            self.stage == Stage::Running && (self.is_gate_true() || !self.template.has_gate);
    }

    /// Reads what the bridge has written.
    pub fn read_from(&mut self, object: &Value) {
        let ips = object["metadata"]["annotations"][FLOATING_IPS].as_str();
        let ips = ips.into_iter().flat_map(|list| list.split(','));
        self.ips = ips.map(|ip| ip.parse().unwrap()).collect();
        self.has_first_ips = object["metadata"]["annotations"][FIRST_FLOATING_IPS].is_string();
        self.gate = find_condition(object, GATE).clone();
    }

    /// Writes all that can change in a Pod, and keeps what the bridge has written.
    pub fn write_to(&self, object: &mut Value) {
        let template = self.template.build_manifest();
        let annotations = object["metadata"]["annotations"].as_object_mut().unwrap();
        annotations.remove(FLOATING_POOLS);
        annotations.extend(
            template["metadata"]["annotations"]
                .as_object()
                .unwrap()
                .clone(),
        );

        if self.is_terminating() {
            // The wall clock does not follow paused time, so the deadline moves instead.
            let deadline = if self.is_overdue() {
                to_timestamp(0)
            } else {
                to_timestamp(u32::MAX)
            };
            object["metadata"]["deletionTimestamp"] = deadline.to_string().into();
            object["metadata"]["deletionGracePeriodSeconds"] = GRACE_SECONDS.into();
        }

        if let Some(node) = self.node {
            object["spec"]["nodeName"] = name_node(node).into();
            object["status"] = self.build_status(find_condition(object, GATE));
        }
    }

    fn build_status(&self, gate: &Value) -> Value {
        let build_condition = |kind: &str, is_true: bool| {
            let status = if is_true { "True" } else { "False" };
            let since = to_timestamp(self.sandbox.into()).to_string();
            json!({"type": kind, "status": status, "lastTransitionTime": since})
        };
        let mut conditions = vec![
            build_condition("PodReadyToStartContainers", self.has_sandbox()),
            build_condition("Ready", self.is_ready),
        ];
        conditions.extend(gate.is_object().then(|| gate.clone()));

        let phase = match self.stage {
            Stage::Stopped | Stage::Failed => "Failed",
            Stage::Running => "Running",
            _ => "Pending",
        };
        let mut status = json!({"phase": phase, "conditions": conditions});
        if self.sandbox > 0 {
            let ips = self.list_pod_ips();
            status["podIP"] = json!(ips[0]);
            status["podIPs"] = json!(ips.map(|ip| json!({"ip": ip})));
        }

        status["containerStatuses"] = json!([self.build_container_status("main", Stage::Running)]);
        if self.template.image == Image::AwaitsIp {
            status["initContainerStatuses"] =
                json!([self.build_container_status("init", Stage::Initializing)]);
        }
        status
    }

    fn build_container_status(&self, name: &str, runs_in: Stage) -> Value {
        let started = to_timestamp(0).to_string();
        let terminated = json!({"terminated": {"exitCode": 0, "startedAt": started}});
        let is_running = self.stage == runs_in;
        let state = match self.stage {
            _ if is_running => json!({"running": {"startedAt": started}}),
            Stage::Running | Stage::Stopped | Stage::Failed => terminated.clone(),
            Stage::Pulling => json!({"waiting": {"reason": "ImagePullBackOff"}}),
            _ => json!({"waiting": {"reason": "PodInitializing"}}),
        };

        // After a reboot, only this shows that the container has run.
        let has_rebooted =
            self.has_started && matches!(self.stage, Stage::NoSandbox | Stage::Pulling);
        let last_state = if has_rebooted { terminated } else { json!({}) };
        json!({
            "name": name, "state": state, "lastState": last_state,
            "started": is_running, "ready": is_running, "restartCount": 0,
        })
    }
}

/// An object's condition of one type, or null.
pub fn find_condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    let mut all = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    all.find(|condition| condition["type"] == kind)
        .unwrap_or(&Value::Null)
}
