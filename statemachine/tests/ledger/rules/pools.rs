//! Pools that overlap, shrink, are deleted, and are recreated.

use holdfast_statemachine::command::{Observe, Observed};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::row::{Holder, RetiredRow};
use holdfast_statemachine::{Action, Event, Key, PoolId, Row, Waiting};

use crate::fixture::{
    Fixture, asked_of, chosen_from, external, ip, ip_pool, on_both, pool, put_egress, set, spec,
};
use crate::machine::Machine;

on_both!(
    an_overlap_waits,
    a_range_still_held_waits,
    a_retired_pool_gives_nothing_and_counts_for_overlap,
    a_pool_put_again_takes_over_what_is_inside,
    another_uid_keeps_what_is_inside,
    a_reservation_follows_its_recreated_pool,
    a_running_pod_keeps_its_address_in_a_recreated_pool,
    egress_addresses_outside_new_ranges,
    an_egress_that_no_longer_asks_lets_a_pool_have_its_ranges,
    a_retired_row_is_told_only_when_it_changes,
    an_asked_address_outside_a_new_pool_waits,
    observed_holders_win,
);

fn p(texts: &[&str]) -> holdfast_statemachine::command::PutPool {
    pool(ip_pool("p"), "10.0.0.1/24", texts)
}

fn retired<M: Machine>(fixture: &Fixture<M>, id: PoolId) -> Option<RetiredRow> {
    match fixture.row(&Key::Retired(id))? {
        Row::Retired(row) => Some(row),
        _ => None,
    }
}

/// R3.4, R3.5, R3.9
fn an_overlap_waits<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p(&["10.0.0.10-10.0.0.19"]));
    let outcome = fixture.pool(pool(
        external("x"),
        "",
        &["10.0.1.0/24", "10.0.0.18-10.0.0.25"],
    ));
    let [Waiting::PoolOverlap { range, with }] = &outcome.waiting[..] else {
        panic!("{:?}", outcome.waiting)
    };
    assert_eq!(
        (range.to_string(), with),
        ("10.0.0.18-10.0.0.19".to_owned(), &ip_pool("p"))
    );
    let egress = fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    assert_eq!(
        egress.waiting[0].code(),
        "Exhausted",
        "known, without addresses"
    );
    fixture.pool(p(&["10.0.0.10-10.0.0.17"]));
    assert_eq!(fixture.egress_addresses("e"), ["10.0.1.1"]);
}

/// R3.6, R3.8, R3.13
fn a_range_still_held_waits<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p(&["10.0.0.10-10.0.0.19"]));
    fixture.hold("p", &["10.0.0.15", "10.0.0.17"]);
    let outcome = fixture.pool(p(&["10.0.0.10-10.0.0.14"]));
    assert!(
        matches!(&outcome.waiting[..], [Waiting::RangeStillHeld { address, held: 2, .. }]
        if *address == ip("10.0.0.15"))
    );
    let still = fixture
        .attempt_grant("vm", &["p"], &["10.0.0.19"])
        .expect("the ranges last accepted are in force");
    assert!(still.changed);
    for name in ["10.0.0.15", "10.0.0.17", "vm"] {
        fixture.release(name);
    }
    let outside = fixture
        .attempt_grant("late", &["p"], &["10.0.0.19"])
        .expect_err("in force now");
    assert_eq!(outside.code(), "AddressOutside");
}

/// R3.25 to R3.30, R15.18
fn a_retired_pool_gives_nothing_and_counts_for_overlap<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p(&["10.0.0.10-10.0.0.19"]));
    fixture.hold("p", &["10.0.0.15"]);
    let outcome = fixture.delete_pool(ip_pool("p"));
    assert_eq!(outcome.notes, [Note::Retired { held: 1 }]);
    assert_eq!(
        fixture
            .attempt_grant("vm", &["p"], &[])
            .expect_err("gone")
            .code(),
        "Unknown"
    );
    fixture.pool(pool(ip_pool("q"), "10.0.0.1/24", &["10.0.0.19-10.0.0.20"]));
    assert_eq!(
        fixture
            .attempt_grant("vm", &["q"], &[])
            .expect_err("waits")
            .code(),
        "PoolExhausted"
    );
    fixture.release("10.0.0.15");
    assert!(retired(&fixture, ip_pool("p")).is_none());
    fixture.attempt_grant("vm", &["q"], &[]).expect("in force");
}

