//! Settings: their bounds, their effect on existing Egresses, and the cluster version.

use holdfast_statemachine::command::{PutSettings, RaiseRules, Reserve};
use holdfast_statemachine::row::Policy;
use holdfast_statemachine::{Action, Event, Key, Rejection, Row};

use crate::fixture::{
    Fixture, chosen_from, external, ip_pool, on_both, pool, put_egress, put_node, set, spec,
};
use crate::machine::Machine;

on_both!(
    out_of_bounds,
    what_is_in_force_changes_nothing,
    a_capacity_that_unplaces_is_refused,
    a_capacity_that_unplaces_is_refused_under_consistent_hash,
    too_many_replicas_are_refused,
    a_recorded_set_above_the_bound_may_shrink,
    rules_are_raised_up_to_the_hold,
    rows_are_there_once_they_say_something,
);

fn settings(put: PutSettings) -> Action {
    Action::PutSettings(put)
}

/// R13.1, R13.2
fn out_of_bounds<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let none = PutSettings::default;
    let table = [
        PutSettings {
            max_replicas: Some(0),
            ..none()
        },
        PutSettings {
            max_replicas: Some(100_001),
            ..none()
        },
        PutSettings {
            unready_share: Some(0),
            ..none()
        },
        PutSettings {
            unready_share: Some(101),
            ..none()
        },
        PutSettings {
            entry_changes: Some(0),
            ..none()
        },
        PutSettings {
            entry_changes: Some(65_537),
            ..none()
        },
        PutSettings {
            history_age: Some(59_999),
            max_replicas: Some(5),
            ..none()
        },
    ];
    for put in table {
        assert_eq!(
            fixture
                .attempt(settings(put))
                .expect_err("out of bounds")
                .code(),
            "Malformed"
        );
        assert!(fixture.row(&Key::Settings(())).is_none());
    }
}

/// R13.3, R15.11
fn what_is_in_force_changes_nothing<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let defaults = PutSettings {
        max_replicas: Some(10_000),
        unready_share: Some(55),
        ..PutSettings::default()
    };
    assert!(!fixture.settings(defaults).changed);
    assert!(fixture.row(&Key::Settings(())).is_none());
    let other = PutSettings {
        entry_changes: Some(7),
        rules_hold: Some(1),
        ..PutSettings::default()
    };
    assert!(fixture.settings(other.clone()).changed);
    assert!(!fixture.settings(other).changed);
}

fn placed<M: Machine>(policy: Policy) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.settings(PutSettings {
        policy: Some(policy),
        unready_share: Some(60),
        ..PutSettings::default()
    });
    fixture.pool(pool(external("x"), "", &["1.1.1.0/24"]));
    for node in ["a", "b"] {
        fixture.node(put_node(node));
    }
    for i in 0..3 {
        fixture.egress(put_egress(&format!("e{i}"), i, vec![chosen_from("x")]));
    }
    fixture
}

fn homeless<M: Machine>(fixture: &Fixture<M>) -> usize {
    fixture
        .held(&external("x"))
        .iter()
        .filter(|address| fixture.node_of(address) == "none")
        .count()
}

fn capacity(default_capacity: u32, force: bool) -> Action {
    settings(PutSettings {
        default_capacity: Some(default_capacity),
        force,
        ..PutSettings::default()
    })
}

/// R13.5, R13.6
fn a_capacity_that_unplaces_is_refused<M: Machine>() {
    unplaces::<M>(Policy::Sticky);
    unplaces::<M>(Policy::Spread);
}

/// R13.5, R13.6
fn a_capacity_that_unplaces_is_refused_under_consistent_hash<M: Machine>() {
    unplaces::<M>(Policy::ConsistentHash);
}

