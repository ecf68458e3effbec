//! What a Pod shows of its floating IPs: two annotations, and its readiness gate's condition. Pure.

use std::net::IpAddr;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::reasons::ConditionReason;
use holdfast_k8s_objects::{FLOATING_IP_GATE, Pod};
use holdfast_k8s_status::cut_message;
use holdfast_k8s_translate::annotations::{self, FIRST_FLOATING_IPS, FLOATING_IPS};
use holdfast_k8s_translate::floating;
use holdfast_statemachine::Name;
use jiff::Timestamp;
use kube::api::Patch;
use serde_json::{Map, Value, json};

use crate::events::floating_cause::FloatingCause;

/// The facts about one Pod.
pub(super) struct FloatingPod<'a> {
    pub(super) live: &'a Live,
    pub(super) pod: &'a Pod,
    /// Its floating IPs in the ledger.
    pub(super) addresses: &'a [IpAddr],
    /// Why they do not work, if they do not.
    pub(super) cause: Option<&'a FloatingCause>,
}

impl FloatingPod<'_> {
    /// The patch of its status subresource. `None` if the Pod is up to date.
    pub(super) fn build_patch(&self, now: Timestamp) -> Option<Patch<Value>> {
        let annotations = self.list_changed_annotations();
        let Some(condition) = self.build_condition(now) else {
            let body = json!({"metadata": {"uid": self.live.uid, "annotations": annotations}});
            return (!annotations.is_empty()).then_some(Patch::Merge(body));
        };

        // Without the version, a stale cache or a deposed leader could close an open gate.
        // A strategic merge leaves the kubelet's conditions alone.
        Some(Patch::Strategic(json!({
            "metadata": {"resourceVersion": self.live.resource_version, "annotations": annotations},
            "status": {"conditions": [condition]},
        })))
    }

    fn list_changed_annotations(&self) -> Map<String, Value> {
        let first = floating::format_first_ips(self.pod, self.addresses);
        let wanted = [
            (FLOATING_IPS, floating::format_ips(self.addresses)),
            (FIRST_FLOATING_IPS, first),
        ];

        let present = &self.pod.metadata.annotations;
        wanted
            .into_iter()
            .filter(|(key, value)| value.as_deref() != present.get(*key).map(Name::as_str))
            .map(|(key, value)| (key.to_owned(), value.into()))
            .collect()
    }

    fn has_lost_an_ip(&self) -> bool {
        // A Pod that has been running since 0.5.0 may have only this annotation.
        let shown = self.pod.metadata.annotations.get(FLOATING_IPS);
        let mut had = shown
            .and_then(|list| annotations::fixed(list).ok())
            .unwrap_or_default();

        had.extend(floating::read_first_ips(self.pod));
        had.iter().any(|address| !self.addresses.contains(address))
    }

    /// `None` if the Pod lacks the gate, or its condition stays.
    fn build_condition(&self, now: Timestamp) -> Option<Value> {
        let progress = self
            .live
            .read_pod_progress()
            .filter(|progress| progress.has_gate)?;

        // An outage of the agents or of the controller must not empty a Service. Nor must the
        // controller's return, after somebody has opened the gate by hand.
        if progress.is_gate_open && (self.cause.is_none() || !self.has_lost_an_ip()) {
            return None;
        }

        let (status, reason, message) = match self.cause {
            None => {
                let message = "the Pod's Node has begun to host its floating IPs".to_owned();
                ("True", ConditionReason::HOSTED, message)
            }
            Some(cause) => (
                "False",
                ConditionReason::NOT_HOSTED,
                cut_message(cause.to_string()),
            ),
        };
        let is_transition =
            progress.gate_message.is_none() || progress.is_gate_open != self.cause.is_none();
        if !is_transition && progress.gate_message.as_deref() == Some(&message) {
            return None;
        }

        let mut condition = json!({
            "type": FLOATING_IP_GATE,
            "status": status,
            "reason": reason.to_string(),
            "message": message,
        });
        if is_transition {
            condition["lastTransitionTime"] = format!("{now:.0}").into();
        }
        Some(condition)
    }
}