/// R3.15, R3.16
fn a_pool_put_again_takes_over_what_is_inside<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p(&["10.0.0.10-10.0.0.19"]));
    fixture.hold("p", &["10.0.0.11", "10.0.0.18"]);
    fixture.delete_pool(ip_pool("p"));
    let outcome = fixture.pool(p(&["10.0.0.10-10.0.0.14"]));
    assert_eq!(outcome.notes, [Note::Retired { held: 1 }]);
    let left = retired(&fixture, ip_pool("p")).expect("one address is left outside");
    assert_eq!(
        left.ranges
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>(),
        ["10.0.0.15-10.0.0.19"]
    );
    fixture.release("10.0.0.11");
    assert!(retired(&fixture, ip_pool("p")).is_some());
    fixture.release("10.0.0.18");
    assert!(retired(&fixture, ip_pool("p")).is_none());
}

/// R3.32, R3.33, R3.35
fn another_uid_keeps_what_is_inside<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p(&["10.0.0.10-10.0.0.19"]));
    fixture.hold("p", &["10.0.0.11", "10.0.0.18"]);
    let before = fixture.row(&Key::Grant(ip("10.0.0.11")));
    let mut new = p(&["10.0.0.10-10.0.0.14"]);
    new.uid = "another".into();
    fixture.pool(new);
    assert_eq!(
        fixture.row(&Key::Grant(ip("10.0.0.11"))),
        before,
        "untouched"
    );
    assert!(
        fixture
            .changes
            .iter()
            .all(|change| !matches!(change.event, Event::Released { .. }))
    );
    assert!(retired(&fixture, ip_pool("p")).is_some());
    assert!(
        !fixture.delete_pool(ip_pool("p")).changed,
        "of the former UID"
    );
}

/// R3.31, R5.15, R5.14
fn a_reservation_follows_its_recreated_pool<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p(&["10.0.0.10-10.0.0.12"]));
    fixture.reserve("s", spec(2, &["p"]));
    fixture.delete_pool(ip_pool("p"));
    assert_eq!(
        fixture.waiting("s"),
        [Waiting::UnknownPool {
            pools: vec![ip_pool("p")]
        }]
    );
    assert_eq!(fixture.addresses("s").len(), 2, "kept");
    fixture.pool(p(&["10.0.0.11-10.0.0.19"]));
    assert!(fixture.waiting("s").is_empty());
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.12", "1 10.0.0.11"],
        "what is inside is kept"
    );
}

/// R5.10, R6.1
fn a_running_pod_keeps_its_address_in_a_recreated_pool<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p(&["10.0.0.10-10.0.0.12"]));
    fixture.reserve("s", spec(1, &["p"]));
    fixture.bind("s", 0, "u1", &["p"]);
    fixture.delete_pool(ip_pool("p"));
    fixture.pool(p(&["10.0.0.20-10.0.0.22"]));
    let running = Holder::Ordinal {
        id: set("s"),
        ordinal: 0,
        former: true,
    };
    assert_eq!(
        fixture.holder("10.0.0.10"),
        Some(running),
        "its Pod still runs with it"
    );
    fixture.unbind("s", 0, "u1");
    fixture.bind("s", 0, "u2", &["p"]);
    assert_eq!(
        fixture.holder("10.0.0.10"),
        None,
        "no Pod runs with it any more"
    );
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.20"]);
}

/// R3.7, R10.16
fn egress_addresses_outside_new_ranges<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(external("x"), "", &["10.1.0.0/30"]));
    fixture.egress(put_egress("chosen", 1, vec![chosen_from("x")]));
    fixture.egress(put_egress("asked", 2, vec![asked_of("x", "10.1.0.2")]));
    let outcome = fixture.pool(pool(external("x"), "", &["10.1.0.8-10.1.0.9"]));
    assert!(
        matches!(&outcome.waiting[..], [Waiting::RangeStillHeld { address, held: 1, .. }]
        if *address == ip("10.1.0.2")),
        "what the ledger chose does not count"
    );
    fixture.delete_egress("asked");
    assert_eq!(fixture.egress_addresses("chosen"), ["10.1.0.8"]);
}

