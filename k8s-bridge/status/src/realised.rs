//! Builds an Egress's `status` from the agents' reports: the Nodes that actually host its IPs, not
//! the assigned ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType};
use holdfast_statemachine::row::EgressRow;
use holdfast_statemachine::{Ledger, Millis, Name};

use super::egress::{
    build_allocated_condition, describe_unallocated, describe_unassigned, format_progress,
};
use super::shape::{Condition, EgressAddress, EgressStatus, Holdfast};

/// The most faults that a condition names.
const FAULTS_MAX: usize = 3;

/// The state of one egress IP, as the agents report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Realisation {
    /// The time of the last change, in milliseconds since the Unix epoch.
    pub since: Millis,
    /// Whether and where the IP is hosted.
    pub state: Realised,
    /// The faults that the agents have measured, the worst first.
    pub faults: Vec<(TrafficFault, String)>,
    /// For an address without a Node: why the agents of its pool's Nodes have withdrawn.
    pub withdrawals: Vec<String>,
}

/// Why new connections of an Egress fail, the worst first. [`ConditionReason`] describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum TrafficFault {
    NoRules,
    Dropped,
    Misdirected,
    PortsExhausted,
    AwaitingPorts,
    AgentMissing,
    Filtered,
    Unanswered,
}

impl TrafficFault {
    /// Every variant.
    pub const ALL: [TrafficFault; 8] = [
        Self::NoRules,
        Self::Dropped,
        Self::Misdirected,
        Self::PortsExhausted,
        Self::AwaitingPorts,
        Self::AgentMissing,
        Self::Filtered,
        Self::Unanswered,
    ];

    /// Whether the path is certainly broken. The others may be due to one Pod, a network policy or
    /// a server.
    pub fn is_outage(self) -> bool {
        self <= Self::Misdirected
    }

    /// The reason of the condition `TrafficPasses`.
    pub fn reason(self) -> ConditionReason {
        match self {
            Self::NoRules => ConditionReason::NO_RULES,
            Self::Dropped => ConditionReason::DROPPED,
            Self::Misdirected => ConditionReason::MISDIRECTED,
            Self::PortsExhausted => ConditionReason::PORTS_EXHAUSTED,
            Self::AwaitingPorts => ConditionReason::AWAITING_PORTS,
            Self::AgentMissing => ConditionReason::AGENT_MISSING,
            Self::Filtered => ConditionReason::FILTERED,
            Self::Unanswered => ConditionReason::UNANSWERED,
        }
    }
}

/// The Node that hosts an IP, or why none does. The texts are whole clauses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Realised {
    /// The agent of this Node hosts it.
    On(Name),
    /// The ledger has no Node for it, and explains why.
    Unplaced,
    /// It will be hosted without intervention.
    Pending(String),
    /// An operator must act.
    Blocked(String),
    /// This Node hosts it, but traffic does not pass, for this reason.
    Impaired(Name, String),
}

/// The reported state of each IP of one Egress.
pub type Realisations = BTreeMap<IpAddr, Realisation>;

/// Builds `status` as the leader of `term` sees it. Its singular fields show the first IP that is
/// hosted.
pub fn realised_status(
    ledger: &Ledger,
    row: &EgressRow,
    realised: &Realisations,
    cluster: &str,
    term: u64,
) -> EgressStatus {
    let is_static = row.items.iter().all(|item| item.pool.is_none());
    let mut shown = Vec::new();
    let mut why = Vec::new();
    let mut impaired = 0;
    for ip in row.items.iter().filter_map(|item| {
        if is_static {
            item.asked
        } else {
            item.granted()
        }
    }) {
        let mut node = Name::default();
        match realised.get(&ip).map(|it| &it.state) {
            Some(Realised::On(carrier)) => node = Name::clone(carrier),
            Some(Realised::Pending(text)) => why.push(format!("{ip} is not hosted yet: {text}")),
            Some(Realised::Blocked(text)) => why.push(format!("{ip} is not hosted: {text}")),
            Some(Realised::Impaired(host, text)) => {
                node = Name::clone(host);
                impaired += 1;
                why.push(format!(
                    "{ip} is on Node {host}, but traffic is not forwarded: {text}"
                ));
            }
            // The gateway may be a moment behind the ledger.
            _ if is_static || ledger.tables().placements().contains_key(&ip) => {
                why.push(format!("{ip} is not hosted yet: no agent has confirmed it"));
            }
            _ => {
                let withdrawals = realised.get(&ip).map_or(&[][..], |it| &it.withdrawals);
                why.push(
                    [&[describe_unassigned(ledger, ip)], withdrawals]
                        .concat()
                        .join("; "),
                );
            }
        }
        shown.push(EgressAddress { ip, node });
    }
    let total = row.items.len();
    why.extend(describe_unallocated(shown.len(), total));

    let carried: Vec<&EgressAddress> = shown.iter().filter(|it| !it.node.is_empty()).collect();
    let at = realised
        .values()
        .map(|it| it.since)
        .max()
        .unwrap_or(row.stamp.at);
    let assigned = if why.is_empty() {
        let nodes: Vec<&str> = carried.iter().map(|it| &*it.node).collect();
        let message = format!(
            "hosted on Node{} {}",
            if total == 1 { "" } else { "s" },
            nodes.join(", ")
        );
        Condition::new(
            ConditionType::IPAssigned,
            true,
            at,
            ConditionReason::ASSIGNED,
            message,
        )
    } else {
        let message = format_progress(carried.len() - impaired, total, why.into_iter());
        Condition::new(
            ConditionType::IPAssigned,
            false,
            at,
            ConditionReason::ASSIGNMENT_ERROR,
            message,
        )
    };

    let (egress_node, egress_ip) = carried
        .first()
        .map_or_default(|it| (it.node.clone(), it.ip.to_string()));
    let allocated = (!is_static).then(|| build_allocated_condition(ledger, row));
    EgressStatus {
        egress_node,
        egress_ip,
        egress_ips: shown,
        conditions: allocated
            .into_iter()
            .chain([assigned])
            .chain(traffic_condition(realised, at))
            .collect(),
        holdfast: Holdfast {
            cluster: cluster.into(),
            index: row.stamp.index,
            term: Some(term),
        },
    }
}

fn traffic_condition(realised: &Realisations, at: Millis) -> Option<Condition> {
    let faults: BTreeSet<_> = realised.values().flat_map(|it| &it.faults).collect();
    let messages: Vec<&str> = faults
        .iter()
        .take(FAULTS_MAX)
        .map(|(_, message)| message.as_str())
        .collect();
    Some(Condition::new(
        ConditionType::TrafficPasses,
        false,
        at,
        faults.first()?.0.reason(),
        messages.join("; "),
    ))
}
