//! Decides whether a floating IP is proven to work for its Pod. The Pod's readiness gate opens on
//! that and stays open, so the mere lack of a fault is not enough. No clock and no I/O.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::gateway::digest_mapping;
use holdfast_gateway_core::{HostingState, IpCause, TargetPod};
use holdfast_statemachine::{Name, Revision};
use tracing::debug;

use crate::floating_map::{FloatingMap, Target};
use crate::health::Health;
use crate::lease::Agent;
use crate::placements::{Item, Place, Placements};
use crate::sessions::Sessions;

/// The evidence that a floating IP lacks.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Gap {
    /// The Node's agent has not reported its data plane to this leader.
    NoReport,
    NotMapped,
    /// Its probe of the gateway has neither been answered nor timed out.
    Probing,
    /// It has got no answer, and another Node may still get one.
    AwaitsOtherNodes,
    /// It has got no answer, and another Node has.
    GatewaySilent,
}

/// The readiness state of a Pod's floating IP. A fault resets it.
#[derive(Clone, Copy, PartialEq)]
enum Knowledge {
    /// The Pod is older than this leader.
    Inherited,
    Proven,
}

/// All that the agents have reported to this leader.
pub struct Evidence<'a> {
    placements: &'a Placements,
    sessions: &'a Sessions,
    health: &'a Health,
    now: Instant,
    /// The result of [`Evidence::check_other_nodes`] for each pool.
    by_pool: HashMap<&'a Name, Result<(), Gap>>,
}

impl<'a> Evidence<'a> {
    pub fn new(
        placements: &'a Placements,
        sessions: &'a Sessions,
        health: &'a Health,
        now: Instant,
    ) -> Evidence<'a> {
        Evidence {
            placements,
            sessions,
            health,
            now,
            by_pool: HashMap::new(),
        }
    }

    /// The rule of the readiness gate, for an IP without a known fault.
    fn check_proof(&mut self, item: &'a Item, target: &Target) -> Result<(), Gap> {
        let agent = self.sessions.agents.get(&target.node);
        let health = self.health.latest_report(&target.node);
        let (agent, health) = agent.zip(health).ok_or(Gap::NoReport)?;

        let mappings = agent.mappings.as_ref().ok_or(Gap::NotMapped)?;
        let pod_ip = target.pod_ip.ok_or(Gap::NotMapped)?;
        let digest = digest_mapping(item.address, pod_ip, &target.uid);
        if !mappings.digests.contains(&digest) {
            return Err(Gap::NotMapped);
        }

        let Some(pool) = &item.pool else {
            return Ok(());
        };
        if self.is_probing(&target.node, agent, pool) {
            return Err(Gap::Probing);
        }
        match health.gateway_faults.get(&**pool) {
            Some(fault) if fault.is_empty() => Ok(()),
            // A routed pool has BGP sessions in the place of a gateway.
            None if health.routed_pools.iter().any(|routed| **routed == **pool) => Ok(()),
            _ => self.check_other_nodes(pool),
        }
    }

    /// Checks that no Node gets an answer from a pool's gateway. Some sites have none, and only talk
    /// to their LAN.
    fn check_other_nodes(&mut self, pool: &'a Name) -> Result<(), Gap> {
        if let Some(result) = self.by_pool.get(pool) {
            return *result;
        }

        let may_get_answer = |(node, agent): (&Name, &Agent)| match self.health.latest_report(node)
        {
            _ if self.sessions.is_lost(node) => false,
            Some(_) => self.is_probing(node, agent, pool),
            // A withdrawn agent may never get as far as a probe.
            None => agent.may_host_ips(),
        };

        // A restored ledger may lack the sessions of the Nodes that get an answer.
        let result = if self.health.has_way_out(pool) {
            Err(Gap::GatewaySilent)
        } else if self.sessions.is_recovering() || self.sessions.agents.iter().any(may_get_answer) {
            Err(Gap::AwaitsOtherNodes)
        } else {
            Ok(())
        };
        self.by_pool.insert(pool, result);
        result
    }

    fn is_probing(&self, node: &Name, agent: &Agent, pool: &str) -> bool {
        let mut pools = agent
            .mappings
            .iter()
            .flat_map(|mappings| &mappings.pools_in_probing);
        pools.any(|name| name == pool) || self.health.is_first_probe_due(node, pool, self.now)
    }

    fn is_pod_interface_missing(&self, address: IpAddr, node: &Name) -> bool {
        let address = address.to_string();
        let agent = self.sessions.agents.get(node);
        let mappings = agent.and_then(|agent| agent.mappings.as_ref());
        mappings.is_some_and(|mappings| mappings.ips_without_interface.contains(&address))
    }

    /// Kubernetes replaces no Pod of a StatefulSet on such a Node, so a person must act.
    fn is_node_dead(&self, node: &Name) -> bool {
        let agent = self.sessions.agents.get(node);
        let is_silent = self.sessions.is_lost(node) || !agent.is_some_and(Agent::has_stream);
        let host = self.placements.nodes.get(node);
        is_silent && host.is_some_and(|host| host.is_down)
    }
}

