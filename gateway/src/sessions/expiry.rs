//! Decides when a Node is lost: after its lease and the margin, and only once the witnesses have
//! cleared that moment.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_statemachine::Name;
use holdfast_statemachine::session::SessionState;
use tracing::{debug, warn};

use super::Sessions;
use crate::lease::Agent;
use crate::options::{to_millis, with_margin};
use crate::placements::Placements;

/// How long vanished agents keep their placements after most of the others have returned.
const MASS_FAILURE_GRACE: Duration = Duration::from_secs(10);
/// A roll call takes a round trip. A lease that is not cleared after this long is reported.
const OVERDUE_THRESHOLD: Duration = Duration::from_secs(1);
/// The longest interval between two expiry scans in a large cluster.
const SCAN_INTERVAL_MAX: Duration = Duration::from_millis(500);

impl Sessions {
    /// Extends every lease deadline by the time for which the leader was stalled, or did not lead.
    pub fn extend_deadlines(&mut self, stall: Duration, now: Instant) {
        self.agents
            .values_mut()
            .filter(|agent| agent.is_leased())
            .for_each(|agent| agent.extend_deadline(stall, now));
    }

    /// Ends the sessions whose leases have run out. Returns whether anything has changed.
    pub fn expire_sessions(&mut self, placements: &Placements, now: Instant) -> bool {
        self.moves.expire_hand_overs(now);

        // A large cluster's agents are scanned only when one of them can have fallen silent.
        if self.watchlist.nodes().is_some() && now < self.next_expiry_check && !self.is_recovering {
            return false;
        }

        self.poll_idle_agents(now);
        self.schedule_next_check(now);

        // An agent is kept while its kernel or the ledger may have anything of it.
        self.agents.retain(|_, agent| {
            agent.has_stream()
                || !agent.long_lease.is_over()
                || [&agent.desired, &agent.recorded, &agent.proposed]
                    .iter()
                    .any(|session| session.is_some())
        });

        let is_mass_failure = self.detect_mass_failure(now);
        let has_progressed = self.poll_witnesses(placements, now);
        let has_ended_some = self.end_cleared_sessions(placements, is_mass_failure, now);
        let has_freed_some = self.expire_long_leases(now);
        self.report_overdue(now) || has_progressed || has_ended_some || has_freed_some
    }

    fn poll_idle_agents(&mut self, now: Instant) {
        let lease = self.options.lease;
        if !self.watchlist.try_begin_roll_call(&self.agents, lease, now) {
            return;
        }

        debug!("requesting a heartbeat from every idle agent");
        for (node, agent) in &mut self.agents {
            if agent.request_heartbeat(lease, now) {
                self.pending_orders.insert(node.clone());
            }
        }
    }

    fn schedule_next_check(&mut self, now: Instant) {
        let lease = self.options.lease;
        let suspicions = self
            .agents
            .values()
            .filter(|agent| agent.is_leased())
            .map(|agent| agent.suspicion_deadline(lease));
        self.next_expiry_check =
            suspicions.fold(now + SCAN_INTERVAL_MAX.min(lease / 3), Instant::min);
    }

    /// Returns whether so many leases expire together that the fault is more likely in the leader's
    /// own network.
    fn detect_mass_failure(&mut self, now: Instant) -> bool {
        let count = |counts: &dyn Fn(&Agent) -> bool| {
            self.agents.values().filter(|agent| counts(agent)).count()
        };
        let all = count(&|agent| agent.may_host_ips() || has_vanished(agent));
        let lease = self.options.lease;
        let are_many = |some: usize| some >= 2 && some * 100 >= all * self.options.vanish_share;

        // Agents that fall silent together are lost up to a heartbeat apart.
        let ends_now = |agent: &Agent| {
            agent.lost_at < now + with_margin(lease) / 2 && now < agent.lost_at + lease
        };
        let expiring =
            count(&|agent| (agent.is_active() || has_vanished(agent)) && ends_now(agent));
        if are_many(expiring) {
            debug!(expiring, all, "many leases expire together");
            self.last_mass_failure = now;
            return true;
        }

        // The grace of the vanished agents begins only when most of them have returned.
        if are_many(count(&|agent| {
            has_vanished(agent) || agent.is_presumed_idle()
        })) {
            self.last_mass_failure = now;
        }
        false
    }

