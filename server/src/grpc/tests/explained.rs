//! `explain` finds any object by name, and reports what it holds, what it is waiting for, and why.

use std::time::{Duration, Instant};

use holdfast_api::{ClientError, v1};
use holdfast_statemachine::command::{
    DeletePool, EgressItem, Grant, Observe, Observed, Owner, OwnerRef, PodOwner, PoolOptions,
    PutEgress, PutPool, RaiseRules, RangeSpec, ReleaseGrant, ReleaseReservation, ReservationId,
    Reserve, ReserveSpec, Retention,
};
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::outcome::Ineligible;
use holdfast_statemachine::scheduler::Explanation;
use holdfast_statemachine::{
    Action, Adopt, Command, Entry, Ledger, Mode, PoolId, PoolKind, Source,
};

use super::mock_replica::TestServer;
use super::{egress, explain, external_pool, grant, ip_pool, node, reserve};
use crate::grpc::explain::ExplainQuery;
use crate::grpc::{Replica, views};

fn pod(name: &str, ordinal: Option<(ReservationId, u32)>, pool: &str) -> Action {
    pod_in("default", name, ordinal, pool)
}

fn pod_in(
    namespace: &str,
    name: &str,
    ordinal: Option<(ReservationId, u32)>,
    pool: &str,
) -> Action {
    let owner = Owner::Pod(PodOwner {
        namespace: namespace.into(),
        name: name.into(),
        uid: format!("uid-{name}").into(),
        ordinal,
        ..PodOwner::default()
    });
    Action::Grant(Grant {
        owner,
        kind: PoolKind::IpPool,
        pools: vec![pool.into()],
        addresses: Vec::new(),
    })
}

async fn fill(served: &TestServer) {
    let set = ReservationId::for_stateful_set("default", "web");
    let Action::Reserve(web) = reserve("web", 2, "p") else {
        panic!("it reserves")
    };
    let web = Reserve {
        spec: ReserveSpec {
            headroom: 2,
            ..web.spec
        },
        ..web
    };
    let Action::PutPool { put: cooling, .. } = ip_pool("cooling", "10.0.2.10", "10.0.2.10") else {
        panic!("it puts")
    };
    let Action::PutPool { put: strict, .. } = ip_pool("strict", "10.0.4.10", "10.0.4.10") else {
        panic!("it puts")
    };
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.19"),
            Action::from(PutPool {
                cool_down: 3_600_000,
                ..cooling
            }),
            Action::from(PutPool {
                cool_down: 3_600_000,
                strict: true,
                ..strict
            }),
            ip_pool("both", "10.0.3.10", "10.0.3.11"),
            external_pool("both", "198.51.100.0/30"),
            node("a", true),
            Action::Reserve(web),
            pod("web-0", Some((set, 0)), "p"),
            pod("alone", None, "p"),
            reserve("large", 50, "p"),
            grant("vm", "p"),
            grant("former", "cooling"),
            grant("late", "strict"),
            egress("out", "both"),
            egress("waits", "nowhere"),
        ])
        .await;
    for name in ["former", "late"] {
        let owner = OwnerRef::Named(name.into());
        served
            .apply(&[Action::ReleaseGrant(ReleaseGrant {
                owner,
                uid: "".into(),
                revision: None,
            })])
            .await;
    }
}

#[tokio::test]
async fn everything_is_found_by_its_name() {
    let served = TestServer::start().await;
    fill(&served).await;
    for (what, kind, text) in [
        (
            "10.0.0.10",
            "Address",
            "in IPPool p is allocated to StatefulSet default/web ordinal 0; it has been allocated since",
        ),
        ("10.0.0.10", "Address", "its Pod is default/web-0"),
        (
            "10.0.0.12",
            "Address",
            "in IPPool p is free, and is headroom of StatefulSet default/web",
        ),
        ("10.0.0.14", "Address", "is allocated to Pod default/alone"),
        (
            "10.0.0.15",
            "Address",
            "is allocated to vm; it has been allocated since",
        ),
        ("10.0.0.19", "Address", "10.0.0.19 in IPPool p is free"),
        (
            "10.0.2.10",
            "Address",
            "in IPPool cooling is free, but set aside for former until",
        ),
        (
            "10.0.4.10",
            "Address",
            "in IPPool strict is set aside for late until",
        ),
        (
            "198.51.100.1",
            "Address",
            "is allocated to Egress out; it has been allocated since",
        ),
        ("198.51.100.1", "Address", "it is on Node a since revision"),
        ("192.0.2.1", "Address", "192.0.2.1 is in no pool"),
        (
            "p",
            "IPPool",
            "IPPool p is ready; StatefulSet default/large is waiting for it",
        ),
        (
            "default/web",
            "StatefulSet",
            "is Granted: it has 2 addresses (10.0.0.10-11); it is not waiting",
        ),
        (
            "large",
            "StatefulSet",
            "is Pending: it has no address; it has been waiting since revision",
        ),
        (
            "default/web-0",
            "Pod",
            "is bound to ordinal 0 of StatefulSet default/web, and uses 10.0.0.10",
        ),
        ("alone", "Pod", "Pod default/alone has 10.0.0.14"),
        ("out", "Egress", "is on Node a since revision"),
        (
            "waits",
            "Egress",
            "Egress waits has been waiting since revision",
        ),
        ("waits", "Egress", "there is no ExternalIPPool nowhere"),
        (
            "a",
            "Node",
            "Node a is Ready, and hosts 1 of at most 1 egress IPs; it is at capacity",
        ),
        ("vm", "Owner", "has 10.0.0.15"),
    ] {
        let found = explain(&served, what).await;
        let [it] = found.as_slice() else {
            panic!("{what}: {found:#?}")
        };
        assert!(it.kind == kind && it.text.contains(text), "{what}: {it:#?}");
    }
}

