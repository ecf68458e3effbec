//! The invariants of the ledger, checked on the rows alone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{Kubelet, ReservationId, Reserve, ReserveSpec, Retention};
use holdfast_statemachine::row::{
    EgressItemRow, Holder, OrdinalRow, Policy, ReservationRow, SetAsideReason, Settings,
};
use holdfast_statemachine::{
    Action, Change, Command, Entry, Event, Family, Key, Name, PoolId, Range, Row,
};
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use crate::model::Model;

type Rows = BTreeMap<Key, Row>;
type Held = Result<(), TestCaseError>;

/// Checks all invariants after an entry. `spent` is whether the entry spent its budget, and so may
/// have left work.
pub fn hold(before: &Rows, after: &Rows, entry: &Entry, changes: &[Change], spent: bool) -> Held {
    rows_go_together(after)?;
    one_holder(after)?;
    one_current_address(after)?;
    ordinals_keep_their_addresses(after, changes)?;
    what_is_left_comes_to_an_end(after)?;
    a_successor_keeps_nothing_it_does_not_want(before, after, entry)?;
    placements_are_of_granted_addresses(after)?;
    held_addresses_lie_in_their_pools(after)?;
    closed_addresses_go_to_their_former_holders(before, entry, changes)?;
    attached_addresses_are_exclusive(after)?;
    pools_do_not_overlap(after)?;
    nothing_waits_in_vain(after, spent)?;
    if !may_be_behind(before, after, changes) {
        capacity(after)?;
        everything_is_where_it_is_to_be(after)?;
    }
    only_what_must_moves(before, entry, changes)?;
    time_moves_by_an_hour_at_most(before, after, entry)?;
    revisions_have_no_gaps(before, after, changes)
}

fn ranges_of<'a>(rows: &'a Rows, pool: &PoolId) -> Vec<&'a Range> {
    let mut ranges = Vec::new();
    if let Some(Row::Pool(row)) = rows.get(&Key::Pool(pool.clone())) {
        ranges.extend(&row.ranges);
    }
    if let Some(Row::Retired(row)) = rows.get(&Key::Retired(pool.clone())) {
        ranges.extend(&row.ranges);
    }
    ranges
}

fn grants(rows: &Rows) -> impl Iterator<Item = (IpAddr, &PoolId, &Holder)> {
    rows.iter().filter_map(|(key, row)| match (key, row) {
        (Key::Grant(address), Row::Grant(row)) => Some((*address, &row.pool, &row.holder)),
        _ => None,
    })
}

fn settings(rows: &Rows) -> Settings {
    match rows.get(&Key::Settings(())) {
        Some(Row::Settings(settings)) => settings.clone(),
        _ => Settings::DEFAULT,
    }
}

fn reservation<'a>(rows: &'a Rows, id: &ReservationId) -> Option<&'a ReservationRow> {
    match rows.get(&Key::Reservation(id.clone())) {
        Some(Row::Reservation(row)) => Some(row),
        _ => None,
    }
}

/// Whether a reservation has work left. Until that is done, it may still hold what it does not
/// want.
fn is_pending(rows: &Rows, id: &ReservationId) -> bool {
    reservation(rows, id).is_some_and(|row| row.pending.is_some())
}

