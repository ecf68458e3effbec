//! The state of each egress IP, for the status of Egresses and the `Describe` response.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::{timestamp, v1};
use holdfast_bridge::gateway::{FloatingReports, ReportedCause};
use holdfast_k8s_status::{Realisation, Realised, TrafficFault};
use holdfast_statemachine::session::SessionState;
use holdfast_statemachine::{Millis, Name};
use tracing::{debug, info, warn};

use super::sessions::{AddressState, Sessions};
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
    all: Option<BTreeMap<(Name, IpAddr), AddressStatus>>,
    /// The IPs that a Node was configuring before the first update, for example after its lease had
    /// lapsed.
    interrupted: BTreeSet<IpAddr>,
    floating_reports: FloatingReports,
    has_new_reports: bool,
}

#[derive(Clone, PartialEq)]
struct AddressStatus {
    state: AddressState,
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
                warn!(egress = %item.egress, address = %item.address, why, "connections of {kind} fail");
                self.faults_since = now;
            }
            (Some(_), None) => {
                info!(egress = %item.egress, address = %item.address, "connections of {kind} no longer fail");
            }
            _ => {}
        }
        self.faults = faults;
    }

    /// A condition takes `since` only when it flips, so each gets the time of its own change.
    fn to_realisation(&self, address: IpAddr) -> Realisation {
        Realisation {
            since: self.time.max(self.faults_since),
            state: self.state.to_realised(address),
            faults: self.faults.clone(),
            withdrawals: self.withdrawals.clone(),
        }
    }
}

impl AddressStates {
    /// Remembers the IPs whose time of transition is later than their placement. Call it until the
    /// first update.
    pub fn record_interruptions(&mut self, placements: &Placements, states: &[AddressState]) {
        let all = placements.addresses.iter().zip(states);
        self.interrupted.extend(
            all.filter(|(_, state)| matches!(state, AddressState::Configuring(_)))
                .map(|(item, _)| item.address),
        );
    }

    /// Call it before each update.
    pub fn set_floating_reports(&mut self, reports: FloatingReports) {
        self.has_new_reports |= reports != self.floating_reports;
        self.floating_reports = reports;
    }

    pub fn floating_reports(&self) -> &FloatingReports {
        &self.floating_reports
    }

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
        let of_sessions: Vec<_> = sessions
            .agents
            .values()
            .filter_map(Agent::state)
            .map(SessionState::name)
            .collect();
        // A tenant can block a floating IP, which must not fire the alerts of egress IPs.
        let gauges: Vec<_> = states.iter().map(name_gauge).collect();
        let (of_egresses, floating) = gauges.split_at(placements.list_egress_ips().count());
        metrics.set_state_gauges(&of_sessions, of_egresses);
        metrics.set_floating_gauges(floating);

        let withdrawn: Vec<_> = sessions
            .agents
            .iter()
            .filter(|(_, agent)| agent.has_stream() && !agent.error.is_empty())
            .collect();
        let mut all = BTreeMap::new();
        for (item, state) in placements.addresses.iter().zip(states) {
            let key = (item.egress.clone(), item.address);
            let mut entry = self.advance_status(
                item,
                self.all.as_ref().and_then(|all| all.get(&key)),
                state,
                metrics,
                turn,
            );

            entry.set_faults(item, traffic, turn.wall_clock);
            let is_unplaced = entry.state == AddressState::Unplaced;
            entry.withdrawals = if is_unplaced {
                describe_withdrawals(item, placements, &withdrawn)
            } else {
                Vec::new()
            };
            all.insert(key, entry);
        }
        if !std::mem::take(&mut self.has_new_reports) && self.all.as_ref() == Some(&all) {
            return None;
        }

