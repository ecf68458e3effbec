//! The session of a stopping agent, until the leader acknowledges the stop.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_statemachine::session::{Session, SessionState};
use tracing::debug;

use super::Agent;
use crate::long_lease::is_floating;
use crate::options::GatewayOptions;

/// How long a stopping witness is kept waiting for a set without it. The agent waits 4 s for its
/// shutdown ack.
const WITNESS_HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Which IPs a stopping agent leaves on its Node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopPlan {
    /// All, under a restart lease.
    Restart,
    /// The floating IPs, under a restart lease.
    RestartFloatingIps,
    /// The floating IPs, under the lease that they have.
    KeepFloatingIps,
    /// The egress IPs move, and the agent waits for the decision on its floating IPs.
    Undecided,
    Release,
}

impl Agent {
    pub fn is_stopping(&self) -> bool {
        self.stream
            .as_ref()
            .is_some_and(|stream| stream.stopping_since.is_some())
    }

    /// Keeps new IPs from an agent whose stop is not decided yet.
    pub fn expect_stop(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.will_stop = true;
        }
    }

    /// Records that the stream's first report is already that of a stopping agent.
    pub fn inherit_stop(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.is_stop_inherited = true;
        }
    }

    /// Whether its floating IPs stay although its session is withdrawn, which moves its egress IPs.
    pub fn keeps_floating_ips(&self) -> bool {
        let is_planned = matches!(
            self.stop,
            Some(StopPlan::RestartFloatingIps | StopPlan::KeepFloatingIps | StopPlan::Undecided)
        );
        is_planned && self.error.is_empty()
    }

    pub fn may_stop_without_restart_lease(&self) -> bool {
        let stream = self.stream.as_ref();
        stream.is_some_and(|stream| stream.may_stop_without_restart_lease)
    }

    /// The session state that a report asks for, and its lease duration. `last_lease` is set if the
    /// agent is stopping.
    pub(super) fn choose_session_state(
        &self,
        last_lease: Option<Duration>,
        may_hold: &BTreeSet<IpAddr>,
        options: &GatewayOptions,
    ) -> (SessionState, Duration) {
        // A Node that cannot host its IPs gives them up, also for a restart.
        if !self.error.is_empty() {
            return (SessionState::Withdrawn, options.lease);
        }
        let Some(last_lease) = last_lease else {
            return (SessionState::Active, options.lease);
        };

        // The ledger must be able to list the IPs, and the operator limits how long they stay.
        let is_within_limits =
            may_hold.len() <= Session::HOLDS_MAX && last_lease <= options.restart_lease;
        let is_ready = self.is_ready_to_restart(may_hold);
        if !is_within_limits || !is_ready {
            if self.state() != Some(&SessionState::Withdrawn) {
                debug!(is_within_limits, is_ready, ?last_lease, ips = ?may_hold, "granting no restart lease");
            }
            return (SessionState::Withdrawn, options.lease);
        }

        let holds = may_hold.iter().copied().collect();
        (
            SessionState::Restarting { holds },
            last_lease.max(options.lease),
        )
    }

    fn is_ready_to_restart(&self, may_hold: &BTreeSet<IpAddr>) -> bool {
        let is_restarting = matches!(self.state(), Some(SessionState::Restarting { .. }));
        let recorded = self.recorded.as_ref().map(|session| &session.state);

        match self.stop {
            Some(StopPlan::Restart) => true,
            // The ledger moves egress IPs off a withdrawn Node, but not off a restarting one.
            Some(StopPlan::RestartFloatingIps) => {
                is_restarting
                    || (recorded == Some(&SessionState::Withdrawn)
                        && !may_hold.is_empty()
                        && self.are_kept_floating_ips(may_hold))
            }
            _ => false,
        }
    }

    fn are_kept_floating_ips(&self, addresses: &BTreeSet<IpAddr>) -> bool {
        let mut addresses = addresses.iter();
        addresses
            .all(|address| self.keeps_floating_ips() && is_floating(&self.assignments, *address))
    }

    /// Whether the Node has only the IPs that are to stay, and the ledger has their lease.
    pub(super) fn may_stop(&self, is_witness: bool, now: Instant) -> bool {
        let (Some(stream), Some(wanted), Some(held)) =
            (&self.stream, &self.desired, &self.may_hold)
        else {
            return false;
        };
        let Some(since) = stream.stopping_since else {
            return false;
        };

        // A witness waits for a set without it, so that no later leader depends on a stopped agent.
        // After an election, that wait could cost it the ack, and so its restart lease.
        if is_witness && !stream.is_stop_inherited && now < since + WITNESS_HANDOVER_TIMEOUT {
            return false;
        }

        // Once the agent is gone, an IP that it has not released waits for the end of its lease.
        let is_done = match (&wanted.state, self.stop) {
            (SessionState::Withdrawn, Some(StopPlan::KeepFloatingIps)) => {
                self.are_kept_floating_ips(held)
            }
            (SessionState::Withdrawn, _) => held.is_empty(),
            _ => held.len() == self.assignments.len(),
        };
        if !is_done {
            return false;
        }

        // Without a reported release, the next Node would wait for the long lease.
        if held.is_empty() && *self.long_lease.boot() == wanted.boot && !self.long_lease.is_over() {
            return false;
        }

        // The ack may grant a restart lease, for which every later leader must wait.
        self.recorded == self.desired
            && self.proposed == self.desired
            && self.long_lease.is_recorded()
    }
}