/// Rows that are only there together with another.
fn rows_go_together(rows: &Rows) -> Held {
    for (key, row) in rows {
        match (key, row) {
            (Key::Pool(id), _) => prop_assert!(
                rows.contains_key(&Key::PoolUse(id.clone())),
                "{id} has no use"
            ),
            (Key::PoolUse(id), _) => prop_assert!(
                rows.contains_key(&Key::Pool(id.clone())),
                "{id} is used, not there"
            ),
            (Key::EgressRest(name), Row::EgressRest(rest)) => {
                prop_assert!(
                    rows.contains_key(&Key::Egress(name.clone())),
                    "Egress {name} is not there"
                );
                prop_assert!(!rest.text.is_empty(), "Egress {name} has an empty rest");
            }
            (Key::PoolExclusions(id), _) => {
                prop_assert!(rows.contains_key(&Key::Pool(id.clone())), "{id} is gone");
            }
            (Key::EgressSpread(name), _) => {
                prop_assert!(
                    rows.contains_key(&Key::Egress(name.clone())),
                    "Egress {name} is gone"
                );
            }
            (Key::NodeAddresses(node), _) => {
                prop_assert!(
                    rows.contains_key(&Key::Node(node.clone())),
                    "{node} is gone"
                );
            }
            (Key::Identity(address), _) => {
                let grant = rows.get(&Key::Grant(*address));
                prop_assert!(
                    matches!(grant, Some(Row::Grant(row)) if matches!(row.holder, Holder::Pod { .. })),
                    "no Pod holds {}",
                    address
                );
            }
            (Key::Running(at), Row::Running(running)) => {
                let Some(Row::Ordinal(OrdinalRow {
                    pod: Some(bound), ..
                })) = rows.get(&Key::Ordinal(at.clone()))
                else {
                    return Err(TestCaseError::fail(format!(
                        "{at:?} has no Pod that could run"
                    )));
                };
                prop_assert_eq!(&bound.pod.uid, &running.uid);
            }
            (Key::Agent(node), _) => {
                let declared = rows.get(&Key::Node(node.clone()));
                let in_service = matches!(declared, Some(Row::Node(row)) if row.kubelet != Kubelet::OutOfService);
                let may_outlast = matches!(rows.get(&Key::Clock(())), Some(Row::Clock(clock)) if clock.rules >= 3);
                let in_service = in_service || (declared.is_none() && may_outlast);
                prop_assert!(in_service, "Node {node} has an agent, and is {declared:?}");
            }
            (Key::Attachment(id), Row::Attachment(row)) => {
                let families: Vec<Family> = row
                    .addresses
                    .iter()
                    .map(|one| Family::of(one.address))
                    .collect();
                prop_assert!(
                    matches!(families[..], [_] | [Family::V4, Family::V6]),
                    "{id} has {families:?}"
                );
            }
            (Key::Ordinal((id, ordinal)), _) => {
                prop_assert!(
                    reservation(rows, id).is_some(),
                    "ordinal {ordinal} of {id}, which is not there"
                );
            }
            _ => {}
        }
    }
    Ok(())
}

/// 1. An address has at most one holder. So each address in the row of an Egress is held by that
///    Egress.
fn one_holder(rows: &Rows) -> Held {
    let mut said = BTreeSet::new();
    for (key, row) in rows {
        let (Key::Egress(name), Row::Egress(row)) = (key, row) else {
            continue;
        };
        for address in row.items.iter().filter_map(EgressItemRow::granted) {
            prop_assert!(said.insert(address), "{address} is said to be held twice");
            let held = grants(rows).any(|(held, _, holder)| {
                held == address && *holder == Holder::Egress { name: name.clone() }
            });
            prop_assert!(held, "Egress {name} says that it holds {address}");
        }
    }
    let of_egresses = grants(rows)
        .filter(|(_, _, holder)| matches!(holder, Holder::Egress { .. }))
        .count();
    prop_assert_eq!(
        of_egresses,
        said.len(),
        "an Egress holds what no item of it says"
    );
    Ok(())
}

/// 1. An ordinal has at most one current address of a family, and a cooling address is not held.
fn one_current_address(rows: &Rows) -> Held {
    let mut current = BTreeSet::new();
    for (address, _, holder) in grants(rows) {
        if let Holder::Ordinal {
            id,
            ordinal,
            former: false,
        } = holder
        {
            let first = current.insert((id.clone(), *ordinal, Family::of(address)));
            prop_assert!(first, "ordinal {ordinal} of {id} has two current addresses");
        }
        prop_assert!(
            !rows.contains_key(&Key::Cooling(address)),
            "{address} is held and cools"
        );
    }
    Ok(())
}

