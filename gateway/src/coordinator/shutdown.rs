//! Decides which IPs a stopping agent leaves on its Node.
//!
//! An upgrade, a failed liveness probe and the Node's shutdown are all a SIGTERM to the agent. An
//! egress IP can move, so it stays only for a restart. A floating IP has nowhere else to go, so it
//! stays unless the Node is known to shut down.

use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_statemachine::Name;
use holdfast_statemachine::session::SessionState;
use tracing::info;

use super::Coordinator;
use super::stream_state::{Evidence, Stop};
use crate::lease::StopPlan;

/// How long the API server may take to answer. The agent waits 4 s for its shutdown ack.
pub(crate) const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(1);

impl Coordinator {
    /// The plan, if the report is of a stopping agent. Until that is decided, the stop is removed from
    /// the report.
    pub(super) fn plan_stop(
        &mut self,
        node: &Name,
        report: &mut v1::NodeReport,
        extension: &v1::ReportExtension,
        is_pod_running: impl Fn(&str) -> bool,
        now: Instant,
    ) -> Option<StopPlan> {
        let wants_move = report.last_lease_ms? == 0;
        let agent = self.sessions.agents.get_mut(node)?;
        if report.obeyed == 0 {
            agent.inherit_stop();
        }

        // An agent that asks for no restart lease at all is being uninstalled.
        if wants_move {
            if extension.floating_restart_lease_ms == 0 {
                return Some(StopPlan::Release);
            }
            report.last_lease_ms = Some(extension.floating_restart_lease_ms);
        }

        let stream = self.streams.get_mut(node)?;
        let uid = stream.pod_uid.clone().unwrap_or_default();

        // What an earlier leader has decided stands, because the agent may have acted on it.
        let is_moving = wants_move || agent.state() == Some(&SessionState::Withdrawn);
        let stop = stream.stop.get_or_insert_with(|| {
            if let Some(SessionState::Restarting { .. }) = agent.state() {
                return Stop::Decided(StopPlan::Restart);
            }
            agent.expect_stop();
            self.pod_reads.push((node.clone(), uid.clone()));
            Stop::Reading(now + EVIDENCE_TIMEOUT)
        });
        let evidence = match *stop {
            Stop::Decided(plan) => return Some(plan),
            Stop::Read(evidence) => evidence,
            Stop::Reading(deadline) if now >= deadline => Evidence::default(),
            Stop::Reading(_) if is_moving => return Some(StopPlan::Undecided),
            Stop::Reading(_) => {
                report.last_lease_ms = None;
                return None;
            }
        };

        // The watch may lag, so what it shows moves only egress IPs.
        let plan = match evidence.is_pod_running {
            _ if evidence.is_node_shutting_down => StopPlan::Release,
            Some(true) => StopPlan::KeepFloatingIps,
            None if is_pod_running(&uid) => StopPlan::RestartFloatingIps,
            _ if is_moving || self.is_node_leaving(node) => StopPlan::RestartFloatingIps,
            _ => StopPlan::Restart,
        };
        info!(%node, ?evidence, ?plan, "an agent stops");
        self.streams.get_mut(node)?.stop = Some(Stop::Decided(plan));
        Some(plan)
    }

    fn is_node_leaving(&self, node: &Name) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster.nodes.get(node).is_none_or(|listed| listed.leaving))
    }

    /// The Pods that the caller must read from the API server with their Nodes, each by its Node and
    /// its UID. The UID is empty if the agent's credentials name no Pod.
    pub fn take_pod_reads(&mut self) -> Vec<(Name, String)> {
        std::mem::take(&mut self.pod_reads)
    }

    /// The same for a read that may have failed, and with whether the kubelet reports a shutdown.
    pub fn record_stop_reads(
        &mut self,
        node: &Name,
        uid: &str,
        is_pod_running: Option<bool>,
        is_node_shutting_down: bool,
    ) {
        let stream = self.streams.get_mut(node);
        let stream = stream.filter(|stream| stream.pod_uid.as_deref().unwrap_or_default() == uid);
        let Some(stop @ Stop::Reading(_)) = stream.and_then(|stream| stream.stop.as_mut()) else {
            return;
        };
        *stop = Stop::Read(Evidence {
            is_pod_running,
            is_node_shutting_down,
        });

        // The plan needs a report, and the agent's time is short.
        if let Some(agent) = self.sessions.agents.get_mut(node) {
            agent.request_report();
            self.due.insert(node.clone());
        }
    }
}
