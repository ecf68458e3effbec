//! Finds the addresses that a command would release although a Pod that no watch has reported may
//! use them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::command::{OwnerRef, PutPool, ReleaseGrant, ReservationId, ReserveSpec};
use holdfast_statemachine::owner_kind::ReservationOwner;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Change, Event, Held, Ledger, Name};

/// The addresses at risk of each ordinal, by StatefulSet.
pub type AddressesAtRisk = BTreeMap<ReservationId, Held>;

/// An ordinal of a StatefulSet.
type Ordinal = (ReservationId, u32);

/// The addresses that an action puts at risk. `changes` are those that its entry would make.
///
/// An address is at risk if its ordinal loses it, or from now on keeps it only for a time, and
/// either has no Pod bound or has one that the action says is gone. In the latter case the Pod's
/// successor may run already.
///
/// So is an address that is replaced without a new template. A Pod that runs with it and is bound
/// only afterwards would seem to use the new one (R7.8), and no rollout ends that Pod before the
/// old one is freed.
pub fn addresses_at_risk(ledger: &Ledger, action: &Action, changes: &[Change]) -> AddressesAtRisk {
    let leaving = ordinal_of_leaving_pod(ledger, action);
    let exposed = |ordinal: &Ordinal| {
        let bound = ledger
            .tables()
            .ordinals()
            .get(ordinal)
            .is_some_and(|row| row.pod.is_some());
        !bound || leaving.as_ref() == Some(ordinal)
    };

    let mut at_risk = AddressesAtRisk::new();
    let mut retained = BTreeSet::new();
    for change in changes {
        match &change.event {
            Event::Transferred { .. } if matches!(action, Action::Reserve(_)) => {}
            Event::Transferred {
                address,
                pool,
                to:
                    Holder::Ordinal {
                        id,
                        ordinal,
                        former: true,
                    },
                ..
            }
            | Event::Released {
                address,
                pool,
                holder: Holder::Ordinal { id, ordinal, .. },
                ..
            } => {
                let at = (id.clone(), *ordinal);
                if exposed(&at) {
                    let held = at_risk.entry(at.0).or_default().entry(at.1).or_default();
                    held.insert(*address, pool.name.clone());
                }
            }
            Event::Retained {
                id,
                ordinal,
                until: Some(_),
            } => {
                retained.insert((id.clone(), *ordinal));
            }
            _ => {}
        }
    }

    for at in retained.into_iter().filter(exposed) {
        let held = ordinal_addresses(ledger, &at);
        at_risk
            .entry(at.0)
            .or_default()
            .entry(at.1)
            .or_default()
            .extend(held);
    }

    for id in find_partly_previewed(ledger, action, changes) {
        let unbound = ledger.unbound(&id);
        if !unbound.is_empty() {
            at_risk.entry(id).or_default().extend(unbound);
        }
    }

    at_risk.retain(|id, _| may_have_unobserved_pods(id));
    at_risk
}

/// Whether a Pod can use an address of a reservation before the ledger knows the Pod.
pub fn may_have_unobserved_pods(id: &ReservationId) -> bool {
    match id.owner() {
        ReservationOwner::StatefulSet(_) => true,
        // A Pod gets its address on a network only after it is bound there. That of a claim has
        // attachments.
        ReservationOwner::Network { .. }
        | ReservationOwner::FloatingIps(_)
        | ReservationOwner::IpamClaim(_) => false,
    }
}

/// The addresses that an ordinal holds, each with its pool.
fn ordinal_addresses(ledger: &Ledger, (id, ordinal): &Ordinal) -> BTreeMap<IpAddr, Name> {
    let addresses = ledger.addresses_of_ordinal(id, *ordinal).into_iter();
    let grants = ledger.tables().grants();
    addresses
        .filter_map(|address| Some((address, grants.get(&address)?.pool.name.clone())))
        .collect()
}

/// The ordinal whose Pod the action releases.
fn ordinal_of_leaving_pod(ledger: &Ledger, action: &Action) -> Option<Ordinal> {
    let Action::ReleaseGrant(ReleaseGrant {
        owner: OwnerRef::Pod(namespace, name),
        ..
    }) = action
    else {
        return None;
    };
    let (id, held) = ledger.bound_to(namespace, name)?;
    Some((id, *held.keys().next()?))
}

