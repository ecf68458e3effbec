//! How long unused IPs are kept: ordinal retention and cool-down.

use holdfast_statemachine::command::{ReserveSpec, Retention};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Event, Key};

use crate::fixture::{Fixture, ip, ip_pool, on_both, pool, spec};
use crate::machine::Machine;

on_both!(
    scaled_ordinals_by_rule,
    a_retention_ends_when_wanted_again,
    a_changed_duration_counts_anew,
    after_the_set_is_deleted,
    freed_addresses_cool,
    a_cooling_address_is_open_to_its_former_holder,
    a_cooling_address_is_the_last_choice,
    deadlines_come_before_commands,
);

fn fixture<M: Machine>(cool_down: u64) -> Fixture<M> {
    let mut fixture = Fixture::new();
    let mut put = pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.13"]);
    put.cool_down = cool_down;
    fixture.pool(put);
    fixture
}

fn rule(replicas: u32, when_scaled: Retention, when_deleted: Retention) -> ReserveSpec {
    ReserveSpec {
        when_scaled,
        when_deleted,
        ..spec(replicas, &["p"])
    }
}

/// Two ordinals, the second of which had a Pod.
fn scaled<M: Machine>(when_scaled: Retention) -> Fixture<M> {
    let mut fixture = fixture::<M>(0);
    fixture.reserve("s", rule(2, when_scaled, Retention::Release));
    fixture.bind("s", 1, "p1", &["p"]);
    fixture.reserve("s", rule(1, when_scaled, Retention::Release));
    fixture.unbind("s", 1, "p1");
    fixture
}

/// R6.6, R6.7, R6.9, R6.11
fn scaled_ordinals_by_rule<M: Machine>() {
    let mut kept = scaled::<M>(Retention::Retain);
    kept.after(1_000_000_000);
    assert_eq!(kept.addresses("s").len(), 2);
    assert_eq!(scaled::<M>(Retention::Release).addresses("s").len(), 1);
    assert_eq!(scaled::<M>(Retention::After(0)).addresses("s").len(), 1);
    let mut timed = scaled::<M>(Retention::After(1_000));
    timed.after(999);
    assert_eq!(timed.addresses("s").len(), 2);
    timed.after(1);
    assert_eq!(timed.addresses("s"), ["0 10.0.0.10"]);
}

/// R6.4
fn a_retention_ends_when_wanted_again<M: Machine>() {
    let mut fixture = scaled::<M>(Retention::After(1_000));
    fixture.reserve("s", rule(2, Retention::After(1_000), Retention::Release));
    let ended = |event: &Event| {
        matches!(
            event,
            Event::Retained {
                ordinal: 1,
                until: None,
                ..
            }
        )
    };
    assert!(fixture.changes.iter().any(|change| ended(&change.event)));
    fixture.after(5_000);
    assert_eq!(fixture.addresses("s").len(), 2);
}

/// R6.9
fn a_changed_duration_counts_anew<M: Machine>() {
    let mut fixture = scaled::<M>(Retention::After(1_000));
    fixture.after(900);
    fixture.reserve("s", rule(1, Retention::After(500), Retention::Release));
    fixture.after(499);
    assert_eq!(fixture.addresses("s").len(), 2);
    fixture.after(1);
    assert_eq!(fixture.addresses("s").len(), 1);
}

/// R6.7, R6.13, R6.14
fn after_the_set_is_deleted<M: Machine>() {
    let mut fixture = fixture::<M>(0);
    fixture.reserve("s", rule(2, Retention::Retain, Retention::After(1_000)));
    fixture.bind("s", 0, "p0", &["p"]);
    fixture.bind("s", 1, "p1", &["p"]);
    fixture.unbind("s", 1, "p1");
    fixture.release_set("s");
    assert_eq!(fixture.addresses("s").len(), 2, "one bound, one retained");
    fixture.after(1_000);
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10"]);
    fixture.unbind("s", 0, "p0");
    assert_eq!(fixture.addresses("s").len(), 1);
    // Recreated in time, it finds its address again.
    fixture.reserve("s", rule(2, Retention::Retain, Retention::After(1_000)));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10", "1 10.0.0.11"]);
}

/// R4.2, R4.3, R4.6
fn freed_addresses_cool<M: Machine>() {
    let mut fixture = fixture::<M>(1_000);
    fixture.hold("p", &["10.0.0.10"]);
    fixture.release("10.0.0.10");
    assert!(fixture.row(&Key::Cooling(ip("10.0.0.10"))).is_some());
    let other = fixture.attempt_grant("vm", &["p"], &[]).expect("free");
    assert_eq!(other.granted[0].first, ip("10.0.0.11"));
    fixture.after(1_000);
    assert!(
        matches!(&fixture.changes[..], [change] if change.event == Event::Cooled { address: ip("10.0.0.10") })
    );
    let later = fixture.attempt_grant("later", &["p"], &[]).expect("free");
    assert_eq!(later.granted[0].first, ip("10.0.0.10"));
}

/// R4.4, R4.15
fn a_cooling_address_is_open_to_its_former_holder<M: Machine>() {
    let mut fixture = fixture::<M>(1_000);
    fixture.attempt_grant("vm", &["p"], &[]).expect("free");
    fixture.release("vm");
    let again = fixture.attempt_grant("vm", &["p"], &[]).expect("free");
    assert_eq!(again.granted[0].first, ip("10.0.0.10"));
    assert!(again.notes.is_empty());
    // What a reservation freed itself counts as open when it grows.
    let mut fixture = self::fixture::<M>(1_000);
    fixture.reserve("s", spec(3, &["p"]));
    fixture.reserve("s", spec(1, &["p"]));
    fixture.reserve("s", spec(3, &["p"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "1 10.0.0.11", "2 10.0.0.12"]
    );
}

/// R4.12, R4.17, R4.7
fn a_cooling_address_is_the_last_choice<M: Machine>() {
    let mut fixture = fixture::<M>(1_000);
    fixture.hold("p", &["10.0.0.10", "10.0.0.11", "10.0.0.12", "10.0.0.13"]);
    fixture.release("10.0.0.12");
    let outcome = fixture
        .attempt_grant("vm", &["p"], &[])
        .expect("the only one");
    assert_eq!(outcome.granted[0].first, ip("10.0.0.12"));
    assert!(
        matches!(&outcome.notes[..], [Note::WasCooling { former: Holder::Named { name, .. } }] if &**name == "10.0.0.12")
    );
    fixture.release("10.0.0.13");
    let named = fixture
        .attempt_grant("by-name", &["p"], &["10.0.0.13"])
        .expect("asked for by name");
    assert_eq!(named.notes.len(), 1);
}

/// R1.1, R1.7
fn deadlines_come_before_commands<M: Machine>() {
    let mut fixture = scaled::<M>(Retention::After(1_000));
    fixture.hold("p", &["10.0.0.12", "10.0.0.13"]);
    fixture.time += 1_000;
    let outcome = fixture
        .attempt_grant("vm", &["p"], &["10.0.0.11"])
        .expect("freed in the same entry");
    assert!(outcome.changed);
    // Time never runs backwards.
    fixture.time -= 5_000;
    fixture.act(Action::from(pool(
        ip_pool("q"),
        "10.0.0.1/24",
        &["10.0.0.20-10.0.0.21"],
    )));
    assert!(
        fixture
            .changes
            .iter()
            .all(|change| change.at == fixture.time + 5_000)
    );
}
