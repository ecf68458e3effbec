//! Proposes the sessions, witnesses and exclusions that the ledger should have.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_gateway_core::Notice;
use holdfast_statemachine::session::{Liveness, PutExclusions, PutSessions};
use holdfast_statemachine::witness::WitnessSet;
use holdfast_statemachine::{Action, Name};
use rand::RngExt;
use tracing::{debug, info};

use super::{Coordinator, LedgerCopy};
use crate::exclusions;
use crate::failed_ips::Failures;
use crate::messages::{Output, Proposal, Rows, Turn};
use crate::options::to_millis;
use crate::placements::{Item, Place};
use crate::sessions::Sessions;

/// When the gateway is turned on, placements wait this long for the agents of their Nodes.
const FIRST_SESSIONS_TIMEOUT: Duration = Duration::from_mins(1);

impl Coordinator {
    /// Keeps kubelet liveness until every Node with a placement has a session, so that enabling
    /// sessions moves no IP.
    pub(super) fn desired_liveness(&self, now: Instant) -> Liveness {
        let agents = &self.sessions.agents;
        let waits = |item: &Item| {
            let Place::On(node) = &item.place else {
                return false;
            };
            // Such an IP has to move in any case, and nothing fails over during the wait.
            let is_elsewhere = || {
                agents.iter().any(|(other, agent)| {
                    other != node && agent.carried.contains_key(&item.address)
                })
            };
            agents
                .get(node)
                .is_none_or(|agent| !agent.accepts_new_ips())
                && !is_elsewhere()
        };
        // After a recovery, a Node without a session has lost its lease, so its IPs are down.
        let is_early = || {
            now - self.started_at < FIRST_SESSIONS_TIMEOUT
                && !self.sessions.has_recovered()
                && self.placements.list_egress_ips().any(waits)
        };
        if self.liveness == Liveness::Kubelet && is_early() {
            return Liveness::Kubelet;
        }
        self.options.liveness
    }

    pub(super) fn propose_sessions(&mut self, now: Instant) {
        // `Sessions` tracks one proposal at a time, whose end leads to the next.
        if self.pending_proposals.contains(&Rows::Sessions) {
            return;
        }
        let liveness = self.desired_liveness(now);
        let sessions = self.sessions.prepare_proposal();
        if std::mem::replace(&mut self.liveness, liveness) != liveness || !sessions.is_empty() {
            self.propose_action(
                Rows::Sessions,
                Action::PutSessions(PutSessions { liveness, sessions }),
            );
        }
    }

    pub(super) fn propose_witnesses(
        &mut self,
        Turn {
            now, wall_clock, ..
        }: Turn,
    ) {
        // Once this cluster has recorded witnesses, the next leader cannot tell that the ledger was
        // restored.
        let is_early =
            self.sessions.has_sessions_of_backup() || self.sessions.has_unrecorded_assumption();
        if is_early || self.pending_proposals.contains(&Rows::Witnesses) {
            return;
        }
        let Sessions {
            agents, witnesses, ..
        } = &mut self.sessions;
        let lease = to_millis(self.options.lease);
        let key = self.random.random();
        let blank = WitnessSet {
            generation: wall_clock,
            lease,
            key,
            members: Vec::new(),
        };
        if let Some(row) = witnesses.prepare_proposal(
            agents,
            &self.placements,
            &self.health.isolated_nodes(now),
            &blank,
            now,
        ) {
            self.propose_action(Rows::Witnesses, Action::PutWitnesses(row));
        }
    }

    pub(super) fn propose_exclusions(&mut self, now: Instant) {
        // An exclusion moves IPs, so a new leader first waits for the Nodes and their reports.
        let is_informed = self.cluster.is_some() && self.sessions.are_holders_known();
        if !is_informed || self.pending_proposals.contains(&Rows::Exclusions) {
            return;
        }

        self.failed_ips.update(self.list_ip_failures(now), now);
        let nodes = exclusions::compute_changes(
            &self.placements,
            &self.sessions.agents,
            &self.health,
            &self.unready_networks,
            &self.failed_ips,
            now,
        );
        for (node, pools) in &nodes {
            self.record_exclusion(node, pools, now);
        }

        if !nodes.is_empty() {
            self.propose_action(
                Rows::Exclusions,
                Action::PutExclusions(PutExclusions { nodes }),
            );
        }
    }