fn unplaces<M: Machine>(policy: Policy) {
    let mut fixture = placed::<M>(policy);
    assert_eq!(homeless(&fixture), 0);
    let refused = fixture
        .attempt(capacity(0, false))
        .expect_err("none would be left");
    assert_eq!(refused, Rejection::WouldUnplace { left: 3, placed: 3 });
    assert!(fixture.changes.is_empty());
    let refused = fixture
        .attempt(capacity(1, false))
        .expect_err("one would be without");
    assert_eq!(refused, Rejection::WouldUnplace { left: 1, placed: 3 });
    assert!(
        fixture.act(capacity(2, false)).changed,
        "there is room for all"
    );
    assert_eq!(homeless(&fixture), 0);
    let revision = fixture.act(capacity(0, true)).revision;
    assert_eq!(homeless(&fixture), 3);
    assert_eq!(
        fixture.changes.last().map(|change| change.revision),
        Some(revision),
        "it is part of the command"
    );
    // What has no Node can lose none.
    assert!(
        fixture
            .act(settings(PutSettings {
                history_rows: Some(5_000),
                ..PutSettings::default()
            }))
            .changed
    );
}

fn reserve(name: &str, replicas: u32) -> Action {
    Action::Reserve(Reserve {
        id: set(name),
        uid: "u".into(),
        spec: spec(replicas, &["p"]),
    })
}

/// R5.5
fn too_many_replicas_are_refused<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    match fixture.attempt(reserve("s", 10_001)) {
        Err(Rejection::Malformed { field, value, .. }) => {
            assert_eq!((&*field, &*value), ("spec.replicas", "10001"));
        }
        other => panic!("{other:?}"),
    }
    assert!(fixture.changes.is_empty());
}

/// R5.6
fn a_recorded_set_above_the_bound_may_shrink<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.29"]));
    fixture.act(reserve("s", 6));
    fixture.settings(PutSettings {
        max_replicas: Some(3),
        ..PutSettings::default()
    });
    assert_eq!(
        fixture
            .attempt(reserve("s", 7))
            .expect_err("it would grow")
            .code(),
        "Malformed"
    );
    assert_eq!(
        fixture
            .attempt(reserve("t", 4))
            .expect_err("it is new")
            .code(),
        "Malformed"
    );
    fixture.act(reserve("s", 5));
    assert_eq!(fixture.addresses("s").len(), 5);
    assert_eq!(
        fixture
            .attempt(reserve("s", 6))
            .expect_err("what was is forgotten")
            .code(),
        "Malformed"
    );
    fixture.act(reserve("s", 3));
    assert_eq!(fixture.addresses("s").len(), 3);
}

/// R13.7 to R13.9
fn rules_are_raised_up_to_the_hold<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let raise = |to| Action::RaiseRules(RaiseRules { to });
    assert!(!fixture.act(raise(1)).changed, "a ledger begins with 1");
    fixture.settings(PutSettings {
        rules_hold: Some(1),
        ..PutSettings::default()
    });
    let refused = fixture.attempt(raise(2)).expect_err("it is held");
    assert_eq!(
        refused,
        Rejection::NotYet {
            what: "RaiseRules".into(),
            needs: 2,
            in_force: 1
        }
    );
    assert!(!fixture.act(raise(0)).changed, "never down");
    fixture.settings(PutSettings {
        rules_hold: Some(0),
        ..PutSettings::default()
    });
    fixture.act(raise(2));
    assert!(
        matches!(&fixture.changes[..], [change] if change.event == Event::Rules { from: 1, to: 2 })
    );
    assert!(matches!(fixture.row(&Key::Clock(())), Some(Row::Clock(clock)) if clock.rules == 2));
}

/// R15.3, R15.9 to R15.11
fn rows_are_there_once_they_say_something<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    assert!(fixture.machine.rows().is_empty());
    fixture.pool(pool(external("x"), "", &["1.1.1.0/24"]));
    let used = |fixture: &Fixture<M>| fixture.row(&Key::PoolUse(external("x")));
    let declared = used(&fixture);
    let rest = Key::EgressRest("e".into());
    fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    assert!(declared.is_some() && used(&fixture) != declared && fixture.row(&rest).is_none());
    let mut put = put_egress("e", 1, vec![chosen_from("x")]);
    put.rest = "{}".into();
    fixture.egress(put);
    assert!(fixture.row(&rest).is_some());
    fixture.delete_egress("e");
    fixture.delete_pool(external("x"));
    assert_eq!(
        fixture.machine.rows().into_keys().collect::<Vec<_>>(),
        [Key::Clock(())]
    );
}
