//! Pools that swap ranges, and IPs that are removed from a pool.

use holdfast_statemachine::command::{PutPool, ReserveSpec};
use holdfast_statemachine::{Action, Event, Key, PoolId, Row};

use crate::fixture::{
    Fixture, asked_of, chosen_from, external, ip_pool, on_both, pool, put_egress, raise_rules, spec,
};
use crate::machine::Machine;

on_both!(
    two_pools_exchange_their_ranges,
    three_pools_exchange_theirs_over_two_entries,
    an_exchange_waits_for_what_is_held,
    addresses_chosen_by_the_ledger_move_with_the_exchange,
    the_first_of_two_that_want_one_range_gets_it,
    one_comes_into_force_alone_if_none_do_together,
    addresses_that_leave_are_given_last,
    growth_takes_none_that_leaves,
    addresses_that_leave_are_given_by_name,
    a_reservation_moves_into_the_range_that_its_pool_adds,
    an_added_range_waits_only_for_its_own_overlap,
    a_pool_that_is_split_yields_what_nobody_holds,
);

const A: &str = "10.0.0.10-10.0.0.14";
const B: &str = "10.0.0.20-10.0.0.24";
const C: &str = "10.0.0.30-10.0.0.34";

fn of(name: &str, texts: &[&str]) -> PutPool {
    pool(ip_pool(name), "10.0.0.1/24", texts)
}

fn put(name: &str, text: &str) -> Action {
    Action::from(of(name, &[text]))
}

fn fixture<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    for (name, text) in [("a", A), ("b", B), ("c", C)] {
        fixture.pool(of(name, &[text]));
    }
    fixture
}

/// The ranges in effect, and the code of what it waits for.
fn in_force<M: Machine>(fixture: &Fixture<M>, id: PoolId) -> (String, Option<&'static str>) {
    match fixture.row(&Key::Pool(id)) {
        Some(Row::Pool(row)) => {
            let ranges: Vec<String> = row.ranges.iter().map(ToString::to_string).collect();
            (
                ranges.join(" "),
                row.waiting.map(|(_, waiting)| waiting.code()),
            )
        }
        other => panic!("{other:?} is no pool"),
    }
}

fn all<M: Machine>(fixture: &Fixture<M>) -> [(String, Option<&'static str>); 3] {
    ["a", "b", "c"].map(|name| in_force(fixture, ip_pool(name)))
}

/// R3.11, R3.20, R3.22
fn two_pools_exchange_their_ranges<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.entry(vec![put("a", B), put("b", A)]);
    assert_eq!(
        all(&fixture),
        [(B.into(), None), (A.into(), None), (C.into(), None)]
    );
    let met = |event: &Event| matches!(event, Event::Met { .. });
    assert_eq!(
        fixture
            .changes
            .iter()
            .filter(|change| met(&change.event))
            .count(),
        2
    );
}

/// R3.8, R3.11, R3.13
fn three_pools_exchange_theirs_over_two_entries<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.entry(vec![put("a", B), put("b", C)]);
    assert_eq!(
        all(&fixture),
        [
            (A.into(), Some("PoolOverlap")),
            (B.into(), Some("PoolOverlap")),
            (C.into(), None)
        ]
    );
    fixture = fixture.rebuilt();
    fixture.act(put("c", A));
    assert_eq!(
        all(&fixture),
        [(B.into(), None), (C.into(), None), (A.into(), None)]
    );
    let vm = fixture.attempt_grant("vm", &["c"], &[]).expect("in force");
    assert_eq!(vm.granted[0].first.to_string(), "10.0.0.10");
}

/// R3.6, R3.11
fn an_exchange_waits_for_what_is_held<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.hold("b", &["10.0.0.22"]);
    fixture.entry(vec![put("a", B), put("b", C), put("c", A)]);
    assert_eq!(all(&fixture).map(|(ranges, _)| ranges), [A, B, C]);
    fixture = fixture.rebuilt();
    fixture.release("10.0.0.22");
    assert_eq!(
        all(&fixture),
        [(B.into(), None), (C.into(), None), (A.into(), None)]
    );
}

/// R3.7, R3.21, R10.16
fn addresses_chosen_by_the_ledger_move_with_the_exchange<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let put = |name: &str, text: &str| Action::from(pool(external(name), "", &[text]));
    fixture.entry(vec![
        put("x", "10.1.0.1-10.1.0.3"),
        put("y", "10.1.0.3-10.1.0.6"),
    ]);
    fixture.act(put("y", "10.1.0.4-10.1.0.6"));
    for (name, created, pool) in [("e", 2, "x"), ("f", 1, "x"), ("g", 3, "y")] {
        fixture.egress(put_egress(name, created, vec![chosen_from(pool)]));
    }
    fixture.entry(vec![
        put("x", "10.1.0.3-10.1.0.5"),
        put("y", "10.1.0.1-10.1.0.2"),
    ]);
    assert_eq!(
        in_force(&fixture, external("x")),
        ("10.1.0.3-10.1.0.5".into(), None)
    );
    assert_eq!(
        fixture.egress_addresses("f"),
        ["10.1.0.3"],
        "the older one first"
    );
    assert_eq!(fixture.egress_addresses("e"), ["10.1.0.4"]);
    assert_eq!(fixture.egress_addresses("g"), ["10.1.0.1"]);
    fixture.egress(put_egress("asked", 4, vec![asked_of("y", "10.1.0.2")]));
    let outcome = fixture.pool(pool(external("y"), "", &["10.1.0.6-10.1.0.9"]));
    assert_eq!(outcome.waiting[0].code(), "RangeStillHeld");
}

