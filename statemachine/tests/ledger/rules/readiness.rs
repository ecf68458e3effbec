//! Failover from Nodes that are not live: when their egress IPs move or stay, and the recorded
//! cause of each move.

use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{Drain, Pin, PutNode, PutSettings};
use holdfast_statemachine::{Action, Cause, Event, Name};

use crate::fixture::{Fixture, chosen_from, external, on_both, pool, put_egress, put_node};
use crate::machine::Machine;

on_both!(
    nothing_moves_when_all_nodes_fail_at_once,
    each_address_moves_once_when_half_of_the_nodes_fail_at_once,
    above_the_share_nothing_moves,
    a_node_that_is_not_live_gets_nothing_new,
    a_drain_ends_what_stays_on_a_failed_node,
    the_last_failure_of_a_pool_alone_counts,
    a_move_is_caused_by_the_node_that_it_leaves,
    a_drain_moves_its_own_alone,
    a_refused_drain_leaves_what_was_placed_before_it,
);

/// Nodes `n0`, `n1`, ... and Egresses on them.
fn fixture<M: Machine>(nodes: usize, egresses: i64) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(pool(external("x"), "", &["1.1.1.0/24"]));
    fixture.entry(
        (0..nodes)
            .map(|i| Action::from(put_node(&format!("n{i}"))))
            .collect(),
    );
    for i in 0..egresses {
        fixture.egress(put_egress(&format!("e{i}"), i, vec![chosen_from("x")]));
    }
    fixture
}

fn down(i: usize) -> Action {
    Action::from(PutNode {
        ready: false,
        ..put_node(&format!("n{i}"))
    })
}

fn where_all_are<M: Machine>(fixture: &Fixture<M>) -> Vec<String> {
    fixture
        .held(&external("x"))
        .into_iter()
        .map(|address| fixture.node_of(&address))
        .collect()
}

fn drain(node: &str, force: bool) -> Action {
    Action::Drain(Drain {
        node: node.into(),
        force,
    })
}

/// R11.24
fn nothing_moves_when_all_nodes_fail_at_once<M: Machine>() {
    let mut fixture = fixture::<M>(5, 12);
    let before = where_all_are(&fixture);
    fixture.entry((0..5).map(down).collect());
    assert_eq!(fixture.moved(), Vec::<String>::new());
    assert_eq!(where_all_are(&fixture), before);
    // One that comes back is one among five: what is on the others stays.
    fixture.node(put_node("n0"));
    assert_eq!(where_all_are(&fixture), before);
}

/// R11.24, R11.15, R11.23
fn each_address_moves_once_when_half_of_the_nodes_fail_at_once<M: Machine>() {
    let mut fixture = fixture::<M>(10, 30);
    let before = where_all_are(&fixture);
    let failed = |node: &str| ["n0", "n1", "n2", "n3", "n4"].contains(&node);
    let on_them = before.iter().filter(|node| failed(node)).count();
    assert!(on_them > 5, "there is something to see");
    fixture.entry((0..5).map(down).collect());
    let mut moves = 0;
    for change in fixture.changes.iter().skip(5) {
        let Event::Placed {
            from: Some(from),
            to,
            why,
            ..
        } = &change.event
        else {
            panic!("{change:?}")
        };
        assert!(
            failed(from) && !failed(to) && *why == MoveReason::NodeNotReady,
            "{change:?}"
        );
        let Cause::Command { name, object, .. } = &change.cause else {
            panic!("{change:?}")
        };
        assert_eq!(
            (&**name, object),
            ("PutNode", from),
            "the failure of its own Node"
        );
        moves += 1;
    }
    assert_eq!(moves, on_them);
    for (was, is) in before.iter().zip(where_all_are(&fixture)) {
        assert_eq!(failed(was), *was != is, "it was on {was} and is on {is}");
    }
}

/// R11.24
fn above_the_share_nothing_moves<M: Machine>() {
    let mut fixture = fixture::<M>(10, 30);
    let before = where_all_are(&fixture);
    fixture.entry((0..6).map(down).collect());
    assert_eq!(
        where_all_are(&fixture),
        before,
        "six of ten are more than 55 of 100"
    );
    fixture.settings(PutSettings {
        unready_share: Some(61),
        ..PutSettings::default()
    });
    assert!(
        where_all_are(&fixture)
            .iter()
            .all(|node| ["n6", "n7", "n8", "n9"].contains(&&**node))
    );
    // Two are never many.
    let mut fixture = self::fixture::<M>(3, 9);
    fixture.entry((0..2).map(down).collect());
    assert!(where_all_are(&fixture).iter().all(|node| node == "n2"));
}

/// R11.27
fn a_node_that_is_not_live_gets_nothing_new<M: Machine>() {
    let mut fixture = fixture::<M>(4, 8);
    fixture.entry((0..3).map(down).collect());
    fixture.egress(put_egress("new", 99, vec![chosen_from("x")]));
    assert_eq!(
        where_all_are(&fixture).last().map(String::as_str),
        Some("n3")
    );
    let pin = Action::Pin(Pin {
        egress: "new".into(),
        address: None,
        node: "n0".into(),
    });
    assert_eq!(
        fixture.attempt(pin).expect_err("not live").code(),
        "Ineligible"
    );
    fixture.entry(vec![down(3)]);
    fixture.egress(put_egress("none", 100, vec![chosen_from("x")]));
    assert_eq!(
        where_all_are(&fixture).last().map(String::as_str),
        Some("none")
    );
}

