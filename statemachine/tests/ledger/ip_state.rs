//! What the ledger answers about the state of an IP.

use holdfast_statemachine::command::{Kubelet, PutNode, PutPool};
use holdfast_statemachine::ledger::{IpState, SetAsideIp, Strength};
use holdfast_statemachine::row::{AllocationOrder, Holder, SetAsideReason};
use holdfast_statemachine::set_aside::RETURN_PERIOD;
use holdfast_statemachine::{Action, Ledger};

use crate::fixture::{
    Fixture, attach, detach, ip, ip_pool, pool, put_agent, put_node, raise_rules, spec,
};
use crate::rules::returning::{delete_pod, retained};

const FIRST: &str = "10.0.0.10";
const COOL_DOWN: u64 = 60_000;

fn pool_p() -> PutPool {
    pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.15"])
}

fn fixture(put: PutPool) -> Fixture<Ledger> {
    let mut fixture = Fixture::new();
    fixture.act(raise_rules(5));
    fixture.pool(put);
    fixture
}

fn state(fixture: &Fixture<Ledger>, address: &str) -> IpState {
    fixture.machine.ip_state(ip(address))
}

fn holder(fixture: &Fixture<Ledger>, address: &str) -> Holder {
    match state(fixture, address) {
        IpState::Held { grant, .. } => grant.holder,
        other => panic!("{address} is not held: {other:?}"),
    }
}

#[test]
fn a_released_ip_is_set_aside_as_firmly_as_its_pool_says_and_then_free() {
    for strict in [false, true] {
        let mut fixture = fixture(PutPool {
            cool_down: COOL_DOWN,
            strict,
            ..pool_p()
        });
        assert_eq!(state(&fixture, FIRST), IpState::Free);

        fixture.hold("p", &[FIRST]);
        let owner = holder(&fixture, FIRST);
        fixture.release(FIRST);

        let until = fixture.time + COOL_DOWN;
        let strength = if strict {
            Strength::Strict { until }
        } else {
            Strength::Preferred { until }
        };
        let expected = SetAsideIp {
            owner,
            pool: ip_pool("p"),
            reason: SetAsideReason::CoolDown,
            since: fixture.time,
            strength,
        };
        assert_eq!(state(&fixture, FIRST), IpState::SetAside(expected));
        assert_eq!(strength.is_exclusive(), strict);

        fixture.after(COOL_DOWN);
        assert_eq!(state(&fixture, FIRST), IpState::Free);
    }
}

#[test]
fn an_ordinals_ip_is_remembered_only_under_reuse_last() {
    let mut fixture = fixture(pool_p());
    fixture.act(Action::PutAllocationOrder(AllocationOrder::ReuseLast));
    fixture.reserve("s", spec(1, &["p"]));
    let owner = holder(&fixture, FIRST);
    fixture.release_set("s");

    let until = fixture.time + RETURN_PERIOD;
    assert_eq!(state(&fixture, FIRST), IpState::Remembered { owner, until });

    fixture.act(Action::PutAllocationOrder(AllocationOrder::Lowest));
    assert_eq!(state(&fixture, FIRST), IpState::Free);
}

#[test]
fn a_pods_ip_is_held_with_its_identity_and_then_waits_for_the_successor() {
    let mut fixture = fixture(pool_p());
    fixture.node(put_node("a"));
    fixture.act(put_agent("a", "m1", "b1"));
    let sandbox = attach("a", "c1", "db-x", "u1");
    fixture.act(retained(&sandbox));

    let IpState::Held {
        grant,
        identity: Some(identity),
    } = state(&fixture, FIRST)
    else {
        panic!("the Pod holds the IP under its identity");
    };
    let listed: Vec<_> = fixture.machine.list_held_with_identity().collect();
    assert_eq!(listed, [(ip(FIRST), grant, &identity)]);

    fixture.act(detach(&sandbox));
    fixture.act(delete_pod(&sandbox));

    let set_aside = state(&fixture, FIRST).into_set_aside().unwrap();
    let until = fixture.time + identity.retention;
    assert_eq!(set_aside.owner.to_string(), "Pod n/db");
    assert_eq!(set_aside.reason, SetAsideReason::Retention);
    assert_eq!(set_aside.strength, Strength::Strict { until });
}

/// A lost Pod may run with 10.0.0.11, and the IPs on both sides of it are in cool-down.
fn with_a_lost_pod() -> Fixture<Ledger> {
    let mut fixture = fixture(PutPool {
        cool_down: COOL_DOWN,
        ..pool_p()
    });
    fixture.node(PutNode {
        kubelet: Kubelet::Silent,
        ..put_node("a")
    });
    fixture.reserve("s", spec(3, &["p"]));
    fixture.bind("s", 1, "u1", &["p"]);

    fixture.lose("s", 1, "u1", Some("a"));
    fixture.unbind("s", 1, "u1");
    fixture.release_set("s");
    fixture
}

#[test]
fn the_ip_of_a_lost_pod_is_exclusive_without_a_deadline() {
    let fixture = with_a_lost_pod();
    let ledger = &fixture.machine;

    let set_aside = state(&fixture, "10.0.0.11").into_set_aside().unwrap();
    assert_eq!(set_aside.strength, Strength::WhileInUse);
    assert_eq!(set_aside.strength.deadline(), None);
    assert!(set_aside.strength.is_exclusive());

    assert!(ledger.list_ips_of_lost_pods().eq([ip("10.0.0.11")]));
    assert_eq!(ledger.lost_pods(ip("10.0.0.11"))[0].pod.uid, "u1");
    assert!(ledger.lost_pods(ip(FIRST)).is_empty());
}

#[test]
fn a_list_gives_each_ip_of_its_range_its_own_reason() {
    let fixture = with_a_lost_pod();
    let reasons_from = |first: &str| -> Vec<SetAsideReason> {
        let listed = fixture.machine.list_set_aside(ip(first)..);
        listed.map(|(_, set_aside)| set_aside.reason).collect()
    };

    let expected = [
        SetAsideReason::CoolDown,
        SetAsideReason::InUse,
        SetAsideReason::CoolDown,
    ];
    assert_eq!(reasons_from(FIRST), expected);
    assert_eq!(reasons_from("10.0.0.11"), expected[1..]);
}
