//! Adoption: existing allocations are imported before the ledger allocates any IP.

use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy, ConflictReason, Mode};
use holdfast_statemachine::command::{
    EgressItem, Gone, ObjectId, Owner, PodOwner, PutEgress, PutPool, Sweep,
};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::row::{AdoptionRow, Holder};
use holdfast_statemachine::{Action, Event, Key, Name, Outcome, PoolId, Row};

use crate::fixture::{
    Fixture, asked_of, chosen_from, external, ip, ip_pool, on_both, pod_of, pool, put_egress,
    put_node, set, spec,
};
use crate::machine::Machine;

on_both!(
    an_adoption_is_begun_once_and_in_one_mode,
    nothing_is_chosen_before_the_end,
    what_waits_is_served_in_order_at_the_end,
    an_ordinals_address_is_kept_by_a_later_reserve,
    ordinals_beyond_the_replicas_are_retained,
    the_first_told_keeps_an_address,
    a_running_pods_other_addresses_are_its_own,
    a_pod_bound_otherwise_keeps_its_address,
    pods_with_several_interfaces_lose_none,
    an_egress_keeps_what_it_has,
    what_an_egress_cannot_have_is_a_conflict,
    a_piece_again_changes_nothing,
    conflicts_beyond_the_first_are_counted_once,
    too_many_items_are_refused,
    what_was_never_declared_can_be_released_and_swept,
    what_is_in_use_is_taken_from_its_holder,
);

fn begin<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.19"]));
    fixture.pool(pool(external("x"), "", &["10.1.0.1-10.1.0.4"]));
    fixture.node(put_node("node1"));
    fixture.node(put_node("node2"));
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    fixture
}

fn held<M: Machine>(fixture: &mut Fixture<M>, items: Vec<AdoptItem>) -> Outcome {
    fixture.act(Action::Adopt(Adopt::Held(items)))
}

fn end<M: Machine>(fixture: &mut Fixture<M>) -> Outcome {
    fixture.act(Action::Adopt(Adopt::End))
}

fn item(pool: PoolId, address: &str, by: AdoptedBy) -> AdoptItem {
    AdoptItem::Address {
        pool,
        address: ip(address),
        by,
    }
}

fn ordinal(ordinal: u32, address: &str, pod: Option<PodOwner>) -> AdoptItem {
    let by = AdoptedBy::Ordinal {
        id: set("s"),
        uid: "u".into(),
        ordinal,
        pod,
        pools: vec!["p".into()],
    };
    item(ip_pool("p"), address, by)
}

fn named(name: &str, uid: &str, address: &str) -> AdoptItem {
    item(
        ip_pool("p"),
        address,
        AdoptedBy::Owner(Owner::Named {
            name: name.into(),
            uid: uid.into(),
        }),
    )
}

fn alone(uid: &str, address: &str) -> AdoptItem {
    let pod = PodOwner {
        name: "alone".into(),
        ordinal: None,
        ..pod_of("s", 0, uid)
    };
    item(ip_pool("p"), address, AdoptedBy::Owner(Owner::Pod(pod)))
}

fn egress(
    name: &str,
    items: Vec<EgressItem>,
    chosen: &[&str],
    placed: &[(&str, &str)],
) -> AdoptItem {
    let put: PutEgress = put_egress(name, 1, items);
    let placed = placed
        .iter()
        .map(|(address, node)| (ip(address), Name::from(*node)))
        .collect();
    AdoptItem::Egress {
        put,
        chosen: chosen.iter().map(|address| ip(address)).collect(),
        placed,
    }
}

fn adoption<M: Machine>(fixture: &Fixture<M>) -> AdoptionRow {
    match fixture.row(&Key::Adoption(())) {
        Some(Row::Adoption(row)) => row,
        other => panic!("{other:?} is no adoption"),
    }
}

/// The codes of an outcome's conflicts.
fn conflicts(outcome: &Outcome) -> Vec<&'static str> {
    let code = |note: &Note| match note {
        Note::Conflict(conflict) => conflict.why.code(),
        other => panic!("{other:?} is no conflict"),
    };
    outcome.notes.iter().map(code).collect()
}

