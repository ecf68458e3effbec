//! Commands that affect many objects or IPs, whose work is split across several entries.

use holdfast_statemachine::command::{DeletePool, Observe, Observed, PutPool};
use holdfast_statemachine::row::{Holder, PoolUser};
use holdfast_statemachine::{Action, Event, Key, PoolId, Row, Waiting};

use crate::fixture::{
    Fixture, asked_of, chosen_from, external, ip, ip_pool, on_both, pool, put_egress, put_node,
    set, spec,
};
use crate::machine::Machine;

on_both!(
    egresses_lose_a_deleted_pool_one_after_the_other,
    what_is_not_given_up_yet_stays_with_a_pool_that_comes_back,
    what_is_outside_new_ranges_is_given_up_in_slices,
    pools_that_swap_wait_until_egresses_have_given_up,
    those_who_name_a_pool_look_again_one_after_the_other,
    a_later_look_begins_anew,
    the_addresses_of_a_node_that_fails_move_in_slices,
    a_drain_moves_in_slices_and_is_judged_as_a_whole,
    a_recomputation_moves_in_slices,
    what_a_node_cannot_carry_any_more_leaves_it_in_slices,
    an_observation_is_recorded_in_slices,
);

const THREE: [&str; 3] = ["a", "b", "c"];

/// Three Egresses with an address each, on one Node.
fn three<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.node(put_node("n"));
    fixture.pool(pool(external("x"), "", &["10.1.0.1-10.1.0.6"]));
    for (created, name) in (1..).zip(THREE) {
        fixture.egress(put_egress(name, created, vec![chosen_from("x")]));
    }
    assert_eq!(all(&fixture), ["10.1.0.1", "10.1.0.2", "10.1.0.3"]);
    assert_eq!(nodes(&fixture), ["n", "n", "n"]);
    fixture
}

fn all<M: Machine>(fixture: &Fixture<M>) -> Vec<String> {
    THREE
        .iter()
        .flat_map(|name| fixture.egress_addresses(name))
        .collect()
}

fn nodes<M: Machine>(fixture: &Fixture<M>) -> Vec<String> {
    ["10.1.0.1", "10.1.0.2", "10.1.0.3"]
        .iter()
        .map(|address| fixture.node_of(address))
        .collect()
}

/// Who is the next to look again at what they have of a pool.
fn next<M: Machine>(fixture: &Fixture<M>, id: PoolId) -> Option<String> {
    match fixture.row(&Key::PoolWork(id))? {
        Row::PoolWork(row) => Some(match row.next {
            PoolUser::Reservation(id) => id.to_string(),
            PoolUser::Egress(created) => created.name.to_string(),
        }),
        _ => None,
    }
}

fn held_retired<M: Machine>(fixture: &Fixture<M>) -> Vec<u64> {
    let told = fixture
        .changes
        .iter()
        .filter_map(|change| match change.event {
            Event::Retired { held, .. } => Some(held),
            _ => None,
        });
    told.collect()
}

/// R10.15 to R10.17, R18.26, R18.29
fn egresses_lose_a_deleted_pool_one_after_the_other<M: Machine>() {
    let mut fixture = three::<M>();
    fixture.egress(put_egress("z", 0, vec![asked_of("x", "10.9.9.9")]));
    // The deletion and what is retired: 2; the first has nothing, and is reported: 2; the next
    // loses its address: 5.
    fixture.budget(5);
    fixture.delete_pool(external("x"));
    assert_eq!(
        fixture.egress_addresses("z"),
        ["UnknownPool"],
        "in the order of addresses"
    );
    assert_eq!(all(&fixture), ["UnknownPool", "10.1.0.2", "10.1.0.3"]);
    assert_eq!(
        nodes(&fixture),
        ["none", "n", "n"],
        "what is not given up yet stays where it is"
    );
    assert_eq!(
        (next(&fixture, external("x")), held_retired(&fixture)),
        (Some("b".into()), vec![3, 2])
    );
    assert_eq!(fixture.until_at_rest().len(), 2);
    assert_eq!(
        (all(&fixture), nodes(&fixture)),
        (
            vec!["UnknownPool".to_owned(); 3],
            vec!["none".to_owned(); 3]
        )
    );
    assert_eq!(
        (
            next(&fixture, external("x")),
            fixture.row(&Key::Retired(external("x")))
        ),
        (None, None)
    );
}

/// R3.35, R18.28
fn what_is_not_given_up_yet_stays_with_a_pool_that_comes_back<M: Machine>() {
    let mut fixture = three::<M>();
    fixture.budget(4);
    let delete = Action::DeletePool(DeletePool {
        pool: external("x"),
        uid: "u".into(),
    });
    let again = PutPool {
        uid: "another".into(),
        ..pool(external("x"), "", &["10.1.0.1-10.1.0.6"])
    };
    fixture.entry(vec![delete, Action::from(again)]);
    fixture.until_at_rest();
    assert_eq!(all(&fixture)[1..], ["10.1.0.2", "10.1.0.3"]);
    assert_eq!(all(&fixture)[0], "10.1.0.1", "the lowest that is free");
    assert_eq!(nodes(&fixture), ["n", "n", "n"]);
    assert_eq!(
        (
            next(&fixture, external("x")),
            fixture.row(&Key::Retired(external("x")))
        ),
        (None, None)
    );
}