/// The reservations whose changes may be cut short. An entry makes a bounded number of changes
/// (`entry_changes`), and later entries continue the command, so the preview shows only the first
/// part. All of their addresses are at risk.
fn find_partly_previewed(
    ledger: &Ledger,
    action: &Action,
    changes: &[Change],
) -> Vec<ReservationId> {
    let is_another = |put: &PutPool| {
        ledger
            .tables()
            .pools()
            .get(&put.pool)
            .is_some_and(|row| row.wanted.uid != put.uid)
    };
    let pool = match action {
        Action::PutPool { put, .. } if is_another(put) => &put.pool,
        Action::DeletePool(delete) => &delete.pool,
        _ => {
            return find_partly_previewed_reservation(ledger, action, changes)
                .into_iter()
                .cloned()
                .collect();
        }
    };

    // The ledger looks at every reservation that names the pool, which counts against the bound.
    let naming: Vec<ReservationId> = ledger.naming(pool).cloned().collect();
    let replicas = |id: &ReservationId| {
        ledger
            .tables()
            .reservations()
            .get(id)?
            .spec
            .as_ref()
            .map(|spec| spec.replicas)
    };
    let looks: usize = naming
        .iter()
        .filter_map(replicas)
        .map(|replicas| 1 + replicas as usize / 32)
        .sum();

    let is_whole = !ledger.tables().pool_works().contains_key(pool)
        && changes.len() + looks < ledger.tables().settings().entry_changes as usize;
    if changes.is_empty() || is_whole {
        Vec::new()
    } else {
        naming
    }
}

/// The same for an action on one reservation.
fn find_partly_previewed_reservation<'a>(
    ledger: &Ledger,
    action: &'a Action,
    changes: &[Change],
) -> Option<&'a ReservationId> {
    let id = match action {
        Action::ReleaseReservation(release) => &release.id,
        Action::Reserve(reserve) => {
            let row = ledger.tables().reservations().get(&reserve.id)?;
            let same = row.uid == reserve.uid;
            if same
                && row
                    .spec
                    .as_ref()
                    .is_some_and(|old| only_grows(old, &reserve.spec))
            {
                return None;
            }
            &reserve.id
        }
        _ => return None,
    };
    if changes.is_empty() {
        return None;
    }
    let tables = ledger.tables();
    let row = tables.reservations().get(id)?;
    // Beside its changes, an entry spends two for each ordinal's row and one for each 32 replicas
    // that it looks at.
    let rows = tables
        .ordinals()
        .keys_in((id.clone(), 0)..=(id.clone(), u32::MAX))
        .count();
    let replicas = row.spec.as_ref().map_or(0, |spec| spec.replicas as usize);
    let spent = changes.len() + 2 * rows + replicas / 32;
    (row.pending.is_some() || spent >= tables.settings().entry_changes as usize).then_some(id)
}

