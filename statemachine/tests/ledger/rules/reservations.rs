//! Allocation for reservations: families, preference, headroom, growth, fixed addresses, and the
//! order of waiting.

use holdfast_statemachine::command::{Contiguity, PutSettings, ReserveSpec};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::{Event, Family, Ledger, Waiting};

use crate::fixture::{Fixture, ip, ip_pool, on_both, pool, set, spec};
use crate::machine::Machine;

on_both!(
    both_families_or_none,
    every_wait_is_told,
    a_family_added_is_granted_to_all_together,
    pools_in_order_of_preference,
    scattered_before_the_next_pool,
    a_required_block_goes_to_the_next_pool,
    headroom_is_left_for_growth,
    headroom_goes_when_nothing_else_is_left,
    growth_past_its_block,
    shrinking,
    fixed_addresses_wait_whole,
    fixed_addresses_of_both_families,
    fixed_addresses_without_a_pool,
    fixed_addresses_change_places_over_a_scaling_to_zero,
    two_sets_exchange_their_fixed_addresses,
    waiters_in_order_of_their_first_wait,
    one_that_does_not_fit_is_passed_over,
    a_newer_request_keeps_its_place,
    nothing_is_recorded_for_nothing,
    a_pool_known_late_is_waited_for,
    what_it_frees_itself_wakes_it,
);

fn two_families<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(pool(
        ip_pool("four"),
        "10.0.0.1/24",
        &["10.0.0.10-10.0.0.19"],
    ));
    fixture.pool(pool(ip_pool("six"), "fd00::1/64", &["fd00::10-fd00::12"]));
    fixture
}

/// R5.19, R5.26
fn both_families_or_none<M: Machine>() {
    let mut fixture = two_families::<M>();
    fixture.reserve("s", spec(4, &["four", "six"]));
    assert!(fixture.addresses("s").is_empty(), "IPv6 has three");
    assert!(matches!(
        &fixture.waiting("s")[..],
        [Waiting::Exhausted {
            family: Family::V6,
            ..
        }]
    ));
    fixture.reserve("s", spec(3, &["four", "six"]));
    assert_eq!(fixture.addresses("s").len(), 6);
    assert!(fixture.waiting("s").is_empty());
}

/// R5.15, R5.27
fn every_wait_is_told<M: Machine>() {
    let mut fixture = two_families::<M>();
    let outcome = fixture.reserve("s", spec(11, &["four", "six"]));
    let families: Vec<_> = outcome.waiting.iter().map(Waiting::code).collect();
    assert_eq!(families, ["Exhausted", "Exhausted"]);
    let outcome = fixture.reserve("s", spec(11, &["four", "nowhere", "six"]));
    assert_eq!(
        outcome.waiting,
        [Waiting::UnknownPool {
            pools: vec![ip_pool("nowhere")]
        }]
    );
}

/// R5.19, R5.14
fn a_family_added_is_granted_to_all_together<M: Machine>() {
    let mut fixture = two_families::<M>();
    fixture.reserve("s", spec(4, &["four"]));
    fixture.reserve("s", spec(4, &["four", "six"]));
    assert_eq!(fixture.addresses("s").len(), 4, "IPv6 has three");
    fixture.reserve("s", spec(3, &["four", "six"]));
    assert_eq!(fixture.addresses("s")[..2], ["0 10.0.0.10", "0 fd00::10"]);
}

fn preference<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(pool(ip_pool("a"), "10.0.0.1/24", &["10.0.0.10-10.0.0.14"]));
    fixture.pool(pool(ip_pool("b"), "10.0.0.1/24", &["10.0.0.20-10.0.0.29"]));
    fixture
}

/// R4.13
fn pools_in_order_of_preference<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.reserve("s", spec(6, &["a", "b"]));
    assert_eq!(
        fixture.addresses("s")[0],
        "0 10.0.0.20",
        "the whole request in the first that fits"
    );
    fixture.reserve("t", spec(5, &["a", "b"]));
    assert_eq!(fixture.addresses("t")[0], "0 10.0.0.10");
}

/// R4.14
fn scattered_before_the_next_pool<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.hold("a", &["10.0.0.11", "10.0.0.13"]);
    fixture.reserve("s", spec(3, &["a", "b"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "1 10.0.0.12", "2 10.0.0.14"]
    );
}

