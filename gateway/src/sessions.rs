//! Failure detection and egress IP assignment for all agent sessions of one Raft term. No clock and
//! no I/O.
//!
//! A Node is assigned an IP only when no other Node can still hold it (`gateway/FENCING.md`).

mod assignment;
mod expiry;
mod long_leases;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_gateway_core::HostingState;
use holdfast_statemachine::Name;
use holdfast_statemachine::session::{PutSessions, Session, SessionState, name_long_lease};
use tracing::debug;

use crate::lease::{Agent, Identity, StopPlan};
use crate::metrics::Metrics;
use crate::moves::Moves;
use crate::options::{GatewayOptions, with_margin};
use crate::placements::Placements;
use crate::watchlist::Watchlist;
use crate::witnesses::WitnessSets;

pub struct Sessions {
    options: GatewayOptions,
    pub agents: BTreeMap<Name, Agent>,
    pub witnesses: WitnessSets,
    pub watchlist: Watchlist,
    /// The Nodes that were polled, lost or recorded. The caller drains this set and sends their
    /// orders.
    pub pending_orders: BTreeSet<Name>,
    /// No agent can miss two heartbeats before this time.
    next_expiry_check: Instant,
    /// The Nodes whose expired leases the witnesses have not cleared.
    overdue: BTreeSet<Name>,
    /// The remedy for the overdue Nodes.
    remedy: String,
    moves: Moves,
    /// The last time at which the vanished agents reached `vanish_share`.
    last_mass_failure: Instant,
    /// The time by which all leases granted by previous leaders have ended, except restart leases.
    previous_grants_end: Instant,
    /// Set from the discovery of a restore until the witnesses have cleared it, and each session of
    /// the backup is confirmed or has ended. Until then the ledger's placements may be on Nodes
    /// that cannot take them.
    is_recovering: bool,
    /// Whether such a recovery has ended in this term.
    has_recovered: bool,
    /// The IPs that a Node has kept since a restore, so that no silent Node can have them.
    kept_ips: BTreeSet<IpAddr>,
    /// The ranges that have belonged to a floating pool in this term. An opt-out stops no timer.
    floating_ranges: BTreeSet<(IpAddr, IpAddr)>,
}

impl Sessions {
    pub fn new(
        options: GatewayOptions,
        recorded: impl IntoIterator<Item = (Name, Session)>,
        witnesses: WitnessSets,
        watchlist: Watchlist,
        metrics: Metrics,
        now: Instant,
    ) -> Sessions {
        let agents = recorded
            .into_iter()
            .map(|(node, session)| (node, Agent::new(Some(session), now + options.election)));
        let agents: BTreeMap<Name, Agent> = agents.collect();

        // A previous leader may have granted a lease until the minimum election timeout from now.
        let renewing = agents
            .values()
            .filter(|agent| !matches!(agent.state(), Some(SessionState::Restarting { .. })));
        Sessions {
            options,
            previous_grants_end: renewing.map(|agent| agent.lost_at).fold(
                now + options.election + with_margin(options.lease),
                Ord::max,
            ),
            is_recovering: witnesses.has_unconfirmed_set(),
            has_recovered: false,
            kept_ips: BTreeSet::new(),
            floating_ranges: BTreeSet::new(),
            agents,
            witnesses,
            watchlist,
            pending_orders: BTreeSet::new(),
            next_expiry_check: now,
            overdue: BTreeSet::new(),
            remedy: String::new(),
            moves: Moves::new(metrics),
            last_mass_failure: now,
        }
    }

    /// See [`Agent::try_admit_stream`].
    pub fn open_stream(
        &mut self,
        node: &Name,
        identity: Identity,
        is_fresh: bool,
        now: Instant,
    ) -> Option<Duration> {
        let agent = self
            .agents
            .entry(node.clone())
            .or_insert_with(|| Agent::new(None, now));
        let lease = agent.try_admit_stream(
            node,
            identity,
            self.options.lease,
            is_fresh,
            self.witnesses.has_unconfirmed_set(),
            now,
        );

        if lease.is_some() {
            self.witnesses.close_stream(node);
            self.moves.reset_stream(node);
        } else if agent.request_heartbeat(self.options.lease, now) {
            // A Node that has rebooted need not wait for the idle intervals of its last boot.
            self.pending_orders.insert(node.clone());
        }
        lease
    }