/// Whether every ordinal of the old spec keeps its addresses under the new one.
fn only_grows(old: &ReserveSpec, new: &ReserveSpec) -> bool {
    let kept = |spec: &ReserveSpec| {
        (
            spec.start,
            spec.pools.clone(),
            spec.fixed.clone(),
            spec.when_scaled,
        )
    };
    new.replicas >= old.replicas && kept(old) == kept(new)
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::command::{
        Contiguity, Grant, Labels, Owner, PodOwner, PutPool, PutSettings, RangeSpec,
        ReleaseReservation, Reserve, Retention, Selector, Subnet, Tenants,
    };
    use holdfast_statemachine::{Command, Entry, PoolId, PoolKind, Source};

    use super::*;

    fn command(action: Action) -> Command {
        Command {
            source: Source::Kubernetes,
            only_in_term: None,
            action,
        }
    }

    /// A ledger after these actions, each in an entry of its own.
    fn ledger(actions: Vec<Action>) -> Ledger {
        let mut ledger = Ledger::new();
        for (index, action) in (1..).zip(actions) {
            let entry = Entry {
                index,
                term: 1,
                proposed_at: 1_000,
                commands: vec![command(action)],
            };
            for outcome in ledger.apply(&entry).outcomes {
                outcome.expect("it is accepted");
            }
        }
        ledger
    }

    fn pool(name: &str, third: u8) -> Action {
        let ends = |last: u8| Name::from(format!("10.0.{third}.{last}"));
        Action::from(PutPool {
            pool: PoolId {
                kind: PoolKind::IpPool,
                name: name.into(),
            },
            uid: name.into(),
            tenants: Tenants::default(),
            ranges: vec![RangeSpec::StartEnd(ends(10), ends(250))],
            subnet: Some(Subnet {
                gateway: "10.0.0.1".into(),
                prefix_length: 16,
                vlan: None,
            }),
            node_selector: Selector::default(),
            cool_down: 0,
            strict: false,
        })
    }

    fn id() -> ReservationId {
        ReservationId::for_stateful_set("db", "pg")
    }

    fn spec(replicas: u32) -> ReserveSpec {
        ReserveSpec {
            start: 0,
            replicas,
            namespace_labels: Labels::new(),
            pools: vec!["a".into()],
            fixed: Vec::new(),
            headroom: 0,
            contiguity: Contiguity::Preferred,
            when_scaled: Retention::Release,
            when_deleted: Retention::Release,
            rolled_out: true,
        }
    }

    fn reserve(spec: ReserveSpec) -> Action {
        Action::Reserve(Reserve {
            id: id(),
            uid: "u".into(),
            spec,
        })
    }

    fn bind(ordinal: u32) -> Action {
        Action::Grant(Grant {
            owner: Owner::Pod(PodOwner {
                namespace: "db".into(),
                name: format!("pg-{ordinal}").into(),
                uid: format!("uid-{ordinal}").into(),
                ordinal: Some((id(), ordinal)),
                ..PodOwner::default()
            }),
            kind: PoolKind::IpPool,
            pools: vec!["a".into()],
            addresses: Vec::new(),
        })
    }

    fn unbind(ordinal: u32) -> Action {
        let owner = OwnerRef::Pod("db".into(), format!("pg-{ordinal}").into());
        Action::ReleaseGrant(ReleaseGrant {
            owner,
            uid: format!("uid-{ordinal}").into(),
            revision: None,
        })
    }

    /// The ordinals with addresses at risk, a line for each.
    fn found(ledger: &mut Ledger, action: Action) -> Vec<String> {
        let command = command(action);
        let changes = ledger.preview(&command).expect("it is accepted");
        let at_risk = addresses_at_risk(ledger, &command.action, &changes);
        let ordinals = at_risk
            .into_iter()
            .flat_map(|(id, held)| held.into_iter().map(move |held| (id.clone(), held)));
        let line = |(id, (ordinal, held)): (ReservationId, (u32, BTreeMap<_, Name>))| {
            let held: Vec<String> = held
                .iter()
                .map(|(address, pool)| format!("{address} of {pool}"))
                .collect();
            format!("{id} {ordinal}: {}", held.join(", "))
        };
        ordinals.map(line).collect()
    }

    fn lines(ordinals: impl IntoIterator<Item = u32>) -> Vec<String> {
        ordinals
            .into_iter()
            .map(|ordinal| format!("db/pg {ordinal}: 10.0.1.{} of a", 10 + ordinal))
            .collect()
    }

    fn three() -> Vec<Action> {
        vec![pool("a", 1), pool("b", 2), reserve(spec(3)), bind(1)]
    }

    #[test]
    fn addresses_that_ordinals_without_a_pod_lose_are_at_risk() {
        let mut three = ledger(three());
        // The Pod of ordinal 1 is known and keeps its address.
        assert_eq!(found(&mut three, reserve(spec(0))), lines([0, 2]));
        assert_eq!(found(&mut three, reserve(spec(1))), lines([2]));
        assert_eq!(found(&mut three, reserve(spec(2))), lines([2]));
        assert_eq!(
            found(
                &mut three,
                Action::ReleaseReservation(ReleaseReservation {
                    id: id(),
                    uid: "u".into()
                })
            ),
            lines([0, 2])
        );
        // No ordinal loses anything.
        assert_eq!(found(&mut three, reserve(spec(3))), lines([]));
        assert_eq!(found(&mut three, reserve(spec(9))), lines([]));
        assert_eq!(found(&mut three, bind(0)), lines([]));
    }

    #[test]
    fn superseded_addresses_are_at_risk_once_they_are_freed() {
        let other = |rolled_out| ReserveSpec {
            pools: vec!["b".into()],
            rolled_out,
            ..spec(3)
        };
        // No Pod is known to use an address. All are freed at once, unless Pods of an old template
        // may still come.
        let mut without = ledger(vec![pool("a", 1), pool("b", 2), reserve(spec(3))]);
        assert_eq!(found(&mut without, reserve(other(true))), lines([0, 1, 2]));
        assert_eq!(found(&mut without, reserve(other(false))), lines([]));
        // One Pod that uses its address keeps the addresses of all, until it is gone.
        let mut with = ledger(three());
        assert_eq!(found(&mut with, reserve(other(true))), lines([]));
        let mut with = ledger(three().into_iter().chain([reserve(other(true))]).collect());
        assert_eq!(found(&mut with, unbind(1)), lines([0, 1, 2]));
    }

    #[test]
    fn addresses_that_are_kept_only_for_a_time_are_at_risk() {
        // Ordinal 2 had a Pod. One that never had a Pod is freed whatever the rule is.
        let mut three = ledger(three().into_iter().chain([bind(2), unbind(2)]).collect());
        let retains = |replicas| ReserveSpec {
            when_scaled: Retention::After(60_000),
            ..spec(replicas)
        };
        assert_eq!(found(&mut three, reserve(retains(1))), lines([2]));
        assert_eq!(
            found(
                &mut three,
                reserve(ReserveSpec {
                    when_scaled: Retention::Retain,
                    ..spec(1)
                })
            ),
            lines([])
        );
    }

    #[test]
    fn the_successor_of_a_pod_that_is_gone_may_run_already() {
        let mut actions = three();
        let mut all = ledger(actions.clone());
        // The ordinal is wanted and keeps its address.
        assert_eq!(found(&mut all, unbind(1)), lines([]));
        actions.push(reserve(spec(1)));
        let mut fewer = ledger(actions);
        assert_eq!(found(&mut fewer, unbind(1)), lines([1]));
    }

    #[test]
    fn addresses_that_later_entries_may_free_are_at_risk() {
        let bounded = PutSettings {
            entry_changes: Some(4),
            ..settings()
        };
        let mut bounded = ledger(vec![
            pool("a", 1),
            reserve(spec(8)),
            Action::PutSettings(bounded),
        ]);
        // The first entry frees only some of them.
        assert_eq!(found(&mut bounded, reserve(spec(0))), lines(0..8));
        assert_eq!(
            found(
                &mut bounded,
                Action::ReleaseReservation(ReleaseReservation {
                    id: id(),
                    uid: "u".into()
                })
            ),
            lines(0..8)
        );
        // A reservation that grows frees nothing, however large it is.
        assert_eq!(found(&mut bounded, reserve(spec(90))), lines([]));
    }

    /// Otherwise an unrelated command would wait for the Pod lookups of a large StatefulSet.
    #[test]
    fn a_release_in_progress_is_not_at_risk_again() {
        let bounded = Action::PutSettings(PutSettings {
            entry_changes: Some(4),
            ..settings()
        });
        let mut begun = ledger(vec![
            pool("a", 1),
            reserve(spec(8)),
            bounded,
            reserve(spec(0)),
        ]);
        assert!(
            !begun.unbound(&id()).is_empty(),
            "some are still to be freed"
        );
        assert_eq!(found(&mut begun, pool("b", 2)), lines([]));
    }

    /// Another pool of the same name has other ranges, so all reservations that name it move, one
    /// after the other.
    #[test]
    fn reservations_of_a_replaced_pool_are_at_risk() {
        let set = |name: &str| ReservationId::for_stateful_set("db", name);
        let sets = ["x", "y", "z"];
        let reserve = |name| {
            Action::Reserve(Reserve {
                id: set(name),
                uid: "u".into(),
                spec: spec(2),
            })
        };
        let another = |third| {
            let Action::PutPool { put, .. } = pool("a", third) else {
                unreachable!("it is a pool")
            };
            Action::from(PutPool {
                uid: "another".into(),
                ..put
            })
        };
        let bounded = Action::PutSettings(PutSettings {
            entry_changes: Some(4),
            ..settings()
        });
        let mut ledger = ledger(
            [pool("a", 1)]
                .into_iter()
                .chain(sets.map(reserve))
                .chain([bounded])
                .collect(),
        );
        let of = |at: std::ops::Range<u32>| -> Vec<String> {
            at.map(|n| {
                format!(
                    "db/{} {}: 10.0.1.{} of a",
                    sets[n as usize / 2],
                    n % 2,
                    10 + n
                )
            })
            .collect()
        };
        assert_eq!(found(&mut ledger, another(2)), of(0..6));
        // The same pool with more addresses frees nothing.
        let Action::PutPool { put: same, .. } = pool("a", 1) else {
            unreachable!("it is a pool")
        };
        let more = vec![RangeSpec::StartEnd("10.0.1.10".into(), "10.0.1.251".into())];
        assert_eq!(
            found(
                &mut ledger,
                Action::from(PutPool {
                    ranges: more,
                    ..same
                })
            ),
            of(0..0)
        );
    }

    /// The Pod of ordinal 1 keeps the superseded addresses of all, so none is freed yet.
    #[test]
    fn addresses_that_are_replaced_without_a_rollout_are_at_risk() {
        let Action::PutPool { put, .. } = pool("a", 3) else {
            unreachable!("it is a pool")
        };
        let another = Action::from(PutPool {
            uid: "another".into(),
            ..put
        });
        assert_eq!(found(&mut ledger(three()), another), lines([0, 2]));
    }

    fn settings() -> PutSettings {
        PutSettings {
            policy: None,
            default_capacity: None,
            history_rows: None,
            history_age: None,
            max_replicas: None,
            unready_share: None,
            entry_changes: None,
            rules_hold: None,
            lost_pod_age: None,
            force: false,
        }
    }
}