/// R4.14, R5.22
fn a_required_block_goes_to_the_next_pool<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.hold("a", &["10.0.0.11", "10.0.0.13"]);
    let required = |replicas| ReserveSpec {
        contiguity: Contiguity::Required,
        ..spec(replicas, &["a", "b"])
    };
    fixture.reserve("s", required(3));
    assert_eq!(fixture.addresses("s")[0], "0 10.0.0.20");
    let outcome = fixture.reserve("t", required(8));
    assert_eq!(outcome.waiting[0].code(), "Exhausted");
}

/// R4.10, R4.12, R5.21
fn headroom_is_left_for_growth<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.reserve(
        "s",
        ReserveSpec {
            headroom: 2,
            ..spec(2, &["b"])
        },
    );
    fixture.reserve("t", spec(2, &["b"]));
    assert_eq!(fixture.addresses("t"), ["0 10.0.0.24", "1 10.0.0.25"]);
    fixture.reserve(
        "s",
        ReserveSpec {
            headroom: 2,
            ..spec(4, &["b"])
        },
    );
    assert_eq!(fixture.addresses("s")[2..], ["2 10.0.0.22", "3 10.0.0.23"]);
}

/// R4.12, R4.17, R4.16
fn headroom_goes_when_nothing_else_is_left<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.reserve(
        "s",
        ReserveSpec {
            headroom: 8,
            ..spec(2, &["b"])
        },
    );
    let outcome = fixture.reserve("t", spec(2, &["b"]));
    assert_eq!(fixture.addresses("t"), ["0 10.0.0.22", "1 10.0.0.23"]);
    assert_eq!(outcome.notes, vec![Note::WasHeadroom { of: set("s") }; 2]);
    // By name it is given at once, and the outcome says so. What is held ends the headroom.
    let outcome = fixture
        .attempt_grant("vm", &["b"], &["10.0.0.29"])
        .expect("free");
    assert!(outcome.notes.is_empty());
}

/// R5.23
fn growth_past_its_block<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.reserve("s", spec(2, &["a", "b"]));
    fixture.hold("a", &["10.0.0.12"]);
    fixture.reserve("s", spec(3, &["a", "b"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "1 10.0.0.11", "2 10.0.0.13"]
    );
    // Its own pool first, though another is named before it.
    let mut fixture = preference::<M>();
    fixture.reserve("s", spec(2, &["b"]));
    fixture.hold("b", &["10.0.0.22"]);
    fixture.reserve("s", spec(3, &["a", "b"]));
    assert_eq!(fixture.addresses("s")[2], "2 10.0.0.23");
}

/// R6.4 to R6.6
fn shrinking<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.reserve("s", spec(4, &["a"]));
    fixture.bind("s", 3, "p3", &["a"]);
    fixture.reserve("s", spec(1, &["a"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "3 10.0.0.13"],
        "never had a Pod: freed; bound: kept"
    );
    fixture.unbind("s", 3, "p3");
    assert_eq!(
        fixture.addresses("s").len(),
        2,
        "retained until the StatefulSet is deleted"
    );
    fixture.reserve("s", spec(4, &["a"]));
    assert_eq!(fixture.addresses("s")[3], "3 10.0.0.13", "wanted again");
}

fn fixed(replicas: u32, pools: &[&str], addresses: &[&str]) -> ReserveSpec {
    ReserveSpec {
        fixed: addresses.iter().map(|text| ip(text)).collect(),
        ..spec(replicas, pools)
    }
}

/// R5.16, R5.20, R5.19
fn fixed_addresses_wait_whole<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.hold("a", &["10.0.0.12"]);
    let outcome = fixture.reserve("s", fixed(2, &["a"], &["10.0.0.14", "10.0.0.12"]));
    assert!(
        matches!(&outcome.waiting[..], [Waiting::AddressHeld { address, .. }] if *address == ip("10.0.0.12"))
    );
    assert!(fixture.addresses("s").is_empty());
    fixture.release("10.0.0.12");
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.14", "1 10.0.0.12"]);
    let outcome = fixture.reserve("t", fixed(1, &["a"], &["10.0.0.99"]));
    assert_eq!(outcome.waiting[0].code(), "AddressOutside");
    // Items beyond the replicas are not held.
    fixture.reserve("u", fixed(1, &["a"], &["10.0.0.10", "10.0.0.11"]));
    assert_eq!(fixture.addresses("u"), ["0 10.0.0.10"]);
}

/// R5.17, R5.27
fn fixed_addresses_of_both_families<M: Machine>() {
    let mut fixture = two_families::<M>();
    let put = fixed(3, &["four", "six"], &["10.0.0.15", "fd00::12", "10.0.0.11"]);
    let outcome = fixture.reserve("s", put);
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.15", "0 fd00::12"],
        "the shortest list counts for both"
    );
    let missing = |family, first_ordinal, count| Waiting::FixedAddressMissing {
        family,
        first_ordinal,
        count,
    };
    assert_eq!(
        outcome.waiting,
        [missing(Family::V4, 2, 1), missing(Family::V6, 1, 2)]
    );
}

