//! Egress IP placement: which IPs stay, which ones move, and in which order.

use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{PutNode, PutSettings, Rebalance};
use holdfast_statemachine::row::Policy;
use holdfast_statemachine::{Action, Event};

use crate::fixture::{
    Fixture, asked_of, chosen_from, external, ip, on_both, pool, put_egress, put_node, raise_rules,
};
use crate::machine::Machine;

on_both!(
    asked_and_chosen,
    items_are_matched_by_pool,
    malformed_egresses,
    creation_keys,
    a_failed_node_moves_its_own_alone,
    homeless_addresses_in_order,
    a_capacity_cut_takes_the_last,
    selectors_and_labels,
    siblings_on_different_nodes,
    siblings_in_different_zones,
    a_free_zone_before_a_node_without_a_zone,
    spread_takes_the_emptiest,
    changing_the_policy,
    an_address_freed_loses_its_node,
    capacities_are_clamped,
);

fn fixture<M: Machine>(nodes: &[&str]) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(pool(external("x"), "", &["1.1.1.0/24"]));
    for name in nodes {
        fixture.node(put_node(name));
    }
    fixture
}

fn holding(name: &str, capacity: i64) -> PutNode {
    PutNode {
        capacity: Some(capacity),
        ..put_node(name)
    }
}

fn down(name: &str) -> PutNode {
    PutNode {
        ready: false,
        ..put_node(name)
    }
}

/// R10.6 to R10.8
fn asked_and_chosen<M: Machine>() {
    let mut fixture = fixture::<M>(&[]);
    fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    let item = |fixture: &Fixture<M>| fixture.egress_row("e").items[0].clone();
    assert_eq!(
        (item(&fixture).asked, item(&fixture).chosen),
        (None, Some(ip("1.1.1.1")))
    );
    // Written back into the spec, it is still what the ledger chose.
    assert!(
        !fixture
            .egress(put_egress("e", 1, vec![asked_of("x", "1.1.1.1")]))
            .changed
    );
    assert_eq!(item(&fixture).chosen, Some(ip("1.1.1.1")));
    fixture.egress(put_egress("e", 1, vec![asked_of("x", "1.1.1.7")]));
    assert_eq!(
        (item(&fixture).asked, item(&fixture).chosen),
        (Some(ip("1.1.1.7")), None)
    );
    assert_eq!(fixture.held(&external("x")), ["1.1.1.7"]);
    fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    assert_eq!(
        (item(&fixture).asked, item(&fixture).chosen),
        (None, Some(ip("1.1.1.7"))),
        "it need not move"
    );
    fixture.egress(put_egress("e", 1, vec![asked_of("x", "9.9.9.9")]));
    fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    assert_eq!(
        item(&fixture).chosen,
        Some(ip("1.1.1.1")),
        "it never had the other"
    );
}

/// R10.5, R10.9
fn items_are_matched_by_pool<M: Machine>() {
    let mut fixture = fixture::<M>(&[]);
    fixture.pool(pool(external("y"), "", &["2.2.2.0/24"]));
    fixture.egress(put_egress("e", 1, vec![chosen_from("x"), chosen_from("y")]));
    assert_eq!(fixture.egress_addresses("e"), ["1.1.1.1", "2.2.2.1"]);
    fixture.egress(put_egress(
        "e",
        1,
        vec![chosen_from("y"), asked_of("x", "1.1.1.9")],
    ));
    assert_eq!(fixture.egress_addresses("e"), ["2.2.2.1", "1.1.1.9"]);
    fixture.egress(put_egress(
        "e",
        1,
        vec![asked_of("x", "1.1.1.9"), chosen_from("z")],
    ));
    assert_eq!(fixture.egress_addresses("e"), ["1.1.1.9", "UnknownPool"]);
    assert!(fixture.held(&external("y")).is_empty());
}

/// R10.1
fn malformed_egresses<M: Machine>() {
    let mut fixture = fixture::<M>(&[]);
    let fixed = |address: &str| holdfast_statemachine::command::EgressItem {
        pool: None,
        address: Some(ip(address)),
    };
    let mut nothing = fixed("1.1.1.1");
    nothing.address = None;
    let table = [
        vec![],
        vec![chosen_from("x"), fixed("1.1.1.1")],
        vec![chosen_from("x"), chosen_from("x")],
        vec![asked_of("x", "1.1.1.1"), asked_of("y", "1.1.1.1")],
        vec![nothing],
        (0..17).map(|i| chosen_from(&i.to_string())).collect(),
    ];
    for items in table {
        let refused = fixture
            .attempt(Action::from(put_egress("e", 1, items)))
            .expect_err("malformed");
        assert_eq!(refused.code(), "Malformed");
    }
    let mut long = put_egress("e", 1, vec![chosen_from("x")]);
    long.rest = "x".repeat(16 * 1024 + 1).into();
    assert_eq!(
        fixture
            .attempt(Action::from(long))
            .expect_err("too long")
            .code(),
        "Malformed"
    );
}

