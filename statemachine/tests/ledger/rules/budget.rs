//! The work budget of an entry: which work is deferred to later entries, and in which order.

use holdfast_statemachine::command::{Grant, Owner, ReserveSpec, Retention};
use holdfast_statemachine::row::Pending;
use holdfast_statemachine::{Action, Event, Key, PoolKind, Row, Waiting};

use crate::fixture::{
    Fixture, chosen_from, external, ip, ip_pool, on_both, pod_of, pool, put_egress, put_node, set,
    spec,
};
use crate::machine::Machine;

on_both!(
    a_reservation_behind_the_budget_is_met_by_the_next_entries,
    a_large_reservation_is_granted_in_slices_of_one_block,
    what_is_left_to_grant_is_given_to_others_last,
    an_exchange_of_addresses_is_made_in_slices,
    a_budget_of_one_comes_to_an_end,
    a_released_set_is_freed_in_slices,
    deadlines_are_taken_in_slices,
    an_egress_behind_the_budget_is_served_by_the_next_entry,
    marks_of_a_takeover_count,
    what_is_wanted_again_is_not_freed_by_a_deadline,
    a_set_released_while_it_is_queued_gets_nothing,
    a_newer_spec_goes_on_at_its_old_place,
    a_pod_is_bound_whatever_is_left_to_do,
    a_waiter_behind_the_budget_is_met_by_the_next_entry,
    one_entry_moves_time_by_an_hour,
);

fn fixture<M: Machine>(cool_down: u64) -> Fixture<M> {
    let mut fixture = Fixture::new();
    let mut put = pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.19"]);
    put.cool_down = cool_down;
    fixture.pool(put);
    fixture
}

fn reserve(name: &str, spec: ReserveSpec) -> Action {
    Action::Reserve(holdfast_statemachine::command::Reserve {
        id: set(name),
        uid: "u".into(),
        spec,
    })
}

/// R18.7, R18.11, R18.14, R18.24
fn a_reservation_behind_the_budget_is_met_by_the_next_entries<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    fixture.budget(4);
    let outcomes = fixture.entry(
        ["a", "b", "c"]
            .map(|name| reserve(name, spec(2, &["p"])))
            .to_vec(),
    );
    let waiting: Vec<_> = outcomes
        .into_iter()
        .map(|outcome| outcome.expect("accepted").waiting)
        .collect();
    assert_eq!(
        waiting,
        [vec![], vec![Waiting::Queued], vec![Waiting::Queued]]
    );
    assert_eq!(
        (fixture.addresses("a").len(), fixture.addresses("b").len()),
        (2, 0)
    );
    // One made from the rows alone goes on where the other stopped.
    fixture = fixture.rebuilt();
    fixture.after(0);
    assert_eq!(
        fixture.addresses("b"),
        ["0 10.0.0.12", "1 10.0.0.13"],
        "in the order in which they were asked for"
    );
    assert_eq!(
        fixture.addresses("c"),
        ["0 10.0.0.14"],
        "as far as the entry goes"
    );
    assert_eq!(
        (fixture.waiting("b"), fixture.waiting("c")),
        (vec![], vec![Waiting::Queued])
    );
    assert!(
        matches!(
            fixture.pending("c"),
            Some(Pending {
                plan: true,
                next: 0,
                ..
            })
        ),
        "{:?}",
        fixture.pending("c")
    );
    assert_eq!(fixture.until_at_rest(), [2]);
    assert_eq!(fixture.addresses("c"), ["0 10.0.0.14", "1 10.0.0.15"]);
    assert_eq!((fixture.pending("c"), fixture.waiting("c")), (None, vec![]));
}

/// R18.17 to R18.19, R18.21
fn a_large_reservation_is_granted_in_slices_of_one_block<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    fixture.pool(pool(ip_pool("six"), "fd00::1/64", &["fd00::10-fd00::1f"]));
    fixture.budget(5);
    let outcome = fixture.reserve("s", spec(4, &["p", "six"]));
    assert_eq!(outcome.waiting, [Waiting::Queued]);
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "0 fd00::10", "1 10.0.0.11", "1 fd00::11"]
    );
    let outcome = fixture
        .attempt_grant("vm", &["p"], &[])
        .expect("there is room");
    assert_eq!(
        outcome.granted[0].first,
        ip("10.0.0.14"),
        "the entry of another command goes on with it first"
    );
    assert_eq!(fixture.addresses("s").len(), 8);
    assert_eq!(fixture.addresses("s")[6..], ["3 10.0.0.13", "3 fd00::13"]);
    assert_eq!((fixture.pending("s"), fixture.waiting("s")), (None, vec![]));
}

