//! Proposes the sessions, witnesses and exclusions that the ledger should have.

use std::time::{Duration, Instant};

use holdfast_bridge::gateway::Notice;
use holdfast_statemachine::Action;
use holdfast_statemachine::session::{Liveness, PutExclusions, PutSessions};
use holdfast_statemachine::witness::WitnessSet;
use rand::RngExt;
use tracing::{debug, info};

use super::{Coordinator, LedgerCopy};
use crate::exclusions;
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
        let is_early = !self.placements.has_version_2
            || self.sessions.has_sessions_of_backup()
            || self.sessions.has_unrecorded_assumption();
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
        let is_informed = self.placements.has_version_2
            && self.cluster.is_some()
            && self.sessions.are_holders_known();
        if !is_informed || self.pending_proposals.contains(&Rows::Exclusions) {
            return;
        }
        let nodes = exclusions::compute_changes(
            &self.placements,
            &self.sessions.agents,
            &self.health,
            &self.needed_features(),
            &self.unready_networks,
            now,
        );
        for (node, pools) in &nodes {
            let before = self.placements.exclusions.get(node);
            let mut added = pools
                .iter()
                .filter(|pool| before.is_none_or(|excluded| !excluded.contains(*pool)))
                .peekable();
            if added.peek().is_none() {
                continue;
            }
            for pool in added.clone() {
                if self.placements.list_placed().any(|(item, host)| {
                    host == node && !item.is_floating() && item.pool.as_ref() == Some(pool)
                }) {
                    self.health.record_move(node, pool, now);
                }
            }

            let why = match added.find_map(|pool| self.health.find_pool_fault(node, pool, now)) {
                Some(why) => format!("the Node cannot serve the pool: {why}"),
                None if self
                    .placements
                    .nodes
                    .get(node)
                    .is_some_and(|host| host.is_cordoned) =>
                {
                    "the Node is cordoned".to_owned()
                }
                None if self.unready_networks.contains(node) => {
                    "the Node's network is not ready".to_owned()
                }
                None => "the Node's agent is too old for the pool".to_owned(),
            };
            info!(%node, ?pools, why, "excluding a Node from pools");
            self.outputs
                .push(Output::Notice(Notice::Exclusion(node.clone(), why)));
        }
        if !nodes.is_empty() {
            self.propose_action(
                Rows::Exclusions,
                Action::PutExclusions(PutExclusions { nodes }),
            );
        }
    }

    fn propose_action(&mut self, rows: Rows, action: Action) {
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
        }
        self.has_changed = true;
    }
}
