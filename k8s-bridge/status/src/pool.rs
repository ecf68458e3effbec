//! Builds the `spec` and `status` of IPPools and ExternalIPPools from ledger rows.

use std::net::IpAddr;
use std::ops::Bound;

use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType};
use holdfast_k8s_objects::{
    ExternalIpPoolSpec, IpPoolSpec, IpRange, LabelSelector, LabelSelectorRequirement, SubnetInfo,
};
use holdfast_statemachine::command::{Operator, PutPool, RangeSpec, Selector, Subnet};
use holdfast_statemachine::ledger::Usage;
use holdfast_statemachine::owner_kind::ReservationOwner;
use holdfast_statemachine::row::{GrantRow, Holder, PodRef, PoolRow, Stamp};
use holdfast_statemachine::{Ledger, PoolId, PoolKind, Range, Waiting};

use super::shape::{
    Condition, ExternalIpPoolStatus, Holdfast, IpAddressState, IpPoolStatus, Owner, PodOwner,
    StatefulSetOwner,
};

/// At most `limit` addresses above `after` that are held in the pool's ranges in effect, ascending.
///
/// Addresses that are still held of a deleted pool of the same name lie outside these ranges.
pub fn pool_entries(
    ledger: &Ledger,
    row: &PoolRow,
    after: Option<IpAddr>,
    limit: usize,
) -> Vec<IpAddressState> {
    let mut ranges = row.ranges.clone();
    ranges.sort_unstable_by_key(|range| range.first());
    let grants = ledger.tables().grants();
    let above = |range: &Range| after.is_none_or(|after| range.last() > after);
    let held = ranges.into_iter().filter(above).flat_map(|range| {
        let from = match after.filter(|after| *after >= range.first()) {
            Some(after) => Bound::Excluded(after),
            None => Bound::Included(range.first()),
        };
        grants.range((from, Bound::Included(range.last())))
    });
    held.take(limit)
        .map(|(address, grant)| build_address_state(ledger, address, &grant))
        .collect()
}

fn build_address_state(ledger: &Ledger, address: IpAddr, grant: &GrantRow) -> IpAddressState {
    let (phase, owner) = match &grant.holder {
        Holder::Ordinal { id, ordinal, .. } => match id.owner() {
            ReservationOwner::IpamClaim(_) => (
                "Allocated",
                Owner {
                    name: Some(id.describe_owner().into()),
                    ..Owner::default()
                },
            ),
            ReservationOwner::StatefulSet(_)
            | ReservationOwner::Network { .. }
            | ReservationOwner::FloatingIps(_) => {
                let pod = ledger.pod_using(address).as_ref().map(pod_owner);
                let stateful_set = Some(StatefulSetOwner {
                    name: id.encoded_name().clone(),
                    namespace: id.namespace.clone(),
                    index: *ordinal,
                });
                let phase = if pod.is_some() {
                    "Allocated"
                } else {
                    "Reserved"
                };
                (
                    phase,
                    Owner {
                        pod,
                        stateful_set,
                        name: None,
                    },
                )
            }
        },
        Holder::Pod { pod, .. } => (
            "Allocated",
            Owner {
                pod: Some(pod_owner(pod)),
                ..Owner::default()
            },
        ),
        Holder::Named { name, .. } | Holder::Egress { name } | Holder::Observed { owner: name } => {
            (
                "Allocated",
                Owner {
                    name: Some(name.clone()),
                    ..Owner::default()
                },
            )
        }
    };

    IpAddressState {
        ip_address: address,
        phase,
        owner,
    }
}

fn pod_owner(pod: &PodRef) -> PodOwner {
    PodOwner {
        name: pod.name.clone(),
        namespace: pod.namespace.clone(),
        container_id: pod.container_id.clone(),
        if_name: pod.interface.clone(),
    }
}

/// `spec` of an IPPool, as it was put.
pub fn ip_pool_spec(wanted: &PutPool) -> IpPoolSpec {
    IpPoolSpec {
        ip_ranges: to_ip_ranges(wanted),
        subnet_info: wanted.subnet.as_ref().map(subnet_info),
    }
}

/// `spec` of an ExternalIPPool, as it was put.
pub fn external_ip_pool_spec(wanted: &PutPool) -> ExternalIpPoolSpec {
    ExternalIpPoolSpec {
        ip_ranges: to_ip_ranges(wanted),
        subnet_info: wanted.subnet.as_ref().map(subnet_info),
        node_selector: to_label_selector(&wanted.node_selector),
    }
}

fn to_ip_ranges(wanted: &PutPool) -> Vec<IpRange> {
    let range = |range: &RangeSpec| match range {
        RangeSpec::Cidr(cidr) => IpRange {
            cidr: Some(cidr.clone()),
            ..IpRange::default()
        },
        RangeSpec::StartEnd(start, end) => IpRange {
            cidr: None,
            start: Some(start.clone()),
            end: Some(end.clone()),
        },
    };
    wanted.ranges.iter().map(range).collect()
}

fn subnet_info(subnet: &Subnet) -> SubnetInfo {
    SubnetInfo {
        gateway: subnet.gateway.clone(),
        prefix_length: subnet.prefix_length,
        vlan: subnet.vlan,
    }
}

