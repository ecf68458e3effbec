//! A reservation for each network of a StatefulSet.

use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy, Mode};
use holdfast_statemachine::attachment::{Attach, Decline};
use holdfast_statemachine::command::{Grant, Owner, PodOwner, ReserveSpec, Retention};
use holdfast_statemachine::{Action, Key, PoolKind, Rejection, Row};

use crate::fixture::{
    Fixture, attach, detach, ip, ip_pool, on_both, on_interface, pod_of, pool, put_agent, put_node,
    raise_rules, set, spec,
};
use crate::machine::Machine;

on_both!(
    each_network_has_its_block,
    an_unexpected_interface_is_served_by_its_pools,
    an_ordinal_keeps_what_its_first_pod_has,
    a_full_pool_is_enough_for_the_pods_that_fill_it,
    an_address_is_declined_on_any_network,
    version_1_knows_no_networks,
);

/// IPPool `p` gives 10.0.0.10 to 10.0.0.15, and Node `a` has an agent.
fn fixture<M: Machine>(version: u32) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    fixture.act(Action::Adopt(Adopt::End));
    if version > 1 {
        fixture.act(raise_rules(version));
    }
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.15"]));
    fixture.node(put_node("a"));
    fixture.act(put_agent("a", "m1", "b1"));
    fixture
}

fn pod(ordinal: u32, uid: &str, interface: &str) -> PodOwner {
    PodOwner {
        interface: Some(interface.into()),
        ordinal: None,
        ..pod_of("s", ordinal, uid)
    }
}

fn bind(reservation: &str, ordinal: u32, uid: &str, interface: &str) -> Action {
    let owner = Owner::Pod(PodOwner {
        ordinal: Some((set(reservation), ordinal)),
        ..pod(ordinal, uid, interface)
    });
    Action::Grant(Grant {
        owner,
        kind: PoolKind::IpPool,
        pools: vec!["p".into()],
        addresses: Vec::new(),
    })
}

/// Says that a Pod runs with an address on `net1`.
fn held(ordinal: u32, uid: &str, address: &str) -> Action {
    let by = AdoptedBy::Owner(Owner::Pod(pod(ordinal, uid, "net1")));
    Action::Adopt(Adopt::Held(vec![AdoptItem::Address {
        pool: ip_pool("p"),
        address: ip(address),
        by,
    }]))
}

fn sandbox(uid: &str, interface: &str) -> Attach {
    on_interface(&attach("a", uid, "s-0", uid), interface)
}

fn attached<M: Machine>(fixture: &mut Fixture<M>, sandbox: &Attach) -> String {
    fixture.act(Action::Attach(sandbox.clone()));
    let Some(Row::Attachment(row)) = fixture.row(&Key::Attachment(sandbox.id.clone())) else {
        panic!("no row")
    };
    row.addresses[0].address.to_string()
}

/// R24.1, R24.2, R24.3, R24.4
fn each_network_has_its_block<M: Machine>() {
    let mut fixture = fixture::<M>(2);
    let two = || ReserveSpec {
        when_scaled: Retention::Release,
        ..spec(2, &["p"])
    };
    fixture.reserve("s@x", two());
    fixture.reserve("s@y", two());
    for uid in ["u1", "u2"] {
        fixture.act(bind("s@y", 0, uid, "net1"));
        assert_eq!(
            fixture.act(bind("s@x", 0, uid, "net2")).granted[0].first,
            ip("10.0.0.10")
        );
        assert!(
            !fixture.act(bind("t@x", 0, uid, "net3")).changed,
            "that is another StatefulSet"
        );
        assert_eq!(attached(&mut fixture, &sandbox(uid, "net1")), "10.0.0.12");
        assert_eq!(attached(&mut fixture, &sandbox(uid, "net2")), "10.0.0.10");
        fixture.entry(vec![
            detach(&sandbox(uid, "net1")),
            detach(&sandbox(uid, "net2")),
        ]);
    }
    fixture.reserve(
        "s@x",
        ReserveSpec {
            replicas: 0,
            ..two()
        },
    );
    fixture.release_set("s@y");
    assert_eq!(fixture.held(&ip_pool("p")), ["10.0.0.10", "10.0.0.12"]);
    fixture.unbind("s", 0, "u2");
    assert_eq!(fixture.held(&ip_pool("p")), [""; 0]);
}