/// R10.20, R10.21
fn creation_keys<M: Machine>() {
    let mut fixture = fixture::<M>(&[]);
    let mut put = put_egress("e", 1, vec![chosen_from("x")]);
    put.created = None;
    let revision = fixture.egress(put.clone()).revision;
    let key = fixture.egress_row("e").created;
    assert_eq!(
        (key.seconds, key.revision),
        (1_000, revision - 1),
        "the second of the entry, the revision of its Put"
    );
    put.created = Some(5);
    assert!(
        !fixture.egress(put.clone()).changed,
        "a timestamp seen later changes nothing"
    );
    put.uid = "another".into();
    fixture.egress(put);
    let key = fixture.egress_row("e").created;
    assert_eq!((key.seconds, key.revision), (5, 0));
}

fn where_all_are<M: Machine>(fixture: &Fixture<M>) -> Vec<(String, String)> {
    fixture
        .held(&external("x"))
        .into_iter()
        .map(|address| (address.clone(), fixture.node_of(&address)))
        .collect()
}

/// R11.10, R11.12
fn a_failed_node_moves_its_own_alone<M: Machine>() {
    let mut fixture = fixture::<M>(&["a", "b", "c"]);
    for i in 0..9 {
        fixture.egress(put_egress(&format!("e{i}"), i, vec![chosen_from("x")]));
    }
    let before = where_all_are(&fixture);
    fixture.node(down("b"));
    for ((address, was), (_, is)) in before.iter().zip(where_all_are(&fixture)) {
        assert_eq!(
            was == "b",
            *was != is,
            "{address} was on {was} and is on {is}"
        );
    }
    for change in fixture.changes.iter().skip(1) {
        assert!(
            matches!(&change.event, Event::Placed { from: Some(from), why: MoveReason::NodeNotReady, .. }
            if &**from == "b")
        );
    }
    // A Node that returns gets nothing back by itself.
    fixture.node(put_node("b"));
    assert!(fixture.moved().is_empty());
}

/// R11.5, R11.12
fn homeless_addresses_in_order<M: Machine>() {
    let mut fixture = fixture::<M>(&[]);
    fixture.node(holding("a", 1));
    for (name, created) in [("late", 9), ("early", 1), ("middle", 5)] {
        fixture.egress(put_egress(name, created, vec![chosen_from("x")]));
    }
    assert_eq!(
        fixture.node_of("1.1.1.1"),
        "a",
        "the first to come; a placement stays"
    );
    fixture.delete_egress("late");
    assert_eq!(
        fixture.node_of("1.1.1.2"),
        "a",
        "the oldest of those without a Node"
    );
    assert_eq!(fixture.node_of("1.1.1.3"), "none");
    fixture.node(holding("a", 2));
    assert_eq!(fixture.node_of("1.1.1.3"), "a");
}

/// R11.11
fn a_capacity_cut_takes_the_last<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"]);
    for i in 0..3 {
        fixture.egress(put_egress(&format!("e{i}"), i, vec![chosen_from("x")]));
    }
    let pin = holdfast_statemachine::command::Pin {
        egress: "e2".into(),
        address: None,
        node: "a".into(),
    };
    fixture.act(Action::Pin(pin));
    fixture.node(holding("a", 1));
    let carried: Vec<_> = where_all_are(&fixture)
        .into_iter()
        .filter(|(_, node)| node == "a")
        .collect();
    assert_eq!(carried.len(), 1);
    assert_eq!(carried[0].0, "1.1.1.3", "unpinned ones go first");
}

