//! Builds an Egress's `spec` and `status` from ledger rows.

use std::net::IpAddr;

use holdfast_k8s_objects::EgressSpec;
use holdfast_k8s_objects::opaque_fields::OpaqueFields;
use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType};
use holdfast_statemachine::outcome::Ineligible;
use holdfast_statemachine::row::{EgressRow, PlacementRow};
use holdfast_statemachine::scheduler::Explanation;
use holdfast_statemachine::session::Life;
use holdfast_statemachine::{Ledger, Name};

use super::shape::{Condition, EgressAddress, EgressStatus, Holdfast};

/// Builds `spec` in its original form, with the IPs that the ledger allocated. `rest` is the part
/// of the spec that is opaque to the ledger.
pub fn egress_spec(row: &EgressRow, rest: &str) -> EgressSpec {
    let OpaqueFields {
        applied_to,
        bandwidth,
        ..
    } = OpaqueFields::from_text(rest);
    let text = |address: IpAddr| Name::from(address.to_string());
    let addresses = row
        .items
        .iter()
        .map(|item| item.asked.or(item.chosen).map(text));
    let pools = row.items.iter().filter_map(|item| item.pool.clone());
    let mut spec = EgressSpec {
        applied_to,
        egress_ip: None,
        egress_ips: Vec::new(),
        external_ip_pool: None,
        external_ip_pools: Vec::new(),
        bandwidth,
    };
    if row.plural {
        spec.external_ip_pools = pools.collect();
        spec.egress_ips = addresses.map(Option::unwrap_or_default).collect();
        // A list of empty texts would say no more than a missing field.
        if spec.egress_ips.iter().all(Name::is_empty) {
            spec.egress_ips.clear();
        }
    } else {
        spec.egress_ip = addresses.take(1).flatten().next();
        spec.external_ip_pool = pools.take(1).next();
    }
    spec
}

/// Builds `status`. Its singular fields show the first IP that has a Node.
pub fn egress_status(ledger: &Ledger, row: &EgressRow, cluster: &str) -> EgressStatus {
    let placements = ledger.tables().placements();
    let holdfast = Holdfast {
        cluster: cluster.into(),
        index: row.stamp.index,
        term: None,
    };
    if row.items.iter().all(|item| item.pool.is_none()) {
        return EgressStatus {
            holdfast,
            ..EgressStatus::default()
        };
    }

    let granted: Vec<(IpAddr, Option<&PlacementRow>)> = row
        .items
        .iter()
        .filter_map(|item| {
            item.granted()
                .map(|address| (address, placements.get(&address)))
        })
        .collect();
    let first = granted
        .iter()
        .find_map(|(address, placement)| Some((address, (*placement)?)));
    let addresses = granted.iter().map(|(ip, placement)| EgressAddress {
        ip: *ip,
        node: placement.map_or_default(|placement| placement.node.clone()),
    });

    EgressStatus {
        egress_node: first.map_or_default(|(_, placement)| placement.node.clone()),
        egress_ip: first.map_or_default(|(address, _)| address.to_string()),
        egress_ips: addresses.collect(),
        conditions: vec![
            build_allocated_condition(ledger, row),
            build_assigned_condition(ledger, row, &granted),
        ],
        holdfast,
    }
}

pub(super) fn build_allocated_condition(ledger: &Ledger, row: &EgressRow) -> Condition {
    let total = row.items.len();
    let done = row
        .items
        .iter()
        .filter(|item| item.granted().is_some())
        .count();
    if done == total {
        let message = if total == 1 {
            "the address is allocated".to_owned()
        } else {
            format!("{done} of {total}")
        };
        return Condition::new(
            ConditionType::IPAllocated,
            true,
            row.stamp.at,
            ConditionReason::ALLOCATED,
            message,
        );
    }
    let waiting = (0..)
        .zip(&row.items)
        .filter(|(_, item)| item.waiting.is_some());
    let why = waiting.filter_map(|(position, _)| ledger.item_waiting(&row.created.name, position));
    let why = why.map(|waiting| format!("waiting: {waiting}"));
    Condition::new(
        ConditionType::IPAllocated,
        false,
        row.stamp.at,
        ConditionReason::ALLOCATION_ERROR,
        format_progress(done, total, why),
    )
}