/// 2. An ordinal keeps its current address while it is wanted, bound or retained, and its pool is
///    named.
fn ordinals_keep_their_addresses(after: &Rows, changes: &[Change]) -> Held {
    for change in changes {
        let Event::Released {
            address,
            pool,
            holder:
                Holder::Ordinal {
                    id,
                    ordinal,
                    former: false,
                },
            ..
        } = &change.event
        else {
            continue;
        };
        let later = changes
            .iter()
            .any(|other| other.revision > change.revision && touches(&other.event, id));
        let is_declined = |other: &Change| matches!(other.event, Event::Declined { address: of, .. } if of == *address);
        let is_set_aside = |other: &Change| matches!(other.event, Event::SetAside { address: of, .. } if of == *address);
        let later = later || changes.iter().any(is_set_aside);
        let later = later
            || changes
                .iter()
                .any(|other| other.revision == change.revision + 1 && is_declined(other));
        let Some(row) = reservation(after, id) else {
            continue;
        };
        let Some(spec) = row.spec.as_ref().filter(|_| !later) else {
            continue;
        };
        let wanted = *ordinal >= spec.start
            && ordinal - spec.start < spec.replicas
            && spec.pools.contains(&pool.name);
        prop_assert!(
            !wanted,
            "{address} was taken from ordinal {ordinal} of {id}, which is wanted"
        );
        let bound = match after.get(&Key::Ordinal((id.clone(), *ordinal))) {
            Some(Row::Ordinal(row)) => row.pod.is_some() || row.retained.is_some(),
            _ => false,
        };
        prop_assert!(
            !bound,
            "{address} was taken from ordinal {ordinal} of {id}, which is bound or retained"
        );
    }
    Ok(())
}

fn ordinals(rows: &Rows) -> impl Iterator<Item = (&ReservationId, u32, &OrdinalRow)> {
    rows.iter().filter_map(|(key, row)| match (key, row) {
        (Key::Ordinal((id, ordinal)), Row::Ordinal(row)) => Some((id, *ordinal, row)),
        _ => None,
    })
}

fn wants(spec: &ReserveSpec, ordinal: u32) -> bool {
    !spec.pools.is_empty() && ordinal >= spec.start && ordinal - spec.start < spec.replicas
}

/// An ordinal that is left is not wanted, and if it has no Pod, its retention ends.
fn what_is_left_comes_to_an_end(rows: &Rows) -> Held {
    let left = ordinals(rows).filter(|(id, _, row)| row.left.is_some() && !is_pending(rows, id));
    for (id, ordinal, row) in left {
        let wanted = reservation(rows, id)
            .and_then(|row| row.spec.as_ref())
            .is_some_and(|spec| wants(spec, ordinal));
        prop_assert!(!wanted, "ordinal {ordinal} of {id} is left and wanted");
        let ends = row.pod.is_some() || row.retained.is_some();
        prop_assert!(
            ends && row.left != Some(Retention::Retain),
            "ordinal {ordinal} of {id} is left for ever: {row:?}"
        );
    }
    Ok(())
}

/// After a Reserve with another UID, alone in its entry, the ordinals that it does not want are
/// left if they have a Pod. Those without one are gone, or kept for a time.
fn a_successor_keeps_nothing_it_does_not_want(before: &Rows, after: &Rows, entry: &Entry) -> Held {
    let [
        Command {
            action: Action::Reserve(Reserve { id, uid, spec }),
            ..
        },
    ] = &entry.commands[..]
    else {
        return Ok(());
    };
    let (Some(former), Some(now)) = (reservation(before, id), reservation(after, id)) else {
        return Ok(());
    };
    // If an earlier takeover left work, its rule is the one that counts.
    if former.pending.is_some() || now.pending.is_some() {
        return Ok(());
    }
    let taken_over = now.uid == *uid && now.spec.as_ref() == Some(spec) && former.uid != *uid;
    if !taken_over || former.uid.is_empty() {
        return Ok(());
    }
    let unwanted = ordinals(after).filter(|(of, ordinal, _)| *of == id && !wants(spec, *ordinal));
    for (_, ordinal, row) in unwanted {
        prop_assert!(
            row.left.is_some(),
            "ordinal {ordinal} of {id} is kept by one that does not want it: {row:?}"
        );
    }
    for (of, ordinal, row) in ordinals(before).filter(|(of, ..)| *of == id) {
        let gone = !after.contains_key(&Key::Ordinal((of.clone(), ordinal)));
        prop_assert!(
            !(gone && row.pod.is_some()),
            "ordinal {ordinal} of {id} is gone, and its Pod is not"
        );
    }
    Ok(())
}