/// R18.19, R18.20. Another command of the same entry comes before the rest is granted.
fn what_is_left_to_grant_is_given_to_others_last<M: Machine>() {
    let grant = |name: &str| {
        let owner = Owner::Named {
            name: name.into(),
            uid: "".into(),
        };
        Action::Grant(Grant {
            owner,
            kind: PoolKind::IpPool,
            pools: vec!["p".into()],
            addresses: Vec::new(),
        })
    };
    let mut fixture = fixture::<M>(0);
    fixture.budget(2);
    let mut actions = vec![reserve("s", spec(6, &["p"]))];
    actions.extend(["a", "b", "c", "d"].map(grant));
    fixture.entry(actions);
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10"]);
    let held = |fixture: &Fixture<M>, address: &str| {
        fixture.holder(address).map(|holder| holder.to_string())
    };
    assert_eq!(
        held(&fixture, "10.0.0.16"),
        Some("a".into()),
        "behind the block that is still to come"
    );
    assert_eq!(held(&fixture, "10.0.0.11"), None);
    // With nothing else free it is given, and the reservation waits with what it has.
    fixture.entry(vec![grant("e")]);
    assert_eq!(fixture.addresses("s").len(), 3);
    assert_eq!(held(&fixture, "10.0.0.13"), Some("e".into()));
    fixture.until_at_rest();
    assert_eq!(
        (fixture.addresses("s").len(), fixture.waiting("s")[0].code()),
        (3, "Exhausted")
    );
    fixture.release("e");
    fixture.until_at_rest();
    assert_eq!(
        (fixture.addresses("s").len(), fixture.waiting("s")),
        (6, vec![])
    );
}

/// R5.11, R18.17, R18.18
fn an_exchange_of_addresses_is_made_in_slices<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    fixture.pool(pool(ip_pool("q"), "10.0.1.1/24", &["10.0.1.10-10.0.1.19"]));
    let rolling_out = |pools: &[&str]| ReserveSpec {
        rolled_out: false,
        ..spec(3, pools)
    };
    fixture.reserve("s", rolling_out(&["p"]));
    fixture.reserve("s", rolling_out(&["q"]));
    assert_eq!(
        fixture.addresses("s").len(),
        6,
        "former ones are kept until the rollout is complete"
    );
    fixture.budget(3);
    fixture.reserve("s", rolling_out(&["p"]));
    let current = |fixture: &Fixture<M>| {
        let current = |address: &&str| {
            matches!(
                fixture.holder(address),
                Some(holdfast_statemachine::row::Holder::Ordinal { former: false, .. })
            )
        };
        ["10.0.0.10", "10.0.0.11", "10.0.0.12"]
            .iter()
            .filter(|address| current(address))
            .count()
    };
    assert_eq!(
        (current(&fixture), fixture.waiting("s")),
        (1, vec![Waiting::Queued])
    );
    fixture.until_at_rest();
    assert_eq!(
        (
            current(&fixture),
            fixture.waiting("s"),
            fixture.pending("s")
        ),
        (3, vec![], None)
    );
}

/// R18.3. Looking costs, but every entry does at least one thing.
fn a_budget_of_one_comes_to_an_end<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/16", &["10.0.0.10-10.0.0.210"]));
    fixture.budget(1);
    fixture.reserve("s", spec(150, &["p"]));
    assert_eq!(fixture.until_at_rest().len(), 153);
    assert_eq!(
        (
            fixture.addresses("s").len(),
            fixture.pending("s"),
            fixture.waiting("s")
        ),
        (150, None, vec![])
    );
    fixture.reserve("s", spec(20, &["p"]));
    fixture.until_at_rest();
    assert_eq!(
        (fixture.addresses("s").len(), fixture.pending("s")),
        (20, None)
    );
}

/// R18.13, R18.14, R18.22, R18.23
fn a_released_set_is_freed_in_slices<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    fixture.reserve("s", spec(8, &["p"]));
    fixture.budget(3);
    fixture.release_set("s");
    assert_eq!(fixture.addresses("s").len(), 6);
    assert!(matches!(
        fixture.pending("s"),
        Some(Pending {
            plan: false,
            next: 2,
            left: None,
            ..
        })
    ));
    let vm = fixture
        .attempt_grant("vm", &["p"], &["10.0.0.10"])
        .expect("what is free is given");
    assert!(vm.changed);
    assert_eq!(
        fixture.addresses("s").len(),
        3,
        "the entry of another command goes on, too"
    );
    assert_eq!(fixture.until_at_rest(), [3]);
    assert_eq!(fixture.row(&Key::Reservation(set("s"))), None);
}