/// R11.1, R11.10, R3.2
fn selectors_and_labels<M: Machine>() {
    let mut fixture = fixture::<M>(&["plain"]);
    let mut zoned = pool(external("zoned"), "", &["3.3.3.0/24"]);
    zoned
        .node_selector
        .match_labels
        .insert("zone".into(), "z".into());
    fixture.pool(zoned);
    fixture.egress(put_egress("e", 1, vec![chosen_from("zoned")]));
    assert_eq!(fixture.node_of("3.3.3.1"), "none");
    let labelled = |os: &str| {
        let mut node = put_node("in-zone");
        node.labels.insert("zone".into(), "z".into());
        node.labels.insert("kubernetes.io/os".into(), os.into());
        node
    };
    fixture.node(labelled("windows"));
    assert_eq!(fixture.node_of("3.3.3.1"), "none");
    fixture.node(labelled("linux"));
    assert_eq!(fixture.node_of("3.3.3.1"), "in-zone");
    fixture.node(put_node("in-zone"));
    assert_eq!(fixture.node_of("3.3.3.1"), "none");
    // The selector is in effect at once.
    fixture.pool(pool(external("zoned"), "", &["3.3.3.0/24"]));
    assert_ne!(fixture.node_of("3.3.3.1"), "none");
}

/// R11.14
fn siblings_on_different_nodes<M: Machine>() {
    let mut fixture = fixture::<M>(&["a", "b"]);
    for (name, range) in [("y", "2.2.2.0/24"), ("z", "3.3.3.0/24")] {
        fixture.pool(pool(external(name), "", &[range]));
    }
    fixture.egress(put_egress(
        "e",
        1,
        vec![chosen_from("x"), chosen_from("y"), chosen_from("z")],
    ));
    let nodes = ["1.1.1.1", "2.2.2.1", "3.3.3.1"].map(|address| fixture.node_of(address));
    assert_ne!(nodes[0], nodes[1], "another eligible Node is there");
    assert_ne!(nodes[2], "none", "siblings' Nodes are better than none");
}

/// R11.45
fn a_free_zone_before_a_node_without_a_zone<M: Machine>() {
    let mut fixture = fixture::<M>(&[]);
    fixture.pool(pool(external("y"), "", &["2.2.2.0/24"]));
    fixture.act(raise_rules(3));
    let in_zone = |name: &str| PutNode {
        labels: [("topology.kubernetes.io/zone".into(), name.into())].into(),
        ..put_node(name)
    };
    for node in [in_zone("a"), in_zone("b"), put_node("plain")] {
        fixture.node(node);
    }
    for i in 0..4 {
        let put = put_egress(
            &format!("e{i}"),
            i,
            vec![chosen_from("x"), chosen_from("y")],
        );
        fixture.act(Action::PutEgress {
            put,
            is_zonal: true,
        });
    }
    let count_on_plain = |fixture: &Fixture<M>| {
        let addresses = (0..4).flat_map(|i| fixture.egress_addresses(&format!("e{i}")));
        addresses
            .filter(|it| fixture.node_of(it) == "plain")
            .count()
    };
    assert_eq!(count_on_plain(&fixture), 0);
    fixture.node(PutNode {
        ready: false,
        ..in_zone("b")
    });
    assert_eq!(
        count_on_plain(&fixture),
        4,
        "it is better than a taken zone"
    );
    fixture.node(in_zone("b"));
    fixture.act(Action::Rebalance(Rebalance {
        max_moves: 100,
        at: None,
    }));
    assert_eq!(count_on_plain(&fixture), 0);
}

