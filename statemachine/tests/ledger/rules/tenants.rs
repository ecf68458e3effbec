//! Pools that are restricted to some Namespaces, and quotas.

use holdfast_statemachine::command::{
    Grant, Labels, Owner, PodOwner, PutPool, ReservationId, Reserve, ReserveSpec, Tenants,
};
use holdfast_statemachine::{Action, Barred, Ledger, Outcome, PoolKind, Rejection, Waiting};

use crate::fixture::{Fixture, ip, ip_pool, on_both, pod_of, pool, set, spec};
use crate::machine::Machine;

on_both!(
    a_pool_for_some_namespaces_and_a_quota,
    each_namespace_has_its_own_quota,
    barred_pools_are_passed_over,
    fixed_addresses_count_like_others,
    what_is_held_stays_whatever_is_declared,
    a_pod_is_refused_what_is_not_for_its_namespace,
    lists_are_bounded,
);

fn tenants(namespaces: &str, quota: Option<u32>) -> Tenants {
    Tenants {
        namespaces: namespaces.parse().expect("a selector"),
        quota,
    }
}

/// IPPool `p` with ten addresses.
fn p(namespaces: &str, quota: Option<u32>) -> PutPool {
    PutPool {
        tenants: tenants(namespaces, quota),
        ..pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.19"])
    }
}

fn web() -> Labels {
    Labels::from([("team".into(), "web".into())])
}

/// Wants so many addresses of `p` for a Namespace of the team `web`.
fn of_web(replicas: u32) -> ReserveSpec {
    ReserveSpec {
        namespace_labels: web(),
        ..spec(replicas, &["p"])
    }
}

fn not_for(selector: &str) -> Waiting {
    let pool = ip_pool("p");
    let namespace = "n".into();
    Waiting::Barred(Barred::NotForNamespace {
        pool,
        namespace,
        selector: selector.into(),
    })
}

fn over_quota(quota: u32, held: u64, needed: u32) -> Waiting {
    Waiting::Barred(Barred::OverQuota {
        pool: ip_pool("p"),
        namespace: "n".into(),
        quota,
        held,
        needed,
    })
}

/// R20.1, R20.2, R20.3, R20.6, R20.8
fn a_pool_for_some_namespaces_and_a_quota<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p("team=web", Some(4)));
    assert_eq!(
        fixture.reserve("s", spec(2, &["p"])).waiting,
        [not_for("team=web")]
    );
    assert!(fixture.reserve("s", of_web(2)).waiting.is_empty());
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10", "1 10.0.0.11"]);
    assert_eq!(
        fixture.reserve("t", of_web(3)).waiting,
        [over_quota(4, 2, 3)]
    );
    fixture.release_set("s");
    assert_eq!(
        fixture.addresses("t"),
        ["0 10.0.0.10", "1 10.0.0.11", "2 10.0.0.12"]
    );
    assert!(
        fixture.reserve("t", spec(3, &["p"])).waiting.is_empty(),
        "it needs nothing"
    );
    assert_eq!(
        fixture.reserve("t", spec(4, &["p"])).waiting,
        [not_for("team=web")]
    );
    assert_eq!(fixture.addresses("t").len(), 3);
}

/// R20.2, R20.4, R20.5
fn each_namespace_has_its_own_quota<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p("", Some(2)));
    fixture.hold("p", &["10.0.0.18", "10.0.0.19"]);
    let reserve = |fixture: &mut Fixture<M>, namespace: &str, replicas| {
        let id = ReservationId::for_stateful_set(namespace, "s");
        fixture
            .act(Action::Reserve(Reserve {
                id,
                uid: "u".into(),
                spec: spec(replicas, &["p"]),
            }))
            .waiting
    };
    assert!(reserve(&mut fixture, "n", 2).is_empty());
    assert!(
        reserve(&mut fixture, "m", 2).is_empty(),
        "what others hold does not count"
    );
    assert_eq!(reserve(&mut fixture, "n", 3), [over_quota(2, 2, 1)]);
    // An ordinal that is retained counts, and so does a former address.
    fixture.bind("s", 1, "a", &["p"]);
    fixture.unbind("s", 1, "a");
    reserve(&mut fixture, "n", 1);
    assert_eq!(
        fixture.reserve("t", spec(1, &["p"])).waiting,
        [over_quota(2, 2, 1)]
    );
    // A higher quota lets it go on at once.
    fixture.pool(p("", Some(3)));
    assert_eq!(fixture.addresses("t"), ["0 10.0.0.14"]);
}

/// R20.7, R20.8
fn barred_pools_are_passed_over<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p("", Some(2)));
    fixture.pool(pool(ip_pool("q"), "10.0.0.1/24", &["10.0.0.30-10.0.0.32"]));
    fixture.reserve("s", spec(2, &["p", "q"]));
    // The block could grow, but not within the quota.
    fixture.reserve("s", spec(4, &["p", "q"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "1 10.0.0.11", "2 10.0.0.30", "3 10.0.0.31"]
    );
    let waiting = fixture.reserve("t", spec(2, &["p", "q"])).waiting;
    let Waiting::Exhausted { tried, .. } = &waiting[0] else {
        panic!("{waiting:?}")
    };
    assert_eq!(
        tried
            .iter()
            .map(|room| &*room.pool.name)
            .collect::<Vec<_>>(),
        ["q"]
    );
    assert_eq!(waiting[1..], [over_quota(2, 2, 2)]);
}

