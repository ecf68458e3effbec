//! The state of each egress IP, for the status of Egresses and the `Describe` response.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::{timestamp, v1};
use holdfast_k8s_status::{Realisation, Realised, TrafficFault};
use holdfast_statemachine::session::SessionState;
use holdfast_statemachine::{Millis, Name};

use super::sessions::{AddressState, Sessions};
use crate::health::Health;
use crate::lease::{Agent, to_millis};
use crate::messages::{Output, Turn};
use crate::metrics::Metrics;
use crate::placements::{Item, Placements};
use crate::traffic::Traffic;

/// The most faults, and the most withdrawn Nodes, that are shown for one IP.
const DETAILS_MAX: usize = 3;

/// The state of each egress IP, and the time of its last transition.
#[derive(Default)]
pub struct AddressStates(Option<BTreeMap<(Name, IpAddr), AddressStatus>>);

#[derive(Clone, PartialEq)]
struct AddressStatus {
    state: AddressState,
    instant: Instant,
    time: Millis,
    faults: Vec<(TrafficFault, String)>,
    withdrawals: Vec<String>,
}

impl AddressStates {
    /// Returns the status to publish, if it has changed.
    pub fn update(
        &mut self,
        metrics: &Metrics,
        turn: Turn,
        sessions: &Sessions,
        placements: &Placements,
        traffic: &Traffic,
        states: Vec<AddressState>,
    ) -> Option<Output> {
        let state = |state: &AddressState| match state {
            AddressState::Hosted(_) => "realised",
            AddressState::Unplaced => "unplaced",
            AddressState::Waiting(..) | AddressState::Configuring(_) => "pending",
            AddressState::Blocked(_) | AddressState::Impaired(..) => "blocked",
        };
        let of_sessions: Vec<_> = sessions.agents.values().filter_map(Agent::state).map(SessionState::name).collect();
        metrics.set_state_gauges(&of_sessions, &states.iter().map(state).collect::<Vec<_>>());
        let (instant, now) = (turn.now, turn.wall_clock);
        let withdrawn: Vec<_> =
            sessions.agents.iter().filter(|(_, it)| it.has_stream() && !it.error.is_empty()).collect();
        let all = placements.addresses.iter().zip(states).map(|(address, state)| {
            let key = (address.egress.clone(), address.address);
            let faults: BTreeSet<_> = traffic.faults_of(key.1).map(|it| (it.kind, &it.message)).collect();
            let faults = faults.into_iter().take(DETAILS_MAX).map(|(kind, message)| (kind, message.clone())).collect();
            let withdrawals = if state == AddressState::Unplaced {
                describe_withdrawals(address, placements, &withdrawn)
            } else {
                Vec::new()
            };
            if let Some(before) = self.0.as_ref().and_then(|all| all.get(&key)) {
                let step = match (&before.state, &state) {
                    (same, _) if *same == state => {
                        return (key, AddressStatus { state, faults, withdrawals, ..*before });
                    }
                    (AddressState::Waiting(..), AddressState::Configuring(_)) => Some("release"),
                    (AddressState::Configuring(_), AddressState::Hosted(_)) => Some("take"),
                    _ => None,
                };
                if let Some(step) = step {
                    metrics.moves.get_or_create(&[("step", step)]).observe((instant - before.instant).as_secs_f64());
                }
            }
            // A new leader knows only the time of the placement.
            (
                key,
                AddressStatus {
                    state,
                    instant,
                    faults,
                    withdrawals,
                    time: if self.0.is_some() { now } else { address.at },
                },
            )
        });
        let all: BTreeMap<_, _> = all.collect();
        if self.0.as_ref() == Some(&all) {
            return None;
        }
        metrics.set_fault_gauges(&all.values().filter_map(|it| Some(it.faults.first()?.0)).collect::<Vec<_>>());
        let realised = self.0.insert(all).iter();
        let realised = realised.map(|(key, it)| {
            (
                key.clone(),
                Realisation {
                    since: it.time,
                    state: it.state.to_realised(key.1),
                    faults: it.faults.clone(),
                    withdrawals: it.withdrawals.clone(),
                },
            )
        });
        Some(Output::Status(realised.collect()))
    }

    pub fn is_initialized(&self) -> bool {
        self.0.is_some()
    }

    pub fn hosts_by_ip(&self) -> HashMap<IpAddr, &Name> {
        let hosts = self.0.iter().flatten().filter_map(|((_, address), it)| match &it.state {
            AddressState::Hosted(node) | AddressState::Impaired(node, _) => Some((*address, node)),
            _ => None,
        });
        hosts.collect()
    }

    pub fn realised_state(&self, egress: &Name, address: IpAddr) -> Option<Realised> {
        Some(self.0.as_ref()?.get(&(egress.clone(), address))?.state.to_realised(address))
    }

    /// `None` before the first update.
    pub fn describe(&self, sessions: &Sessions, health: &Health, now: Instant) -> Option<v1::DescribeResponse> {
        let session = |(node, agent): (&Name, &Agent)| v1::NodeSession {
            node: node.to_string(),
            state: agent.state().map_or("none", SessionState::name).to_owned(),
            lease_left_ms: if agent.is_leased() { to_millis(agent.lost_at - now) } else { 0 },
            silent_ms: agent.last_heartbeat.map(|last_heartbeat| to_millis(now - last_heartbeat)),
            trouble: agent.error.clone(),
            witness: sessions.witnesses.is_member(node),
            warnings: health.warnings(node, now),
            ..v1::NodeSession::default()
        };
        let address = |((egress, address), it): (&(Name, IpAddr), &AddressStatus)| {
            let (node, why_not) = match it.state.to_realised(*address) {
                Realised::On(node) => (node.to_string(), String::new()),
                Realised::Impaired(node, why) => (node.to_string(), why),
                Realised::Pending(why) | Realised::Blocked(why) => (String::new(), why),
                Realised::Unplaced => Default::default(),
            };
            let carried = sessions.agents.get(&*node).and_then(|agent| agent.carried.get(address));
            let (packets, bytes) = carried.map(|it| (it.packets, it.bytes)).unwrap_or_default();
            let (egress, address) = (egress.to_string(), address.to_string());
            let warnings = it.faults.iter().map(|(_, message)| message).chain(&it.withdrawals);
            let warnings = warnings.filter(|it| **it != why_not).cloned().collect();
            v1::RealisedAddress { egress, address, node, why_not, since: timestamp(it.time), packets, bytes, warnings }
        };
        let addresses = self.0.as_ref()?.iter().map(address).collect();
        let sessions = sessions.agents.iter().map(session).collect();
        Some(v1::DescribeResponse { enabled: true, sessions, addresses, ..Default::default() })
    }
}

fn describe_withdrawals(item: &Item, placements: &Placements, withdrawn: &[(&Name, &Agent)]) -> Vec<String> {
    let of_pool = withdrawn
        .iter()
        .filter(|(node, _)| item.pool.as_ref().is_some_and(|it| placements.pool_selects_node(it, node)));
    of_pool
        .take(DETAILS_MAX)
        .map(|(node, it)| format!("the agent on Node {node} has withdrawn: {}", it.error))
        .collect()
}
