//! IPAMClaims: which Pods get a VM's IPs, and when two may have them.

use holdfast_statemachine::attachment::{Attach, AttachClaim, Decline};
use holdfast_statemachine::command::{Fence, Kubelet, PutNode, ReleaseReservation, Reserve};
use holdfast_statemachine::{Action, Key, Row};

use crate::fixture::{
    Fixture, attach, detach, ip, ip_pool, on_both, on_interface, pool, put_agent, put_node,
    raise_rules, set, spec,
};
use crate::machine::Machine;

on_both!(
    a_claim_outlives_its_pods,
    a_pod_gets_only_what_its_own_claim_holds,
    a_migration_has_two_pods_and_ends_with_one,
    only_a_peer_on_another_node_shares_the_address,
);

/// The claim `vm` has 10.0.0.10. The Nodes `a`, `b` and `c` have agents.
fn fixture<M: Machine>(version: u32) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(raise_rules(version));
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.14"]));
    fixture.pool(pool(ip_pool("q"), "10.0.1.1/24", &["10.0.1.10-10.0.1.14"]));
    fixture.pool(pool(ip_pool("six"), "fd00::1/64", &["fd00::10-fd00::14"]));
    for name in ["a", "b", "c"] {
        fixture.node(PutNode {
            kubelet: Kubelet::Silent,
            ..put_node(name)
        });
        fixture.act(put_agent(name, "m1", "b1"));
    }
    fixture.act(Action::Reserve(Reserve {
        id: set("ipamclaim:vm"),
        uid: "claim".into(),
        spec: spec(1, &["p"]),
    }));
    fixture
}

/// The sandbox of a Pod whose UID is its name.
fn launcher(pod: &str, node: &str) -> Attach {
    attach(node, pod, &format!("launcher-{pod}"), pod)
}

fn claim(attach: Attach, peer: Option<&str>) -> Action {
    Action::AttachClaim(AttachClaim {
        attach,
        claim: "vm".into(),
        uid: "claim".into(),
        migration_peer: peer.map(Into::into),
    })
}

fn has_address<M: Machine>(fixture: &Fixture<M>, sandbox: &Attach) -> bool {
    let row = fixture.row(&Key::Attachment(sandbox.id.clone()));
    matches!(row, Some(Row::Attachment(row)) if row.addresses[0].address == ip("10.0.0.10"))
}

/// R26.1, R26.2
fn a_claim_outlives_its_pods<M: Machine>() {
    let mut fixture = fixture::<M>(3);
    let first = launcher("first", "a");
    let second = launcher("second", "b");
    fixture.act(claim(first.clone(), None));
    fixture.act(detach(&first));
    let mac = "02:00:00:00:00:01".into();
    fixture.act(Action::Decline(Decline {
        node: "a".into(),
        pod: first.pod,
        address: ip("10.0.0.10"),
        mac,
    }));
    fixture.act(claim(second.clone(), None));
    assert!(has_address(&fixture, &second));

    fixture.act(Action::ReleaseReservation(ReleaseReservation {
        id: set("ipamclaim:vm"),
        uid: "claim".into(),
    }));
    let other = Attach {
        addresses: vec![ip("10.0.0.10")],
        ..attach("a", "c9", "web", "web")
    };
    assert_eq!(
        fixture.refusal(Action::Attach(other.clone())),
        "AddressHeld"
    );
    fixture.act(detach(&second));
    fixture.act(Action::Attach(other));
}

/// R26.3, R26.4, R26.5
fn a_pod_gets_only_what_its_own_claim_holds<M: Machine>() {
    let pod = launcher("pod", "a");
    assert_eq!(fixture::<M>(2).refusal(claim(pod.clone(), None)), "NotYet");
    let mut fixture = fixture::<M>(3);
    let with_pools = |pools: &[&str]| Attach {
        pools: pools.iter().map(|it| (*it).into()).collect(),
        ..pod.clone()
    };
    let mut elsewhere = pod.clone();
    elsewhere.pod.namespace = "other".into();
    for (attach, code) in [
        (with_pools(&[]), "Malformed"),
        (with_pools(&["missing"]), "Unknown"),
        (elsewhere, "Unknown"),
        (with_pools(&["p", "six"]), "Unreserved"),
        (with_pools(&["q"]), "AddressOutside"),
        (
            Attach {
                addresses: vec![ip("10.0.0.11")],
                ..pod.clone()
            },
            "OwnerHolds",
        ),
    ] {
        assert_eq!(
            fixture.refusal(claim(attach.clone(), None)),
            code,
            "{attach:?}"
        );
    }
    let stale = AttachClaim {
        attach: pod,
        claim: "vm".into(),
        uid: "previous".into(),
        migration_peer: None,
    };
    assert_eq!(fixture.refusal(Action::AttachClaim(stale)), "Unknown");
}

/// R26.6, R26.7
fn a_migration_has_two_pods_and_ends_with_one<M: Machine>() {
    let mut fixture = fixture::<M>(3);
    let [source, aborted, target, third] = [
        ("source", "a"),
        ("aborted", "b"),
        ("target", "b"),
        ("third", "c"),
    ]
    .map(|(pod, node)| launcher(pod, node));
    fixture.act(claim(source.clone(), None));
    fixture.act(claim(aborted.clone(), Some("source")));
    fixture.act(detach(&aborted));
    fixture.act(claim(target.clone(), Some("source")));
    assert!(has_address(&fixture, &source) && has_address(&fixture, &target));
    for peer in [None, Some("source"), Some("target")] {
        assert_eq!(fixture.refusal(claim(third.clone(), peer)), "InUse");
    }
    let mut recreated = target.clone();
    recreated.id.container = "recreated".into();
    fixture.act(Action::Attach(recreated.clone()));
    assert!(has_address(&fixture, &recreated));

    fixture.act(Action::Fence(Fence { node: "a".into() }));
    fixture.after(0);
    assert!(!has_address(&fixture, &source) && has_address(&fixture, &target));
    fixture.act(claim(third, Some("target")));
}

/// R26.6
fn only_a_peer_on_another_node_shares_the_address<M: Machine>() {
    let mut fixture = fixture::<M>(3);
    let source = launcher("source", "a");
    fixture.act(claim(source.clone(), None));
    for (attach, peer) in [
        (launcher("target", "b"), None),
        (launcher("target", "b"), Some("other")),
        (launcher("target", "a"), Some("source")),
        (launcher("source", "b"), Some("source")),
        (on_interface(&source, "net2"), Some("source")),
        (
            Attach {
                network: "other".into(),
                ..launcher("target", "b")
            },
            Some("source"),
        ),
    ] {
        assert_eq!(
            fixture.refusal(claim(attach.clone(), peer)),
            "InUse",
            "{attach:?}"
        );
    }
}