/// R18.8, R4.6
fn deadlines_are_taken_in_slices<M: Machine>() {
    let mut fixture = fixture::<M>(1_000);
    let all = [
        "10.0.0.10",
        "10.0.0.11",
        "10.0.0.12",
        "10.0.0.13",
        "10.0.0.14",
    ];
    fixture.hold("p", &all);
    for name in all {
        fixture.release(name);
    }
    fixture.budget(2);
    fixture.after(1_000);
    let cooled = |fixture: &Fixture<M>| {
        fixture
            .changes
            .iter()
            .filter(|c| matches!(c.event, Event::Cooled { .. }))
            .count()
    };
    assert_eq!((fixture.changes.len(), cooled(&fixture)), (2, 2));
    // Before the command of the next entry.
    fixture.node(put_node("node"));
    assert_eq!((fixture.changes.len(), cooled(&fixture)), (3, 2));
    assert_eq!(fixture.until_at_rest(), [1]);
}

/// R10.12, R18.7, R11.17
fn an_egress_behind_the_budget_is_served_by_the_next_entry<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(external("x"), "", &["10.1.0.1-10.1.0.4"]));
    fixture.node(put_node("node"));
    fixture.budget(2);
    let put = |name: &str| Action::from(put_egress(name, 1, vec![chosen_from("x")]));
    let outcomes = fixture.entry(vec![put("one"), put("two")]);
    assert_eq!(
        outcomes[1].as_ref().expect("accepted").waiting,
        [Waiting::Queued]
    );
    assert_eq!(fixture.egress_addresses("two"), ["Queued"]);
    assert_eq!(
        fixture.node_of("10.1.0.1"),
        "node",
        "the placing at the end is not bounded"
    );
    fixture = fixture.rebuilt();
    fixture.after(0);
    assert_eq!(fixture.egress_addresses("two"), ["10.1.0.2"]);
    assert_eq!(fixture.node_of("10.1.0.2"), "node");
}

fn row<M: Machine>(fixture: &Fixture<M>, ordinal: u32) -> holdfast_statemachine::row::OrdinalRow {
    match fixture.row(&Key::Ordinal((set("s"), ordinal))) {
        Some(Row::Ordinal(row)) => row,
        other => panic!("{other:?} is no ordinal"),
    }
}

/// R18.2, R6.16, R6.21, R18.14
fn marks_of_a_takeover_count<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    let after = Retention::After(1_000);
    fixture.reserve(
        "s",
        ReserveSpec {
            when_deleted: after,
            ..spec(3, &["p"])
        },
    );
    for (ordinal, uid) in [(1, "p1"), (2, "p2")] {
        fixture.bind("s", ordinal, uid, &["p"]);
    }
    fixture.budget(1);
    fixture.reserve_as("s", "new", spec(1, &["p"]));
    let left = |fixture: &Fixture<M>| (row(fixture, 1).left, row(fixture, 2).left);
    assert_eq!(
        (left(&fixture), fixture.waiting("s")),
        ((None, None), vec![Waiting::Queued])
    );
    fixture = fixture.rebuilt();
    fixture.after(0);
    assert_eq!(
        (left(&fixture), fixture.waiting("s")),
        ((Some(after), None), vec![])
    );
    fixture = fixture.rebuilt();
    fixture.after(0);
    assert_eq!(
        (left(&fixture), fixture.pending("s")),
        ((Some(after), Some(after)), None)
    );
}

/// R6.12. Deadlines come before work that was left, so this one ends before the new spec is looked
/// at.
fn what_is_wanted_again_is_not_freed_by_a_deadline<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    let of = |replicas| ReserveSpec {
        when_scaled: Retention::After(1_000),
        ..spec(replicas, &["p"])
    };
    fixture.reserve("s", of(2));
    fixture.bind("s", 1, "p1", &["p"]);
    fixture.reserve("s", of(1));
    fixture.unbind("s", 1, "p1");
    fixture.budget(1);
    fixture.reserve("s", of(2));
    assert!(row(&fixture, 1).retained.is_some(), "not looked at yet");
    fixture.after(1_000);
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10", "1 10.0.0.11"]);
    fixture.until_at_rest();
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10", "1 10.0.0.11"]);
    assert_eq!(
        (
            row(&fixture, 1).retained,
            fixture.pending("s"),
            fixture.waiting("s")
        ),
        (None, None, vec![])
    );
}

/// R6.13, R18.13, R18.15
fn a_set_released_while_it_is_queued_gets_nothing<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    fixture.budget(1);
    let release = holdfast_statemachine::command::ReleaseReservation {
        id: set("s"),
        uid: "u".into(),
    };
    fixture.entry(vec![
        reserve("s", spec(3, &["p"])),
        Action::ReleaseReservation(release),
    ]);
    assert_eq!(
        (fixture.waiting("s"), fixture.pending("s").is_some()),
        (vec![], true)
    );
    fixture.until_at_rest();
    assert_eq!(fixture.row(&Key::Reservation(set("s"))), None);
    let granted = |event: &Event| matches!(event, Event::Granted { .. });
    assert!(!fixture.changes.iter().any(|change| granted(&change.event)));
}