fn touches(event: &Event, id: &ReservationId) -> bool {
    match event {
        Event::Bound { id: of, .. }
        | Event::Unbound { id: of, .. }
        | Event::Retained { id: of, .. } => of == id,
        Event::Put(object) | Event::Deleted(object) => {
            *object == holdfast_statemachine::command::ObjectId::Reservation(id.clone())
        }
        _ => false,
    }
}

/// 3. A Node never hosts more than its capacity.
fn capacity(rows: &Rows) -> Held {
    let settings = settings(rows);
    let mut loads: BTreeMap<&Name, u32> = BTreeMap::new();
    for row in rows.values() {
        if let Row::Placement(row) = row {
            *loads.entry(&row.node).or_default() += 1;
        }
    }
    for (node, load) in loads {
        let Some(Row::Node(row)) = rows.get(&Key::Node(node.clone())) else {
            return Err(TestCaseError::fail(format!(
                "Node {node} is not there and carries {load}"
            )));
        };
        let capacity = row.capacity.unwrap_or(settings.default_capacity);
        prop_assert!(load <= capacity, "Node {node} carries {load} of {capacity}");
    }
    Ok(())
}

/// 4. An egress IP is on at most one Node, since it is the key of the placement. It is held by its
///    Egress.
fn placements_are_of_granted_addresses(rows: &Rows) -> Held {
    for (key, row) in rows {
        let (Key::Placement(address), Row::Placement(row)) = (key, row) else {
            continue;
        };
        let Some(Row::Egress(egress)) = rows.get(&Key::Egress(row.egress.clone())) else {
            return Err(TestCaseError::fail(format!(
                "{address} is placed for no Egress"
            )));
        };
        let granted = egress
            .items
            .iter()
            .any(|item| item.granted() == Some(*address));
        prop_assert!(
            granted,
            "{address} is placed for Egress {}, which does not hold it",
            row.egress
        );
    }
    Ok(())
}

/// 5. Every held address lies in the ranges of its pool, or of its retired row. 8. So used + free =
///    total.
fn held_addresses_lie_in_their_pools(rows: &Rows) -> Held {
    for (address, pool, holder) in grants(rows) {
        let ranges = ranges_of(rows, pool);
        let inside = ranges
            .iter()
            .filter(|range| range.contains(address))
            .count();
        prop_assert_eq!(
            inside,
            1,
            "{} of {}, held by {}, lies in {} ranges",
            address,
            pool,
            holder,
            inside
        );
    }
    for (key, row) in rows {
        let (Key::Retired(pool), Row::Retired(row)) = (key, row) else {
            continue;
        };
        let held = grants(rows)
            .any(|(address, of, _)| of == pool && row.ranges.iter().any(|r| r.contains(address)));
        prop_assert!(held, "{pool} is retired and holds nothing");
    }
    Ok(())
}

