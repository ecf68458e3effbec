//! Agent sessions, and their effect on egress IP placement.

use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{Drain, Pin, PutNode, PutSettings, RaiseRules};
use holdfast_statemachine::outcome::Ineligible;
use holdfast_statemachine::row::Policy;
use holdfast_statemachine::session::SessionState::{Active, Restarting, Vanished, Withdrawn};
use holdfast_statemachine::session::{Liveness, PutSessions, Session, name_long_lease};
use holdfast_statemachine::{Action, Adopt, Cause, Event, Key, Ledger, Mode, Rejection, Row};

use crate::fixture::{
    Fixture, chosen_from, external, ip, on_both, pool, put_egress, put_node, restarting, session,
    sessions,
};
use crate::machine::Machine;

on_both!(
    an_agent_restarts_and_is_lost,
    sessions_begin_change_and_end,
    sessions_are_bounded,
    mode_antrea_goes_by_kubelets,
    session_and_readiness_decide_together,
    only_nodes_with_agents_keep_addresses_when_all_fail,
    a_drain_empties_a_node_that_is_away,
    consistent_hash_moves_nothing_for_a_restart,
);

/// The Nodes `a` and `b` have active sessions, and 1.1.1.1 of Egress `e` is on `a`.
fn fixture<M: Machine>(liveness: Liveness) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(sessions(
        liveness,
        &[("a", Some(Active)), ("b", Some(Active))],
    ));
    fixture.pool(pool(external("x"), "", &["1.1.1.1-1.1.1.9"]));
    fixture.node(put_node("a"));
    fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    fixture.node(put_node("b"));
    fixture
}

fn node(name: &str, ready: bool) -> Action {
    Action::from(PutNode {
        ready,
        ..put_node(name)
    })
}

/// The test that Node `a` fails for the address of `e`.
fn why_not_a<M: Machine>(fixture: &mut Fixture<M>) -> Option<Ineligible> {
    match fixture
        .attempt(Action::Pin(Pin {
            egress: "e".into(),
            address: None,
            node: "a".into(),
        }))
        .err()?
    {
        Rejection::Ineligible { why, .. } => Some(why),
        other => panic!("{other:?}"),
    }
}

/// R22.9 to R22.11, R11.23
fn an_agent_restarts_and_is_lost<M: Machine>() {
    let mut fixture = fixture::<M>(Liveness::Session);
    fixture.act(node("a", false));
    fixture.act(sessions(Liveness::Session, &[("a", Some(restarting()))]));
    fixture = fixture.rebuilt();
    fixture.egress(put_egress("new", 2, vec![chosen_from("x")]));
    assert_eq!(
        [fixture.node_of("1.1.1.1"), fixture.node_of("1.1.1.2")],
        ["a", "b"]
    );
    fixture.entry(vec![
        sessions(Liveness::Session, &[("a", None)]),
        node("c", true),
    ]);
    assert_eq!(fixture.node_of("1.1.1.1"), "b");
    let moved = fixture.changes.last().expect("a change");
    assert!(
        matches!(
            moved.event,
            Event::Placed {
                why: MoveReason::NoAgent,
                ..
            }
        ),
        "{moved:?}"
    );
    assert!(
        matches!(&moved.cause, Cause::Command { name, .. } if &**name == "PutSessions"),
        "{moved:?}"
    );
}

/// R22.1 to R22.5
fn sessions_begin_change_and_end<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    assert!(
        !fixture
            .act(sessions(Liveness::Kubelet, &[("a", None)]))
            .changed
    );
    assert_eq!(fixture.row(&Key::Liveness(())), None);
    fixture.budget(1);
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    let put = sessions(
        Liveness::Both,
        &[
            ("b", Some(Vanished)),
            ("b", Some(Active)),
            ("a", Some(Active)),
        ],
    );
    fixture.act(put.clone());
    let begun = |node: &str| Event::SessionBegun {
        node: node.into(),
        session: session(Active),
    };
    assert_eq!(
        fixture.events(),
        [Event::Liveness(Liveness::Both), begun("a"), begun("b")]
    );
    assert!(!fixture.act(put).changed);
    fixture.node(put_node("a"));
    fixture.delete_node("a");
    assert_eq!(
        fixture.row(&Key::Session("a".into())),
        Some(Row::Session(session(Active)))
    );
    fixture.act(sessions(
        Liveness::Both,
        &[("a", None), ("b", Some(Withdrawn))],
    ));
    let changed = Event::SessionChanged {
        node: "b".into(),
        session: session(Withdrawn),
    };
    assert_eq!(
        fixture.events(),
        [Event::SessionEnded { node: "a".into() }, changed]
    );
    assert_eq!(fixture.row(&Key::Session("a".into())), None);
}

/// R22.6
fn sessions_are_bounded<M: Machine>() {
    let put = |count: usize, name: usize, boot: usize, holds: usize| {
        let state = Restarting {
            holds: vec![ip("1.1.1.1"); holds],
        };
        let one = Session {
            boot: "b".repeat(boot).into(),
            ..session(state)
        };
        let sessions = vec![("n".repeat(name).into(), Some(one)); count];
        Action::PutSessions(PutSessions {
            liveness: Liveness::Session,
            sessions,
        })
    };
    let mut fixture = Fixture::<M>::new();
    for action in [
        put(33, 1, 1, 1),
        put(1, 0, 1, 1),
        put(1, 254, 1, 1),
        put(1, 1, 513, 1),
        put(1, 1, 1, 1_025),
    ] {
        assert_eq!(
            fixture.attempt(action).expect_err("out of bounds").code(),
            "Malformed"
        );
    }
    assert!(fixture.act(put(32, 253, 512, 1_024)).changed);
}

