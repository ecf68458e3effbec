//! Strict cool-down, and who gets an IP after its cool-down.

use holdfast_statemachine::command::{Observe, Observed, ReserveSpec, Retention};
use holdfast_statemachine::{Action, Waiting};

use crate::fixture::{
    Fixture, asked_of, chosen_from, external, ip, ip_pool, on_both, pool, put_egress, spec,
};
use crate::machine::Machine;

on_both!(
    a_strict_cool_down_is_waited_for,
    a_closed_address_goes_back_to_its_former_holder,
    a_closed_address_goes_back_to_its_ordinal,
    an_egress_gets_its_own_again,
    an_observer_is_believed,
    the_longest_cooled_is_given_first,
);

/// Two addresses, which cool for 1,000 ms.
fn fixture<M: Machine>(strict: bool) -> Fixture<M> {
    let mut fixture = Fixture::new();
    let mut put = pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.11"]);
    put.cool_down = 1_000;
    put.strict = strict;
    fixture.pool(put);
    fixture
}

/// R4.21, R4.22, R3.37
fn a_strict_cool_down_is_waited_for<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.hold("p", &["10.0.0.10", "10.0.0.11"]);
    fixture.release("10.0.0.11");
    fixture.reserve("s", spec(1, &["p"]));
    assert!(
        matches!(&fixture.waiting("s")[..], [Waiting::Exhausted { tried, .. }] if tried[0].free == 0)
    );
    fixture.after(999);
    assert!(fixture.addresses("s").is_empty());
    fixture.after(1);
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.11"]);
}

/// R4.23, R4.24
fn a_closed_address_goes_back_to_its_former_holder<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.attempt_grant("other", &["p"], &[]).expect("free");
    fixture.attempt_grant("vm", &["p"], &[]).expect("free");
    fixture.release("other");
    fixture.release("vm");
    assert_eq!(
        fixture
            .attempt_grant("new", &["p"], &["10.0.0.11"])
            .expect_err("closed")
            .code(),
        "AddressHeld"
    );
    assert_eq!(
        fixture
            .attempt_grant("new", &["p"], &[])
            .expect_err("closed")
            .code(),
        "PoolExhausted"
    );
    let again = fixture.attempt_grant("vm", &["p"], &[]).expect("its own");
    assert_eq!(
        (again.granted[0].first, again.notes.len()),
        (ip("10.0.0.11"), 0)
    );
}

/// R5.30
fn a_closed_address_goes_back_to_its_ordinal<M: Machine>() {
    let releasing = |replicas| ReserveSpec {
        when_scaled: Retention::Release,
        ..spec(replicas, &["p"])
    };
    let mut fixture = Fixture::<M>::new();
    let mut put = pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.15"]);
    put.cool_down = 1_000;
    put.strict = true;
    fixture.pool(put);
    fixture.reserve("s", releasing(4));
    fixture.reserve("s", releasing(1));
    // Another ordinal does not get what ordinal 1 had, though it is of the same StatefulSet.
    fixture.reserve(
        "s",
        ReserveSpec {
            start: 3,
            ..releasing(2)
        },
    );
    assert_eq!(fixture.addresses("s"), ["3 10.0.0.13", "4 10.0.0.14"]);
    fixture.reserve("s", releasing(5));
    let all = [
        "0 10.0.0.10",
        "1 10.0.0.11",
        "2 10.0.0.12",
        "3 10.0.0.13",
        "4 10.0.0.14",
    ];
    assert_eq!(fixture.addresses("s"), all);
}

/// R4.23
fn an_egress_gets_its_own_again<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let mut put = pool(external("x"), "", &["10.1.0.1-10.1.0.2"]);
    put.cool_down = 1_000;
    put.strict = true;
    fixture.pool(put);
    for name in ["a", "b"] {
        fixture.egress(put_egress(name, 1, vec![chosen_from("x")]));
    }
    fixture.delete_egress("a");
    fixture.delete_egress("b");
    fixture.egress(put_egress("c", 1, vec![asked_of("x", "10.1.0.2")]));
    fixture.egress(put_egress("b", 1, vec![chosen_from("x")]));
    assert_eq!(
        (fixture.egress_addresses("c"), fixture.egress_addresses("b")),
        (vec!["AddressHeld".into()], vec!["10.1.0.2".into()])
    );
    fixture.egress(put_egress("a", 1, vec![asked_of("x", "10.1.0.1")]));
    assert_eq!(fixture.egress_addresses("a"), ["10.1.0.1"]);
}

/// R4.26
fn an_observer_is_believed<M: Machine>() {
    let mut fixture = fixture::<M>(true);
    fixture.hold("p", &["10.0.0.10"]);
    fixture.release("10.0.0.10");
    let seen = Observed {
        address: ip("10.0.0.10"),
        owner: "o".into(),
        ordinal: None,
    };
    fixture.act(Action::Observe(Observe {
        pool: "p".into(),
        entries: vec![seen],
        gone: Vec::new(),
    }));
    assert_eq!(fixture.held(&ip_pool("p")), ["10.0.0.10"]);
}

/// R4.25
fn the_longest_cooled_is_given_first<M: Machine>() {
    let mut fixture = fixture::<M>(false);
    fixture.hold("p", &["10.0.0.10", "10.0.0.11"]);
    fixture.release("10.0.0.11");
    fixture.after(10);
    fixture.release("10.0.0.10");
    assert_eq!(
        fixture
            .attempt_grant("vm", &["p"], &[])
            .expect("one that cools")
            .granted[0]
            .first,
        ip("10.0.0.11")
    );
}