    /// Starts the roll calls for expired leases. Returns whether the sets were confirmed, or a
    /// recovery has ended.
    fn poll_witnesses(&mut self, placements: &Placements, now: Instant) -> bool {
        let last_end = self
            .agents
            .values()
            .filter(|agent| has_expired(agent, now))
            .map(|agent| agent.lost_at)
            .max();
        let has_confirmed_sets =
            self.witnesses
                .update_roll_calls(placements, last_end, self.previous_grants_end, now);
        if has_confirmed_sets {
            self.assume_long_leases(placements, now);
        }

        // Until then, the ledger may place IPs on Nodes whose agents left after the backup.
        let has_recovered = self.is_recovering
            && !self.witnesses.has_unconfirmed_set()
            && !self.agents.values().any(Agent::is_unconfirmed);
        if has_recovered {
            debug!("every session from the backup is confirmed or has ended");
            self.is_recovering = false;
            self.has_recovered = true;
        }

        has_confirmed_sets || has_recovered
    }

    /// Ends the sessions of the Nodes that can have no lease, which lets their IPs move. Returns
    /// whether any session has changed.
    fn end_cleared_sessions(
        &mut self,
        placements: &Placements,
        is_mass_failure: bool,
        now: Instant,
    ) -> bool {
        let mut has_changed = false;
        for (node, agent) in &mut self.agents {
            // The agents of a backup's sessions may have left long ago, and not together.
            let is_of_backup = self.is_recovering && agent.is_unconfirmed();
            let may_return =
                || !is_of_backup && placements.nodes.get(node).is_some_and(|host| host.is_ready);

            // This leader's deadline is not enough, because the witnesses may have renewed the
            // lease.
            let is_cleared =
                has_expired(agent, now) && self.witnesses.have_cleared(agent.lost_at, now);
            if is_cleared
                && agent.may_hold.is_none()
                && !is_of_backup
                && !self.watchlist.contains(node)
            {
                // An unwatched Node has no placements, and may only be slow to reach a new leader.
                debug!(%node, "presuming that an agent is idle: it has not reported to this leader");
                agent.presume_idle(now);
            } else if is_cleared {
                // If the fault is in the leader's own network, the agents will return, and no IP
                // has to move.
                let placements_stay = agent.is_active() && may_return() && is_mass_failure;
                let silent_ms = agent.last_heartbeat.map(|at| to_millis(now - at));
                warn!(%node, silent_ms, placements_stay, "agent lease expired");

                agent.end_session(placements_stay, now);
                self.witnesses.close_stream(node);
                self.pending_orders.insert(node.clone());
            } else if has_vanished(agent)
                && (!may_return() || now >= self.last_mass_failure + MASS_FAILURE_GRACE)
            {
                // The Node is not Ready, or the others have returned without it, so the fault was
                // its own.
                debug!(%node, may_return = may_return(), "ending the session of a vanished agent");
                agent.desired = None;
            } else {
                continue;
            }
            has_changed = true;
        }

        has_changed
    }

    /// Records the expired leases that the witnesses have not cleared, with the reason. Returns
    /// whether that has changed.
    fn report_overdue(&mut self, now: Instant) -> bool {
        let overdue = self
            .agents
            .iter()
            .filter(|(_, agent)| agent.is_leased() && now >= agent.lost_at + OVERDUE_THRESHOLD);
        let overdue: BTreeSet<Name> = overdue.map(|(node, _)| node.clone()).collect();

        let mut remedy = String::new();
        if !overdue.is_empty() || self.witnesses.has_unconfirmed_set() {
            let has_witnesses = self.witnesses.members().next().is_some();
            let cause = if has_witnesses {
                "the witnesses have just renewed a lease"
            } else {
                "the leader waits for its end"
            };
            remedy = self
                .witnesses
                .failover_blocker(now)
                .unwrap_or(cause.to_owned());
        }

        for node in overdue
            .difference(&self.overdue)
            .filter(|node| self.watchlist.contains(node))
        {
            warn!(%node, why = remedy, "unresponsive agent may still hold a lease");
        }

        let has_changed = (&self.overdue, &self.remedy) != (&overdue, &remedy);
        self.overdue = overdue;
        self.remedy = remedy;
        has_changed
    }
}

fn has_expired(agent: &Agent, now: Instant) -> bool {
    agent.is_leased() && now >= agent.lost_at
}

fn has_vanished(agent: &Agent) -> bool {
    agent.state() == Some(&SessionState::Vanished)
}
