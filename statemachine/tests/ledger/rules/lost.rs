//! Lost Pods, whose containers may still run: how long their IPs stay allocated.

use holdfast_statemachine::command::{
    Fence, Kubelet, PutNode, PutSettings, ReserveSpec, Retention,
};
use holdfast_statemachine::row::LostRow;
use holdfast_statemachine::{Action, Event, Key, Row};

use crate::fixture::{Fixture, ip, ip_pool, on_both, pool, put_node, spec};
use crate::machine::Machine;

on_both!(
    the_address_of_a_lost_pod_is_kept,
    its_ordinal_gets_it_back_at_once,
    an_earlier_pod_of_the_ordinal_counts,
    a_node_ends_what_was_lost_on_it,
    a_ready_node_ends_it_after_the_grace,
    time_ends_it,
    an_unknown_node_is_any_node,
    what_is_not_lost_is_not_recorded,
    many_pods_count_as_one,
    a_pod_without_a_stateful_set_is_lost_likewise,
    a_cool_down_begins_when_it_has_ended,
    another_pool_keeps_it_too,
    a_fence_is_for_a_node_that_does_not_answer,
);

const LAST: &str = "10.0.0.12";

fn releasing(replicas: u32) -> ReserveSpec {
    ReserveSpec {
        when_scaled: Retention::Release,
        ..spec(replicas, &["p"])
    }
}

fn node(name: &str, kubelet: Kubelet) -> PutNode {
    PutNode {
        kubelet,
        ..put_node(name)
    }
}

/// `s` has all three addresses, with Pods on Node `a`, which is silent. Node `b` is ready.
fn fixture<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.12"]));
    fixture.node(node("a", Kubelet::Silent));
    fixture.node(node("b", Kubelet::Ready));
    fixture.reserve("s", releasing(3));
    for ordinal in 0..3 {
        fixture.bind("s", ordinal, &format!("u{ordinal}"), &["p"]);
    }
    fixture
}

/// The last Pod of `s` is lost, its ordinal is not wanted any more, and `t` waits for an address.
fn lost_on<M: Machine>(node: Option<&str>) -> Fixture<M> {
    let mut fixture = fixture::<M>();
    fixture.lose("s", 2, "u2", node);
    fixture.unbind("s", 2, "u2");
    fixture.reserve("s", releasing(2));
    fixture.reserve("t", spec(1, &["p"]));
    assert_eq!(
        (fixture.addresses("s").len(), fixture.waiting("t").len()),
        (2, 1)
    );
    fixture
}

fn is_kept<M: Machine>(fixture: &Fixture<M>) -> bool {
    matches!(fixture.row(&Key::Cooling(ip(LAST))), Some(Row::Cooling(row)) if row.until.is_none())
}

/// R19.1, R19.2, R19.8, R19.9, R4.22
fn the_address_of_a_lost_pod_is_kept<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.lose("s", 2, "u2", Some("a"));
    assert!(
        matches!(&fixture.changes[..], [one] if matches!(&one.event, Event::PodLost { address, .. } if *address == ip(LAST)))
    );
    assert_eq!(fixture.addresses("s").len(), 3);
    let mut fixture = lost_on::<M>(Some("a"));
    fixture.after(3_000_000);
    assert!(is_kept(&fixture) && fixture.addresses("t").is_empty());
    fixture.node(node("a", Kubelet::Ready));
    fixture.after(999);
    assert_eq!(fixture.addresses("t").len(), 0);
    fixture.after(1);
    assert_eq!(fixture.addresses("t"), ["0 10.0.0.12"]);
    assert_eq!(fixture.row(&Key::Lost(ip(LAST))), None);
}

/// R5.30, R19.4
fn its_ordinal_gets_it_back_at_once<M: Machine>() {
    let mut fixture = lost_on::<M>(Some("a"));
    fixture.reserve("s", releasing(3));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "1 10.0.0.11", "2 10.0.0.12"]
    );
    assert!(
        fixture.row(&Key::Lost(ip(LAST))).is_some(),
        "the former Pod may still run with it"
    );
}

