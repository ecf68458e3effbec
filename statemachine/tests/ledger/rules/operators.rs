//! Drain, pin and rebalance.

use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{Drain, Pin, PutNode, PutSettings, Rebalance, Undrain, Unpin};
use holdfast_statemachine::outcome::Ineligible;
use holdfast_statemachine::row::Policy;
use holdfast_statemachine::{Action, Event, Key, Rejection, Row};

use crate::fixture::{Fixture, chosen_from, external, ip, on_both, pool, put_egress, put_node};
use crate::machine::Machine;

on_both!(
    a_drain_empties_and_keeps_empty,
    a_drain_without_room_is_refused,
    a_drain_ends_with_its_node,
    a_pin_moves_once,
    a_pin_is_refused,
    a_pinned_address_fails_over,
    a_rebalance_is_bounded,
    a_rebalance_leaves_pinned_ones,
    a_plan_on_old_placements_is_refused,
    consistent_hash_refuses,
);

fn fixture<M: Machine>(nodes: &[&str], egresses: i64) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(pool(external("x"), "", &["1.1.1.0/24"]));
    for name in nodes {
        fixture.node(put_node(name));
    }
    for i in 1..=egresses {
        fixture.egress(put_egress(&format!("e{i}"), i, vec![chosen_from("x")]));
    }
    fixture
}

fn drain(node: &str, force: bool) -> Action {
    Action::Drain(Drain {
        node: node.into(),
        force,
    })
}

fn pin(egress: &str, node: &str) -> Action {
    Action::Pin(Pin {
        egress: egress.into(),
        address: None,
        node: node.into(),
    })
}

fn rebalance(max_moves: u32, at: Option<u64>) -> Action {
    Action::Rebalance(Rebalance { max_moves, at })
}

fn load<M: Machine>(fixture: &Fixture<M>, node: &str) -> usize {
    let rows = fixture.machine.rows().into_values();
    rows.filter(|row| matches!(row, Row::Placement(row) if &*row.node == node))
        .count()
}

/// R12.6, R11.41, R15.16
fn a_drain_empties_and_keeps_empty<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"], 4);
    fixture.node(put_node("b"));
    let outcome = fixture.act(drain("a", false));
    assert_eq!(outcome.moves.len(), 4);
    assert!(
        outcome
            .moves
            .iter()
            .all(|m| m.from.as_deref() == Some("a") && m.to.as_deref() == Some("b"))
    );
    assert!(!fixture.act(drain("a", false)).changed);
    // Over NotReady and back it stays drained.
    fixture.node(PutNode {
        ready: false,
        ..put_node("a")
    });
    fixture.node(put_node("a"));
    fixture.node(PutNode {
        uid: "another".into(),
        ..put_node("a")
    });
    fixture.egress(put_egress("e9", 9, vec![chosen_from("x")]));
    assert_eq!(load(&fixture, "a"), 0);
    fixture.act(Action::Undrain(Undrain { node: "a".into() }));
    assert_eq!(load(&fixture, "a"), 0, "nothing comes back by itself");
    assert_eq!(
        fixture
            .attempt(drain("nowhere", false))
            .expect_err("no such Node")
            .code(),
        "Unknown"
    );
}

/// R12.7, R12.9
fn a_drain_without_room_is_refused<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"], 3);
    fixture.node(PutNode {
        capacity: Some(1),
        ..put_node("b")
    });
    let refused = fixture
        .attempt(drain("a", false))
        .expect_err("two are left");
    assert_eq!(
        refused,
        Rejection::NoRoom {
            node: "a".into(),
            left: 2,
            carried: 3
        }
    );
    assert!(fixture.changes.is_empty());
    let outcome = fixture.act(drain("a", true));
    assert_eq!(outcome.moves.iter().filter(|m| m.to.is_none()).count(), 2);
    let outcome = fixture.act(Action::Undrain(Undrain { node: "a".into() }));
    assert_eq!(outcome.moves.len(), 2, "the homeless find it again");
}

/// R12.6, R11.40
fn a_drain_ends_with_its_node<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"], 1);
    fixture.act(drain("a", true));
    fixture.delete_node("a");
    fixture.node(put_node("a"));
    assert_eq!(load(&fixture, "a"), 1);
}

fn pinned<M: Machine>(fixture: &Fixture<M>, address: &str) -> bool {
    matches!(fixture.row(&Key::Placement(ip(address))), Some(Row::Placement(row)) if row.pinned)
}

