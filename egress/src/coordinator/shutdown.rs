//! Tells the restart of an agent from the shutdown of its Node.
//!
//! Both are a SIGTERM to the agent. In a restart its Pod is being deleted, and its IPs stay for its
//! successor. In a shutdown the Pod is not, and the Node may be down for minutes, so the IPs move.

use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_statemachine::Name;
use holdfast_statemachine::session::SessionState;
use tracing::info;

use super::Coordinator;
use super::stream_state::Stop;

/// How long the watch or a read may take to show whether a Pod is being deleted. The agent waits
/// 4 s for its shutdown ack.
pub(crate) const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Restart,
    Shutdown,
}

impl Coordinator {
    /// Returns whether no new agent will start if this one stops. Until that is decided, the stop
    /// is removed from the report.
    pub(super) fn detect_shutdown(
        &mut self,
        node: &Name,
        report: &mut v1::NodeReport,
        is_pod_running: impl Fn(&str) -> bool,
        now: Instant,
    ) -> bool {
        // An agent that asks for no restart lease releases its IPs in any case.
        if report.last_lease_ms.is_none_or(|millis| millis == 0) {
            return false;
        }
        if self.is_node_leaving(node) {
            return true;
        }
        let Some(agent) = self.sessions.agents.get_mut(node) else {
            return false;
        };

        // The first verdict stands, also an earlier leader's: the agent may have acted on it.
        match agent.state() {
            Some(SessionState::Restarting { .. }) => return false,
            Some(SessionState::Withdrawn) => return true,
            _ => agent.expect_stop(),
        }

        let verdict = self.classify_stop(node, is_pod_running, now);
        match verdict {
            Some(verdict) => info!(%node, ?verdict, "an agent stops"),
            None => report.last_lease_ms = None,
        }
        verdict == Some(Verdict::Shutdown)
    }

    fn is_node_leaving(&self, node: &Name) -> bool {
        let Some(cluster) = &self.cluster else {
            return false;
        };

        // The Pods of a cordoned Node run on, and their floating IPs have nowhere else to go.
        let has_floating_ips = || {
            self.placements
                .list_placed()
                .any(|(item, host)| host == node && item.is_floating())
        };
        let listed = cluster.nodes.get(node);
        listed.is_none_or(|listed| listed.leaving && !(listed.cordoned && has_floating_ips()))
    }

    /// `None` while evidence may still arrive.
    fn classify_stop(
        &mut self,
        node: &Name,
        is_pod_running: impl Fn(&str) -> bool,
        now: Instant,
    ) -> Option<Verdict> {
        let stream = self.streams.get_mut(node)?;
        let Some(uid) = &stream.pod_uid else {
            return Some(Verdict::Restart);
        };

        // Helm replaces the leader and the agents together, and a new leader may list Pods for
        // minutes.
        let are_pods_listed = self.cluster.is_some();
        if stream.stop.is_none() && !are_pods_listed {
            self.pod_reads.push((node.clone(), uid.clone()));
        }
        let stop = stream.stop.get_or_insert(Stop {
            deadline: now + EVIDENCE_TIMEOUT,
            is_pod_running: None,
        });

        let is_running = match stop.is_pod_running {
            Some(is_running) => is_running,
            None if are_pods_listed && !is_pod_running(uid) => false,
            None if now < stop.deadline => return None,
            // Without a list, assume a restart. If that is wrong, the IPs move when its lease ends.
            None => are_pods_listed,
        };
        Some(if is_running {
            Verdict::Shutdown
        } else {
            Verdict::Restart
        })
    }

    /// The Pods that the caller must read from the API server, each by its Node and its UID.
    pub fn take_pod_reads(&mut self) -> Vec<(Name, String)> {
        std::mem::take(&mut self.pod_reads)
    }

    /// Takes the result of such a read: whether the Pod exists, and is not being deleted.
    pub fn record_pod_read(&mut self, node: &Name, uid: &str, is_running: bool) {
        let stream = self.streams.get_mut(node);
        let stream = stream.filter(|stream| stream.pod_uid.as_deref() == Some(uid));
        let Some(stop) = stream.and_then(|stream| stream.stop.as_mut()) else {
            return;
        };
        stop.is_pod_running = Some(is_running);

        // The verdict needs a report, and the agent's time is short.
        if let Some(agent) = self.sessions.agents.get_mut(node) {
            agent.request_report();
            self.due.insert(node.clone());
        }
    }
}