/// R20.9
fn fixed_addresses_count_like_others<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p("", Some(2)));
    let fixed = |texts: &[&str]| ReserveSpec {
        fixed: texts.iter().map(|text| ip(text)).collect(),
        ..spec(u32::try_from(texts.len()).expect("few"), &["p"])
    };
    assert_eq!(
        fixture
            .reserve("s", fixed(&["10.0.0.12", "10.0.0.14", "10.0.0.16"]))
            .waiting,
        [over_quota(2, 0, 3)]
    );
    fixture.hold("p", &["10.0.0.12"]);
    assert_eq!(
        fixture
            .reserve("s", fixed(&["10.0.0.12", "10.0.0.14"]))
            .waiting[0]
            .code(),
        "AddressHeld"
    );
    fixture.pool(p("team=web", Some(2)));
    fixture.release("10.0.0.12");
    assert_eq!(
        fixture.waiting("s")[0].code(),
        "AddressHeld",
        "what is recorded is not brought up to date: R8.9"
    );
    assert!(fixture.addresses("s").is_empty());
    fixture.pool(p("", Some(2)));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.12", "1 10.0.0.14"]);
}

/// R20.6, R3.2
fn what_is_held_stays_whatever_is_declared<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p("", None));
    fixture.reserve("s", spec(3, &["p"]));
    fixture.pool(p("team=web", Some(1)));
    assert_eq!(fixture.addresses("s").len(), 3);
    // The same StatefulSet, made again, takes over what it wants.
    assert!(
        fixture
            .reserve_as("s", "v", spec(3, &["p"]))
            .waiting
            .is_empty()
    );
    assert_eq!(fixture.addresses("s").len(), 3);
}

fn grant_to_pod<M: Machine>(
    fixture: &mut Fixture<M>,
    name: &str,
    labels: Labels,
    addresses: &[&str],
) -> Result<Outcome, Rejection> {
    let pod = PodOwner {
        name: name.into(),
        ordinal: None,
        namespace_labels: labels,
        ..pod_of("s", 0, name)
    };
    let addresses = addresses.iter().map(|text| ip(text)).collect();
    let owner = Owner::Pod(pod);
    let pools = vec!["p".into()];
    fixture.attempt(Action::Grant(Grant {
        owner,
        kind: PoolKind::IpPool,
        pools,
        addresses,
    }))
}

/// R20.5, R20.10
fn a_pod_is_refused_what_is_not_for_its_namespace<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(p("team=web", Some(1)));
    for addresses in [&[][..], &["10.0.0.12"]] {
        let refused =
            grant_to_pod(&mut fixture, "a", Labels::new(), addresses).expect_err("not for it");
        assert_eq!(refused.code(), "NotForNamespace");
    }
    grant_to_pod(&mut fixture, "a", web(), &[]).expect("it is for it");
    let refused = grant_to_pod(&mut fixture, "b", web(), &[]).expect_err("one is all");
    assert_eq!(
        refused.to_string(),
        "IPPool p has a quota of 1 for each Namespace: n has 1, and needs 1 more"
    );
    fixture
        .attempt_grant("vm", &["p"], &[])
        .expect("a named owner is in no Namespace");
}

/// R5.5, R9.5
fn lists_are_bounded<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let names = |count: usize| {
        (0..count)
            .map(|n| format!("p{n}").into())
            .collect::<Vec<_>>()
    };
    let labels = |count: usize| {
        (0..count)
            .map(|n| (format!("l{n}").into(), "".into()))
            .collect::<Labels>()
    };
    let fixed = |count: u32| {
        (0..count)
            .map(|n| std::net::Ipv4Addr::from(0x0a00_0000 + n).into())
            .collect::<Vec<_>>()
    };
    let most = ReserveSpec {
        pools: names(16),
        fixed: fixed(4_096),
        namespace_labels: labels(64),
        ..spec(1, &[])
    };
    fixture.reserve("s", most.clone());
    for longer in [
        ReserveSpec {
            pools: names(17),
            ..most.clone()
        },
        ReserveSpec {
            fixed: fixed(4_097),
            ..most.clone()
        },
        ReserveSpec {
            namespace_labels: labels(65),
            ..most
        },
    ] {
        let reserve = Reserve {
            id: set("s"),
            uid: "u".into(),
            spec: longer,
        };
        assert_eq!(
            fixture
                .attempt(Action::Reserve(reserve))
                .expect_err("too long")
                .code(),
            "Malformed"
        );
    }
    let pools = names(17);
    let owner = Owner::Named {
        name: "vm".into(),
        uid: "".into(),
    };
    let grant = Grant {
        owner,
        kind: PoolKind::IpPool,
        pools,
        addresses: Vec::new(),
    };
    assert_eq!(
        fixture
            .attempt(Action::Grant(grant))
            .expect_err("too long")
            .code(),
        "Malformed"
    );
}

/// R5.31
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_namespace_has_a_bounded_number_of_reservations() {
    let mut fixture = Fixture::<Ledger>::new();
    let reserve = |namespace: &str, n: usize| {
        let id = ReservationId::for_stateful_set(namespace, format!("s{n}"));
        Action::Reserve(Reserve {
            id,
            uid: "u".into(),
            spec: spec(0, &["p"]),
        })
    };
    for first in (0..ReserveSpec::PER_NAMESPACE_MAX).step_by(100) {
        let outcomes = fixture.entry((first..first + 100).map(|n| reserve("n", n)).collect());
        assert!(outcomes.iter().all(Result::is_ok));
    }
    let refused = fixture
        .attempt(reserve("n", ReserveSpec::PER_NAMESPACE_MAX))
        .expect_err("one too many");
    assert_eq!(refused.code(), "Malformed");
    fixture
        .attempt(reserve("n", 7))
        .expect("it is there already");
    fixture.attempt(reserve("m", 0)).expect("another Namespace");
}