/// R12.1, R12.5, R15.7
fn a_pin_moves_once<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"], 1);
    fixture.node(put_node("b"));
    let outcome = fixture.act(pin("e1", "b"));
    assert_eq!(outcome.moves.len(), 1);
    assert!(
        matches!(&fixture.changes[..], [change] if matches!(change.event, Event::Placed { why: MoveReason::Pin, .. }))
    );
    let epoch = fixture.row(&Key::Placement(ip("1.1.1.1")));
    assert!(!fixture.act(pin("e1", "b")).changed);
    fixture.act(Action::Unpin(Unpin {
        egress: "e1".into(),
        address: None,
    }));
    assert!(!pinned(&fixture, "1.1.1.1"));
    fixture.act(pin("e1", "b"));
    assert_eq!(
        fixture.row(&Key::Placement(ip("1.1.1.1"))),
        epoch,
        "a pin in place keeps the epoch"
    );
}

/// R12.3, R11.1
fn a_pin_is_refused<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"], 2);
    fixture.node(PutNode {
        capacity: Some(1),
        ..put_node("b")
    });
    fixture.node(PutNode {
        ready: false,
        ..put_node("c")
    });
    fixture.act(pin("e1", "b"));
    fixture.act(pin("e1", "b"));
    for (egress, node) in [("none", "a"), ("e1", "none")] {
        assert_eq!(
            fixture
                .attempt(pin(egress, node))
                .expect_err("unknown")
                .code(),
            "Unknown"
        );
    }
    let full = fixture.attempt(pin("e2", "b")).expect_err("full");
    let why = Ineligible::AtCapacity {
        carried: 1,
        capacity: 1,
    };
    assert_eq!(
        full,
        Rejection::Ineligible {
            node: "b".into(),
            address: ip("1.1.1.2"),
            why
        }
    );
    let down = fixture.attempt(pin("e2", "c")).expect_err("down");
    assert!(matches!(
        down,
        Rejection::Ineligible {
            why: Ineligible::NotReady,
            ..
        }
    ));
}

/// R12.2
fn a_pinned_address_fails_over<M: Machine>() {
    let mut fixture = fixture::<M>(&["a", "b"], 1);
    fixture.act(pin("e1", "b"));
    fixture.node(PutNode {
        ready: false,
        ..put_node("b")
    });
    assert_eq!(
        (fixture.node_of("1.1.1.1"), pinned(&fixture, "1.1.1.1")),
        ("a".to_owned(), false)
    );
    fixture.node(put_node("b"));
    assert_eq!(
        fixture.node_of("1.1.1.1"),
        "a",
        "it returns only by a new pin"
    );
}

/// R12.10, R12.11, R12.13
fn a_rebalance_is_bounded<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"], 6);
    fixture.node(put_node("b"));
    let first = fixture.act(rebalance(1, None));
    assert_eq!(
        first.moves.iter().map(|m| m.address).collect::<Vec<_>>(),
        [ip("1.1.1.1")],
        "the first in order"
    );
    let rest = fixture.act(rebalance(100, None));
    assert_eq!(rest.moves.len(), 2);
    assert_eq!((load(&fixture, "a"), load(&fixture, "b")), (3, 3));
    assert!(!fixture.act(rebalance(100, None)).changed);
    assert_eq!(
        fixture
            .attempt(rebalance(0, None))
            .expect_err("no moves")
            .code(),
        "Malformed"
    );
}

/// R12.2, R12.11
fn a_rebalance_leaves_pinned_ones<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"], 4);
    for egress in ["e1", "e2", "e3"] {
        fixture.act(pin(egress, "a"));
    }
    fixture.node(put_node("b"));
    let outcome = fixture.act(rebalance(10, None));
    assert_eq!(
        outcome.moves.iter().map(|m| &*m.egress).collect::<Vec<_>>(),
        ["e4"]
    );
}

/// R12.14
fn a_plan_on_old_placements_is_refused<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"], 4);
    fixture.node(put_node("b"));
    let plan = fixture.node(put_node("b")).revision;
    fixture.delete_egress("e4");
    let refused = fixture
        .attempt(rebalance(1, Some(plan)))
        .expect_err("a placement ended since");
    assert_eq!(refused.code(), "PlacementsChanged");
    let now = fixture.node(put_node("b")).revision;
    assert!(fixture.act(rebalance(1, Some(now))).changed);
}

/// R11.34, R11.35, R12.8
fn consistent_hash_refuses<M: Machine>() {
    let mut fixture = fixture::<M>(&["a", "b"], 2);
    fixture.act(pin("e1", "b"));
    let hash = PutSettings {
        policy: Some(Policy::ConsistentHash),
        ..PutSettings::default()
    };
    fixture.act(Action::PutSettings(hash));
    assert!(!pinned(&fixture, "1.1.1.1"));
    for action in [pin("e1", "a"), rebalance(1, None)] {
        assert_eq!(
            fixture
                .attempt(action)
                .expect_err("not under this policy")
                .code(),
            "Policy"
        );
    }
    fixture.act(drain("a", false));
    assert_eq!(load(&fixture, "a"), 0, "out of the ring");
    let refused = fixture
        .attempt(drain("b", false))
        .expect_err("no Node would be left");
    assert_eq!(refused.code(), "NoRoom");
}