        metrics.set_fault_gauges(
            &placements
                .list_egress_ips()
                .filter_map(|item| {
                    Some(all[&(item.egress.clone(), item.address)].faults.first()?.0)
                })
                .collect::<Vec<_>>(),
        );
        let realised = self
            .all
            .insert(all)
            .iter()
            .map(|(key, status)| (key.clone(), status.to_realisation(key.1)));
        Some(Output::Status(realised.collect()))
    }

    /// Gives an IP its new state, and logs and times the transition.
    fn advance_status(
        &self,
        item: &Item,
        before: Option<&AddressStatus>,
        state: AddressState,
        metrics: &Metrics,
        turn: Turn,
    ) -> AddressStatus {
        if let Some(unchanged) = before.filter(|status| status.state == state) {
            return unchanged.clone();
        }

        // A new leader knows only the time of the placement.
        let is_inherited = self.all.is_none() && !self.interrupted.contains(&item.address);
        if !(is_inherited && matches!(state, AddressState::Hosted(_))) {
            log_transition(
                item,
                before,
                &state,
                self.is_waiting_for_pod(item),
                turn.now,
            );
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
        }
    }

    /// Every Pod with a floating IP passes through this, when it starts and when it ends.
    fn is_waiting_for_pod(&self, item: &Item) -> bool {
        let report = self.floating_reports.get(&item.address);
        report.is_some_and(|report| {
            report.pod_ip.is_none() || report.cause == Some(ReportedCause::NoPodInterface)
        })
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

    pub fn realised_state(&self, egress: &Name, address: IpAddr) -> Option<Realised> {
        Some(
            self.all
                .as_ref()?
                .get(&(egress.clone(), address))?
                .state
                .to_realised(address),
        )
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
        let address = |((egress, address), status): (&(Name, IpAddr), &AddressStatus)| {
            let (node, why_not) = match status.state.to_realised(*address) {
                Realised::On(node) => (node.to_string(), String::new()),
                Realised::Impaired(node, why) => (node.to_string(), why),
                Realised::Pending(why) | Realised::Blocked(why) => (String::new(), why),
                Realised::Unplaced => Default::default(),
            };

            let carried = sessions
                .agents
                .get(&*node)
                .and_then(|agent| agent.carried.get(address));
            let (packets, bytes) = carried.map_or_default(|hosted| (hosted.packets, hosted.bytes));

            let is_tied_to_node = tied.contains(&(egress, *address));
            let egress = egress.to_string();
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

        let addresses = self.all.as_ref()?.iter().map(address).collect();
        let sessions = sessions.agents.iter().map(session).collect();
        Some(v1::DescribeResponse {
            enabled: true,
            sessions,
            addresses,
            ..Default::default()
        })
    }
}

fn name_gauge(state: &AddressState) -> &'static str {
    match state {
        AddressState::Hosted(_) => "realised",
        AddressState::Unplaced => "unplaced",
        AddressState::Waiting(..) | AddressState::Configuring(_) => "pending",
        AddressState::Blocked(_) | AddressState::Failed(..) | AddressState::Impaired(..) => {
            "blocked"
        }
    }
}

/// The step of a move that a transition ends.
fn name_step(before: &AddressState, now: &AddressState) -> Option<&'static str> {
    match (before, now) {
        (AddressState::Waiting(..), AddressState::Configuring(_)) => Some("release"),
        (AddressState::Configuring(_), AddressState::Hosted(_)) => Some("take"),
        _ => None,
    }
}

/// `after_ms` is the time in the previous state, and `down_ms` the time since the leader last knew
/// a host.
fn log_transition(
    item: &Item,
    before: Option<&AddressStatus>,
    state: &AddressState,
    is_waiting_for_pod: bool,
    now: Instant,
) {
    let kind = if item.is_floating() {
        "floating IP"
    } else {
        "egress IP"
    };
    let egress = item.egress.as_str();
    let address = item.address;
    let from = before
        .and_then(|status| status.last_host.as_ref())
        .map(Name::as_str);
    let after_ms = before.map(|status| to_millis(now - status.instant));
    let down_ms = before
        .and_then(|status| status.down_since)
        .map(|since| to_millis(now - since));

    match state {
        AddressState::Unplaced => info!(egress, %address, from, "the {kind} has no Node"),
        AddressState::Waiting(to, why) => {
            info!(egress, %address, from, %to, why, after_ms, "the {kind} waits");
        }
        AddressState::Configuring(to) => {
            info!(egress, %address, from, %to, after_ms, "assigned the {kind}");
        }
        AddressState::Hosted(to) => {
            info!(egress, %address, from, %to, after_ms, down_ms, "the {kind} is hosted");
        }
        AddressState::Blocked(why) | AddressState::Failed(_, why) => {
            warn!(egress, %address, from, why, "the {kind} cannot be hosted");
        }
        AddressState::Impaired(node, why) if is_waiting_for_pod => {
            debug!(egress, %address, %node, why, "the {kind} waits for its Pod");
        }
        AddressState::Impaired(node, why) => {
            warn!(egress, %address, %node, why, "the {kind} may pass no traffic");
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