/// R5.18
fn fixed_addresses_without_a_pool<M: Machine>() {
    let mut fixture = two_families::<M>();
    let outcome = fixture.reserve("s", fixed(1, &["four"], &["fd00::12"]));
    assert_eq!(
        outcome.waiting,
        [Waiting::AddressOutside {
            address: ip("fd00::12"),
            pools: Vec::new()
        }]
    );
    assert!(fixture.addresses("s").is_empty());
}

/// R6.27, R5.20
fn fixed_addresses_change_places_over_a_scaling_to_zero<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.reserve("s", fixed(2, &["a"], &["10.0.0.11", "10.0.0.13"]));
    fixture.bind("s", 0, "p0", &["a"]);
    fixture.bind("s", 1, "p1", &["a"]);
    let exchanged = |replicas| fixed(replicas, &["a"], &["10.0.0.13", "10.0.0.11"]);
    let before = ["0 10.0.0.11", "1 10.0.0.13"];
    assert_eq!(
        fixture.reserve("s", exchanged(2)).waiting[0].code(),
        "AddressHeld"
    );
    fixture.unbind("s", 1, "p1");
    assert_eq!(fixture.addresses("s"), before, "the next Pod needs one");
    fixture.reserve(
        "s",
        ReserveSpec {
            rolled_out: false,
            ..exchanged(0)
        },
    );
    assert_eq!(
        fixture.addresses("s"),
        before,
        "Pods of the older template may still come"
    );
    fixture.reserve("s", exchanged(0));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.11"], "a Pod uses it");
    fixture.unbind("s", 0, "p0");
    assert!(fixture.addresses("s").is_empty());
    fixture.reserve("s", exchanged(2));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.13", "1 10.0.0.11"]);
    // Those that stay the same are retained.
    fixture.bind("s", 1, "p2", &["a"]);
    fixture.unbind("s", 1, "p2");
    fixture.reserve("s", exchanged(1));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.13", "1 10.0.0.11"]);
}

/// R6.27
fn two_sets_exchange_their_fixed_addresses<M: Machine>() {
    let mut fixture = preference::<M>();
    for (name, address) in [("s", "10.0.0.11"), ("t", "10.0.0.13")] {
        fixture.reserve(name, fixed(1, &["a"], &[address]));
        fixture.bind(name, 0, name, &["a"]);
    }
    fixture.reserve("s", fixed(1, &["a"], &["10.0.0.13"]));
    fixture.reserve("t", fixed(1, &["a"], &["10.0.0.11"]));
    assert_eq!(
        (fixture.waiting("s").len(), fixture.waiting("t").len()),
        (1, 1)
    );
    fixture.reserve("t", fixed(0, &["a"], &["10.0.0.11"]));
    fixture.unbind("t", 0, "t");
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.13", "0 10.0.0.11!"],
        "its Pod still uses the former one"
    );
    fixture.unbind("s", 0, "s");
    fixture.reserve("t", fixed(1, &["a"], &["10.0.0.11"]));
    let addresses = (fixture.addresses("s"), fixture.addresses("t"));
    assert_eq!(
        addresses,
        (vec!["0 10.0.0.13".into()], vec!["0 10.0.0.11".into()])
    );
}

/// R8.5
fn waiters_in_order_of_their_first_wait<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.hold(
        "a",
        &[
            "10.0.0.10",
            "10.0.0.11",
            "10.0.0.12",
            "10.0.0.13",
            "10.0.0.14",
        ],
    );
    fixture.reserve("z", spec(1, &["a"]));
    fixture.reserve("y", spec(1, &["a"]));
    fixture.release("10.0.0.12");
    assert_eq!(
        (fixture.addresses("z").len(), fixture.addresses("y").len()),
        (1, 0)
    );
    fixture.release("10.0.0.11");
    assert_eq!(fixture.addresses("y"), ["0 10.0.0.11"]);
}

/// R8.5, R8.3
fn one_that_does_not_fit_is_passed_over<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.hold(
        "a",
        &[
            "10.0.0.10",
            "10.0.0.11",
            "10.0.0.12",
            "10.0.0.13",
            "10.0.0.14",
        ],
    );
    fixture.reserve("big", spec(3, &["a"]));
    fixture.reserve("small", spec(1, &["a"]));
    fixture.release("10.0.0.12");
    assert_eq!(
        (
            fixture.addresses("big").len(),
            fixture.addresses("small").len()
        ),
        (0, 1)
    );
}