/// R18.15, R18.11
fn a_newer_spec_goes_on_at_its_old_place<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    fixture.budget(1);
    fixture.entry(vec![
        reserve("a", spec(2, &["p"])),
        reserve("b", spec(2, &["p"])),
        reserve("a", spec(3, &["p"])),
    ]);
    let since =
        |fixture: &Fixture<M>, name: &str| fixture.pending(name).expect("it is queued").since;
    assert!(since(&fixture, "a") < since(&fixture, "b"));
    fixture.until_at_rest();
    assert_eq!(
        fixture.addresses("a"),
        ["0 10.0.0.10", "1 10.0.0.11", "2 10.0.0.12"]
    );
    assert_eq!(fixture.addresses("b"), ["0 10.0.0.13", "1 10.0.0.14"]);
}

/// R18.6, R18.5
fn a_pod_is_bound_whatever_is_left_to_do<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    fixture.reserve("s", spec(4, &["p"]));
    fixture.budget(2);
    let release = holdfast_statemachine::command::ReleaseReservation {
        id: set("s"),
        uid: "u".into(),
    };
    let owner = Owner::Pod(pod_of("s", 3, "p3"));
    let pools = vec!["p".into()];
    let bind = Action::Grant(Grant {
        owner,
        kind: PoolKind::IpPool,
        pools,
        addresses: Vec::new(),
    });
    let outcomes = fixture.entry(vec![Action::ReleaseReservation(release), bind]);
    let bound = outcomes[1].as_ref().expect("bound");
    assert_eq!(
        bound.granted[0].first,
        ip("10.0.0.13"),
        "it runs with what its ordinal has"
    );
    assert_eq!(
        fixture.addresses("s").len(),
        3,
        "one is freed, two are still to be looked at"
    );
    fixture.until_at_rest();
    assert_eq!(fixture.addresses("s"), ["3 10.0.0.13"]);
}

/// R18.10, R18.9
fn a_waiter_behind_the_budget_is_met_by_the_next_entry<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    fixture.reserve("full", spec(10, &["p"]));
    fixture.reserve("s", spec(1, &["p"]));
    assert_eq!(fixture.waiting("s")[0].code(), "Exhausted");
    fixture.bind("full", 9, "p9", &["p"]);
    fixture.budget(2);
    fixture.release_set("full");
    assert!(
        fixture.addresses("s").is_empty(),
        "all that the entry had is spent"
    );
    fixture.until_at_rest();
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10"]);
    assert_eq!(fixture.addresses("full"), ["9 10.0.0.19"]);
}

/// R1.6, R1.7, R1.8
fn one_entry_moves_time_by_an_hour<M: Machine>() {
    const HOUR: u64 = 3_600_000;
    const TEN_YEARS: u64 = 10 * 365 * 24 * HOUR;
    let mut fixture = fixture::<M>(2 * HOUR);
    assert_eq!(
        fixture.changes[0].at, fixture.time,
        "the first one says what time it is"
    );
    let begin = fixture.time;
    fixture.hold("p", &["10.0.0.10"]);
    fixture.release("10.0.0.10");
    fixture.time += TEN_YEARS;
    fixture.node(put_node("a"));
    assert_eq!(fixture.changes[0].at, begin + HOUR);
    assert!(fixture.row(&Key::Cooling(ip("10.0.0.10"))).is_some());
    fixture.time -= TEN_YEARS;
    fixture.node(put_node("b"));
    assert_eq!(
        fixture.changes[0].at,
        begin + HOUR,
        "and never runs backwards"
    );
    fixture.after(2 * HOUR - 1);
    assert!(fixture.row(&Key::Cooling(ip("10.0.0.10"))).is_some());
    fixture.after(1);
    assert!(fixture.row(&Key::Cooling(ip("10.0.0.10"))).is_none());

    let time = |fixture: &Fixture<M>| match fixture.row(&Key::Clock(())) {
        Some(Row::Clock(clock)) => clock.time,
        other => panic!("{other:?}"),
    };
    fixture.after(TEN_YEARS);
    assert_eq!(
        time(&fixture),
        begin + 3 * HOUR,
        "at cluster version 1, an empty entry is like any other"
    );
    fixture.act(crate::fixture::raise_rules(2));
    fixture.after(0);
    assert_eq!(time(&fixture), fixture.time);
}