    /// The faults that an egress IP has brought to its Node: the Node cannot program it, or has
    /// taken it for its own address and so lost its tunnel.
    fn list_ip_failures(&self, now: Instant) -> Failures {
        let mut failures = Failures::new();
        for (item, node) in self.placements.list_placed() {
            let listed = self.cluster.as_ref().and_then(|all| all.nodes.get(node));
            let is_taken = listed.is_some_and(|listed| listed.addresses.contains(&item.address));
            let error = self.health.find_ip_fault(node, item.address);
            let Some(pool) = &item.pool else { continue };
            if item.is_floating() || !(is_taken || error.is_some()) {
                continue;
            }

            // Any other fault of the pool stays on the Node, and moves the IP without a wait.
            let why = match self.health.find_pool_fault(node, pool, now) {
                Some(why) => is_taken.then_some(why),
                None => error.map(|why| format!("cannot program {}: {why}", item.address)),
            };
            failures.extend(why.map(|why| ((pool.clone(), node.clone()), why)));
        }
        failures
    }

    /// Reports why a Node loses pools. `pools` has all from which it will be excluded.
    fn record_exclusion(&mut self, node: &Name, pools: &BTreeSet<Name>, now: Instant) {
        let before = self.placements.exclusions.get(node);
        let added: Vec<&Name> = pools
            .iter()
            .filter(|pool| before.is_none_or(|excluded| !excluded.contains(*pool)))
            .collect();
        if added.is_empty() {
            return;
        }

        for pool in &added {
            if self.placements.list_placed().any(|(item, host)| {
                host == node && !item.is_floating() && item.pool.as_ref() == Some(pool)
            }) {
                self.health.record_move(node, pool, now);
            }
        }

        let fault = added.iter().find_map(|pool| {
            let of_pool = self.health.find_pool_fault(node, pool, now);
            of_pool.or_else(|| self.failed_ips.find_reason_to_avoid(pool, node).cloned())
        });
        let host = self.placements.nodes.get(node);
        let why = match fault {
            Some(why) => format!("the Node cannot serve the pool: {why}"),
            None if host.is_some_and(|host| host.is_cordoned) => "the Node is cordoned".to_owned(),
            None if self.unready_networks.contains(node) => {
                "the Node's network is not ready".to_owned()
            }
            None => "the Node cannot serve the pool".to_owned(),
        };
        info!(%node, ?pools, why, "excluding a Node from pools");
        self.outputs
            .push(Output::Notice(Notice::Exclusion(node.clone(), why)));
    }

    pub(super) fn propose_action(&mut self, rows: Rows, action: Action) {
        // Only the name is logged, because a witness set contains a key.
        debug!(action = action.name(), "proposing");
        self.pending_proposals.insert(rows);
        self.outputs.push(Output::Propose(rows, Box::new(action)));
    }

    pub(super) fn handle_proposal_end(&mut self, rows: Rows, outcome: Proposal, now: Instant) {
        self.pending_proposals.remove(&rows);
        self.last_proposal = outcome;
        match (rows, outcome) {
            (Rows::Sessions, Proposal::Committed) => {
                self.sessions.commit_proposal();
                let Sessions {
                    pending_orders,
                    watchlist,
                    ..
                } = &self.sessions;
                if watchlist
                    .nodes()
                    .is_some_and(|watched| watched.is_disjoint(pending_orders))
                {
                    self.has_deferred_change = true;
                    return;
                }
            }
            (Rows::Witnesses, Proposal::Committed) => self.sessions.witnesses.commit_proposal(now),
            (Rows::Exclusions, Proposal::Committed) => self.ledger_copy = LedgerCopy::Stale,
            // A refused entry that would end a session must not block the Node's lease while
            // nothing can fail over.
            (Rows::Sessions, Proposal::Refused) => self.sessions.withdraw_proposal(),
            (Rows::Witnesses, Proposal::Refused) => self.sessions.witnesses.withdraw_proposal(),
            (Rows::Exclusions, Proposal::Refused) => {}
            // These change no assignment.
            (Rows::Ports, Proposal::Committed) => {
                return self.routes.certificates_mut().commit_proposal();
            }
            (Rows::Ports, Proposal::Refused) => {
                return self.routes.certificates_mut().withdraw_proposal();
            }
        }
        self.has_changed = true;
    }
}
