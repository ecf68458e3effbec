//! Keeps the verdict on each IP and logs its transitions, for the bridge and the `Describe`
//! response.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::{timestamp, v1};
use holdfast_gateway_core::{HostingState, IpOwner, IpStatus, TargetPod, TrafficFault};
use holdfast_statemachine::session::SessionState;
use holdfast_statemachine::{Millis, Name};
use tracing::{debug, info, warn};

use super::sessions::Sessions;
use crate::health::Health;
use crate::lease::Agent;
use crate::messages::{Output, Turn};
use crate::metrics::Metrics;
use crate::options::to_millis;
use crate::placements::{Item, Placements};
use crate::traffic::Traffic;

/// The most faults, and the most withdrawn Nodes, that are shown for one IP.
const DETAILS_MAX: usize = 3;

/// The state of each egress IP, and the time of its last transition.
#[derive(Default)]
pub struct AddressStates {
    /// `None` before the first update.
    all: Option<BTreeMap<(IpOwner, IpAddr), AddressStatus>>,
    /// The IPs that a Node was configuring before the first update, for example after its lease had
    /// lapsed.
    interrupted: BTreeSet<IpAddr>,
}

#[derive(Clone, PartialEq)]
struct AddressStatus {
    state: HostingState,
    pod: Option<TargetPod>,
    instant: Instant,
    time: Millis,
    /// When the first of the present faults began.
    faults_since: Millis,
    /// The last Node that has hosted the IP, and the time since which none has.
    last_host: Option<Name>,
    down_since: Option<Instant>,
    faults: Vec<(TrafficFault, String)>,
    withdrawals: Vec<String>,
}

impl AddressStatus {
    fn set_faults(&mut self, item: &Item, traffic: &Traffic, now: Millis) {
        let faults: BTreeSet<_> = traffic
            .faults_of(item.address)
            .map(|fault| (fault.kind, &fault.message))
            .collect();
        let faults: Vec<_> = faults
            .into_iter()
            .take(DETAILS_MAX)
            .map(|(kind, message)| (kind, message.clone()))
            .collect();

        let kind = if item.is_floating() {
            "a floating IP"
        } else {
            "an egress IP"
        };
        match (self.faults.first(), faults.first()) {
            (None, Some((_, why))) => {
                warn!(egress = %item.owner, address = %item.address, why, "connections of {kind} fail");
                self.faults_since = now;
            }
            (Some(_), None) => {
                info!(egress = %item.owner, address = %item.address, "connections of {kind} no longer fail");
            }
            _ => {}
        }
        self.faults = faults;
    }

    /// A condition takes `since` only when it flips, so each gets the time of its own change.
    fn to_status(&self) -> IpStatus {
        IpStatus {
            state: self.state.clone(),
            since: self.time.max(self.faults_since),
            pod: self.pod.clone(),
            faults: self.faults.clone(),
            withdrawals: self.withdrawals.clone(),
        }
    }
}

impl AddressStates {
    /// Remembers the IPs whose time of transition is later than their placement. Call it until the
    /// first update.
    pub fn record_interruptions(&mut self, placements: &Placements, states: &[HostingState]) {
        let all = placements.addresses.iter().zip(states);
        self.interrupted.extend(
            all.filter(|(_, state)| matches!(state, HostingState::Configuring(_)))
                .map(|(item, _)| item.address),
        );
    }