/// Nobody but its former holder gets an address with which a lost Pod may still run, or that cools
/// strictly: R4.22. An API and an observer that say who uses it are believed.
fn closed_addresses_go_to_their_former_holders(
    before: &Rows,
    entry: &Entry,
    changes: &[Change],
) -> Held {
    let tells_holders =
        |command: &Command| matches!(command.action, Action::Adopt(_) | Action::Observe(_));
    if entry.commands.iter().any(tells_holders) {
        return Ok(());
    }
    for (at, change) in changes.iter().enumerate() {
        let Event::Granted {
            address, holder, ..
        } = &change.event
        else {
            continue;
        };
        let ends = |event: &Event| match event {
            Event::Cooled { address: of }
            | Event::PodsEnded { address: of, .. }
            | Event::SetAside { address: of, .. }
            | Event::Granted { address: of, .. } => of == address,
            // A pool that goes takes what cools for a time with it.
            Event::Retired { .. } | Event::Deleted(_) | Event::Met { .. } | Event::Put(_) => true,
            _ => false,
        };
        let Some(Row::Cooling(row)) = before
            .get(&Key::Cooling(*address))
            .filter(|_| !changes[..at].iter().any(|c| ends(&c.event)))
        else {
            continue;
        };
        let is_own = match (&row.former, holder) {
            (
                Holder::Ordinal { id, ordinal, .. },
                Holder::Ordinal {
                    id: of, ordinal: n, ..
                },
            ) => id == of && ordinal == n,
            (Holder::Ordinal { id, ordinal, .. }, Holder::Pod { pod, .. }) => {
                id.namespace == pod.namespace && id.pod_name(*ordinal) == pod.name
            }
            (Holder::Pod { pod: former, .. }, Holder::Pod { pod, .. })
                if former.name != pod.name =>
            {
                former.namespace == pod.namespace && claims_identity(entry, &pod.uid, &former.name)
            }
            (former, holder) => crate::model::same_owner(former, holder),
        };
        let is_quarantined =
            before.get(&Key::Reason(*address)) == Some(&Row::Reason(SetAsideReason::Quarantine));
        let stays_in_namespace = is_quarantined && row.former.namespace() == holder.namespace();
        prop_assert!(
            !row.is_closed() || is_own || stays_in_namespace,
            "{address} is closed for {}, and {holder} gets it",
            row.former
        );
    }
    Ok(())
}

/// Whether a Pod asks for the retained addresses of this identity, attached or floating.
fn claims_identity(entry: &Entry, pod_uid: &str, name: &str) -> bool {
    entry.commands.iter().any(|command| {
        let (uid, identity) = match &command.action {
            Action::AttachRetained(retained) => {
                (&retained.attach.pod.uid, Some(&retained.identity))
            }
            Action::Float(float) => (&float.pod.uid, float.identity.as_ref()),
            _ => return false,
        };
        uid == pod_uid && identity.is_some_and(|identity| identity.name == name)
    })
}

/// An address is on one interface of one Pod on one Node: R21.1. Only two Pods of a VM, on two
/// Nodes, may share one: R26.6. If it is freed, it is kept for exactly as long as it has
/// attachments or lost Pods: R21.20.
fn attached_addresses_are_exclusive(rows: &Rows) -> Held {
    let mut users = BTreeMap::new();
    for (key, row) in rows {
        let (Key::Attachment(id), Row::Attachment(row)) = (key, row) else {
            continue;
        };
        let user = (
            &id.node,
            &row.pod.uid,
            &id.interface,
            row.pod.name.starts_with("launcher-"),
        );
        for address in row.addresses.iter().map(|one| one.address) {
            let all: &mut BTreeSet<_> = users.entry(address).or_default();
            all.insert(user);
            match all.iter().collect::<Vec<_>>()[..] {
                [_] => {}
                [one, other] if one.0 != other.0 && one.1 != other.1 && (one.3 || other.3) => {}
                _ => prop_assert!(false, "{address} is in use by {all:?}"),
            }
            let is_kept = matches!(rows.get(&Key::Cooling(address)), Some(Row::Cooling(row)) if row.is_closed());
            prop_assert!(
                is_kept || rows.contains_key(&Key::Grant(address)),
                "{address} is on {id}, and free"
            );
        }
    }
    for (key, row) in rows {
        let (Key::Cooling(address), Row::Cooling(row)) = (key, row) else {
            continue;
        };
        let is_in_use = users.contains_key(address) || rows.contains_key(&Key::Lost(*address));
        prop_assert!(
            row.until.is_some() || is_in_use,
            "{address} is kept for nobody"
        );
    }
    Ok(())
}

/// No address is in two pools, retired ones included.
fn pools_do_not_overlap(rows: &Rows) -> Held {
    let mut all: Vec<Range> = Vec::new();
    for row in rows.values() {
        match row {
            Row::Pool(row) => all.extend(&row.ranges),
            Row::Retired(row) => all.extend(&row.ranges),
            _ => {}
        }
    }
    for (i, range) in all.iter().enumerate() {
        let other = all[..i]
            .iter()
            .find(|other| other.intersection(*range).is_some());
        prop_assert!(other.is_none(), "{range} and {other:?} are both in force");
    }
    Ok(())
}

