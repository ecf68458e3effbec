//! Computes the pools from which each Node is excluded: those that it cannot serve, or all while it
//! is cordoned. A Node on which one of a pool's IPs has failed counts as cordoned for that pool.
//!
//! An exclusion never leaves a pool without Nodes. An egress IP is no worse off on a faulty Node
//! than on none, and its status reports the fault.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;
use std::time::Instant;

use holdfast_statemachine::Name;
use holdfast_statemachine::session::PutExclusions;
use tracing::debug;

use crate::failed_ips::FailedIps;
use crate::health::Health;
use crate::lease::Agent;
use crate::placements::{Place, Placements, Pool};

/// The exclusion rows that differ from the ledger's.
pub fn compute_changes(
    placements: &Placements,
    agents: &BTreeMap<Name, Agent>,
    health: &Health,
    unready_networks: &BTreeSet<Name>,
    failed_ips: &FailedIps,
    now: Instant,
) -> Vec<(Name, BTreeSet<Name>)> {
    // A row that no pool needs stays empty, which deletes it.
    let mut wanted: BTreeMap<_, _> = placements
        .exclusions
        .keys()
        .map(|node| (node.clone(), BTreeSet::new()))
        .collect();

    let mut loads = BTreeMap::<&Name, usize>::new();
    for item in placements.list_egress_ips() {
        if let Place::On(node) = &item.place {
            *loads.entry(node).or_default() += 1;
        }
    }

    let unwanted = Unwanted {
        unready_networks,
        failed_ips,
    };
    for pool in &placements.pools {
        for node in
            select_excluded_nodes(pool, placements, agents, health, &unwanted, &mut loads, now)
        {
            let pools = wanted.entry(node.clone()).or_default();

            // The ledger would reject a longer row, and the other Nodes' rows with it.
            if pools.len() >= PutExclusions::POOLS_MAX {
                debug!(%node, pool = %pool.name, "too many exclusions; the Node stays eligible");
                continue;
            }
            pools.insert(pool.name.clone());
        }
    }

    wanted.retain(|node, pools| placements.exclusions.get(node) != Some(pools));
    wanted.into_iter().take(PutExclusions::MAX).collect()
}

/// The Nodes that should get no IP of a pool, for reasons that their agents do not report as
/// faults.
struct Unwanted<'a> {
    unready_networks: &'a BTreeSet<Name>,
    failed_ips: &'a FailedIps,
}

fn select_excluded_nodes<'a>(
    pool: &Pool,
    placements: &'a Placements,
    agents: &BTreeMap<Name, Agent>,
    health: &Health,
    unwanted: &Unwanted,
    loads: &mut BTreeMap<&'a Name, usize>,
    now: Instant,
) -> Vec<&'a Name> {
    let mut faulty = Vec::new();
    let mut cordoned = Vec::new();
    let mut others = Vec::new();
    for (node, host) in placements
        .nodes
        .iter()
        .filter(|(_, host)| !host.is_drained && pool.selector.matches(&host.labels))
    {
        let Some(agent) = agents.get(node).filter(|agent| agent.may_host_ips()) else {
            continue;
        };

        let was_excluded = || {
            placements
                .exclusions
                .get(node)
                .is_some_and(|pools| pools.contains(&pool.name))
        };
        let is_gateway_unreachable = health.is_gateway_unreachable(node, &pool.name);
        let is_faulty = match health.latest_report(node) {
            // The fault would follow the IP, so it waits for the backoff.
            Some(_) if unwanted.failed_ips.is_failing(&pool.name, node) => false,
            // A new leader has not seen a lost gateway for long enough.
            Some(_) if is_gateway_unreachable && was_excluded() => true,
            Some(_) => health.should_exclude(node, &pool.name, now),
            // An agent that restarts has not checked its Node yet.
            None => !host.is_cordoned && was_excluded(),
        };

        // A CNI's agent restarts without disturbing traffic, so the Node's present IPs stay.
        let hosts_pool = || {
            placements.list_placed().any(|(item, host)| {
                host == node && !item.is_floating() && item.pool.as_ref() == Some(&pool.name)
            })
        };
        let is_avoided = unwanted
            .failed_ips
            .find_reason_to_avoid(&pool.name, node)
            .is_some();
        let takes_no_ips = host.is_cordoned
            || is_avoided
            || (unwanted.unready_networks.contains(node) && !hosts_pool());

        if is_faulty {
            faulty.push(node);
        } else if takes_no_ips {
            cordoned.push(node);
        } else if agent.accepts_new_ips() && !is_gateway_unreachable {
            others.push((node, host.capacity));
        }
    }

    // An IP is no worse off on a faulty Node than on none.
    if others.is_empty() && cordoned.is_empty() {
        return Vec::new();
    }
    // A cordoned Node still passes traffic, so the IPs go there.
    if others.is_empty() {
        return faulty;
    }

    let needs_room = |place: &Place| match place {
        Place::On(node) => cordoned.contains(&node) || faulty.contains(&node),
        place => matches!(place, Place::Nowhere),
    };
    let needed = placements
        .list_egress_ips()
        .filter(|item| item.pool.as_ref() == Some(&pool.name) && needs_room(&item.place))
        .count();
    let room = |(node, capacity): &(&'a Name, usize)| {
        repeat_n(
            *node,
            capacity.saturating_sub(loads.get(node).copied().unwrap_or(0)),
        )
    };
    let slots: Vec<_> = others.iter().flat_map(room).take(needed).collect();

    // Without the cordoned Nodes, some IPs would have no Node.
    if slots.len() < needed {
        return faulty;
    }

    // The next pool must not count the same capacity.
    for node in slots {
        *loads.entry(node).or_default() += 1;
    }
    faulty.append(&mut cordoned);
    faulty
}