#[tokio::test]
async fn all_objects_with_a_name_are_explained_unless_a_kind_is_given() {
    let served = TestServer::start().await;
    fill(&served).await;
    let ask = async |what: &str, kind: &str| {
        let request = v1::ExplainRequest {
            read: None,
            what: what.to_owned(),
            kind: kind.to_owned(),
        };
        let answer = served.client().explain(request).await?;
        Ok::<Vec<String>, ClientError>(answer.items.into_iter().map(|it| it.kind).collect())
    };
    assert_eq!(
        ask("both", "").await,
        Ok(vec!["IPPool".to_owned(), "ExternalIPPool".to_owned()])
    );
    assert_eq!(ask("both", "Pool").await.map(|found| found.len()), Ok(2));
    assert_eq!(
        ask("both", "ExternalIPPool").await,
        Ok(vec!["ExternalIPPool".to_owned()])
    );
    let missing = |kind: &str| {
        Err(ClientError::NotFound {
            kind: kind.to_owned(),
            name: "both".to_owned(),
        })
    };
    assert_eq!(ask("both", "Egress").await, missing("Egress"));
    let refused = ask("10.0.0.300", "Address").await;
    assert!(
        matches!(&refused, Err(ClientError::Invalid { field, .. }) if field == "what"),
        "{refused:?}"
    );
}

/// A name means the IPPool, or the ExternalIPPool if no IPPool has that name.
#[tokio::test]
async fn a_grant_needs_no_kind() {
    let served = TestServer::start().await;
    served
        .apply(&[
            ip_pool("both", "10.0.3.10", "10.0.3.11"),
            external_pool("both", "198.51.100.0/30"),
        ])
        .await;
    served
        .apply(&[external_pool("uplink", "192.0.2.0/30")])
        .await;
    for (owner, pool, address) in [
        ("vm-1", "both", "10.0.3.10"),
        ("vm-2", "uplink", "192.0.2.1"),
    ] {
        let owner = Some(v1::Owner {
            name: owner.to_owned(),
            ..v1::Owner::default()
        });
        let grant = v1::Grant {
            owner,
            pools: vec![pool.to_owned()],
            ..v1::Grant::default()
        };
        let commands = vec![v1::Command {
            action: Some(v1::command::Action::Grant(grant)),
        }];
        let answer = served
            .client()
            .propose(v1::ProposeRequest {
                source: String::new(),
                commands,
            })
            .await;
        assert_eq!(
            answer.expect("it answers").results[0].granted[0].first,
            address
        );
    }
}

/// A reservation in the namespace `default`, with a modified spec.
fn reserve_with(
    name: &str,
    replicas: u32,
    pool: &str,
    change: impl FnOnce(&mut ReserveSpec),
) -> Action {
    let Action::Reserve(mut reserve) = reserve(name, replicas, pool) else {
        panic!("it reserves")
    };
    change(&mut reserve.spec);
    Action::Reserve(reserve)
}

fn set(name: &str) -> ReservationId {
    ReservationId::from_encoded("default", name)
}

/// Asserts that each name has one explanation, with this text.
async fn expect(served: &TestServer, cases: &[(&str, &str)]) {
    for (what, text) in cases {
        let found = explain(served, what).await;
        let [it] = found.as_slice() else {
            panic!("{what}: {found:#?}")
        };
        assert!(it.text.contains(text), "{what}: {it:#?}");
    }
}