/// R3.18, R18.27, R10.16
fn what_is_outside_new_ranges_is_given_up_in_slices<M: Machine>() {
    let mut fixture = three::<M>();
    fixture.budget(5);
    fixture.pool(pool(external("x"), "", &["10.1.0.3-10.1.0.6"]));
    assert_eq!(all(&fixture), ["10.1.0.4", "10.1.0.2", "10.1.0.3"]);
    assert_eq!(
        (next(&fixture, external("x")), nodes(&fixture)[1].clone()),
        (Some("b".into()), "n".into())
    );
    fixture.until_at_rest();
    assert_eq!(all(&fixture), ["10.1.0.4", "10.1.0.5", "10.1.0.3"]);
    assert_eq!(
        (
            next(&fixture, external("x")),
            fixture.row(&Key::Retired(external("x")))
        ),
        (None, None)
    );
}

/// R3.21, R3.22
fn pools_that_swap_wait_until_egresses_have_given_up<M: Machine>() {
    let mut fixture = three::<M>();
    fixture.pool(pool(external("y"), "", &["10.1.0.17-10.1.0.22"]));
    fixture.pool(pool(external("x"), "", &["10.1.0.17-10.1.0.22"]));
    fixture.budget(4);
    fixture.pool(pool(external("y"), "", &["10.1.0.1-10.1.0.6"]));
    let in_force = |fixture: &Fixture<M>, name: &str| match fixture.row(&Key::Pool(external(name)))
    {
        Some(Row::Pool(row)) => row
            .ranges
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        in_force(&fixture, "y"),
        Vec::<String>::new(),
        "what it wants is not all given up"
    );
    fixture.until_at_rest();
    assert_eq!(
        (in_force(&fixture, "x"), in_force(&fixture, "y")),
        (
            vec!["10.1.0.17-10.1.0.22".to_owned()],
            vec!["10.1.0.1-10.1.0.6".to_owned()]
        )
    );
    assert_eq!(all(&fixture), ["10.1.0.17", "10.1.0.18", "10.1.0.19"]);
}

/// R3.31, R3.36, R18.26
fn those_who_name_a_pool_look_again_one_after_the_other<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let p = |texts: &[&str]| pool(ip_pool("p"), "10.0.0.1/24", texts);
    fixture.pool(p(&["10.0.0.10-10.0.0.19"]));
    for name in THREE {
        fixture.reserve(name, spec(1, &["p"]));
    }
    fixture.budget(3);
    fixture.delete_pool(ip_pool("p"));
    assert_eq!(
        (
            fixture.waiting("a").len(),
            fixture.waiting("b"),
            fixture.pending("b")
        ),
        (1, vec![], None)
    );
    assert_eq!(next(&fixture, ip_pool("p")), Some(set("b").to_string()));
    fixture.until_at_rest();
    assert_eq!(
        THREE.map(|name| fixture.waiting(name)[0].code().to_owned()),
        ["UnknownPool"; 3]
    );
    assert_eq!(next(&fixture, ip_pool("p")), None);
    // Another pool of the name, elsewhere: each gets another address.
    fixture.pool(PutPool {
        uid: "v".into(),
        ..p(&["10.0.0.30-10.0.0.39"])
    });
    fixture.until_at_rest();
    assert_eq!(
        THREE.map(|name| fixture.addresses(name).concat()),
        ["0 10.0.0.30", "0 10.0.0.31", "0 10.0.0.32"]
    );
}

/// R18.28
fn a_later_look_begins_anew<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let p = |uid: &str, texts: &[&str]| PutPool {
        uid: uid.into(),
        ..pool(ip_pool("p"), "10.0.0.1/24", texts)
    };
    fixture.pool(p("u", &["10.0.0.10-10.0.0.19"]));
    for name in THREE {
        fixture.reserve(name, spec(1, &["p"]));
    }
    fixture.budget(2);
    fixture.pool(p("v", &["10.0.0.20-10.0.0.29"]));
    let first = fixture.row(&Key::PoolWork(ip_pool("p")));
    assert_eq!(
        next(&fixture, ip_pool("p")),
        Some(set("a").to_string()),
        "the deletion and the pool are all of the entry"
    );
    fixture.entry(vec![Action::from(p("w", &["10.0.0.30-10.0.0.39"]))]);
    let since = |row: Option<Row>| match row {
        Some(Row::PoolWork(row)) => row.since,
        other => panic!("{other:?}"),
    };
    assert_eq!(
        since(fixture.row(&Key::PoolWork(ip_pool("p")))),
        since(first),
        "it keeps its place"
    );
    fixture.until_at_rest();
    assert_eq!(
        THREE.map(|name| fixture.addresses(name).concat()),
        ["0 10.0.0.30", "0 10.0.0.31", "0 10.0.0.32"]
    );
}

