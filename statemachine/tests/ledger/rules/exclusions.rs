//! Excluding Nodes from pools, and the effect on egress IP placement.

use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{Pin, PutNode, PutSettings};
use holdfast_statemachine::outcome::Ineligible;
use holdfast_statemachine::row::Policy;
use holdfast_statemachine::session::SessionState::Active;
use holdfast_statemachine::session::{Liveness, PutExclusions};
use holdfast_statemachine::{Action, Cause, Event, Key, Ledger, Name, Rejection};

use crate::fixture::{
    Fixture, chosen_from, exclusions, external, ip, on_both, pool, put_egress, put_node,
    raise_rules, restarting, sessions,
};
use crate::machine::Machine;

on_both!(
    an_excluded_node_loses_the_addresses_of_that_pool,
    exclusions_are_set_per_node,
    exclusions_are_bounded,
    exclusions_do_not_count_under_kubelet,
    an_exclusion_ends_a_pin_and_a_placement_on_a_node_that_is_away,
    an_excluded_node_is_not_among_the_nodes_of_the_pool,
    consistent_hash_returns_an_address_when_the_exclusion_ends,
);

/// The Nodes `a` and `b` have active sessions. 1.1.1.1 of pool `x` and 2.2.2.1 of pool `y` are on
/// `a`.
fn fixture<M: Machine>(liveness: Liveness) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(raise_rules(2));
    fixture.act(sessions(
        liveness,
        &[("a", Some(Active)), ("b", Some(Active))],
    ));
    fixture.pool(pool(external("x"), "", &["1.1.1.1-1.1.1.9"]));
    fixture.pool(pool(external("y"), "", &["2.2.2.1-2.2.2.9"]));
    fixture.node(put_node("a"));
    fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    fixture.egress(put_egress("f", 2, vec![chosen_from("y")]));
    fixture.node(put_node("b"));
    fixture
}

fn pin_to_a() -> Action {
    Action::Pin(Pin {
        egress: "e".into(),
        address: None,
        node: "a".into(),
    })
}

/// R23.9, R11.23
fn an_excluded_node_loses_the_addresses_of_that_pool<M: Machine>() {
    let mut fixture = fixture::<M>(Liveness::Session);
    fixture.entry(vec![
        exclusions(&[("a", &["x"])]),
        Action::from(put_node("c")),
    ]);
    assert_eq!(
        [fixture.node_of("1.1.1.1"), fixture.node_of("2.2.2.1")],
        ["b", "a"]
    );
    let moved = fixture.changes.last().expect("a change");
    assert!(
        matches!(
            moved.event,
            Event::Placed {
                why: MoveReason::NodeExcluded,
                ..
            }
        ),
        "{moved:?}"
    );
    assert!(
        matches!(&moved.cause, Cause::Command { name, .. } if &**name == "PutExclusions"),
        "{moved:?}"
    );
    fixture = fixture.rebuilt();
    assert!(matches!(
        fixture.attempt(pin_to_a()),
        Err(Rejection::Ineligible {
            why: Ineligible::Excluded,
            ..
        })
    ));
    fixture.act(exclusions(&[("b", &["x"])]));
    assert_eq!(fixture.node_of("1.1.1.1"), "none");
    fixture.act(exclusions(&[("a", &[])]));
    assert_eq!(fixture.node_of("1.1.1.1"), "a");
}

/// R23.5, R23.6
fn exclusions_are_set_per_node<M: Machine>() {
    let excluded = |node: &str, pools: &[&str]| Event::Excluded {
        node: node.into(),
        pools: pools.iter().copied().map(Name::from).collect(),
    };
    let mut fixture = Fixture::<M>::new();
    fixture.act(raise_rules(2));
    let put = exclusions(&[("b", &["x"]), ("b", &["y"]), ("a", &["x", "y"]), ("c", &[])]);
    fixture.act(put.clone());
    assert_eq!(
        fixture.events(),
        [excluded("a", &["x", "y"]), excluded("b", &["y"])]
    );
    fixture.node(put_node("a"));
    fixture.delete_node("a");
    assert!(!fixture.act(put).changed);
    fixture.act(exclusions(&[("a", &[])]));
    assert_eq!(fixture.events(), [excluded("a", &[])]);
    assert_eq!(
        ["a", "b"].map(|node| fixture.row(&Key::Exclusion(node.into())).is_some()),
        [false, true]
    );
}