/// R5.28
fn a_newer_request_keeps_its_place<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.hold(
        "a",
        &[
            "10.0.0.10",
            "10.0.0.11",
            "10.0.0.12",
            "10.0.0.13",
            "10.0.0.14",
        ],
    );
    fixture.reserve("first", spec(2, &["a"]));
    fixture.reserve("second", spec(1, &["a"]));
    fixture.reserve("first", spec(1, &["a"]));
    fixture.release("10.0.0.12");
    assert_eq!(
        (
            fixture.addresses("first").len(),
            fixture.addresses("second").len()
        ),
        (1, 0)
    );
}

/// R5.7, R5.8, R6.8
fn nothing_is_recorded_for_nothing<M: Machine>() {
    let mut fixture = preference::<M>();
    assert!(!fixture.reserve("s", spec(3, &[])).changed);
    assert!(
        fixture
            .row(&holdfast_statemachine::Key::Reservation(set("s")))
            .is_none()
    );
    fixture.reserve("s", spec(2, &["a"]));
    let again = fixture.reserve("s", spec(2, &["a"]));
    assert!(!again.changed && again.granted.is_empty() && fixture.changes.is_empty());
    // The annotation taken away: what is held stays until its Pod is gone.
    fixture.bind("s", 1, "p1", &["a"]);
    fixture.reserve("s", spec(2, &[]));
    assert_eq!(fixture.addresses("s"), ["1 10.0.0.11"]);
    fixture.unbind("s", 1, "p1");
    assert!(fixture.addresses("s").is_empty());
}

/// R5.15, R8.3. What the reservation needs of a pool is only known once the pool is.
fn a_pool_known_late_is_waited_for<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.reserve("s", spec(2, &["four", "six"]));
    fixture.pool(pool(
        ip_pool("four"),
        "10.0.0.1/24",
        &["10.0.0.10-10.0.0.12"],
    ));
    fixture.hold("four", &["10.0.0.11", "10.0.0.12"]);
    fixture.pool(pool(ip_pool("six"), "fd00::1/64", &["fd00::10-fd00::12"]));
    assert!(
        fixture.addresses("s").is_empty(),
        "one IPv4 address is free"
    );
    fixture.release("10.0.0.12");
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "0 fd00::10", "1 10.0.0.12", "1 fd00::11"]
    );
}

/// R8.7, R15.12. The only waiter goes on with what its own command freed after the search.
fn what_it_frees_itself_wakes_it<M: Machine>() {
    let mut fixture = preference::<M>();
    fixture.reserve("s", spec(1, &["a"]));
    let outcome = fixture.reserve(
        "s",
        ReserveSpec {
            start: 1,
            ..fixed(1, &["a"], &["10.0.0.10"])
        },
    );
    assert!(outcome.waiting.is_empty());
    assert_eq!(fixture.addresses("s"), ["1 10.0.0.10"]);
}

/// R2.4, R2.5, R15.14. These pools are too large for the model, so this is the ledger alone.
#[test]
fn very_large_pools() {
    let mut fixture = Fixture::<Ledger>::new();
    fixture.settings(PutSettings {
        max_replicas: Some(50_000),
        ..PutSettings::default()
    });
    fixture.pool(pool(ip_pool("eight"), "10.0.0.1/8", &["10.0.0.0/8"]));
    fixture.pool(pool(ip_pool("subnet"), "fd00::1/64", &["fd00::/64"]));
    fixture.reserve("s", spec(2, &["eight", "subnet"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.2", "0 fd00::2", "1 10.0.0.3", "1 fd00::3"]
    );
    let last = fixture.attempt_grant(
        "last",
        &["eight", "subnet"],
        &["10.255.255.254", "fd00::ffff:ffff:ffff:ffff"],
    );
    assert_eq!(last.expect("usable").granted.len(), 2);
    let broadcast = fixture.attempt_grant("broadcast", &["eight"], &["10.255.255.255"]);
    assert_eq!(broadcast.expect_err("never given").code(), "AddressOutside");
    fixture.budget(65_536);
    let outcome = fixture.reserve("many", spec(50_000, &["eight"]));
    assert_eq!(
        (outcome.granted.len(), outcome.granted[0].count),
        (1, 50_000)
    );
    assert_eq!(
        fixture
            .changes
            .iter()
            .filter(|change| matches!(change.event, Event::Granted { .. }))
            .count(),
        50_000
    );
}