/// R19.4
fn an_earlier_pod_of_the_ordinal_counts<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.lose("s", 2, "u2", Some("a"));
    // The next Pod ends in order, on another Node.
    fixture.bind("s", 2, "u3", &["p"]);
    fixture.unbind("s", 2, "u3");
    fixture.reserve("s", releasing(2));
    assert!(is_kept(&fixture));
    fixture.delete_node("a");
    fixture.after(0);
    assert!(!is_kept(&fixture));
}

/// R19.6, R12.15
fn a_node_ends_what_was_lost_on_it<M: Machine>() {
    let ends: [fn(&mut Fixture<M>); 3] = [
        |fixture| drop(fixture.delete_node("a")),
        |fixture| drop(fixture.node(node("a", Kubelet::OutOfService))),
        |fixture| drop(fixture.act(Action::Fence(Fence { node: "a".into() }))),
    ];
    for end in ends {
        let mut fixture = lost_on::<M>(Some("a"));
        end(&mut fixture);
        // The next entry sees it.
        fixture.after(0);
        assert_eq!(fixture.addresses("t"), ["0 10.0.0.12"]);
    }
}

/// R19.6
fn a_ready_node_ends_it_after_the_grace<M: Machine>() {
    let mut fixture = lost_on::<M>(Some("b"));
    fixture.after(500);
    // It falls silent, so the time restarts when it is back.
    fixture.node(node("b", Kubelet::Silent));
    fixture.after(10_000);
    fixture.node(node("b", Kubelet::Ready));
    fixture.after(999);
    assert!(is_kept(&fixture));
    // A label changes nothing.
    fixture.node(PutNode {
        capacity: Some(1),
        ..node("b", Kubelet::Ready)
    });
    fixture.after(1);
    assert_eq!(fixture.addresses("t").len(), 1);
}

/// R19.6, R13.1
fn time_ends_it<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.settings(PutSettings {
        lost_pod_age: Some(2_000),
        ..PutSettings::default()
    });
    fixture.lose("s", 2, "u2", Some("a"));
    // Another setting is for those that are lost from then on.
    fixture.settings(PutSettings {
        lost_pod_age: Some(0),
        ..PutSettings::default()
    });
    assert!(!fixture.lose("s", 1, "u1", Some("a")).changed);
    fixture.unbind("s", 2, "u2");
    fixture.reserve("s", releasing(2));
    fixture.after(1_999);
    assert!(is_kept(&fixture));
    fixture.after(1);
    assert!(!is_kept(&fixture));
    let longer = PutSettings {
        lost_pod_age: Some(365 * 86_400_000 + 1),
        ..PutSettings::default()
    };
    assert_eq!(
        fixture
            .attempt(Action::PutSettings(longer))
            .expect_err("above a year")
            .code(),
        "Malformed"
    );
}

/// R19.7
fn an_unknown_node_is_any_node<M: Machine>() {
    let mut fixture = lost_on::<M>(None);
    fixture.after(10_000);
    assert!(is_kept(&fixture), "Node a is silent");
    fixture.node(node("a", Kubelet::Ready));
    fixture.after(500);
    fixture.node(node("c", Kubelet::Ready));
    fixture.after(999);
    assert!(is_kept(&fixture), "Node c is known for a shorter time");
    fixture.after(1);
    assert_eq!(fixture.addresses("t").len(), 1);
}

/// R19.3
fn what_is_not_lost_is_not_recorded<M: Machine>() {
    let mut fixture = fixture::<M>();
    assert!(!fixture.lose("s", 2, "another", Some("a")).changed);
    assert!(!fixture.lose("s", 2, "u2", Some("deleted")).changed);
    assert!(fixture.lose("s", 2, "u2", Some("a")).changed);
    assert!(!fixture.lose("s", 2, "u2", None).changed);
}

/// R19.5
fn many_pods_count_as_one<M: Machine>() {
    let mut fixture = fixture::<M>();
    for n in 0..9 {
        let uid = format!("next{n}");
        fixture.bind("s", 2, &uid, &["p"]);
        fixture.lose("s", 2, &uid, Some("a"));
        let Some(Row::Lost(LostRow { pods })) = fixture.row(&Key::Lost(ip(LAST))) else {
            panic!("it is recorded")
        };
        assert_eq!(pods.len(), if n < 8 { n + 1 } else { 1 });
        assert_eq!(pods[0].node.is_some(), n < 8);
    }
}

