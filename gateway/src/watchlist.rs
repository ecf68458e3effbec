//! Selects the *watched* agents, which send fast heartbeats. All others are *idle* and send one
//! every 10 s, which keeps the leader's load low in a large cluster.
//!
//! A *roll call* requests an immediate heartbeat from all idle agents.
//!
//! No clock and no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use holdfast_statemachine::Name;

use crate::lease::Agent;

/// Up to this number of Nodes, every agent is watched.
pub const SMALL_CLUSTER: usize = 64;
/// The least time between two roll calls. Otherwise heartbeats that are late under load would cause
/// ever more load.
const ROLL_CALL_INTERVAL_MIN: Duration = Duration::from_secs(5);

pub struct Watchlist {
    small_cluster: usize,
    /// `None` means all Nodes.
    watched: Option<BTreeSet<Name>>,
    last_roll_call: Option<Instant>,
}

impl Watchlist {
    pub fn new(small_cluster: usize) -> Watchlist {
        Watchlist {
            small_cluster,
            watched: None,
            last_roll_call: None,
        }
    }

    pub fn contains(&self, node: &Name) -> bool {
        self.watched
            .as_ref()
            .is_none_or(|watched| watched.contains(node))
    }

    /// The watched Nodes, unless all are.
    pub fn nodes(&self) -> Option<&BTreeSet<Name>> {
        self.watched.as_ref()
    }

    /// Watches the `needed` Nodes, and those that hold an IP. The cluster has `nodes` Nodes.
    pub fn update<'a>(
        &mut self,
        agents: &'a BTreeMap<Name, Agent>,
        nodes: usize,
        needed: impl Iterator<Item = &'a Name>,
    ) {
        if nodes.max(agents.len()) <= self.small_cluster {
            self.watched = None;
            return;
        }

        let mut watched: BTreeSet<Name> = needed.cloned().collect();
        for (node, agent) in agents {
            if agent.may_hold.as_ref().is_some_and(|held| !held.is_empty()) {
                watched.insert(node.clone());
            }
        }
        self.watched = Some(watched);
    }

    /// Starts a roll call if idle agents may have failed too, and returns whether it did.
    ///
    /// Then the share of silent agents is known before a lease ends, and no IP is moved from one
    /// dead Node to the next. The failure of a few watched Nodes says nothing about the idle ones,
    /// and so costs no work for each of them.
    pub fn try_begin_roll_call(
        &mut self,
        agents: &BTreeMap<Name, Agent>,
        lease: Duration,
        now: Instant,
    ) -> bool {
        if self
            .last_roll_call
            .is_some_and(|at| now < at + ROLL_CALL_INTERVAL_MIN)
        {
            return false;
        }
        // If all agents are watched, none is idle.
        let Some(watched) = &self.watched else {
            return false;
        };

        // The last roll call has already covered those that were silent before it.
        let is_new_suspect = |agent: &&Agent| {
            agent.is_active()
                && agent.suspicion_deadline(lease) <= now
                && self
                    .last_roll_call
                    .is_none_or(|at| agent.silent_since(lease) > at)
        };
        let watched_agents = watched.iter().filter_map(|node| agents.get(node));
        let suspects: Vec<&Agent> = watched_agents.filter(is_new_suspect).collect();

        // A suspect that never woke up was idle when it failed, so other idle ones may have too.
        let are_many = suspects.len() >= (watched.len() / 20).max(2);
        if !are_many && suspects.iter().all(|agent| agent.is_awake()) {
            return false;
        }

        self.last_roll_call = Some(now);
        true
    }
}