fn build_assigned_condition(
    ledger: &Ledger,
    row: &EgressRow,
    granted: &[(IpAddr, Option<&PlacementRow>)],
) -> Condition {
    let total = row.items.len();
    let placed: Vec<&PlacementRow> = granted
        .iter()
        .filter_map(|(_, placement)| *placement)
        .collect();
    let at = placed
        .iter()
        .map(|placement| placement.stamp.at)
        .max()
        .unwrap_or(row.stamp.at);

    if placed.len() == total {
        let nodes: Vec<&str> = placed.iter().map(|placement| &*placement.node).collect();
        let s = if nodes.len() == 1 { "" } else { "s" };
        let stays = granted.iter().filter_map(|(address, placement)| {
            describe_unready_node(ledger, *address, (*placement)?)
        });
        let decided = format!(
            "assigned to Node{s} {}, not confirmed by an agent",
            nodes.join(", ")
        );
        let message = std::iter::once(decided)
            .chain(stays)
            .collect::<Vec<_>>()
            .join("; ");
        return Condition::new(
            ConditionType::IPAssigned,
            true,
            at,
            ConditionReason::ASSIGNED,
            message,
        );
    }

    let homeless = granted.iter().filter(|(_, placement)| placement.is_none());
    let homeless = homeless.map(|(address, _)| describe_unassigned(ledger, *address));
    let staying = granted
        .iter()
        .filter_map(|(address, placement)| describe_unready_node(ledger, *address, (*placement)?));
    Condition::new(
        ConditionType::IPAssigned,
        false,
        row.stamp.at,
        ConditionReason::ASSIGNMENT_ERROR,
        format_progress(
            placed.len(),
            total,
            homeless
                .chain(describe_unallocated(granted.len(), total))
                .chain(staying),
        ),
    )
}

/// The message about unallocated items, if there are any.
pub(super) fn describe_unallocated(granted: usize, total: usize) -> Option<String> {
    match total - granted {
        0 => None,
        _ if total == 1 => Some("no address is allocated".to_owned()),
        without => Some(format!("{without} not allocated")),
    }
}

/// The message for an IP that stays on a Node which is not ready. The ledger leaves it there
/// between two entries only if most Nodes of its pool are not ready.
fn describe_unready_node(
    ledger: &Ledger,
    address: IpAddr,
    placement: &PlacementRow,
) -> Option<String> {
    let is_unready = ledger.tables().life(&placement.node) == Some(Life::NotReady);
    is_unready.then(|| {
        format!("{address} is not moved: its Node is not ready, but neither are most other Nodes")
    })
}

/// The number of Nodes for each reason why an IP can be unassigned, in the order of the tests.
/// The last item counts the Nodes that pass them all.
pub fn count_ineligible_nodes(explanation: &Explanation) -> Vec<(u32, &'static str)> {
    // Without `..`, a new reason does not compile until it has a name.
    let Explanation {
        not_ready,
        no_agent,
        not_linux,
        selector_mismatch,
        drained,
        excluded,
        at_capacity,
        eligible,
        stays: _,
        nodes: _,
    } = *explanation;
    let full = Ineligible::AtCapacity {
        carried: 0,
        capacity: 0,
    };

    vec![
        (not_ready, Ineligible::NotReady.name()),
        (no_agent, Ineligible::NoAgent.name()),
        (not_linux, Ineligible::NotLinux.name()),
        (selector_mismatch, Ineligible::SelectorMismatch.name()),
        (drained, Ineligible::Drained.name()),
        (excluded, Ineligible::Excluded.name()),
        (at_capacity, full.name()),
        (eligible, "NotOnRing"),
    ]
}

/// Explains why no Node hosts an IP: how many of the pool's Nodes fail each test.
pub(super) fn describe_unassigned(ledger: &Ledger, address: IpAddr) -> String {
    // A count of the other Nodes would rewrite every such Egress whenever a Node joins or leaves.
    let why = Explanation {
        selector_mismatch: 0,
        ..ledger.count_nodes_for(address)
    };

    let tests = count_ineligible_nodes(&why);
    let counted = tests
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, test)| format!("{count} {test}"));
    let counted = counted.collect::<Vec<_>>();
    let why = if counted.is_empty() {
        "its pool selects no Node".to_owned()
    } else {
        counted.join(", ")
    };
    format!("no Node can host {address}: {why}")
}

/// `2 of 3; why; why`, without the count where there is only one address.
pub(super) fn format_progress(
    done: usize,
    total: usize,
    why: impl Iterator<Item = String>,
) -> String {
    let count = (total > 1).then(|| format!("{done} of {total}"));
    count.into_iter().chain(why).collect::<Vec<_>>().join("; ")
}