/// R3.11
fn the_first_of_two_that_want_one_range_gets_it<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.entry(vec![put("b", C), put("a", C), put("c", B)]);
    assert_eq!(
        all(&fixture),
        [
            (A.into(), Some("PoolOverlap")),
            (C.into(), None),
            (B.into(), None)
        ]
    );
}

/// R3.12. Pool `a` waits for `c`, `c` waits for what is held, and `b` wants what `a` does.
fn one_comes_into_force_alone_if_none_do_together<M: Machine>() {
    const D: &str = "10.0.0.40-10.0.0.44";
    const E: &str = "10.0.0.50-10.0.0.54";
    let mut fixture = fixture::<M>();
    fixture.hold("b", &["10.0.0.22"]);
    fixture.hold("c", &["10.0.0.32"]);
    fixture.pool(of("a", &[C, E]));
    fixture.act(put("b", E));
    fixture.act(put("c", D));
    assert_eq!(all(&fixture).map(|(ranges, _)| ranges), [A, B, C]);
    fixture = fixture.rebuilt();
    fixture.release("10.0.0.22");
    assert_eq!(all(&fixture).map(|(ranges, _)| ranges), [A, E, C]);
}

/// Nine free addresses, four of which are leaving, and one leaving address that is held.
fn shrinking<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(of("p", &["10.0.0.10-10.0.0.19"]));
    fixture.hold("p", &["10.0.0.10"]);
    let outcome = fixture.pool(of("p", &["10.0.0.15-10.0.0.19"]));
    assert_eq!(outcome.waiting[0].code(), "RangeStillHeld");
    fixture
}

/// R4.12, R3.23, R3.24
fn addresses_that_leave_are_given_last<M: Machine>() {
    let mut fixture = shrinking::<M>();
    let one = |fixture: &mut Fixture<M>, name| {
        fixture
            .attempt_grant(name, &["p"], &[])
            .expect("free")
            .granted[0]
            .first
            .to_string()
    };
    assert_eq!(one(&mut fixture, "one"), "10.0.0.15");
    fixture.reserve("s", spec(3, &["p"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.16", "1 10.0.0.17", "2 10.0.0.18"]
    );
    fixture = fixture.rebuilt();
    assert_eq!(one(&mut fixture, "two"), "10.0.0.19");
    assert_eq!(one(&mut fixture, "three"), "10.0.0.11", "there is no other");
    fixture.release("three");
    fixture.release("10.0.0.10");
    assert_eq!(
        in_force(&fixture, ip_pool("p")),
        ("10.0.0.15-10.0.0.19".into(), None)
    );
}

/// R5.21
fn growth_takes_none_that_leaves<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(of("p", &["10.0.0.10-10.0.0.19"]));
    fixture.reserve("s", spec(2, &["p"]));
    fixture.pool(of("p", &["10.0.0.10-10.0.0.10", "10.0.0.15-10.0.0.19"]));
    fixture.reserve("s", spec(3, &["p"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "1 10.0.0.11", "2 10.0.0.15"]
    );
}

/// R3.24, R4.16
fn addresses_that_leave_are_given_by_name<M: Machine>() {
    let mut fixture = shrinking::<M>();
    let named = fixture
        .attempt_grant("vm", &["p"], &["10.0.0.12"])
        .expect("in force still");
    assert!(named.changed && named.notes.is_empty());
}

/// R3.39, R3.40
fn a_reservation_moves_into_the_range_that_its_pool_adds<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.act(raise_rules(6));
    fixture.pool(of("p", &[A]));
    fixture.reserve("s", spec(1, &["p"]));
    fixture.bind("s", 0, "old", &["p"]);

    fixture.pool(of("p", &[B]));
    let moved = ReserveSpec {
        fixed: vec![[10, 0, 0, 22].into()],
        ..spec(1, &["p"])
    };
    assert_eq!(
        fixture.reserve("s", moved).waiting[0].code(),
        "AddressOutside"
    );

    fixture.act(raise_rules(7));
    assert_eq!(
        in_force(&fixture, ip_pool("p")),
        (format!("{B} {A}"), Some("RangeStillHeld"))
    );
    assert!(fixture.holder("10.0.0.22").is_some());

    fixture.bind("s", 0, "new", &["p"]);
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.22"]);
    assert_eq!(in_force(&fixture, ip_pool("p")), (B.into(), None));
}

/// R3.39, R3.40
fn an_added_range_waits_only_for_its_own_overlap<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.act(raise_rules(7));
    fixture.hold("a", &["10.0.0.10"]);

    fixture.pool(of("a", &[B, "10.0.0.12-10.0.0.17"]));
    assert_eq!(
        in_force(&fixture, ip_pool("a")),
        ("10.0.0.10-10.0.0.17".into(), Some("PoolOverlap"))
    );

    fixture = fixture.rebuilt();
    fixture.delete_pool(ip_pool("b"));
    assert_eq!(
        in_force(&fixture, ip_pool("a")),
        (format!("{B} 10.0.0.10-10.0.0.17"), Some("RangeStillHeld"))
    );
}

/// R3.41
fn a_pool_that_is_split_yields_what_nobody_holds<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.act(raise_rules(7));
    fixture.pool(of("a", &["10.0.0.10-10.0.0.34"]));
    fixture.hold("a", &["10.0.0.10", "10.0.0.22"]);

    fixture.entry(vec![put("a", C), put("b", B)]);
    assert_eq!(in_force(&fixture, ip_pool("b")).1, Some("PoolOverlap"));

    fixture.release("10.0.0.22");
    assert_eq!(in_force(&fixture, ip_pool("b")), (B.into(), None));
    assert_eq!(
        in_force(&fixture, ip_pool("a")),
        (
            "10.0.0.10-10.0.0.19 10.0.0.25-10.0.0.34".into(),
            Some("RangeStillHeld")
        )
    );
}