/// R16.1 to R16.5
fn an_adoption_is_begun_once_and_in_one_mode<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    assert_eq!(
        fixture
            .attempt(Action::Adopt(Adopt::Held(Vec::new())))
            .expect_err("not begun")
            .code(),
        "NotAdopting"
    );
    assert_eq!(
        fixture
            .attempt(Action::Adopt(Adopt::End))
            .expect_err("not begun")
            .code(),
        "NotAdopting"
    );
    let mut fixture = begin::<M>();
    let other = || Action::Adopt(Adopt::Begin { mode: Mode::Antrea });
    assert!(
        !fixture
            .act(Action::Adopt(Adopt::Begin {
                mode: Mode::Standalone
            }))
            .changed
    );
    assert_eq!(
        fixture.attempt(other()).expect_err("another mode").code(),
        "OtherMode"
    );
    assert!(end(&mut fixture).changed);
    assert!(adoption(&fixture).complete);
    assert!(!end(&mut fixture).changed, "a lost reply");
    assert!(
        !fixture
            .act(Action::Adopt(Adopt::Begin {
                mode: Mode::Standalone
            }))
            .changed
    );
    assert!(adoption(&fixture).complete);
    assert_eq!(
        fixture.attempt(other()).expect_err("another mode").code(),
        "OtherMode"
    );
    assert_eq!(
        fixture
            .attempt(Action::Adopt(Adopt::Held(Vec::new())))
            .expect_err("ended")
            .code(),
        "NotAdopting"
    );
}

/// R16.6, R16.7
fn nothing_is_chosen_before_the_end<M: Machine>() {
    let mut fixture = begin::<M>();
    let refused =
        |fixture: &mut Fixture<M>, action| fixture.attempt(action).expect_err("not yet").code();
    let reserve = holdfast_statemachine::command::Reserve {
        id: set("s"),
        uid: "u".into(),
        spec: spec(1, &["p"]),
    };
    assert_eq!(
        refused(&mut fixture, Action::Reserve(reserve)),
        "NotAdopted"
    );
    assert_eq!(
        fixture
            .attempt_grant("vm", &["p"], &[])
            .expect_err("not yet")
            .code(),
        "NotAdopted"
    );
    assert_eq!(
        refused(
            &mut fixture,
            Action::from(put_egress("e", 1, vec![chosen_from("x")]))
        ),
        "NotAdopted"
    );
    held(
        &mut fixture,
        vec![egress("e", vec![chosen_from("x")], &[], &[])],
    );
    assert_eq!(fixture.egress_addresses("e"), ["NotAdopted"]);
    held(
        &mut fixture,
        vec![egress("f", vec![asked_of("x", "10.1.0.1")], &[], &[])],
    );
    end(&mut fixture);
    assert_eq!(fixture.egress_addresses("f"), ["10.1.0.1"]);
    assert_eq!(fixture.egress_addresses("e"), ["10.1.0.2"]);
}

/// R8.6, R8.8, R16.8
fn what_waits_is_served_in_order_at_the_end<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.12"]));
    fixture.reserve("big", spec(4, &["p"]));
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    fixture.pool(pool(external("x"), "", &["10.1.0.1-10.1.0.1"]));
    held(
        &mut fixture,
        vec![
            egress("a", vec![chosen_from("x")], &[], &[]),
            egress("b", vec![chosen_from("x")], &[], &[]),
        ],
    );
    let mut wider = pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.15"]);
    wider.uid = "u".into();
    fixture.pool(wider);
    assert_eq!(
        fixture.addresses("big"),
        Vec::<String>::new(),
        "it could be met, but not before the end"
    );
    end(&mut fixture);
    assert_eq!(fixture.addresses("big").len(), 4);
    assert_eq!(fixture.egress_addresses("a"), ["10.1.0.1"]);
    assert_eq!(
        fixture.egress_addresses("b"),
        ["Exhausted"],
        "it is told what it waits for now"
    );
}

