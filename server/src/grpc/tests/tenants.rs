//! Namespace restrictions of pools, and listing and releasing retained addresses.

use holdfast_api::v1;
use holdfast_statemachine::Action;
use holdfast_statemachine::command::{
    Grant, Owner, OwnerRef, PodOwner, PutPool, ReleaseGrant, ReleaseReservation, ReservationId,
    Reserve, ReserveSpec, Retention, Tenants,
};
use holdfast_statemachine::row::PoolKind;

use super::mock_replica::TestServer;
use super::{explain, ip_pool, reserve};

fn web() -> ReservationId {
    ReservationId::for_stateful_set("default", "web")
}

#[tokio::test]
async fn a_pool_shows_its_namespace_selector_and_top_namespaces() {
    let served = TestServer::start().await;
    let Action::PutPool { put, .. } = ip_pool("p", "10.0.0.10", "10.0.0.19") else {
        panic!("it puts")
    };
    let tenants = |namespaces: &str| Tenants {
        namespaces: namespaces.parse().expect("a selector"),
        quota: Some(3),
    };
    let for_all = PutPool {
        tenants: tenants(""),
        ..put.clone()
    };
    served
        .apply(&[
            Action::from(for_all),
            reserve("web", 2, "p"),
            reserve("db", 2, "p"),
        ])
        .await;
    let told = explain(&served, "p").await.remove(0).text;
    assert!(
        told.contains("each Namespace may have 3 addresses (top Namespaces: default 2)"),
        "{told}"
    );
    let told = explain(&served, "db").await.remove(0).text;
    let why = "IPPool p has a quota of 3 for each Namespace: default has 2, and needs 2 more";
    assert!(told.contains(why), "{told}");

    served
        .apply(&[Action::from(PutPool {
            tenants: tenants("team=web"),
            ..put
        })])
        .await;
    let pool = explain(&served, "p").await.remove(0).pools.remove(0);
    assert_eq!(
        (pool.namespaces.as_str(), pool.quota),
        ("team=web", Some(3))
    );
    let listed = served
        .client()
        .list_reservations(v1::ListReservationsRequest::default())
        .await
        .expect("it answers");
    let waits = listed.items[0].waiting.as_ref().expect("db waits");
    assert_eq!(
        waits.reasons[0].code, "NotForNamespace",
        "the reason is that of now"
    );
}

#[tokio::test]
async fn retained_addresses_are_listed_with_their_expiry_and_can_be_released() {
    let served = TestServer::start().await;
    let Action::Reserve(reserve) = reserve("web", 1, "p") else {
        panic!("it reserves")
    };
    let spec = ReserveSpec {
        when_deleted: Retention::After(60_000),
        ..reserve.spec
    };
    let namespace = "default".into();
    let name = "web-0".into();
    let uid = "pod".into();
    let pod = PodOwner {
        namespace,
        name,
        uid,
        ordinal: Some((web(), 0)),
        ..PodOwner::default()
    };
    let owner = Owner::Pod(pod);
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.19"),
            Action::Reserve(Reserve { spec, ..reserve }),
            Action::Grant(Grant {
                owner,
                kind: PoolKind::IpPool,
                pools: vec!["p".into()],
                addresses: Vec::new(),
            }),
        ])
        .await;
    let release = async || {
        let id = Some(v1::Reference {
            namespace: "default".into(),
            name: "web".into(),
            ..v1::Reference::default()
        });
        let action = Some(v1::command::Action::ReleaseRetained(v1::ReleaseRetained {
            id,
            ordinal: None,
        }));
        let commands = vec![v1::Command { action }];
        let request = v1::ProposeRequest {
            source: String::new(),
            commands,
        };
        served
            .client()
            .propose(request)
            .await
            .expect("it answers")
            .results
            .remove(0)
    };
    let refused = release().await;
    assert_eq!(refused.refusal.expect("its Pod runs").code, "StillNeeded");
    assert!(
        refused
            .text
            .contains("ordinal 0 of StatefulSet default/web is used by Pod default/web-0")
    );

    let owner = OwnerRef::Pod("default".into(), "web-0".into());
    served
        .apply(&[
            Action::ReleaseReservation(ReleaseReservation {
                id: web(),
                uid: "uid-web".into(),
            }),
            Action::ReleaseGrant(ReleaseGrant {
                owner,
                uid: "pod".into(),
                revision: None,
            }),
        ])
        .await;
    let list = async || {
        served
            .client()
            .list_reservations(v1::ListReservationsRequest::default())
            .await
    };
    let shown = list().await.expect("it answers").items.remove(0);
    assert_eq!(shown.retained, 1);
    assert!(
        shown
            .retained_until
            .expect("for a time")
            .starts_with("1970-01-01T00:17:")
    );
    assert_eq!(release().await.result, "released");
    assert!(list().await.expect("it answers").items.is_empty());
    assert_eq!(release().await.result, "kept");
}
