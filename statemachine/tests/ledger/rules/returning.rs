//! Addresses that are set aside for owners that return, and addresses that other objects name.

use holdfast_statemachine::address_user::{AddressUser, UserKind, Withhold};
use holdfast_statemachine::adopt::{Adopt, Mode};
use holdfast_statemachine::attachment::Attach;
use holdfast_statemachine::command::{OwnerRef, PutPool, ReleaseGrant, ReserveSpec, Tenants};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::set_aside::{
    AttachRetained, PodIdentity, RetainPod, SetAside, SetAsideReason,
};
use holdfast_statemachine::{Action, Key, Waiting, Withheld};

use crate::fixture::{
    Fixture, asked_of, attach, chosen_from, detach, external, ip, ip_pool, on_both, pool,
    put_agent, put_egress, put_node, raise_rules, set, spec,
};
use crate::machine::Machine;

on_both!(
    blocks_return_in_any_order,
    a_preference_takes_nothing_and_respects_the_quota,
    a_strict_address_waits_until_it_is_released,
    a_pod_that_returns_before_its_set_gets_its_ordinals_address,
    an_egress_ip_outlives_its_pool,
    a_cool_down_without_a_pool_outlasts_changes_of_other_pools,
    a_successor_waits_and_inherits_the_address,
    an_address_stays_closed_while_it_is_attached,
    a_named_address_goes_only_to_its_own_owner,
    the_commands_need_cluster_version_4,
);

fn pool_p() -> PutPool {
    pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.15"])
}

/// The Nodes `a` and `b` have agents. There is no pool yet.
fn fixture<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(raise_rules(4));
    for name in ["a", "b"] {
        fixture.node(put_node(name));
        fixture.act(put_agent(name, "m1", "b1"));
    }
    fixture
}

pub fn for_ordinal(address: &str, name: &str, ordinal: u32) -> SetAside {
    SetAside::new(
        ip(address),
        ip_pool("p"),
        Holder::Ordinal {
            id: set(name),
            ordinal,
            former: false,
        },
    )
}

pub fn retained(sandbox: &Attach) -> Action {
    Action::AttachRetained(AttachRetained::new(
        sandbox.clone(),
        PodIdentity::new("db".into(), 5_000),
    ))
}

pub fn delete_pod(sandbox: &Attach) -> Action {
    let owner = OwnerRef::Pod("n".into(), sandbox.pod.name.clone());
    Action::ReleaseGrant(ReleaseGrant {
        owner,
        uid: sandbox.pod.uid.clone(),
        revision: None,
    })
}

pub fn holder_of<M: Machine>(fixture: &Fixture<M>, address: &str) -> String {
    fixture
        .holder(address)
        .map_or_else(String::new, |holder| holder.to_string())
}

/// R27.1, R27.5, R27.7
fn blocks_return_in_any_order<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("new", spec(2, &["p"]));
    fixture.act(Action::SetAside(
        SetAsideReason::Unknown,
        vec![
            for_ordinal("10.0.0.14", "s", 0),
            for_ordinal("10.0.0.15", "s", 1),
            for_ordinal("10.0.0.10", "t", 0),
        ],
    ));
    fixture.reserve("s", spec(2, &["p"]));

    fixture.pool(pool_p());
    fixture.reserve("t", spec(1, &["p"]));

    assert_eq!(fixture.addresses("new"), ["0 10.0.0.11", "1 10.0.0.12"]);
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.14", "1 10.0.0.15"]);
    assert_eq!(fixture.addresses("t"), ["0 10.0.0.10"]);
}

/// R27.1, R27.2, R27.6
fn a_preference_takes_nothing_and_respects_the_quota<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.pool(PutPool {
        tenants: Tenants {
            quota: Some(1),
            ..Tenants::default()
        },
        ..pool_p()
    });
    fixture.hold("p", &["10.0.0.10"]);
    fixture.act(Action::SetAside(
        SetAsideReason::Unknown,
        vec![for_ordinal("10.0.0.11", "s", 0)],
    ));
    fixture.after(1);

    let items = [("10.0.0.10", 0), ("10.0.0.12", 0), ("10.0.0.13", 1)];
    fixture.act(Action::SetAside(
        SetAsideReason::Unknown,
        items
            .map(|(address, ordinal)| for_ordinal(address, "s", ordinal))
            .to_vec(),
    ));
    fixture.reserve("s", spec(2, &["p"]));

    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.12"],
        "the most recent one that is free"
    );
    assert_eq!(fixture.waiting("s")[0].code(), "OverQuota");
    fixture.hold("p", &["10.0.0.13"]);
}