/// R19.2, R4.23
fn a_pod_without_a_stateful_set_is_lost_likewise<M: Machine>() {
    use holdfast_statemachine::PoolKind;
    use holdfast_statemachine::command::{Grant, Owner, PodOwner};

    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.12-10.0.0.12"]));
    fixture.node(node("a", Kubelet::Silent));
    let grant = |uid: &str| {
        let owner = Owner::Pod(PodOwner {
            ordinal: None,
            ..crate::fixture::pod_of("w", 0, uid)
        });
        Action::Grant(Grant {
            owner,
            kind: PoolKind::IpPool,
            pools: vec!["p".into()],
            addresses: Vec::new(),
        })
    };
    fixture.act(grant("u1"));
    fixture.lose("w", 0, "u1", Some("a"));
    fixture.unbind("w", 0, "u1");
    assert_eq!(
        fixture
            .attempt_grant("vm", &["p"], &[])
            .expect_err("it is kept")
            .code(),
        "PoolExhausted"
    );
    // The next Pod of the name gets it.
    assert_eq!(fixture.act(grant("u2")).granted[0].first, ip(LAST));
}

/// R19.10
fn a_cool_down_begins_when_it_has_ended<M: Machine>() {
    let mut fixture = fixture::<M>();
    let mut put = pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.12"]);
    put.cool_down = 5_000;
    put.strict = true;
    fixture.pool(put);
    fixture.lose("s", 2, "u2", Some("a"));
    fixture.unbind("s", 2, "u2");
    fixture.reserve("s", releasing(2));
    fixture.reserve("t", spec(1, &["p"]));
    fixture.after(50_000);
    fixture.delete_node("a");
    fixture.after(0);
    let until = Some(fixture.time + 5_000);
    assert!(
        matches!(fixture.row(&Key::Cooling(ip(LAST))), Some(Row::Cooling(row)) if row.until == until && row.strict)
    );
    fixture.after(5_000);
    assert_eq!(fixture.addresses("t").len(), 1);
}

/// R19.11
fn another_pool_keeps_it_too<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.12-10.0.0.12"]));
    fixture.node(node("a", Kubelet::Silent));
    fixture.reserve("s", releasing(1));
    fixture.bind("s", 0, "u0", &["p"]);
    fixture.lose("s", 0, "u0", Some("a"));
    fixture.unbind("s", 0, "u0");
    fixture.release_set("s");
    fixture.delete_pool(ip_pool("p"));
    fixture.pool(pool(ip_pool("q"), "10.0.0.1/24", &["10.0.0.12-10.0.0.13"]));
    let granted = fixture
        .attempt_grant("vm", &["q"], &[])
        .expect("one is free")
        .granted;
    assert_eq!(granted[0].first, ip("10.0.0.13"));
    assert_eq!(
        fixture
            .attempt_grant("other", &["q"], &[])
            .expect_err("the other is kept")
            .code(),
        "PoolExhausted"
    );
}

/// R12.16, R12.17
fn a_fence_is_for_a_node_that_does_not_answer<M: Machine>() {
    let mut fixture = fixture::<M>();
    let fence = |node: &str| Action::Fence(Fence { node: node.into() });
    assert_eq!(
        fixture.attempt(fence("b")).expect_err("it is ready").code(),
        "NodeReady"
    );
    assert_eq!(
        fixture
            .attempt(fence("none"))
            .expect_err("it is not there")
            .code(),
        "Unknown"
    );
    assert!(fixture.act(fence("a")).changed && !fixture.act(fence("a")).changed);
    assert!(
        !fixture.lose("s", 2, "u2", Some("a")).changed,
        "nothing runs there"
    );
    fixture.node(node("a", Kubelet::OutOfService));
    fixture.node(node("a", Kubelet::Silent));
    assert!(
        !fixture.lose("s", 2, "u2", Some("a")).changed,
        "it is still fenced"
    );
    fixture.node(node("a", Kubelet::Ready));
    fixture.node(node("a", Kubelet::Silent));
    assert!(fixture.lose("s", 2, "u2", Some("a")).changed);
}