/// R11.43, R11.44, R12.18, R12.19
fn siblings_in_different_zones<M: Machine>() {
    for policy in [Policy::Sticky, Policy::Spread] {
        let mut fixture = fixture::<M>(&[]);
        fixture.pool(pool(external("y"), "", &["2.2.2.0/24"]));
        fixture.settings(PutSettings {
            policy: Some(policy),
            ..PutSettings::default()
        });
        let node = |name: &str| {
            let labels = [("topology.kubernetes.io/zone".into(), name[..1].into())].into();
            PutNode {
                labels,
                ..put_node(name)
            }
        };
        for name in ["a1", "a2", "a3", "a4", "b1"] {
            fixture.node(node(name));
        }
        let plain = |i: i64| {
            put_egress(
                &format!("e{i}"),
                i,
                vec![chosen_from("x"), chosen_from("y")],
            )
        };
        let zonal = |i: i64| Action::PutEgress {
            put: plain(i),
            is_zonal: true,
        };
        let rebalance = |max_moves| {
            Action::Rebalance(Rebalance {
                max_moves,
                at: None,
            })
        };
        // The addresses in zone b. An Egress has at most one on its only Node.
        let in_b = |fixture: &Fixture<M>| {
            let addresses = (0..8).flat_map(|i| fixture.egress_addresses(&format!("e{i}")));
            addresses
                .filter(|it| fixture.node_of(it) == "b1")
                .collect::<Vec<_>>()
        };
        assert_eq!(
            fixture
                .attempt(zonal(0))
                .expect_err("version 1 knows no zones")
                .code(),
            "NotYet"
        );
        fixture.act(raise_rules(2));
        for i in 0..8 {
            fixture.egress(plain(i));
        }
        let before = where_all_are(&fixture);
        let apart = in_b(&fixture).len();
        assert!(apart < 8, "zones do not count by default");
        for i in 0..8 {
            assert!(fixture.act(zonal(i)).changed);
            assert!(!fixture.act(zonal(i)).changed);
        }
        assert_eq!(where_all_are(&fixture), before);
        fixture.act(rebalance(1));
        assert_eq!(in_b(&fixture).len(), apart + 1);

        for i in 0..8 {
            fixture.delete_egress(&format!("e{i}"));
            fixture.act(zonal(i));
        }
        let at_home = in_b(&fixture);
        assert_eq!(at_home.len(), 8);
        fixture.node(PutNode {
            ready: false,
            ..node("b1")
        });
        assert!(
            in_b(&fixture).is_empty(),
            "a taken zone is better than none"
        );
        fixture.node(node("b1"));
        assert!(in_b(&fixture).is_empty());
        fixture.act(rebalance(100));
        assert_eq!(
            in_b(&fixture),
            at_home,
            "the displaced addresses return, and stay whatever the load is"
        );

        for i in 0..8 {
            assert!(fixture.egress(plain(i)).changed);
        }
        fixture.act(rebalance(100));
        assert!(in_b(&fixture).len() < 8, "a plain PutEgress ends it");
    }
}

/// R11.16
fn spread_takes_the_emptiest<M: Machine>() {
    let mut fixture = fixture::<M>(&["a", "b", "c"]);
    fixture.act(Action::PutSettings(PutSettings {
        policy: Some(Policy::Spread),
        ..PutSettings::default()
    }));
    for i in 0..9 {
        fixture.egress(put_egress(&format!("e{i}"), i, vec![chosen_from("x")]));
    }
    for node in ["a", "b", "c"] {
        let carried = where_all_are(&fixture)
            .iter()
            .filter(|(_, on)| on == node)
            .count();
        assert_eq!(carried, 3, "Node {node}");
    }
}

/// R11.29, R11.36, R13.2
fn changing_the_policy<M: Machine>() {
    let mut fixture = fixture::<M>(&["node1", "node2"]);
    let policy = |policy| {
        Action::PutSettings(PutSettings {
            policy: Some(policy),
            ..PutSettings::default()
        })
    };
    fixture.egress(put_egress("A", 1, vec![asked_of("x", "1.1.1.1")]));
    assert_eq!(fixture.node_of("1.1.1.1"), "node1");
    fixture.node(down("node1"));
    fixture.node(put_node("node1"));
    assert_eq!(fixture.node_of("1.1.1.1"), "node2", "sticky");
    fixture.act(policy(Policy::ConsistentHash));
    assert_eq!(fixture.node_of("1.1.1.1"), "node1", "from nothing");
    for moving in [Policy::Sticky, Policy::Spread] {
        fixture.act(policy(moving));
        assert!(fixture.moved().is_empty());
    }
    let out_of_bounds = PutSettings {
        default_capacity: Some(256),
        ..PutSettings::default()
    };
    assert_eq!(
        fixture
            .attempt(Action::PutSettings(out_of_bounds))
            .expect_err("255 at most")
            .code(),
        "Malformed"
    );
}

/// R10.18, R10.19
fn an_address_freed_loses_its_node<M: Machine>() {
    let mut fixture = fixture::<M>(&["a"]);
    fixture.egress(put_egress("e", 1, vec![chosen_from("x")]));
    fixture.delete_egress("e");
    let events: Vec<_> = fixture.changes.iter().map(|change| &change.event).collect();
    assert!(matches!(
        &events[..],
        [
            Event::Deleted(_),
            Event::Unplaced {
                why: MoveReason::AddressGone,
                ..
            },
            Event::Released { .. }
        ]
    ));
}

/// R11.2, R11.3
fn capacities_are_clamped<M: Machine>() {
    let mut fixture = fixture::<M>(&[]);
    for (asked, used) in [(-1, 0), (256, 255)] {
        let outcome = fixture.node(holding("a", asked));
        assert_eq!(
            outcome.notes,
            [holdfast_statemachine::outcome::Note::CapacityClamped { asked, used }]
        );
    }
    assert!(fixture.node(holding("a", 255)).notes.is_empty());
}