/// R11.26, R11.10, R11.11
fn a_drain_ends_what_stays_on_a_failed_node<M: Machine>() {
    let mut fixture = fixture::<M>(4, 12);
    let on = |fixture: &Fixture<M>, node: &str| {
        where_all_are(fixture)
            .iter()
            .filter(|on| *on == node)
            .count()
    };
    fixture.entry((0..4).map(down).collect());
    let first = on(&fixture, "n0");
    let second = on(&fixture, "n1");
    assert!(first > 0 && second > 1, "there is something to see");
    assert_eq!(
        fixture
            .attempt(drain("n0", false))
            .expect_err("there is no other")
            .code(),
        "NoRoom"
    );
    let outcome = fixture.act(drain("n0", true));
    assert_eq!((outcome.moves.len(), on(&fixture, "n0")), (first, 0));
    let drained = |event: &Event| {
        matches!(
            event,
            Event::Unplaced {
                why: MoveReason::NodeDrained,
                ..
            }
        )
    };
    assert_eq!(
        fixture
            .changes
            .iter()
            .filter(|change| drained(&change.event))
            .count(),
        first
    );
    fixture.node(PutNode {
        ready: false,
        capacity: Some(1),
        ..put_node("n1")
    });
    assert_eq!(on(&fixture, "n1"), 1);
    fixture.delete_node("n1");
    assert_eq!(on(&fixture, "n1"), 0);
}

/// R11.25
fn the_last_failure_of_a_pool_alone_counts<M: Machine>() {
    let mut fixture = fixture::<M>(0, 0);
    let mut zoned = pool(external("zoned"), "", &["3.3.3.0/24"]);
    zoned
        .node_selector
        .match_labels
        .insert("zone".into(), "z".into());
    fixture.pool(zoned);
    let node = |name: &str, zone: &str, ready| {
        let labels = std::iter::once(("zone".into(), zone.into())).collect();
        PutNode {
            labels,
            ready,
            ..put_node(name)
        }
    };
    fixture.node(node("in-zone", "z", true));
    fixture.egress(put_egress("e", 1, vec![chosen_from("zoned")]));
    fixture.egress(put_egress("f", 2, vec![chosen_from("x")]));
    assert_eq!(
        (fixture.node_of("3.3.3.1"), fixture.node_of("1.1.1.1")),
        ("in-zone".into(), "in-zone".into())
    );
    fixture.node(node("elsewhere", "y", true));
    fixture.node(node("in-zone", "z", false));
    assert_eq!(
        fixture.node_of("3.3.3.1"),
        "in-zone",
        "none of its pool's Nodes is live"
    );
    assert_eq!(
        fixture.node_of("1.1.1.1"),
        "elsewhere",
        "one of its pool's Nodes is"
    );
}

fn cause_of<M: Machine>(fixture: &Fixture<M>, test: impl Fn(&Event) -> bool) -> Vec<(Name, Name)> {
    let changes = fixture.changes.iter().filter(|change| test(&change.event));
    let causes = changes.map(|change| match &change.cause {
        Cause::Command { name, object, .. } => (name.clone(), object.clone()),
        Cause::Deadline => ("Deadline".into(), "".into()),
    });
    let mut causes: Vec<_> = causes.collect();
    causes.sort();
    causes.dedup();
    causes
}

/// R11.23, R11.42
fn a_move_is_caused_by_the_node_that_it_leaves<M: Machine>() {
    let mut fixture = fixture::<M>(4, 12);
    let new = Action::from(put_egress("new", 99, vec![chosen_from("x")]));
    fixture.entry(vec![down(1), new, Action::from(put_node("n9"))]);
    let moved = |event: &Event| matches!(event, Event::Placed { from: Some(_), .. });
    assert_eq!(cause_of(&fixture, moved), [("PutNode".into(), "n1".into())]);
    let homeless = |event: &Event| matches!(event, Event::Placed { from: None, .. });
    assert_eq!(
        cause_of(&fixture, homeless),
        [("PutEgress".into(), "new".into())],
        "and not by the latest change"
    );
}

/// R11.18, R11.22, R15.16
fn a_drain_moves_its_own_alone<M: Machine>() {
    let mut fixture = fixture::<M>(4, 12);
    let before = where_all_are(&fixture);
    let on = |node: &str| before.iter().filter(|on| *on == node).count();
    let outcomes = fixture.entry(vec![down(1), drain("n2", false)]);
    let outcome = outcomes[1].as_ref().expect("there is room");
    assert!(outcome.moves.len() >= on("n2"));
    assert!(
        outcome
            .moves
            .iter()
            .all(|moved| moved.from.as_deref() == Some("n2")),
        "n1 failed before it"
    );
    let failed = |event: &Event| {
        matches!(
            event,
            Event::Placed {
                why: MoveReason::NodeNotReady,
                ..
            }
        )
    };
    assert_eq!(
        fixture
            .changes
            .iter()
            .filter(|change| failed(&change.event))
            .count(),
        on("n1")
    );
}

/// R11.18, R11.23
fn a_refused_drain_leaves_what_was_placed_before_it<M: Machine>() {
    let mut fixture = fixture::<M>(1, 1);
    let new = Action::from(put_egress("new", 99, vec![chosen_from("x")]));
    let outcomes = fixture.entry(vec![new, drain("n0", false)]);
    assert_eq!(
        outcomes[1].as_ref().expect_err("there is no other").code(),
        "NoRoom"
    );
    assert_eq!(where_all_are(&fixture), ["n0", "n0"]);
    let placed = |event: &Event| matches!(event, Event::Placed { .. });
    assert_eq!(
        cause_of(&fixture, placed),
        [("PutEgress".into(), "new".into())]
    );
}