    /// Returns the status to publish, if it has changed.
    pub fn update(
        &mut self,
        metrics: &Metrics,
        turn: Turn,
        sessions: &Sessions,
        placements: &Placements,
        traffic: &Traffic,
        states: Vec<(HostingState, Option<TargetPod>)>,
    ) -> Option<Output> {
        let of_sessions: Vec<_> = sessions
            .agents
            .values()
            .filter_map(Agent::state)
            .map(SessionState::name)
            .collect();
        // A tenant can block a floating IP, which must not fire the alerts of egress IPs.
        let gauges: Vec<_> = states.iter().map(|(state, _)| name_gauge(state)).collect();
        let (of_egresses, floating) = gauges.split_at(placements.list_egress_ips().count());
        metrics.set_state_gauges(&of_sessions, of_egresses);
        metrics.set_floating_gauges(floating);

        let withdrawn: Vec<_> = sessions
            .agents
            .iter()
            .filter(|(_, agent)| agent.has_stream() && !agent.error.is_empty())
            .collect();
        let mut all = BTreeMap::new();
        for (item, (state, pod)) in placements.addresses.iter().zip(states) {
            let key = (item.owner.clone(), item.address);
            let mut entry = self.advance_status(
                item,
                self.all.as_ref().and_then(|all| all.get(&key)),
                state,
                pod,
                metrics,
                turn,
            );

            entry.set_faults(item, traffic, turn.wall_clock);
            let is_unplaced = entry.state == HostingState::Unplaced;
            entry.withdrawals = if is_unplaced {
                describe_withdrawals(item, placements, &withdrawn)
            } else {
                Vec::new()
            };
            all.insert(key, entry);
        }
        if self.all.as_ref() == Some(&all) {
            return None;
        }

        metrics.set_fault_gauges(
            &placements
                .list_egress_ips()
                .filter_map(|item| Some(all[&(item.owner.clone(), item.address)].faults.first()?.0))
                .collect::<Vec<_>>(),
        );
        let all = self.all.insert(all).iter();
        let statuses = all.map(|(key, status)| (key.clone(), status.to_status()));
        Some(Output::Status(statuses.collect()))
    }

    /// Gives an IP its new state, and logs and times the transition.
    fn advance_status(
        &self,
        item: &Item,
        before: Option<&AddressStatus>,
        state: HostingState,
        pod: Option<TargetPod>,
        metrics: &Metrics,
        turn: Turn,
    ) -> AddressStatus {
        if let Some(unchanged) = before.filter(|status| status.state == state) {
            return AddressStatus {
                pod,
                ..unchanged.clone()
            };
        }

        // A new leader knows only the time of the placement.
        let is_inherited = self.all.is_none() && !self.interrupted.contains(&item.address);
        if !(is_inherited && matches!(state, HostingState::Hosted(_))) {
            log_transition(item, before, &state, pod.as_ref(), turn.now);
        }
        if let Some(before) = before
            && let Some(step) = name_step(&before.state, &state)
        {
            metrics
                .moves
                .get_or_create(&[("step", step)])
                .observe((turn.now - before.instant).as_secs_f64());
        }

        let host = state.host().cloned();
        AddressStatus {
            instant: turn.now,
            time: if is_inherited {
                item.at
            } else {
                turn.wall_clock
            },
            faults_since: before.map_or(0, |status| status.faults_since),
            down_since: host.is_none().then(|| {
                before
                    .and_then(|status| status.down_since)
                    .unwrap_or(turn.now)
            }),
            last_host: host.or_else(|| before?.last_host.clone()),
            faults: before.map_or_default(|status| status.faults.clone()),
            withdrawals: Vec::new(),
            state,
            pod,
        }
    }

    pub fn is_initialized(&self) -> bool {
        self.all.is_some()
    }

    pub fn hosts_by_ip(&self) -> HashMap<IpAddr, &Name> {
        let hosts = self
            .all
            .iter()
            .flatten()
            .filter_map(|((_, address), status)| Some((*address, status.state.host()?)));
        hosts.collect()
    }

    pub fn find_state(&self, owner: IpOwner, address: IpAddr) -> Option<&HostingState> {
        Some(&self.all.as_ref()?.get(&(owner, address))?.state)
    }

    /// `None` before the first update.
    pub fn describe(
        &self,
        placements: &Placements,
        sessions: &Sessions,
        health: &Health,
        now: Instant,
    ) -> Option<v1::DescribeResponse> {
        let session = |(node, agent): (&Name, &Agent)| v1::NodeSession {
            node: node.to_string(),
            state: agent.state().map_or("none", SessionState::name).to_owned(),
            lease_left_ms: if agent.is_leased() {
                to_millis(agent.lost_at - now)
            } else {
                0
            },
            silent_ms: agent
                .last_heartbeat
                .map(|last_heartbeat| to_millis(now - last_heartbeat)),
            trouble: agent.error.clone(),
            witness: sessions.witnesses.is_member(node),
            warnings: health.warnings(
                node,
                |pool| placements.pool_selects_node(&pool.into(), node),
                now,
            ),
            ..v1::NodeSession::default()
        };

        let tied = sessions.list_tied_ips(placements);
        let address = |((owner, address), status): (&(IpOwner, IpAddr), &AddressStatus)| {
            let node = status.state.host().map_or_default(Name::to_string);
            let why_not = status.state.explain(*address);

            let carried = sessions
                .agents
                .get(&*node)
                .and_then(|agent| agent.carried.get(address));
            let (packets, bytes) = carried.map_or_default(|hosted| (hosted.packets, hosted.bytes));

            let is_tied_to_node = tied.contains(&(owner, *address));
            let egress = owner.to_string();
            let address = address.to_string();
            let warnings = status
                .faults
                .iter()
                .map(|(_, message)| message)
                .chain(&status.withdrawals);
            let warnings = warnings.filter(|text| **text != why_not).cloned().collect();

            v1::RealisedAddress {
                egress,
                address,
                node,
                why_not,
                since: timestamp(status.time),
                packets,
                bytes,
                warnings,
                is_tied_to_node,
            }
        };

        // The response is ordered by the owners' names. The sort is stable, so the IPs of each owner
        // stay in order.
        let mut addresses: Vec<_> = self.all.as_ref()?.iter().map(address).collect();
        addresses.sort_by(|one, other| one.egress.cmp(&other.egress));

        let sessions = sessions.agents.iter().map(session).collect();
        Some(v1::DescribeResponse {
            enabled: true,
            sessions,
            addresses,
            ..Default::default()
        })
    }
}