/// R24.5
fn an_unexpected_interface_is_served_by_its_pools<M: Machine>() {
    let mut fixture = fixture::<M>(2);
    fixture.reserve("s@x", spec(1, &["p"]));
    fixture.act(bind("s@x", 0, "u1", "net1"));
    assert_eq!(attached(&mut fixture, &sandbox("u1", "eth0")), "10.0.0.11");
    let asking = Attach {
        addresses: vec![ip("10.0.0.15")],
        ..sandbox("u1", "net3")
    };
    assert_eq!(attached(&mut fixture, &asking), "10.0.0.15");
    assert_eq!(attached(&mut fixture, &sandbox("u1", "net2")), "10.0.0.10");
}

/// R24.6, R24.7, R24.8
fn an_ordinal_keeps_what_its_first_pod_has<M: Machine>() {
    for is_declared_first in [false, true] {
        let mut fixture = fixture::<M>(2);
        fixture.act(held(0, "u1", "10.0.0.14"));
        if is_declared_first {
            fixture.reserve("s@a", spec(1, &["p"]));
        }
        fixture.act(bind("s@a", 0, "u1", "net1"));
        fixture.reserve("s@a", spec(1, &["p"]));
        assert_eq!(fixture.addresses("s@a"), ["0 10.0.0.14"]);
        fixture.unbind("s", 0, "u1");
        // Only the first Pod decides.
        fixture.act(held(0, "u2", "10.0.0.15"));
        fixture.act(bind("s@a", 0, "u2", "net1"));
        fixture.act(bind("s@a", 0, "u3", "net1"));
        assert_eq!(attached(&mut fixture, &sandbox("u3", "net1")), "10.0.0.14");
    }
}

/// R24.8
fn a_full_pool_is_enough_for_the_pods_that_fill_it<M: Machine>() {
    let mut fixture = fixture::<M>(2);
    for ordinal in 0..6 {
        fixture.act(held(
            ordinal,
            &format!("u{ordinal}"),
            &format!("10.0.0.{}", 15 - ordinal),
        ));
    }
    assert!(!fixture.reserve("s@a", spec(6, &["p"])).waiting.is_empty());
    for ordinal in 0..6 {
        fixture.act(bind("s@a", ordinal, &format!("u{ordinal}"), "net1"));
    }
    assert_eq!(
        (fixture.waiting("s@a"), &*fixture.addresses("s@a")[5]),
        (vec![], "5 10.0.0.10")
    );
}

/// R25.12
fn an_address_is_declined_on_any_network<M: Machine>() {
    let mut fixture = fixture::<M>(2);
    for (reservation, interface) in [("s@x", "net1"), ("s@y", "net2")] {
        fixture.reserve(reservation, spec(1, &["p"]));
        fixture.act(bind(reservation, 0, "u1", interface));
    }
    let second = sandbox("u1", "net2");
    let mac = "02:00:00:00:00:01".into();
    fixture.act(Action::Decline(Decline {
        node: "a".into(),
        pod: second.pod.clone(),
        address: ip("10.0.0.11"),
        mac,
    }));
    assert_eq!(attached(&mut fixture, &second), "10.0.0.12");
}

/// R24.2, R24.6
fn version_1_knows_no_networks<M: Machine>() {
    let mut fixture = fixture::<M>(1);
    assert_eq!(
        fixture.attempt(held(0, "u1", "10.0.0.14")),
        Err(Rejection::NotAdopting)
    );
    fixture.act(bind("s@x", 0, "u1", "net1"));
    assert!(!fixture.act(bind("s@y", 0, "u1", "net2")).changed);
}