#[tokio::test]
async fn an_unallocatable_address_is_explained() {
    let served = TestServer::start().await;
    let Action::PutEgress { put: own, .. } = egress("own", "x") else {
        panic!("it puts")
    };
    let items = vec![EgressItem {
        pool: None,
        address: Some("192.0.2.200".parse().expect("an address")),
    }];
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.19"),
            ip_pool("late", "10.0.0.15", "10.0.0.25"),
            ip_pool("gone", "10.0.5.10", "10.0.5.11"),
            external_pool("x", "198.51.100.0/30"),
            grant("keeper", "gone"),
            Action::from(PutEgress { items, ..own }),
        ])
        .await;
    let pool = PoolId {
        kind: PoolKind::IpPool,
        name: "gone".into(),
    };
    served
        .apply(&[Action::DeletePool(DeletePool {
            pool,
            uid: "uid-gone".into(),
        })])
        .await;
    expect(
        &served,
        &[
            (
                "192.0.2.200",
                "is in no pool; Egress own uses it as a static egress IP",
            ),
            (
                "10.0.0.25",
                "is in no pool yet: it is in the spec of IPPool late, which has been waiting since revision",
            ),
            ("10.0.0.1", "is excluded from IPPool"),
            ("10.0.0.1", "it is the gateway"),
            (
                "198.51.100.0",
                "is excluded from ExternalIPPool x: it is the first address of a CIDR",
            ),
            ("198.51.100.3", "it is the last address of a CIDR"),
            (
                "10.0.5.11",
                "is free, but IPPool gone no longer allocates it",
            ),
            (
                "gone",
                "is retired, 1 address still allocated; still allocated: 10.0.5.10 to keeper",
            ),
        ],
    )
    .await;
}

#[tokio::test]
async fn a_pod_without_an_address_shows_why_its_stateful_set_is_waiting() {
    let served = TestServer::start().await;
    served
        .apply(&[
            reserve("web", 1, "p"),
            pod("web-0", Some((set("web"), 0)), "p"),
        ])
        .await;
    let waits = "uses no address; the StatefulSet has been waiting since revision";
    let why = "there is no IPPool p";
    expect(&served, &[("default/web-0", waits), ("default/web-0", why)]).await;
}

#[tokio::test]
async fn a_retained_address_shows_its_expiry() {
    let served = TestServer::start().await;
    let week = Retention::After(604_800_000);
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.19"),
            reserve_with("deleted", 1, "p", |spec| spec.when_deleted = week),
            pod("deleted-0", Some((set("deleted"), 0)), "p"),
            reserve("scaled", 1, "p"),
            pod("scaled-0", Some((set("scaled"), 0)), "p"),
        ])
        .await;
    let unbind = |name: &str| {
        let owner = OwnerRef::Pod("default".into(), name.into());
        Action::ReleaseGrant(ReleaseGrant {
            owner,
            uid: format!("uid-{name}").into(),
            revision: None,
        })
    };
    let release = ReleaseReservation {
        id: set("deleted"),
        uid: "uid-deleted".into(),
    };
    served
        .apply(&[
            Action::ReleaseReservation(release),
            unbind("deleted-0"),
            reserve("scaled", 0, "p"),
            unbind("scaled-0"),
        ])
        .await;
    expect(
        &served,
        &[
            (
                "default/deleted",
                "is Releasing: it has 1 address (10.0.0.10); 1 ordinal is retained until 1970-01-08T",
            ),
            ("10.0.0.10", "the ordinal is retained until 1970-01-08T"),
            (
                "default/scaled",
                "it is not waiting for anything; 1 ordinal is not wanted: retained",
            ),
            ("10.0.0.11", "the ordinal is not wanted: retained"),
        ],
    )
    .await;
}

#[tokio::test]
async fn previous_addresses_and_many_blocks_are_counted() {
    let served = TestServer::start().await;
    let Action::PutPool { put: gaps, .. } = ip_pool("gaps", "10.0.1.0", "10.0.1.0") else {
        panic!("it puts")
    };
    let single = |n: u32| {
        RangeSpec::StartEnd(
            format!("10.0.1.{}", 2 * n).into(),
            format!("10.0.1.{}", 2 * n).into(),
        )
    };
    let gaps = PutPool {
        ranges: (1..=12).map(single).collect(),
        ..gaps
    };
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.19"),
            Action::from(gaps),
            reserve("wide", 12, "gaps"),
            reserve("moves", 1, "p"),
            pod("moves-0", Some((set("moves"), 0)), "p"),
            ip_pool("q", "10.0.2.10", "10.0.2.19"),
            reserve_with("moves", 1, "q", |spec| spec.rolled_out = false),
        ])
        .await;
    expect(
        &served,
        &[
            ("default/wide", "it has 12 addresses (10.0.1.2, "),
            (
                "default/wide",
                "10.0.1.20 and 2 more blocks); it is not waiting for anything",
            ),
            (
                "default/moves",
                "it has 1 address (10.0.2.10) and 1 previous address; it is not waiting for anything",
            ),
        ],
    )
    .await;
}