/// R3.7, R10.8
fn an_egress_that_no_longer_asks_lets_a_pool_have_its_ranges<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(external("x"), "", &["10.1.0.0/30"]));
    fixture.egress(put_egress("e", 1, vec![asked_of("x", "10.1.0.2")]));
    fixture.pool(pool(external("x"), "", &["10.1.0.8-10.1.0.9"]));
    assert_eq!(fixture.egress_addresses("e"), ["10.1.0.2"]);
    fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    assert_eq!(fixture.egress_addresses("e"), ["10.1.0.8"]);
}

/// R3.17, R15.2
fn a_retired_row_is_told_only_when_it_changes<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(external("x"), "", &["10.1.0.8-10.1.0.9"]));
    let owner = holdfast_statemachine::command::Owner::Named {
        name: "vm".into(),
        uid: "".into(),
    };
    fixture.act(Action::Grant(holdfast_statemachine::command::Grant {
        owner,
        kind: external("x").kind,
        pools: vec!["x".into()],
        addresses: Vec::new(),
    }));
    fixture.delete_pool(external("x"));
    fixture.pool(pool(external("x"), "", &["10.1.0.0/30"]));
    fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    // Nothing of what is retired, 10.1.0.8, is touched by a pool that has nothing to do with it.
    fixture.pool(pool(external("x"), "", &["10.1.0.0/29"]));
    assert_eq!(fixture.egress_addresses("e"), ["10.1.0.1"]);
    assert!(
        fixture
            .changes
            .iter()
            .all(|change| !matches!(change.event, Event::Retired { .. }))
    );
    // The Egress's address is outside the new ranges: it is the retired row's until it is freed.
    fixture.pool(pool(external("x"), "", &["10.1.0.2-10.1.0.4"]));
    assert_eq!(fixture.egress_addresses("e"), ["10.1.0.2"]);
    let told = fixture
        .changes
        .iter()
        .filter_map(|change| match change.event {
            Event::Retired { held, .. } => Some(held),
            _ => None,
        });
    assert_eq!(told.collect::<Vec<_>>(), [2, 1]);
}

/// R10.16, R10.14
fn an_asked_address_outside_a_new_pool_waits<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(external("x"), "", &["10.1.0.0/30"]));
    fixture.egress(put_egress("asked", 2, vec![asked_of("x", "10.1.0.2")]));
    let mut new = pool(external("x"), "", &["10.1.0.8-10.1.0.9"]);
    new.uid = "another".into();
    fixture.pool(new);
    assert_eq!(fixture.egress_addresses("asked"), ["AddressOutside"]);
    assert_eq!(
        fixture.egress_row("asked").items[0].asked,
        Some(ip("10.1.0.2")),
        "never replaced"
    );
}

/// R14.9 to R14.11, R14.13, R14.14, R14.19
fn observed_holders_win<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p(&["10.0.0.10-10.0.0.19"]));
    fixture.reserve("s", spec(2, &["p"]));
    fixture.bind("s", 1, "p1", &["p"]);
    let entry = |address: &str| Observed {
        address: ip(address),
        owner: "them".into(),
        ordinal: None,
    };
    let observe = |entries, gone: &[&str]| {
        Action::Observe(Observe {
            pool: "p".into(),
            entries,
            gone: gone.iter().map(|address| ip(address)).collect(),
        })
    };
    fixture.act(observe(
        ["10.0.0.10", "10.0.0.11", "10.0.0.15", "10.9.9.9"]
            .map(entry)
            .to_vec(),
        &[],
    ));
    let them = Some(Holder::Observed {
        owner: "them".into(),
    });
    assert_eq!(
        (fixture.holder("10.0.0.10"), fixture.holder("10.0.0.15")),
        (them.clone(), them)
    );
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.12", "1 10.0.0.11"],
        "planned anew; a bound Pod's is left"
    );
    fixture.act(observe(
        vec![entry("10.0.0.10")],
        &["10.0.0.10", "10.0.0.12", "10.0.0.15"],
    ));
    assert_eq!(fixture.holder("10.0.0.15"), None);
    assert!(
        fixture.holder("10.0.0.10").is_some(),
        "an entry names it, too"
    );
    assert!(fixture.holder("10.0.0.12").is_some(), "it is an ordinal's");
    let unknown = Action::Observe(Observe {
        pool: "q".into(),
        entries: Vec::new(),
        gone: Vec::new(),
    });
    let unknown = fixture.attempt(unknown);
    assert_eq!(unknown.expect_err("no such pool").code(), "Unknown");
}
