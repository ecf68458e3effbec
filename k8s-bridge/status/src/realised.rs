//! Builds an Egress's `status` from the agents' reports: the Nodes that actually host its IPs, not
//! the assigned ones.

use std::collections::BTreeSet;

use holdfast_gateway_core::{HostingState, OwnerStatuses};
use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType};
use holdfast_statemachine::row::EgressRow;
use holdfast_statemachine::{Ledger, Millis, Name};

use super::egress::{
    build_allocated_condition, describe_unallocated, describe_unassigned, format_progress,
};
use super::shape::{Condition, EgressAddress, EgressStatus, Holdfast};

/// The most faults that a condition names.
const FAULTS_MAX: usize = 3;

/// Builds `status` as the leader of `term` sees it. Its singular fields show the first IP that is
/// hosted.
pub fn realised_status(
    ledger: &Ledger,
    row: &EgressRow,
    statuses: &OwnerStatuses,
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
        let status = statuses.get(&ip);
        match status.map(|status| &status.state) {
            Some(HostingState::Hosted(host)) => node = host.clone(),
            Some(state @ (HostingState::Waiting(..) | HostingState::Configuring(_))) => {
                why.push(format!("{ip} is not hosted yet: {}", state.explain(ip)));
            }
            Some(HostingState::Blocked(cause) | HostingState::Failed(_, cause)) => {
                why.push(format!("{ip} is not hosted: {cause}"));
            }
            Some(HostingState::Impaired(host, cause)) => {
                node = host.clone();
                impaired += 1;
                why.push(format!(
                    "{ip} is on Node {host}, but traffic is not forwarded: {cause}"
                ));
            }
            // The gateway may be a moment behind the ledger.
            _ if is_static || ledger.tables().placements().contains_key(&ip) => {
                why.push(format!("{ip} is not hosted yet: no agent has confirmed it"));
            }
            _ => {
                let withdrawals = status.map_or(&[][..], |status| &status.withdrawals);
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
    let at = statuses
        .values()
        .map(|status| status.since)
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
            .chain(traffic_condition(statuses, at))
            .collect(),
        holdfast: Holdfast {
            cluster: cluster.into(),
            index: row.stamp.index,
            term: Some(term),
        },
    }
}

fn traffic_condition(statuses: &OwnerStatuses, at: Millis) -> Option<Condition> {
    let faults: BTreeSet<_> = statuses
        .values()
        .flat_map(|status| &status.faults)
        .collect();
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