/// 6. Nothing waits that could be met, and no work is left, unless the entry spent its budget.
fn nothing_waits_in_vain(rows: &Rows, spent: bool) -> Held {
    let model = Model::from_rows(rows.clone());
    prop_assert!(
        spent || !model.could_go_on(),
        "something waits that could be met, or is to be done"
    );
    Ok(())
}

/// Whether a placement pass may have left something to the next entry, because it moved as many
/// addresses as it may.
fn may_be_behind(before: &Rows, after: &Rows, changes: &[Change]) -> bool {
    let moves =
        |change: &&Change| matches!(change.event, Event::Placed { .. } | Event::Unplaced { .. });
    let most = settings(before)
        .entry_changes
        .min(settings(after).entry_changes);
    changes.iter().filter(moves).count() >= most as usize
}

/// No placement is impossible, and no address without a Node has an eligible one. This holds
/// whatever was spent.
fn everything_is_where_it_is_to_be(rows: &Rows) -> Held {
    prop_assert!(
        Model::from_rows(rows.clone()).is_placed(),
        "an address is to be placed anew"
    );
    Ok(())
}

fn time_moves_by_an_hour_at_most(before: &Rows, after: &Rows, entry: &Entry) -> Held {
    let time = |rows: &Rows| match rows.get(&Key::Clock(())) {
        Some(Row::Clock(clock)) => Some(clock.time),
        _ => None,
    };
    let (Some(was), Some(is)) = (time(before), time(after)) else {
        return Ok(());
    };
    let is_unbounded = entry.commands.is_empty()
        && matches!(before.get(&Key::Clock(())), Some(Row::Clock(clock)) if clock.rules >= 2);
    prop_assert!(
        is >= was && (is_unbounded || is - was <= 3_600_000),
        "time moved from {was} to {is}"
    );
    prop_assert!(
        is == was || is <= entry.proposed_at,
        "time moved to {is}, beyond {}",
        entry.proposed_at
    );
    Ok(())
}

/// 7. Under `sticky` and `spread` only those addresses move whose placement became impossible, or
///    that a command moves.
fn only_what_must_moves(before: &Rows, entry: &Entry, changes: &[Change]) -> Held {
    // An earlier entry may have left moves to this one.
    if !Model::from_rows(before.clone()).is_placed() {
        return Ok(());
    }
    let may_recompute = settings(before).policy == Policy::ConsistentHash
        || entry
            .commands
            .iter()
            .any(|command| matches!(command.action, Action::PutSettings(_)));
    let asked =
        |test: fn(&Action) -> bool| entry.commands.iter().any(|command| test(&command.action));
    for change in changes {
        let (address, from, why) = match &change.event {
            Event::Placed {
                address,
                from: Some(from),
                why,
                ..
            }
            | Event::Unplaced {
                address, from, why, ..
            } => (address, from, *why),
            _ => continue,
        };
        let allowed = match why {
            MoveReason::Pin => asked(|action| matches!(action, Action::Pin(_))),
            MoveReason::Rebalance => asked(|action| matches!(action, Action::Rebalance(_))),
            MoveReason::NodeDrained => asked(|action| matches!(action, Action::Drain(_))),
            MoveReason::Recomputed => may_recompute,
            MoveReason::Homeless => false,
            MoveReason::NodeNotReady
            | MoveReason::NoAgent
            | MoveReason::NodeExcluded
            | MoveReason::NodeGone
            | MoveReason::NodeMismatch
            | MoveReason::OverCapacity
            | MoveReason::AddressGone => true,
        };
        prop_assert!(
            allowed || may_recompute,
            "{address} left Node {from}: {why:?}"
        );
    }
    Ok(())
}

/// Every change takes the next revision.
fn revisions_have_no_gaps(before: &Rows, after: &Rows, changes: &[Change]) -> Held {
    let revision = |rows: &Rows| match rows.get(&Key::Clock(())) {
        Some(Row::Clock(clock)) => clock.revision,
        _ => 0,
    };
    for (expected, change) in (revision(before) + 1..).zip(changes) {
        prop_assert_eq!(change.revision, expected);
    }
    prop_assert_eq!(revision(after), revision(before) + changes.len() as u64);
    Ok(())
}