/// R23.7
fn exclusions_are_bounded<M: Machine>() {
    let put = |nodes: usize, name: usize, pools: usize, bytes: usize| {
        let pools = (0..pools)
            .map(|pool| format!("{pool:0bytes$}").into())
            .collect();
        Action::PutExclusions(PutExclusions {
            nodes: vec![("n".repeat(name).into(), pools); nodes],
        })
    };
    let mut fixture = fixture::<M>(Liveness::Session);
    for action in [
        put(33, 1, 1, 1),
        put(1, 0, 1, 1),
        put(1, 254, 1, 1),
        put(1, 1, 65, 1),
        put(1, 1, 1, 254),
    ] {
        assert_eq!(fixture.refusal(action), "Malformed");
    }
    assert!(fixture.act(put(32, 253, 64, 253)).changed);
}

/// R23.8
fn exclusions_do_not_count_under_kubelet<M: Machine>() {
    for liveness in [Liveness::Session, Liveness::Both] {
        let mut fixture = fixture::<M>(Liveness::Kubelet);
        fixture.act(exclusions(&[("a", &["x"])]));
        assert_eq!(fixture.node_of("1.1.1.1"), "a");
        fixture.act(sessions(liveness, &[]));
        assert_eq!(fixture.node_of("1.1.1.1"), "b");
        fixture.act(sessions(Liveness::Kubelet, &[]));
        fixture.act(pin_to_a());
    }
}

/// R23.9
fn an_exclusion_ends_a_pin_and_a_placement_on_a_node_that_is_away<M: Machine>() {
    for before in [
        pin_to_a(),
        sessions(Liveness::Session, &[("a", Some(restarting()))]),
    ] {
        let mut fixture = fixture::<M>(Liveness::Session);
        fixture.act(before);
        fixture.act(exclusions(&[("a", &["x"])]));
        assert!(matches!(
            fixture.events()[..],
            [
                _,
                Event::Placed {
                    why: MoveReason::NodeExcluded,
                    ..
                }
            ]
        ));
    }
}

/// R23.10, R11.24
fn an_excluded_node_is_not_among_the_nodes_of_the_pool<M: Machine>() {
    let mut fixture = fixture::<M>(Liveness::Both);
    fixture.act(exclusions(&[("b", &["x"])]));
    fixture.node(PutNode {
        ready: false,
        ..put_node("a")
    });
    assert_eq!(
        [fixture.node_of("1.1.1.1"), fixture.node_of("2.2.2.1")],
        ["a", "b"]
    );
}

/// R23.9, R11.29
fn consistent_hash_returns_an_address_when_the_exclusion_ends<M: Machine>() {
    let mut fixture = fixture::<M>(Liveness::Session);
    fixture.settings(PutSettings {
        policy: Some(Policy::ConsistentHash),
        ..PutSettings::default()
    });
    let first = fixture.node_of("1.1.1.1");
    fixture.act(exclusions(&[(&first, &["x"])]));
    assert!(matches!(
        fixture.events()[..],
        [
            _,
            Event::Placed {
                why: MoveReason::NodeExcluded,
                ..
            }
        ]
    ));
    fixture.act(exclusions(&[(&first, &[])]));
    assert_eq!(fixture.node_of("1.1.1.1"), first);
}

/// R11.4
#[test]
fn excluded_nodes_are_counted_and_listed() {
    let mut fixture = fixture::<Ledger>(Liveness::Session);
    fixture.act(exclusions(&[("a", &["x"]), ("b", &["x", "y"])]));
    let why = fixture
        .machine
        .explain_address(ip("1.1.1.1"))
        .expect("it is held");
    assert_eq!((why.excluded, why.eligible), (2, 0));
    let listed: Vec<_> = fixture
        .machine
        .exclusions()
        .map(|(node, pools)| (node.as_str(), pools.len()))
        .collect();
    assert_eq!(listed, [("a", 1), ("b", 2)]);
}
