//! Pool invariants: every status entry is a grant, and the usage counts match the entries and kept
//! addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::PoolKind;
use holdfast_statemachine::row::OrdinalRow;
use serde_json::Value;

use super::{Findings, World, condition, usable};
use crate::harness::ledger::{GrantRow, Held};

pub(super) fn check(world: &World, findings: &mut Findings) {
    for (name, pool) in &world.pools {
        entries(world, name, pool, findings);
    }
    let all = world
        .pools
        .iter()
        .map(|it| (false, it))
        .chain(world.externals.iter().map(|it| (true, it)));
    for (external, (name, pool)) in all {
        numbers(world, (external, name), pool, findings);
    }
    allocated_once(world, findings);
    for (external, name) in world.rows.pools.keys() {
        let there = if *external {
            world.externals.contains_key(name)
        } else {
            world.pools.contains_key(name)
        };
        findings.must(there, || {
            format!("the ledger has a pool {name} that is gone")
        });
    }
}

/// The entries of `status.ipAddresses`.
pub(super) fn entries_of(pool: &Value) -> impl Iterator<Item = (IpAddr, &Value)> {
    let entries = pool["status"]["ipAddresses"]
        .as_array()
        .into_iter()
        .flatten();
    entries.map(|entry| {
        (
            entry["ipAddress"]
                .as_str()
                .and_then(|it| it.parse().ok())
                .expect("an address"),
            entry,
        )
    })
}