/// R22.7
fn mode_antrea_goes_by_kubelets<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.act(sessions(Liveness::Session, &[]));
    fixture.act(Action::Adopt(Adopt::Begin { mode: Mode::Antrea }));
    assert_eq!(fixture.events()[0], Event::Liveness(Liveness::Kubelet));
    assert!(matches!(
        fixture.attempt(sessions(Liveness::Session, &[])),
        Err(Rejection::Mode { .. })
    ));
}

/// R22.8 to R22.11
fn session_and_readiness_decide_together<M: Machine>() {
    let live = &("a", None);
    let not_ready = &("b", Some(Ineligible::NotReady));
    let away = &("a", Some(Ineligible::NoAgent));
    let without = &("b", Some(Ineligible::NoAgent));
    for (state, if_ready, under_session, under_both) in [
        (Some(Active), live, live, not_ready),
        (Some(restarting()), away, away, without),
        (Some(Vanished), away, without, without),
        (Some(Withdrawn), without, without, without),
        (None, without, without, without),
    ] {
        for (liveness, ready, expected) in [
            (Liveness::Kubelet, true, live),
            (Liveness::Kubelet, false, not_ready),
            (Liveness::Session, true, if_ready),
            (Liveness::Session, false, under_session),
            (Liveness::Both, true, if_ready),
            (Liveness::Both, false, under_both),
        ] {
            let mut fixture = fixture::<M>(Liveness::Kubelet);
            fixture.entry(vec![
                node("a", ready),
                sessions(liveness, &[("a", state.clone())]),
            ]);
            let on = fixture.node_of("1.1.1.1");
            assert_eq!(
                &(on.as_str(), why_not_a(&mut fixture)),
                expected,
                "{state:?}, {liveness:?}, ready: {ready}"
            );
        }
    }
}

/// R22.10, R11.24, R11.25
fn only_nodes_with_agents_keep_addresses_when_all_fail<M: Machine>() {
    let mut fixture = fixture::<M>(Liveness::Both);
    fixture.entry(vec![node("a", false), node("b", false), node("c", true)]);
    assert_eq!(fixture.node_of("1.1.1.1"), "a");
    fixture.act(sessions(Liveness::Both, &[("a", None)]));
    assert_eq!(fixture.node_of("1.1.1.1"), "none");
}

/// R22.11
fn a_drain_empties_a_node_that_is_away<M: Machine>() {
    let mut fixture = fixture::<M>(Liveness::Session);
    fixture.act(sessions(Liveness::Session, &[("a", Some(Vanished))]));
    fixture.act(Action::Drain(Drain {
        node: "a".into(),
        force: false,
    }));
    assert!(matches!(
        fixture.events()[..],
        [
            _,
            Event::Placed {
                why: MoveReason::NodeDrained,
                ..
            }
        ]
    ));
}

/// R22.12
fn consistent_hash_moves_nothing_for_a_restart<M: Machine>() {
    let policy = |policy| PutSettings {
        policy: Some(policy),
        ..PutSettings::default()
    };
    let mut fixture = fixture::<M>(Liveness::Session);
    fixture.settings(policy(Policy::ConsistentHash));
    fixture.act(sessions(
        Liveness::Session,
        &[("a", Some(restarting())), ("b", Some(Vanished))],
    ));
    assert_eq!(fixture.moved(), Vec::<String>::new());
    fixture.settings(policy(Policy::Sticky));
    assert_eq!(why_not_a(&mut fixture), Some(Ineligible::NoAgent));
}

/// R11.4
#[test]
fn nodes_without_agents_are_counted() {
    let mut fixture = fixture::<Ledger>(Liveness::Session);
    fixture.act(sessions(
        Liveness::Session,
        &[("a", None), ("b", Some(restarting()))],
    ));
    let why = fixture
        .machine
        .explain_address(ip("1.1.1.1"))
        .expect("it is held");
    assert_eq!((why.no_agent, why.not_ready, why.eligible), (2, 0, 0));
}

/// R22.13
#[test]
fn a_long_lease_is_no_session_and_outlasts_one() {
    let mut fixture = fixture::<Ledger>(Liveness::Session);
    fixture.act(Action::RaiseRules(RaiseRules { to: 6 }));
    let longest = "n".repeat(253);
    let [of_a, of_longest] = ["a", &longest].map(name_long_lease);

    fixture.act(sessions(
        Liveness::Session,
        &[
            ("a", None),
            (&of_a, Some(restarting())),
            (&of_longest, Some(restarting())),
        ],
    ));
    assert_eq!(fixture.machine.sessions().count(), 1);
    assert_eq!(why_not_a(&mut fixture), Some(Ineligible::NoAgent));

    fixture.act(sessions(Liveness::Session, &[(&of_longest, None)]));
    assert!(
        fixture
            .machine
            .long_leases()
            .map(|(node, _)| node)
            .eq(["a"])
    );
}