    /// See [`Agent::try_end_earlier_boot`].
    pub fn try_end_earlier_boot(
        &mut self,
        node: &Name,
        report: &v1::NodeReport,
        now: Instant,
    ) -> bool {
        let Some(agent) = self.agents.get_mut(node) else {
            return true;
        };

        if agent.try_end_earlier_boot(node, report) {
            return true;
        }

        // If the earlier boot was idle, its session need not last for the idle intervals.
        debug!(%node, ips = report.carried.len(), "refusing a new boot: its kernel still has IPs");
        agent.request_heartbeat(self.options.lease, now);
        false
    }

    pub fn close_stream(&mut self, node: &Name) {
        self.agents
            .entry(node.clone())
            .and_modify(Agent::close_stream);
        self.witnesses.close_stream(node);
    }

    /// The next order of a Node. See [`Agent::next_order`].
    pub fn next_order(
        &mut self,
        node: &Name,
        has_more: bool,
        now: Instant,
    ) -> Option<v1::NodeOrder> {
        let agent = self.agents.get_mut(node)?;
        let has_more = has_more || self.moves.has_unsent(node);
        let is_witness = self.witnesses.depends_on(node);
        let mut order = match agent.next_order(has_more, is_witness, now) {
            Some(order) => order,
            // A witness is polled even while it gets no lease, because its own expiry may depend on
            // its answer.
            None if self.witnesses.has_unsent(node, now) => agent.empty_order()?,
            None => return None,
        };

        if !self.watchlist.contains(node) {
            agent.make_idle_if_unused(&mut order, self.options.lease, now);
        }
        if agent.has_assignments() {
            let is_assigned = |address, epoch| {
                agent
                    .assignment_of(address)
                    .is_some_and(|assignment| assignment.epoch == epoch)
            };
            order.hand_overs = self.moves.take_unsent(node, is_assigned);
        }
        self.witnesses.fill_order(node, &mut order, now);

        // A shutdown ack comes with a lease, and so needs a heartbeat.
        if order.witnesses.is_some() && agent.is_stopping() {
            order.report_now = true;
        }
        Some(order)
    }

    /// See [`Agent::handle_report`].
    pub fn handle_report(
        &mut self,
        node: &Name,
        mut report: v1::NodeReport,
        extension: &v1::ReportExtension,
        stop: Option<StopPlan>,
        now: Instant,
    ) -> bool {
        let Some(agent) = self.agents.get_mut(node) else {
            return false;
        };

        let had_unconfirmed_set = self.witnesses.has_unconfirmed_set();
        if let Some(identity) = agent.identity() {
            self.witnesses.handle_report(
                node,
                identity,
                report.witness.clone().unwrap_or_default(),
                now,
            );
            let boot = identity.boot.clone();
            agent.long_lease.follow_boot(&boot, had_unconfirmed_set);
        }

        let is_first = agent.last_heartbeat.is_none();
        for hand_over in std::mem::take(&mut report.hand_overs) {
            let Ok(address) = hand_over.address.parse() else {
                continue;
            };

            // Only a holder has an IP's connections. Before its first report, a Node may hold any.
            let held = agent.may_hold.as_ref();
            if is_first || held.is_some_and(|held| held.contains(&address)) {
                self.moves.receive(node, address, hand_over, now);
            } else {
                self.moves.reject(address, &hand_over);
            }
        }

        self.is_recovering |= self.witnesses.has_unconfirmed_set();
        let was_awaited = self.moves.record_report(node);
        let has_changed = agent.handle_report(node, report, extension, &self.options, stop, now);

        // Once the sets are confirmed, a late report may name an IP that has since moved to another
        // Node.
        if is_first && self.witnesses.has_unconfirmed_set() {
            agent.inherit_leased_ips();
        }

        // A valid lease shows that no other silent Node has the IP, however late it is reported.
        if agent.long_lease.may_hold_unknown_ips() {
            let leased = agent.carried.iter().filter(|(_, hosted)| hosted.is_leased);
            self.kept_ips.extend(leased.map(|(address, _)| address));
        }
        has_changed || was_awaited || had_unconfirmed_set != self.witnesses.has_unconfirmed_set()
    }