fn entries(world: &World, name: &str, pool: &Value, findings: &mut Findings) {
    let order: Vec<_> = entries_of(pool).map(|(address, _)| address).collect();
    findings.must(order.is_sorted_by(|a, b| a < b), || {
        format!("{name}: entries out of order: {order:?}")
    });
    let written: BTreeMap<_, _> = entries_of(pool).collect();
    let mut granted = world.rows.grants_of(PoolKind::IpPool, name);
    // Addresses that a deleted pool of the same name left behind are not shown.
    let in_force: BTreeSet<_> = world.in_force(false, name).into_iter().collect();
    granted.retain(|address, _| in_force.contains(address));
    let is = keys_of(&written);
    let must = keys_of(&granted);
    findings.must(is == must, || {
        let extra: Vec<_> = is.difference(&must).collect();
        let missing: Vec<_> = must.difference(&is).collect();
        format!("{name}: entries that nobody holds: {extra:?}; held, and not written: {missing:?}")
    });
    for (address, entry) in &written {
        let Some(held) = granted.get(address) else {
            continue;
        };
        let set = &entry["owner"]["statefulSet"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let is = if set.is_null() {
            None
        } else {
            Some((
                text(&set["namespace"]),
                text(&set["name"]),
                set["index"].as_u64(),
            ))
        };
        let must = match held {
            Held::Ordinal {
                namespace,
                name,
                ordinal,
                ..
            } => Some((namespace.clone(), name.clone(), Some(u64::from(*ordinal)))),
            _ => None,
        };
        findings.same(is, must, || format!("{name} {address}: owner"));
    }
}

fn keys_of<T>(map: &BTreeMap<IpAddr, T>) -> BTreeSet<IpAddr> {
    map.keys().copied().collect()
}

fn numbers(world: &World, (external, name): (bool, &str), pool: &Value, findings: &mut Findings) {
    let about = format!(
        "{} {name}",
        if external { "ExternalIPPool" } else { "IPPool" }
    );
    let status = &pool["status"];
    findings.same(
        status["holdfast"]["cluster"].as_str(),
        Some(world.rows.cluster.as_str()),
        || format!("{about}: cluster"),
    );
    let generation = &pool["metadata"]["generation"];
    for condition in status["conditions"].as_array().into_iter().flatten() {
        findings.same(&condition["observedGeneration"], generation, || {
            format!("{about}: observedGeneration")
        });
    }
    let (ready, _, why) = condition(pool, "Ready");
    let usable: BTreeSet<_> = usable(pool, external).into_iter().collect();
    let kind = if external {
        PoolKind::ExternalIpPool
    } else {
        PoolKind::IpPool
    };
    let granted = world.rows.grants_of(kind, name);
    let fits = fits(
        world,
        (external, name),
        &usable,
        &granted.keys().copied().collect(),
    );
    if fits {
        findings.same(ready, "True", || format!("{about}: Ready ({why})"));
    } else {
        // The present spec is not in effect, so the numbers are those of an older one.
        findings.same(ready, "False", || format!("{about}: Ready"));
        return;
    }
    let used = granted
        .keys()
        .chain(&world.rows.kept)
        .filter(|address| usable.contains(address))
        .count() as u64;
    let total = usable.len() as u64;
    findings.same(status["usage"]["total"].as_u64(), Some(total), || {
        format!("{about}: total")
    });
    findings.same(status["usage"]["used"].as_u64(), Some(used), || {
        format!("{about}: used")
    });
    findings.same(status["usage"]["free"].as_u64(), Some(total - used), || {
        format!("{about}: free")
    });
    let exhausted = if used == total { "True" } else { "False" };
    findings.same(condition(pool, "Exhausted").0, exhausted, || {
        format!("{about}: Exhausted")
    });
}

/// Whether a pool's spec can be in effect: no other pool has one of its addresses, and it has all
/// addresses that are held. (Pools overlap in tests only if one of them was changed later.)
fn fits(
    world: &World,
    (external, name): (bool, &str),
    own: &BTreeSet<IpAddr>,
    granted: &BTreeSet<IpAddr>,
) -> bool {
    let all = world
        .pools
        .iter()
        .map(|it| (false, it))
        .chain(world.externals.iter().map(|it| (true, it)));
    let mut others = all.filter(|(kind, (other, _))| (*kind, other.as_str()) != (external, name));
    let overlaps = others.any(|(kind, (_, other))| {
        let other_is_first = condition(other, "Ready").0 == "True";
        other_is_first
            && usable(other, kind)
                .iter()
                .any(|address| own.contains(address))
    });
    let retired = world.rows.retired.contains(&(external, name.to_owned()));
    // A chosen address can be replaced, and one that was asked for cannot.
    let asked = |address: &IpAddr| {
        let items = world.rows.egresses.values().flat_map(|row| &row.items);
        !external || items.into_iter().any(|item| item.asked == Some(*address))
    };
    // Addresses outside of the ranges in effect belong to a deleted pool of the same name, and do
    // not count.
    let in_force = world.rows.in_force(external, name);
    let own_still = |address: &IpAddr| !retired || in_force.contains(address);
    let left_out = granted
        .iter()
        .any(|address| !own.contains(address) && own_still(address) && asked(address));
    !overlaps && !left_out
}

/// An ordinal: the namespace and the name of its StatefulSet, and its number.
type Ordinal = (String, String, u32);

/// Checks that Pods are bound while they live, and that each uses one address of each family, of
/// those that its ordinal holds. No status shows that address if its pool is deleted, or has other
/// ranges now.
fn allocated_once(world: &World, findings: &mut Findings) {
    let mut of_ordinals = BTreeMap::<(Ordinal, bool), Vec<(IpAddr, &Value)>>::new();
    for (address, entry) in world.pools.values().flat_map(entries_of) {
        let set = &entry["owner"]["statefulSet"];
        if let (Some(namespace), Some(name), Some(index)) = (
            set["namespace"].as_str(),
            set["name"].as_str(),
            set["index"].as_u64(),
        ) {
            let ordinal = (
                namespace.to_owned(),
                name.to_owned(),
                u32::try_from(index).expect("an ordinal"),
            );
            of_ordinals
                .entry((ordinal, address.is_ipv4()))
                .or_default()
                .push((address, entry));
        }
    }
    for ((ordinal, v4), entries) in of_ordinals {
        let namespace = &ordinal.0;
        let pod = format!("{}-{}", ordinal.1, ordinal.2);
        let is_shown = |address: IpAddr| entries.iter().any(|(shown, _)| *shown == address);
        let bound = world
            .rows
            .ordinals
            .get(&ordinal)
            .filter(|row| row.pod.is_some());
        if world.lives(namespace, &pod) {
            let object = &world.pods[&(namespace.clone(), pod.clone())];
            let needs_one =
                !world.drawn_from(object, object).is_empty() || addresses_of(object).any(is_shown);
            findings.must(bound.is_some() || !needs_one, || {
                format!("{namespace}/{pod}: lives, and is not bound")
            });
        } else {
            findings.must(bound.is_none(), || {
                format!("{namespace}/{pod}: has ended, and is still bound")
            });
        }
        let allocated = entries
            .iter()
            .filter(|(_, entry)| entry["phase"] == "Allocated");
        let allocated: Vec<IpAddr> = allocated.map(|(address, _)| *address).collect();
        let used = bound
            .and_then(|row| used_by_pod(world, &ordinal, row, v4))
            .filter(|address| is_shown(*address));
        findings.same(allocated.as_slice(), used.as_slice(), || {
            format!("{namespace}/{pod}: allocated")
        });
        for (address, entry) in entries {
            let is = &entry["owner"]["pod"];
            let named = (is["namespace"].as_str(), is["name"].as_str());
            let must = if entry["phase"] == "Allocated" {
                (Some(namespace.as_str()), Some(pod.as_str()))
            } else {
                (None, None)
            };
            findings.same(named, must, || format!("{address}: Pod"));
        }
    }
}

/// The address of a family that a bound Pod uses: the one that it reports (R25.9), or else that of
/// R7.8, which depends on whether the Pod was bound before or after an address was replaced.
fn used_by_pod(world: &World, of: &Ordinal, row: &OrdinalRow, v4: bool) -> Option<IpAddr> {
    let pools = &row.pod.as_ref()?.pools;
    let is_named = |grant: &GrantRow| pools.iter().any(|pool| **pool == *grant.pool);
    let held = |former: bool| {
        let holder = Held::Ordinal {
            namespace: of.0.clone(),
            name: of.1.clone(),
            ordinal: of.2,
            former,
        };
        world
            .rows
            .grants
            .iter()
            .filter(move |(address, grant)| address.is_ipv4() == v4 && grant.held == holder)
    };

    let pod = world
        .pods
        .get(&(of.0.clone(), format!("{}-{}", of.1, of.2)));
    let mut reported = pod.into_iter().flat_map(addresses_of);
    let is_held = |address: &IpAddr| {
        held(false)
            .chain(held(true))
            .any(|(held, _)| held == address)
    };
    if let Some(address) = reported.find(is_held) {
        return Some(address);
    }

    held(true)
        .filter(|(_, grant)| is_named(grant) && grant.revision > row.stamp.revision)
        .min_by_key(|(_, grant)| grant.revision)
        .or_else(|| {
            held(false)
                .chain(held(true))
                .find(|(_, grant)| is_named(grant))
        })
        .or_else(|| held(false).next())
        .map(|(address, _)| *address)
}

fn addresses_of(pod: &Value) -> impl Iterator<Item = IpAddr> + '_ {
    let has = pod["status"]["podIPs"].as_array().into_iter().flatten();
    has.filter_map(|it| it["ip"].as_str()?.parse::<IpAddr>().ok())
}