fn name_gauge(state: &HostingState) -> &'static str {
    match state {
        HostingState::Hosted(_) => "realised",
        HostingState::Unplaced => "unplaced",
        HostingState::Waiting(..) | HostingState::Configuring(_) => "pending",
        HostingState::Blocked(_) | HostingState::Failed(..) | HostingState::Impaired(..) => {
            "blocked"
        }
    }
}

/// The step of a move that a transition ends.
fn name_step(before: &HostingState, now: &HostingState) -> Option<&'static str> {
    match (before, now) {
        (HostingState::Waiting(..), HostingState::Configuring(_)) => Some("release"),
        (HostingState::Configuring(_), HostingState::Hosted(_)) => Some("take"),
        _ => None,
    }
}

/// `after_ms` is the time in the previous state, and `down_ms` the time since the leader last knew
/// a host.
fn log_transition(
    item: &Item,
    before: Option<&AddressStatus>,
    state: &HostingState,
    pod: Option<&TargetPod>,
    now: Instant,
) {
    let kind = if item.is_floating() {
        "floating IP"
    } else {
        "egress IP"
    };
    let egress = item.owner.to_string();
    let address = item.address;
    let from = before
        .and_then(|status| status.last_host.as_ref())
        .map(Name::as_str);
    let after_ms = before.map(|status| to_millis(now - status.instant));
    let down_ms = before
        .and_then(|status| status.down_since)
        .map(|since| to_millis(now - since));

    // Every Pod with a floating IP passes through this, when it starts and when it ends.
    let is_waiting_for_pod = pod.is_some_and(|pod| pod.ip.is_none() || pod.lacks_interface);

    match state {
        HostingState::Unplaced => info!(egress, %address, from, "the {kind} has no Node"),
        HostingState::Waiting(to, cause) => {
            info!(egress, %address, from, %to, why = cause.to_string(), after_ms, "the {kind} waits");
        }
        HostingState::Configuring(to) => {
            info!(egress, %address, from, %to, after_ms, "assigned the {kind}");
        }
        HostingState::Hosted(to) => {
            info!(egress, %address, from, %to, after_ms, down_ms, "the {kind} is hosted");
        }
        HostingState::Blocked(cause) | HostingState::Failed(_, cause) => {
            warn!(egress, %address, from, why = cause.to_string(), "the {kind} cannot be hosted");
        }
        HostingState::Impaired(node, cause) if is_waiting_for_pod => {
            debug!(egress, %address, %node, why = cause.to_string(), "the {kind} waits for its Pod");
        }
        HostingState::Impaired(node, cause) => {
            warn!(egress, %address, %node, why = cause.to_string(), "the {kind} may pass no traffic");
        }
    }
}

fn describe_withdrawals(
    item: &Item,
    placements: &Placements,
    withdrawn: &[(&Name, &Agent)],
) -> Vec<String> {
    let of_pool = withdrawn.iter().filter(|(node, _)| {
        item.pool
            .as_ref()
            .is_some_and(|pool| placements.pool_selects_node(pool, node))
    });
    of_pool
        .take(DETAILS_MAX)
        .map(|(node, agent)| format!("the agent on Node {node} has withdrawn: {}", agent.error))
        .collect()
}