/// R27.6, R27.7, R27.9
fn a_strict_address_waits_until_it_is_released<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.pool(pool_p());
    fixture.reserve("s", spec(1, &["p"]));
    let item = for_ordinal("10.0.0.10", "gone", 0).strictly_for(60_000);
    assert!(
        !fixture
            .act(Action::SetAside(
                SetAsideReason::Unknown,
                vec![item.clone()]
            ))
            .changed
    );

    fixture.act(Action::SetAside(
        SetAsideReason::Unknown,
        vec![item.taken_from(fixture.holder("10.0.0.10").unwrap())],
    ));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.11"]);
    fixture.reserve("large", spec(5, &["p"]));
    assert_eq!(fixture.waiting("large")[0].code(), "Exhausted");

    fixture.act(Action::ReleaseSetAside(vec![ip("10.0.0.10")]));
    assert_eq!(fixture.addresses("large").len(), 5);
    assert!(
        !fixture
            .act(Action::ReleaseSetAside(vec![ip("10.0.0.10")]))
            .changed
    );
}

/// R27.3, R24.7
fn a_pod_that_returns_before_its_set_gets_its_ordinals_address<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.pool(pool_p());
    fixture.act(Action::SetAside(
        SetAsideReason::Unknown,
        vec![for_ordinal("10.0.0.14", "s", 1).strictly_for(60_000)],
    ));

    fixture.act(Action::Attach(attach("a", "c0", "s-0", "u0")));
    fixture.act(Action::Attach(attach("a", "c1", "s-1", "u1")));
    fixture.bind("s", 1, "u1", &["p"]);

    assert_eq!(holder_of(&fixture, "10.0.0.10"), "Pod n/s-0");
    assert_eq!(fixture.addresses("s"), ["1 10.0.0.14"]);
}

/// R27.14
fn an_egress_ip_outlives_its_pool<M: Machine>() {
    let mut fixture = fixture::<M>();
    let put = pool(external("x"), "", &["1.1.1.1-1.1.1.9"]);
    fixture.pool(put.clone());
    fixture.egress(put_egress("first", 1, vec![chosen_from("x")]));
    fixture.egress(put_egress("second", 2, vec![chosen_from("x")]));
    fixture.delete_egress("first");

    fixture.delete_pool(external("x"));
    fixture.pool(put);

    assert_eq!(fixture.egress_addresses("second"), ["1.1.1.2"]);
}

/// R4.8, R27.14
fn a_cool_down_without_a_pool_outlasts_changes_of_other_pools<M: Machine>() {
    let mut fixture = fixture::<M>();
    let put = pool(external("x"), "", &["1.1.1.1-1.1.1.9"]);
    let cooling = Key::Cooling(ip("1.1.1.1"));
    fixture.pool(put.clone());
    fixture.egress(put_egress("first", 1, vec![chosen_from("x")]));
    fixture.delete_pool(external("x"));

    // R4.8 applies in this mode, but only to an address that leaves a pool.
    fixture.act(Action::Adopt(Adopt::Begin { mode: Mode::Antrea }));
    fixture.pool(pool_p());
    fixture.delete_pool(ip_pool("p"));
    assert!(fixture.row(&cooling).is_some());

    fixture.pool(put);
    fixture.delete_pool(external("x"));
    assert!(fixture.row(&cooling).is_none());
}