#[tokio::test]
async fn a_pod_is_found_in_every_namespace() {
    let served = TestServer::start().await;
    served
        .apply(&[ip_pool("p", "10.0.0.10", "10.0.0.19")])
        .await;
    served
        .apply(&[
            pod_in("tools", "shell", None, "p"),
            pod_in("lab", "probe", None, "p"),
        ])
        .await;
    expect(
        &served,
        &[
            ("shell", "Pod tools/shell has 10.0.0.10"),
            ("probe", "Pod lab/probe has"),
        ],
    )
    .await;
}

#[tokio::test]
async fn a_malformed_address_gets_a_correction() {
    let served = TestServer::start().await;
    for what in ["::ffff:10.0.0.5", "10.0.0.5/32", "10.0.0.5/24"] {
        let request = v1::ExplainRequest {
            read: None,
            what: what.to_owned(),
            kind: String::new(),
        };
        let refused = served.client().explain(request).await;
        let Err(ClientError::Invalid { value, allowed, .. }) = &refused else {
            panic!("{what}: {refused:?}")
        };
        assert!(
            value == what && allowed.contains("write 10.0.0.5"),
            "{refused:?}"
        );
    }
}

/// Beside Antrea, the ledger knows most Pods only from the lists of IPPools.
#[tokio::test]
async fn a_pod_that_antrea_gave_an_address_is_found() {
    let served = TestServer::start().await;
    let entries = vec![Observed {
        address: "10.0.0.12".parse().expect("an address"),
        owner: "Pod db/pg".into(),
        ordinal: None,
    }];
    let actions = [
        Action::Adopt(Adopt::Begin { mode: Mode::Antrea }),
        Action::Adopt(Adopt::End),
        ip_pool("p", "10.0.0.10", "10.0.0.19"),
        Action::Observe(Observe {
            pool: "p".into(),
            entries,
            gone: Vec::new(),
        }),
    ];
    let command = |action| Command {
        source: Source::Kubernetes,
        only_in_term: None,
        action,
    };
    let deadline = Instant::now() + Duration::from_secs(10);
    let proposed = served
        .replica
        .propose(actions.map(command).to_vec(), deadline)
        .await
        .expect("it is applied");
    assert!(
        proposed.outcomes.iter().all(Result::is_ok),
        "{:?}",
        proposed.outcomes
    );
    expect(
        &served,
        &[
            ("db/pg", "Pod db/pg has 10.0.0.12, allocated by Antrea"),
            ("pg", "Pod db/pg"),
        ],
    )
    .await;
}

/// `consistent-hash` leaves a Node out if each of its points belongs to another one.
#[test]
fn a_node_that_is_not_on_the_ring_is_counted() {
    let nodes = vec![("a".into(), None), ("b".into(), Some(Ineligible::NotReady))];
    let nodes = Explanation {
        not_ready: 1,
        eligible: 1,
        nodes,
        ..Explanation::default()
    };
    assert_eq!(
        views::format_ineligible_counts(&nodes),
        "1 NotReady, 1 NotOnRing"
    );
}

#[test]
fn a_floating_ip_is_explained_with_its_node() {
    let Action::PutPool { put, .. } = external_pool("lan", "198.51.100.0/29") else {
        panic!("it puts")
    };
    let options = PoolOptions {
        is_floating: true,
        ..PoolOptions::default()
    };
    let mut float = Float::default();
    float.pod.namespace = "db".into();
    float.pod.name = "pg".into();
    float.pod.uid = "uid-pg".into();
    float.pools = vec!["lan".into()];
    float.addresses = vec![[198, 51, 100, 2].into()];
    float.node = Some("a".into());

    let steps = [
        (Action::RaiseRules(RaiseRules { to: 5 }), None),
        (
            Action::PutPool {
                put,
                exclude: Vec::new(),
                options,
            },
            None,
        ),
        (Action::Float(float), Some("the Node is not known")),
        (node("a", true), Some("198.51.100.2 is assigned to Node a")),
    ];
    let mut ledger = Ledger::new();
    for (index, (action, expected)) in (1..).zip(steps) {
        let commands = vec![Command {
            source: Source::Kubernetes,
            only_in_term: None,
            action,
        }];
        let applied = ledger.apply(&Entry {
            index,
            term: 1,
            proposed_at: 1_000,
            commands,
        });
        assert!(applied.outcomes[0].is_ok(), "{:?}", applied.outcomes);

        let Some(expected) = expected else { continue };
        for what in ["198.51.100.2", "db/pg"] {
            let query = ExplainQuery::new(what.to_owned(), String::new()).expect("it is valid");
            let found = query.find_explanations(&ledger);
            assert!(found[0].text.ends_with(expected), "{found:?}");
        }
    }
}