/// R11.20, R11.21
fn the_addresses_of_a_node_that_fails_move_in_slices<M: Machine>() {
    let mut fixture = three::<M>();
    fixture.budget(2);
    for name in ["other", "third", "fourth"] {
        fixture.node(put_node(name));
    }
    let mut failed = put_node("n");
    failed.ready = false;
    fixture.node(failed);
    assert_eq!(fixture.moved(), ["a", "b"]);
    assert_eq!(nodes(&fixture)[2], "n");
    fixture = fixture.rebuilt();
    fixture.after(0);
    assert_eq!(fixture.moved(), ["c"]);
    assert!(
        nodes(&fixture)
            .iter()
            .all(|node| node != "n" && node != "none")
    );
    assert!(fixture.until_at_rest().is_empty());
}

/// R12.7, R11.20, R15.16
fn a_drain_moves_in_slices_and_is_judged_as_a_whole<M: Machine>() {
    let mut fixture = three::<M>();
    let mut small = put_node("small");
    small.capacity = Some(2);
    fixture.node(small.clone());
    fixture.budget(1);
    let drain = |force| {
        Action::Drain(holdfast_statemachine::command::Drain {
            node: "n".into(),
            force,
        })
    };
    assert_eq!(
        fixture
            .attempt(drain(false))
            .expect_err("one finds no Node")
            .code(),
        "NoRoom"
    );
    assert_eq!(nodes(&fixture), ["n", "n", "n"]);
    small.capacity = Some(3);
    fixture.node(small);
    let outcome = fixture.attempt(drain(false)).expect("there is room");
    assert_eq!(outcome.moves.len(), 1, "what it moved at once");
    fixture.until_at_rest();
    assert_eq!(nodes(&fixture), ["small", "small", "small"]);
}

/// R11.33
fn a_recomputation_moves_in_slices<M: Machine>() {
    let mut fixture = three::<M>();
    fixture.settings(holdfast_statemachine::command::PutSettings {
        policy: Some(holdfast_statemachine::row::Policy::ConsistentHash),
        ..Default::default()
    });
    fixture.budget(1);
    let mut failed = put_node("n");
    failed.ready = false;
    fixture.entry(vec![Action::from(put_node("other")), Action::from(failed)]);
    assert_eq!(nodes(&fixture), ["other", "n", "n"]);
    fixture = fixture.rebuilt();
    fixture.after(0);
    assert_eq!(nodes(&fixture), ["other", "other", "n"]);
    fixture.until_at_rest();
    assert_eq!(nodes(&fixture), ["other", "other", "other"]);
}

/// R11.11, R11.20
fn what_a_node_cannot_carry_any_more_leaves_it_in_slices<M: Machine>() {
    let mut fixture = three::<M>();
    fixture.budget(1);
    let mut smaller = put_node("n");
    smaller.capacity = Some(1);
    fixture.node(smaller);
    assert_eq!(nodes(&fixture), ["n", "n", "none"], "the last first");
    fixture.after(0);
    assert_eq!(nodes(&fixture), ["n", "none", "none"]);
    assert!(fixture.until_at_rest().is_empty());
}

/// R14.17
fn an_observation_is_recorded_in_slices<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.19"]));
    fixture.budget(2);
    let entry = |address: &str| Observed {
        address: ip(address),
        owner: "them".into(),
        ordinal: None,
    };
    let observe = |addresses: &[&str], gone: &[&str]| {
        let entries = addresses.iter().map(|a| entry(a)).collect();
        let gone = gone.iter().map(|a| ip(a)).collect();
        Action::Observe(Observe {
            pool: "p".into(),
            entries,
            gone,
        })
    };
    let them = || {
        Some(Holder::Observed {
            owner: "them".into(),
        })
    };
    let three = ["10.0.0.10", "10.0.0.11", "10.0.0.12"];
    assert_eq!(
        fixture.act(observe(&three, &[])).waiting,
        [Waiting::Queued],
        "whoever observes tells it again"
    );
    assert_eq!(
        (fixture.holder(three[1]), fixture.holder(three[2])),
        (them(), None)
    );
    assert_eq!(fixture.act(observe(&three, &[])).waiting, []);
    assert_eq!(fixture.holder(three[2]), them());
    assert_eq!(fixture.act(observe(&[], &three)).waiting, [Waiting::Queued]);
    assert_eq!(
        (fixture.holder(three[1]), fixture.holder(three[2])),
        (None, them())
    );
    assert_eq!(fixture.act(observe(&[], &three)).waiting, []);
    assert_eq!(fixture.holder(three[2]), None);
}