/// R1.15, R16.19, R16.22
fn an_ordinals_address_is_kept_by_a_later_reserve<M: Machine>() {
    let mut fixture = begin::<M>();
    let told = held(
        &mut fixture,
        vec![
            ordinal(0, "10.0.0.14", Some(pod_of("s", 0, "a"))),
            ordinal(1, "10.0.0.15", None),
        ],
    );
    assert_eq!(conflicts(&told), Vec::<&str>::new());
    end(&mut fixture);
    fixture.reserve("s", spec(3, &["p"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.14", "1 10.0.0.15", "2 10.0.0.16"]
    );
    let Some(Row::Ordinal(row)) = fixture.row(&Key::Ordinal((set("s"), 0))) else {
        panic!("ordinal 0")
    };
    assert_eq!(row.pod.expect("it is bound").pod.uid, "a");
}

/// R5.2, R6.6, R16.20
fn ordinals_beyond_the_replicas_are_retained<M: Machine>() {
    let mut fixture = begin::<M>();
    held(
        &mut fixture,
        vec![ordinal(0, "10.0.0.14", None), ordinal(4, "10.0.0.18", None)],
    );
    end(&mut fixture);
    fixture.reserve("s", spec(1, &["p"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.14", "4 10.0.0.18"],
        "as if it had had a Pod"
    );
    fixture.release_set("s");
    assert_eq!(fixture.addresses("s"), Vec::<String>::new());
}

/// R16.10, R16.11, R16.12, R16.14, R16.17, R16.25
fn the_first_told_keeps_an_address<M: Machine>() {
    let mut fixture = begin::<M>();
    let told = held(
        &mut fixture,
        vec![
            ordinal(0, "10.0.0.10", None),
            named("vm", "1", "10.0.0.10"),
            named("vm", "1", "10.0.0.11"),
            named("vm", "2", "10.0.0.12"),
            ordinal(1, "10.0.0.99", None),
            item(
                ip_pool("none"),
                "10.0.0.13",
                AdoptedBy::Owner(Owner::Named {
                    name: "a".into(),
                    uid: "".into(),
                }),
            ),
            ordinal(0, "10.0.0.14", None),
        ],
    );
    assert_eq!(
        conflicts(&told),
        [
            "Held",
            "OwnerHolds",
            "Outside",
            "UnknownPool",
            "OrdinalHolds"
        ]
    );
    assert_eq!(fixture.held(&ip_pool("p")), ["10.0.0.10", "10.0.0.11"]);
    assert_eq!(adoption(&fixture).conflicts_total, 5);
    let Note::Conflict(first) = &told.notes[0] else {
        panic!("a conflict")
    };
    let by = Holder::Ordinal {
        id: set("s"),
        ordinal: 0,
        former: false,
    };
    assert_eq!(first.why, ConflictReason::Held { by });
    assert_eq!(adoption(&fixture).conflicts[0], *first);
    let told = fixture
        .changes
        .iter()
        .filter(|change| matches!(change.event, Event::Conflict(_)))
        .count();
    assert_eq!(told, 5);
    end(&mut fixture);
    assert!(matches!(
        fixture.changes[0].event,
        Event::AdoptionEnded { conflicts: 5 }
    ));
}

/// R16.24, R7.10
fn a_running_pods_other_addresses_are_its_own<M: Machine>() {
    let mut fixture = begin::<M>();
    let pod = || Some(pod_of("s", 0, "a"));
    let told = held(
        &mut fixture,
        vec![
            ordinal(0, "10.0.0.10", pod()),
            ordinal(0, "10.0.0.12", pod()),
        ],
    );
    assert_eq!(conflicts(&told), Vec::<&str>::new());
    assert!(
        matches!(fixture.holder("10.0.0.12"), Some(Holder::Pod { pod, .. }) if &*pod.uid == "a")
    );
    end(&mut fixture);
    fixture.reserve("s", spec(3, &["p"]));
    assert!(
        fixture
            .holder("10.0.0.12")
            .is_some_and(|holder| matches!(holder, Holder::Pod { .. }))
    );
    fixture.unbind("s", 0, "a");
    assert_eq!(fixture.holder("10.0.0.12"), None, "gone with its Pod");
    assert!(fixture.addresses("s").contains(&"0 10.0.0.10".to_owned()));
}

/// R16.23, R16.24
fn a_pod_bound_otherwise_keeps_its_address<M: Machine>() {
    let mut fixture = begin::<M>();
    let moved = PodOwner {
        ordinal: None,
        ..pod_of("s", 0, "a")
    };
    held(
        &mut fixture,
        vec![ordinal(0, "10.0.0.10", Some(pod_of("s", 0, "a")))],
    );
    let told = held(
        &mut fixture,
        vec![
            ordinal(1, "10.0.0.11", Some(moved)),
            ordinal(0, "10.0.0.12", Some(pod_of("s", 3, "b"))),
        ],
    );
    assert_eq!(conflicts(&told), ["PodBound", "OrdinalBound"]);
    let holds = |fixture: &Fixture<M>, address: &str, uid: &str| matches!(fixture.holder(address), Some(Holder::Pod { pod, .. }) if &*pod.uid == uid);
    assert!(holds(&fixture, "10.0.0.11", "a") && holds(&fixture, "10.0.0.12", "b"));
    let Some(Row::Ordinal(row)) = fixture.row(&Key::Ordinal((set("s"), 0))) else {
        panic!("ordinal 0")
    };
    assert_eq!(row.pod.expect("it is bound").pod.uid, "a");
}

/// R9.11, R16.15, R14.6
fn pods_with_several_interfaces_lose_none<M: Machine>() {
    let mut fixture = begin::<M>();
    let told = held(
        &mut fixture,
        vec![alone("a", "10.0.0.10"), alone("a", "10.0.0.12")],
    );
    assert_eq!(conflicts(&told), Vec::<&str>::new());
    assert_eq!(fixture.held(&ip_pool("p")), ["10.0.0.10", "10.0.0.12"]);
    end(&mut fixture);
    let owner = Owner::Pod(PodOwner {
        name: "alone".into(),
        ordinal: None,
        ..pod_of("s", 0, "a")
    });
    let grant = holdfast_statemachine::command::Grant {
        owner,
        kind: holdfast_statemachine::PoolKind::IpPool,
        pools: vec!["p".into()],
        addresses: Vec::new(),
    };
    let again = fixture.act(Action::Grant(grant));
    assert!(!again.changed);
    assert_eq!(again.granted.len(), 2);
    let swept = |uid: &str| {
        let object = ObjectId::Pod("n".into(), "alone".into());
        Action::Sweep(Sweep {
            gone: vec![Gone {
                object,
                uid: uid.into(),
                unchanged_since: u64::MAX,
            }],
        })
    };
    assert!(!fixture.act(swept("other")).changed);
    assert!(
        fixture.act(swept("a")).changed,
        "what a Pod holds outside reservations is swept with it"
    );
    assert_eq!(fixture.held(&ip_pool("p")), Vec::<String>::new());
}

/// R10.6, R16.26, R16.27, R16.31
fn an_egress_keeps_what_it_has<M: Machine>() {
    let mut fixture = begin::<M>();
    let told = held(
        &mut fixture,
        vec![
            egress(
                "a",
                vec![asked_of("x", "10.1.0.3")],
                &["10.1.0.3"],
                &[("10.1.0.3", "node2")],
            ),
            egress(
                "b",
                vec![asked_of("x", "10.1.0.4")],
                &[],
                &[("10.1.0.4", "node2"), ("10.1.0.9", "node1")],
            ),
            egress(
                "c",
                vec![asked_of("x", "10.1.0.1")],
                &[],
                &[("10.1.0.1", "gone")],
            ),
        ],
    );
    assert_eq!(conflicts(&told), Vec::<&str>::new());
    assert_eq!(
        (fixture.node_of("10.1.0.3"), fixture.node_of("10.1.0.4")),
        ("node2".into(), "node2".into())
    );
    assert_ne!(fixture.node_of("10.1.0.1"), "none", "it is placed as usual");
    let item = |name: &str| fixture.egress_row(name).items.remove(0);
    assert_eq!(
        (item("a").chosen, item("a").asked),
        (Some(ip("10.1.0.3")), None)
    );
    assert_eq!(
        (item("b").chosen, item("b").asked),
        (None, Some(ip("10.1.0.4")))
    );
    end(&mut fixture);
    assert!(
        !fixture
            .egress(put_egress("a", 1, vec![asked_of("x", "10.1.0.3")]))
            .changed
    );
    assert!(
        !fixture
            .egress(put_egress("a", 1, vec![chosen_from("x")]))
            .changed
    );
}

/// R16.28 to R16.30
fn what_an_egress_cannot_have_is_a_conflict<M: Machine>() {
    let mut fixture = begin::<M>();
    held(
        &mut fixture,
        vec![egress("a", vec![asked_of("x", "10.1.0.1")], &[], &[])],
    );
    let told = held(
        &mut fixture,
        vec![
            egress("b", vec![asked_of("x", "10.1.0.1")], &[], &[]),
            egress("c", vec![asked_of("x", "10.1.0.1")], &["10.1.0.1"], &[]),
            egress("d", vec![asked_of("none", "10.1.0.2")], &[], &[]),
            egress("e", vec![asked_of("x", "10.1.0.9")], &[], &[]),
            egress(
                "f",
                vec![
                    asked_of("x", "10.1.0.2"),
                    EgressItem {
                        pool: None,
                        address: None,
                    },
                ],
                &[],
                &[],
            ),
        ],
    );
    assert_eq!(
        conflicts(&told),
        ["Held", "Held", "UnknownPool", "Outside", "Refused"]
    );
    assert_eq!(fixture.row(&Key::Egress("f".into())), None);
    end(&mut fixture);
    assert_eq!(fixture.egress_addresses("a"), ["10.1.0.1"]);
    assert_eq!(
        fixture.egress_addresses("b"),
        ["AddressHeld"],
        "what a user asks for is never replaced"
    );
    assert_eq!(
        fixture.egress_addresses("c"),
        ["10.1.0.2"],
        "what was chosen is chosen anew"
    );
}

/// R1.5, R16.12, R16.21, R16.16
fn a_piece_again_changes_nothing<M: Machine>() {
    let mut fixture = begin::<M>();
    let piece = || {
        vec![
            ordinal(0, "10.0.0.10", Some(pod_of("s", 0, "a"))),
            ordinal(0, "10.0.0.12", Some(pod_of("s", 0, "a"))),
            ordinal(
                1,
                "10.0.0.13",
                Some(PodOwner {
                    ordinal: None,
                    ..pod_of("s", 0, "a")
                }),
            ),
            ordinal(2, "10.0.0.10", None),
            alone("a", "10.0.0.15"),
            named("vm", "", "10.0.0.15"),
            egress(
                "a",
                vec![asked_of("x", "10.1.0.3")],
                &["10.1.0.3"],
                &[("10.1.0.3", "node2")],
            ),
            egress("b", vec![asked_of("x", "10.1.0.3")], &[], &[]),
            egress("c", vec![asked_of("x", "10.1.0.3")], &["10.1.0.3"], &[]),
        ]
    };
    assert_eq!(
        conflicts(&held(&mut fixture, piece())),
        ["PodBound", "Held", "Held", "Held", "Held"]
    );
    let rows = fixture.machine.rows();
    let again = held(&mut fixture, piece());
    assert!(!again.changed);
    assert_eq!(rows, fixture.machine.rows());
    assert_eq!(adoption(&fixture).conflicts_total, 5);
}

/// R16.13
fn conflicts_beyond_the_first_are_counted_once<M: Machine>() {
    let mut fixture = begin::<M>();
    let piece = |of: std::ops::Range<u32>| {
        of.map(|n| named(&format!("vm{n}"), "", "10.0.0.99"))
            .collect::<Vec<_>>()
    };
    assert_eq!(held(&mut fixture, piece(0..200)).notes.len(), 200);
    assert_eq!(held(&mut fixture, piece(200..300)).notes.len(), 100);
    assert!(!held(&mut fixture, piece(0..200)).changed);
    assert!(!held(&mut fixture, piece(200..300)).changed);
    let row = adoption(&fixture);
    assert_eq!(
        (row.conflicts.len(), row.conflicts_total, row.others.len()),
        (256, 300, 44)
    );
    end(&mut fixture);
    let row = adoption(&fixture);
    assert_eq!(
        (row.conflicts.len(), row.conflicts_total, row.others.len()),
        (256, 300, 0)
    );
}

/// R16.9
fn too_many_items_are_refused<M: Machine>() {
    let mut fixture = begin::<M>();
    let items = vec![ordinal(0, "10.0.0.10", None); 257];
    assert_eq!(
        fixture
            .attempt(Action::Adopt(Adopt::Held(items)))
            .expect_err("too many")
            .code(),
        "Malformed"
    );
    let nobody = Action::Adopt(Adopt::Held(vec![named("", "", "10.0.0.10")]));
    assert_eq!(
        fixture.attempt(nobody).expect_err("nobody").code(),
        "Malformed"
    );
    let no_uid = Action::Adopt(Adopt::Held(vec![alone("", "10.0.0.10")]));
    assert_eq!(
        fixture.attempt(no_uid).expect_err("no UID").code(),
        "Malformed"
    );
    assert!(fixture.held(&ip_pool("p")).is_empty());
}

/// R16.35, R14.7
fn what_was_never_declared_can_be_released_and_swept<M: Machine>() {
    let adopted = || {
        let mut fixture = begin::<M>();
        held(
            &mut fixture,
            vec![
                ordinal(0, "10.0.0.10", Some(pod_of("s", 0, "a"))),
                ordinal(1, "10.0.0.11", None),
            ],
        );
        end(&mut fixture);
        fixture
    };
    let mut fixture = adopted();
    fixture.release_set("s");
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10"],
        "but for what its Pod runs with"
    );
    assert!(!fixture.release_set("s").changed);
    let mut fixture = adopted();
    let gone = Gone {
        object: ObjectId::Reservation(set("s")),
        uid: "u".into(),
        unchanged_since: u64::MAX,
    };
    fixture.act(Action::Sweep(Sweep { gone: vec![gone] }));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10"]);
    fixture.unbind("s", 0, "a");
    assert_eq!(fixture.row(&Key::Reservation(set("s"))), None);
}

/// R16.38 to R16.40
fn what_is_in_use_is_taken_from_its_holder<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.19"]));
    fixture.pool(PutPool {
        cool_down: 1_000,
        strict: true,
        ..pool(external("x"), "", &["10.1.0.1-10.1.0.4"])
    });
    fixture.reserve("s", spec(2, &["p"]));
    fixture.hold("p", &["10.0.0.12"]);
    fixture.egress(put_egress("former", 1, vec![chosen_from("x")]));
    let addresses = ["10.0.0.11", "10.0.0.12", "10.0.0.19", "10.1.0.1"];
    let used = addresses.map(|address| {
        (
            ip(address),
            Holder::Observed {
                owner: "its user".into(),
            },
        )
    });
    let revoke = || Action::Adopt(Adopt::Revoke(used.to_vec()));
    assert_eq!(
        fixture.attempt(revoke()).expect_err("not begun").code(),
        "NotAdopting"
    );
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    assert_eq!(conflicts(&fixture.act(revoke())), ["Revoked"; 3]);
    assert!(!fixture.act(revoke()).changed, "a lost reply");
    assert_eq!(fixture.row(&Key::Egress("former".into())), None);
    let next = egress("next", vec![asked_of("x", "10.1.0.1")], &[], &[]);
    let adopted = held(
        &mut fixture,
        vec![alone("1", "10.0.0.11"), alone("1", "10.0.0.12"), next],
    );
    assert!(conflicts(&adopted).is_empty(), "{adopted:?}");
    // A retired address is only taken if it is named with its holder.
    fixture.pool(pool(ip_pool("q"), "10.2.0.1/24", &["10.2.0.10-10.2.0.19"]));
    let address = ip("10.2.0.10");
    let owner = Owner::Named {
        name: "retired".into(),
        uid: "".into(),
    };
    held(
        &mut fixture,
        vec![AdoptItem::Address {
            pool: ip_pool("q"),
            address,
            by: AdoptedBy::Owner(owner),
        }],
    );
    fixture.pool(PutPool {
        uid: "another".into(),
        ..pool(ip_pool("q"), "10.2.0.1/24", &["10.2.0.20-10.2.0.29"])
    });
    let Some(Row::Grant(grant)) = fixture.row(&Key::Grant(address)) else {
        panic!("it is retired")
    };
    let revoke_for = |user| Action::Adopt(Adopt::Revoke(vec![(address, user)]));
    assert!(!fixture.act(revoke_for(used[0].1.clone())).changed);
    assert_eq!(
        conflicts(&fixture.act(revoke_for(grant.holder))),
        ["Revoked"]
    );
    end(&mut fixture);
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10", "1 10.0.0.13"]);
    assert_eq!(fixture.egress_addresses("next"), ["10.1.0.1"]);
}