/// Tracks the readiness state of each floating IP during this leader's term.
pub struct Readiness {
    /// Each with the revision of the Pod and sandbox that it applies to.
    known: BTreeMap<IpAddr, (Revision, Knowledge)>,
    awaits_probes: bool,
}

impl Readiness {
    /// For a new leader, with the floating IPs that its ledger has.
    pub fn new(floating: &FloatingMap) -> Readiness {
        let all = floating.list_targets();
        let inherited =
            all.map(|(address, target)| (address, (target.revision, Knowledge::Inherited)));
        Readiness {
            known: inherited.collect(),
            awaits_probes: false,
        }
    }

    /// Whether the mere passing of time may prove an IP.
    pub fn has_timers(&self) -> bool {
        self.awaits_probes
    }

    /// Leaves only the floating IPs `Hosted` that are proven, and adds the Pod of each. The states
    /// must show all known faults.
    pub fn review_states(
        &mut self,
        floating: &FloatingMap,
        mut evidence: Evidence<'_>,
        states: Vec<HostingState>,
    ) -> Vec<(HostingState, Option<TargetPod>)> {
        let previous = std::mem::take(&mut self.known);
        self.awaits_probes = false;

        let all = evidence.placements.addresses.iter().zip(states);
        all.map(|(item, state)| match floating.get(item.address) {
            Some(target) if item.is_floating() => {
                // What is known of one Pod or sandbox says nothing about the next.
                let before = match previous.get(&item.address) {
                    Some((revision, known)) if *revision == target.revision => Some(*known),
                    _ => None,
                };
                let (state, pod) = self.review_state(item, target, before, &mut evidence, state);
                (state, Some(pod))
            }
            _ => (state, None),
        })
        .collect()
    }

    fn review_state<'a>(
        &mut self,
        item: &'a Item,
        target: &Target,
        before: Option<Knowledge>,
        evidence: &mut Evidence<'a>,
        mut state: HostingState,
    ) -> (HostingState, TargetPod) {
        let node = &target.node;

        let mut known = None;
        if let HostingState::Hosted(host) = &state {
            // After a restore, an IP may stay on its previous Node for a while.
            let proof = if host == node {
                evidence.check_proof(item, target)
            } else {
                Err(Gap::NotMapped)
            };
            known = update_knowledge(before, proof);

            if known != Some(Knowledge::Proven)
                && let Err(gap) = proof
            {
                debug!(address = %item.address, %node, ?gap, "the floating IP is not proven to work");
                state = describe_gap(gap, node);
                self.awaits_probes |= matches!(gap, Gap::Probing | Gap::AwaitsOtherNodes);
            }
        }

        if known != Some(Knowledge::Proven)
            && matches!(item.place, Place::On(_))
            && evidence.is_node_dead(node)
        {
            state = HostingState::Blocked(IpCause::NodeDead(node.clone()));
            known = None;
        }
        if let Some(known) = known {
            self.known.insert(item.address, (target.revision, known));
        }

        let pod = TargetPod {
            uid: target.uid.clone(),
            ip: target.pod_ip,
            lacks_evidence: known == Some(Knowledge::Inherited),
            lacks_interface: matches!(state, HostingState::Impaired(..))
                && evidence.is_pod_interface_missing(item.address, node),
        };
        (state, pod)
    }
}

/// Only a lost mapping or a fault ends what is known of an IP. Otherwise its status would flap with
/// each restart of an agent or a leader, and behind a router that polices ARP. A gateway that stays
/// silent becomes a fault.
fn update_knowledge(before: Option<Knowledge>, proof: Result<(), Gap>) -> Option<Knowledge> {
    match proof {
        Ok(()) => Some(Knowledge::Proven),
        Err(Gap::NotMapped) => None,
        Err(_) => before,
    }
}

fn describe_gap(gap: Gap, node: &Name) -> HostingState {
    let node = node.clone();
    match gap {
        Gap::NotMapped | Gap::Probing => HostingState::Configuring(node),
        Gap::NoReport => HostingState::Waiting(node, IpCause::NoReport),
        Gap::AwaitsOtherNodes => HostingState::Waiting(node, IpCause::AwaitsOtherProbes),
        Gap::GatewaySilent => HostingState::Waiting(node, IpCause::GatewaySilent),
    }
}