fn to_label_selector(selector: &Selector) -> LabelSelector {
    let requirement =
        |requirement: &holdfast_statemachine::command::Requirement| LabelSelectorRequirement {
            key: requirement.key.clone(),
            operator: match requirement.operator {
                Operator::In => "In",
                Operator::NotIn => "NotIn",
                Operator::Exists => "Exists",
                Operator::DoesNotExist => "DoesNotExist",
            }
            .into(),
            values: requirement.values.clone(),
        };
    LabelSelector {
        match_labels: selector.match_labels.clone(),
        match_expressions: selector.match_expressions.iter().map(requirement).collect(),
    }
}

/// `status` of an IPPool whose held addresses are these [`pool_entries`].
pub fn ip_pool_status(
    ledger: &Ledger,
    id: &PoolId,
    row: &PoolRow,
    cluster: &str,
    held: Vec<IpAddressState>,
) -> IpPoolStatus {
    let ExternalIpPoolStatus {
        usage,
        conditions,
        holdfast,
    } = external_ip_pool_status(ledger, id, row, cluster);
    IpPoolStatus {
        ip_addresses: held,
        usage,
        conditions,
        holdfast,
    }
}

/// `status` of an ExternalIPPool.
pub fn external_ip_pool_status(
    ledger: &Ledger,
    id: &PoolId,
    row: &PoolRow,
    cluster: &str,
) -> ExternalIpPoolStatus {
    let usage = ledger.usage(id).unwrap_or_default();
    let conditions = build_conditions(ledger, id, row, usage);
    ExternalIpPoolStatus {
        usage: usage.into(),
        conditions,
        holdfast: build_holdfast_status(ledger, id, row, cluster),
    }
}

fn build_holdfast_status(ledger: &Ledger, id: &PoolId, row: &PoolRow, cluster: &str) -> Holdfast {
    Holdfast {
        cluster: cluster.into(),
        index: pool_changed(ledger, id, row).index,
        term: None,
    }
}

/// When the rows that a pool's status shows last changed: its declaration, or the use of its
/// addresses.
pub fn pool_changed(ledger: &Ledger, id: &PoolId, row: &PoolRow) -> Stamp {
    let used = ledger.tables().pool_uses().get(id).map(|used| used.stamp);
    used.filter(|used| used.revision > row.stamp.revision)
        .unwrap_or(row.stamp)
}

fn build_conditions(ledger: &Ledger, id: &PoolId, row: &PoolRow, usage: Usage) -> Vec<Condition> {
    let changed = pool_changed(ledger, id, row).at;
    let kept = match usage.closed {
        0 => String::new(),
        1 => "; 1 is set aside for its previous owner".to_owned(),
        closed => format!("; {closed} are set aside for their previous owners"),
    };
    let exhausted = if usage.free == 0 {
        let message = match usage.total {
            0 => "the pool has no allocatable addresses".to_owned(),
            1 if usage.closed == 0 => "the pool's only address is allocated".to_owned(),
            1 => "the pool's only address is not free".to_owned(),
            total => format!("none of {total} addresses is free"),
        };
        Condition::new(
            ConditionType::Exhausted,
            true,
            changed,
            ConditionReason::NONE_FREE,
            message + &kept,
        )
    } else {
        let message = match (usage.free, usage.total) {
            (_, 1) => "the pool's only address is free".to_owned(),
            (1, total) => format!("1 of {total} addresses is free"),
            (free, total) => format!("{free} of {total} addresses are free"),
        };
        Condition::new(
            ConditionType::Exhausted,
            false,
            changed,
            ConditionReason::FREE,
            message + &kept,
        )
    };

    let ready = match &row.waiting {
        None => Condition::new(
            ConditionType::Ready,
            true,
            row.stamp.at,
            ConditionReason::IN_FORCE,
            "the IP ranges are in effect".to_owned(),
        ),
        Some((_, recorded)) => {
            let kept = if row.ranges.is_empty() {
                ""
            } else {
                "; the last accepted ranges stay in effect"
            };
            // The recorded reason is from the last attempt. The condition gives the current one.
            let waiting = ledger.pool_waiting(id).unwrap_or_else(|| recorded.clone());
            let remedy = suggest_inheritance(ledger, id, &waiting);
            Condition::new(
                ConditionType::Ready,
                false,
                row.stamp.at,
                (&waiting).into(),
                format!("waiting: {waiting}{remedy}{kept}"),
            )
        }
    };

    vec![exhausted, ready]
}

/// The way out for a pool that overlaps with a deleted one, if it could inherit from that: R29.16.
fn suggest_inheritance(ledger: &Ledger, id: &PoolId, waiting: &Waiting) -> &'static str {
    let Waiting::PoolOverlap { with, .. } = waiting else {
        return "";
    };

    let are_external = id.kind == PoolKind::ExternalIpPool && with.kind == id.kind;
    if are_external && !ledger.tables().pools().contains_key(with) {
        "; that pool is deleted, but its IPs are still allocated: a floating pool inherits them \
         if it admits the Namespaces of all their owners"
    } else {
        ""
    }
}