    /// The reason why no IP could fail over now, with the remedy.
    pub fn failover_blocker(&self, now: Instant) -> Option<String> {
        // A new leader first gives the witnesses time to report.
        if now < self.previous_grants_end {
            return None;
        }
        self.witnesses.failover_blocker(now)
    }

    /// Whether the ledger has active sessions that come from a backup and are not confirmed.
    pub fn has_sessions_of_backup(&self) -> bool {
        let is_active = |agent: &Agent| {
            agent
                .recorded
                .as_ref()
                .is_some_and(|session| session.state == SessionState::Active)
        };
        self.is_recovering
            && self
                .agents
                .values()
                .any(|agent| agent.is_unconfirmed() && is_active(agent))
    }

    /// Whether agents may run of which a restored or new ledger knows nothing.
    pub fn is_recovering(&self) -> bool {
        self.is_recovering
    }

    /// Whether this leader has seen all leases from before a restore or a reinstall end.
    pub fn has_recovered(&self) -> bool {
        self.has_recovered
    }

    /// Whether a Node has no session, or its lease has expired and only the witnesses are awaited.
    pub fn is_lost(&self, node: &Name) -> bool {
        self.overdue.contains(node) || !self.agents.get(node).is_some_and(Agent::is_leased)
    }

    /// Whether this leader knows what each Node may hold, or has waited long enough for that.
    pub fn are_holders_known(&self) -> bool {
        self.agents
            .iter()
            .all(|(node, agent)| agent.may_hold.is_some() || self.overdue.contains(node))
    }

    /// The sessions and long leases that differ from the ledger's. Call
    /// [`Sessions::commit_proposal`] before the next proposal.
    pub fn prepare_proposal(&mut self) -> Vec<(Name, Option<Session>)> {
        let differing = self
            .agents
            .iter_mut()
            .filter(|(_, agent)| agent.desired != agent.recorded);
        let propose = |(node, agent): (&Name, &mut Agent)| {
            agent.proposed.clone_from(&agent.desired);
            (node.clone(), agent.desired.clone())
        };
        let mut rows: Vec<_> = differing.take(PutSessions::MAX).map(propose).collect();

        // The sessions go first, because a failover waits for them.
        let differing = self
            .agents
            .iter_mut()
            .filter(|(_, agent)| !agent.long_lease.is_recorded());
        for (node, Agent { long_lease, .. }) in differing.take(PutSessions::MAX - rows.len()) {
            long_lease.proposed = long_lease.build_record();
            rows.push((name_long_lease(node), long_lease.proposed.clone()));
        }
        rows
    }

    pub fn commit_proposal(&mut self) {
        for (node, agent) in self
            .agents
            .iter_mut()
            .filter(|(_, agent)| agent.has_proposal())
        {
            agent.recorded.clone_from(&agent.proposed);
            agent
                .long_lease
                .recorded
                .clone_from(&agent.long_lease.proposed);
            self.pending_orders.insert(node.clone());
        }
    }

    /// The last proposal will never commit.
    pub fn withdraw_proposal(&mut self) {
        for (node, agent) in self
            .agents
            .iter_mut()
            .filter(|(_, agent)| agent.has_proposal())
        {
            agent.proposed.clone_from(&agent.recorded);
            agent
                .long_lease
                .proposed
                .clone_from(&agent.long_lease.recorded);
            self.pending_orders.insert(node.clone());
        }
    }

    /// Updates the watchlist after [`Sessions::assign_ips`], and requests heartbeats from the idle
    /// agents on it.
    pub fn update_watchlist(
        &mut self,
        placements: &Placements,
        states: &[HostingState],
        now: Instant,
    ) {
        let placed = placements.list_placed().map(|(_, node)| node);
        let needed = placed
            .chain(states.iter().filter_map(HostingState::node))
            .chain(self.witnesses.members());
        self.watchlist
            .update(&self.agents, placements.nodes.len(), needed);

        for (node, agent) in &mut self.agents {
            if self.watchlist.contains(node) && agent.request_heartbeat(self.options.lease, now) {
                self.pending_orders.insert(node.clone());
            }
        }
    }
}