/// R27.4, R27.10, R27.12, R27.13
fn a_successor_waits_and_inherits_the_address<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.pool(pool_p());
    fixture.hold("p", &["10.0.0.10"]);
    let first = attach("a", "c1", "db-x", "u1");
    let second = attach("b", "c2", "db-y", "u2");
    fixture.act(retained(&first));
    fixture.release("10.0.0.10");
    assert_eq!(fixture.refusal(retained(&second)), "OtherPod");

    fixture.act(delete_pod(&first));
    assert_eq!(fixture.refusal(retained(&second)), "InUse");
    fixture.act(detach(&first));
    assert_eq!(
        fixture
            .attempt_grant("other", &["p"], &["10.0.0.11"])
            .unwrap_err()
            .code(),
        "AddressHeld"
    );

    fixture.act(retained(&second));
    assert_eq!(holder_of(&fixture, "10.0.0.11"), "Pod n/db-y");
}

/// R27.8, R27.11
fn an_address_stays_closed_while_it_is_attached<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.pool(pool_p());
    let sandbox = attach("a", "c1", "db", "u1");
    fixture.act(Action::Attach(sandbox.clone()));
    fixture.act(Action::RetainPod(RetainPod::new(
        sandbox.pod.clone(),
        Some(PodIdentity::new("db".into(), 5_000)),
    )));
    assert!(fixture.row(&Key::Identity(ip("10.0.0.10"))).is_some());

    fixture.act(delete_pod(&sandbox));
    fixture.after(5_000);
    assert_eq!(
        fixture
            .attempt_grant("other", &["p"], &["10.0.0.10"])
            .unwrap_err()
            .code(),
        "AddressHeld"
    );

    fixture.act(detach(&sandbox));
    fixture.hold("p", &["10.0.0.10"]);
}

/// R25.16, R25.17
fn a_named_address_goes_only_to_its_own_owner<M: Machine>() {
    let mut fixture = fixture::<M>();
    let user =
        |kind, namespace: &str, name: &str| AddressUser::new(kind, namespace.into(), name.into());
    let service = user(UserKind::Service, "n", "web");
    for (user, address) in [
        (service.clone(), "1.1.1.1"),
        (user(UserKind::CiliumPolicy, "", "out"), "1.1.1.2"),
        (user(UserKind::IpamClaim, "n", "vm"), "10.0.0.10"),
    ] {
        fixture.act(Action::Withhold(Withhold::new(user, vec![ip(address)])));
    }
    fixture.pool(pool_p());
    fixture.pool(pool(external("x"), "", &["1.1.1.1-1.1.1.9"]));

    fixture.egress(put_egress("any", 1, vec![chosen_from("x")]));
    fixture.egress(put_egress("cilium:web", 2, vec![asked_of("x", "1.1.1.1")]));
    fixture.egress(put_egress("cilium:out", 3, vec![asked_of("x", "1.1.1.2")]));
    for name in ["ipamclaim:other", "ipamclaim:vm"] {
        fixture.reserve(
            name,
            ReserveSpec {
                fixed: vec![ip("10.0.0.10")],
                ..spec(1, &["p"])
            },
        );
    }

    assert_eq!(fixture.egress_addresses("any"), ["1.1.1.3"]);
    assert_eq!(fixture.egress_addresses("cilium:web"), ["AddressWithheld"]);
    assert_eq!(fixture.egress_addresses("cilium:out"), ["1.1.1.2"]);
    assert_eq!(fixture.addresses("ipamclaim:vm"), ["0 10.0.0.10"]);
    assert!(matches!(
        fixture.waiting("ipamclaim:other")[..],
        [Waiting::AddressWithheld {
            why: Withheld::NamedBy(_),
            ..
        }]
    ));

    fixture.act(Action::Withhold(Withhold::new(service, Vec::new())));
    assert_eq!(fixture.egress_addresses("cilium:web"), ["1.1.1.1"]);
}

/// R27.15
fn the_commands_need_cluster_version_4<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.act(raise_rules(3));

    assert_eq!(
        fixture.refusal(Action::SetAside(
            SetAsideReason::Unknown,
            vec![for_ordinal("10.0.0.10", "s", 0)]
        )),
        "NotYet"
    );
    assert_eq!(
        fixture.refusal(retained(&attach("a", "c1", "db", "u1"))),
        "NotYet"
    );
}
