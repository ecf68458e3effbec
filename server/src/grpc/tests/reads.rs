use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_api::{ClientError, v1};
use holdfast_statemachine::command::{
    Grant, Owner, PodOwner, ReservationId, Reserve, ReserveSpec, Retention,
};
use holdfast_statemachine::{Action, Key, Ledger, PoolKind, Row};
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

use super::mock_replica::TestServer;
use super::{egress, explain, external_pool, grant, ip_pool, node, reserve};

fn named(name: &str) -> v1::ListReservationsRequest {
    v1::ListReservationsRequest {
        read: None,
        namespace: "default".to_owned(),
        name: name.to_owned(),
    }
}

fn of(kind: &str, name: &str) -> v1::Reference {
    v1::Reference {
        kind: kind.to_owned(),
        name: name.to_owned(),
        ..v1::Reference::default()
    }
}

async fn connect(served: &TestServer) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}", served.address)).expect("a URL");
    endpoint.connect().await.expect("it listens")
}

#[tokio::test]
async fn health_says_serving_once_the_replica_is_ready() {
    let served = TestServer::start().await;
    let mut health = HealthClient::new(connect(&served).await);
    for service in ["", "holdfast.v1.Ledger", "holdfast.v1.Cluster"] {
        let request = HealthCheckRequest {
            service: service.to_owned(),
        };
        let mut states = health
            .watch(request)
            .await
            .expect("the service is known")
            .into_inner();
        while let Some(state) = states.message().await.expect("it goes on") {
            if state.status() == ServingStatus::Serving {
                break;
            }
        }
    }
}

#[tokio::test]
async fn reflection_lists_the_services_and_the_error_details() {
    let served = TestServer::start().await;
    let mut reflection = ServerReflectionClient::new(connect(&served).await);
    let ask = |message_request| ServerReflectionRequest {
        host: String::new(),
        message_request: Some(message_request),
    };
    let requests = futures::stream::iter([
        ask(MessageRequest::ListServices(String::new())),
        ask(MessageRequest::FileContainingSymbol(
            "holdfast.v1.Failure".to_owned(),
        )),
    ]);
    let mut answers = reflection
        .server_reflection_info(requests)
        .await
        .expect("v1 is served")
        .into_inner();
    let mut next = async || -> ServerReflectionResponse {
        answers.message().await.expect("it answers").expect("both")
    };
    let Some(MessageResponse::ListServicesResponse(list)) = next().await.message_response else {
        panic!("no list")
    };
    let names: Vec<String> = list
        .service
        .into_iter()
        .map(|service| service.name)
        .collect();
    for name in [
        "holdfast.v1.Ledger",
        "holdfast.v1.Cluster",
        "grpc.health.v1.Health",
    ] {
        assert!(names.iter().any(|listed| listed == name), "{names:?}");
    }
    let file = next().await.message_response;
    assert!(
        matches!(file, Some(MessageResponse::FileDescriptorResponse(_))),
        "{file:?}"
    );
}

#[tokio::test]
async fn a_reservation_is_returned_whole_or_paginated() {
    let served = TestServer::start().await;
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.19"),
            reserve("web", 5, "p"),
            reserve("large", 9, "p"),
        ])
        .await;
    let client = served.client();
    let whole = client
        .list_reservations(named("web"))
        .await
        .expect("it answers")
        .items
        .remove(0);
    assert_eq!(whole.phase, "Granted");
    assert_eq!((whole.addresses, whole.block_count), (5, 1));
    let block = &whole.blocks[0];
    assert_eq!(
        (block.text.as_str(), block.last.as_str(), block.count),
        ("10.0.0.10-14", "10.0.0.14", 5)
    );

    let mut collected = Vec::new();
    let mut page_token = String::new();
    loop {
        let read = Some(v1::Read {
            page_size: 2,
            page_token,
            stale: false,
        });
        let part = client
            .list_reservations(v1::ListReservationsRequest {
                read,
                ..named("web")
            })
            .await;
        let mut part = part.expect("a part");
        let reservation = part.items.remove(0);
        assert!(reservation.ordinals.len() <= 2 && reservation.name == "web");
        assert_eq!(
            reservation.phase.is_empty(),
            !collected.is_empty(),
            "all of it with the first part alone"
        );
        collected.extend(reservation.ordinals);
        page_token = part.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(collected, whole.ordinals);
    let addresses: Vec<&str> = collected
        .iter()
        .map(|ordinal| ordinal.addresses[0].address.as_str())
        .collect();
    assert_eq!(
        addresses,
        [
            "10.0.0.10",
            "10.0.0.11",
            "10.0.0.12",
            "10.0.0.13",
            "10.0.0.14"
        ]
    );

    let waits = client
        .list_reservations(named("large"))
        .await
        .expect("it answers")
        .items
        .remove(0);
    let wait = waits.waiting.expect("too large");
    let reason = &wait.reasons[0];
    let tried = &wait.reasons[0].tried[0];
    assert_eq!(
        (
            reason.code.as_str(),
            tried.needed,
            tried.free,
            tried.largest_free_run
        ),
        ("Exhausted", 9, 5, 5)
    );
}

#[tokio::test]
async fn ordinals_of_a_previous_stateful_set_show_their_retention_rule() {
    let served = TestServer::start().await;
    let set = ReservationId::for_stateful_set("default", "web");
    let pod = PodOwner {
        namespace: "default".into(),
        name: "web-1".into(),
        uid: "uid-web-1".into(),
        ordinal: Some((set, 1)),
        ..PodOwner::default()
    };
    let pools = vec!["p".into()];
    let bind = Action::Grant(Grant {
        owner: Owner::Pod(pod),
        kind: PoolKind::IpPool,
        pools: pools.clone(),
        addresses: vec![],
    });
    let of_uid = |uid: &str, replicas: u32| {
        let Action::Reserve(reserve) = reserve("web", replicas, "p") else {
            panic!("it reserves")
        };
        let spec = ReserveSpec {
            when_deleted: Retention::After(60_000),
            ..reserve.spec
        };
        Action::Reserve(Reserve {
            uid: uid.into(),
            spec,
            ..reserve
        })
    };
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.19"),
            of_uid("former", 2),
            bind,
            of_uid("new", 1),
        ])
        .await;
    let shown = served
        .client()
        .list_reservations(named("web"))
        .await
        .expect("it answers")
        .items
        .remove(0)
        .ordinals;
    let shown: Vec<_> = shown
        .iter()
        .map(|it| (it.ordinal, it.wanted, it.state.as_str()))
        .collect();
    assert_eq!(
        shown,
        [
            (0, true, "wanted"),
            (
                1,
                false,
                "not wanted: retained until 1m after its Pod is gone"
            )
        ]
    );
}

#[tokio::test]
async fn pages_of_grants_add_up_to_the_whole_list() {
    let served = TestServer::start().await;
    served
        .apply(&[
            ip_pool("p", "10.0.1.0", "10.0.1.255"),
            ip_pool("q", "10.0.2.0", "10.0.2.9"),
        ])
        .await;
    let owners: Vec<_> = (0..25).map(|n| grant(&format!("vm-{n:02}"), "p")).collect();
    served.apply(&owners).await;
    served.apply(&[grant("other", "q")]).await;
    let client = served.client();
    let read = v1::Read {
        page_size: 10,
        ..v1::Read::default()
    };
    let mut request = v1::ListAddressesRequest {
        read: Some(read.clone()),
        of: vec![of("IPPool", "p")],
    };
    let mut sizes = Vec::new();
    let mut addresses = Vec::new();
    loop {
        let part = client
            .list_addresses(request.clone())
            .await
            .expect("a part");
        sizes.push(part.items.len());
        addresses.extend(part.items.into_iter().map(|grant| grant.address));
        if part.next_page_token.is_empty() {
            break;
        }
        request.read = Some(v1::Read {
            page_token: part.next_page_token,
            ..read.clone()
        });
    }
    assert_eq!(sizes, [10, 10, 5]);
    let expected: Vec<String> = (0..25).map(|n| format!("10.0.1.{n}")).collect();
    assert_eq!(addresses, expected);

    for (concerning, found) in [
        (vec![of("Owner", "other")], 1),
        (vec![of("Address", "10.0.2.0")], 1),
        (vec![of("Address", "10.0.2.1")], 0),
        (vec![of("Owner", "other"), of("Pool", "q")], 1),
        (vec![of("Owner", "other"), of("Pool", "p")], 0),
    ] {
        let request = v1::ListAddressesRequest {
            read: None,
            of: concerning,
        };
        let listed = client.list_addresses(request).await.expect("a list").items;
        assert_eq!(listed.len(), found);
        assert!(
            listed.iter().all(|it| it.address == "10.0.2.0"),
            "{listed:?}"
        );
    }
}

#[tokio::test]
async fn an_unassigned_egress_ip_is_explained_for_each_node() {
    let served = TestServer::start().await;
    let actions = [
        node("a", true),
        node("b", false),
        external_pool("x", "192.0.2.0/29"),
        egress("e1", "x"),
        egress("e2", "x"),
    ];
    served.apply(&actions).await;
    let listed = served
        .client()
        .list_egresses(v1::ListEgressesRequest::default())
        .await
        .expect("a list")
        .items;
    let placed = &listed[0].addresses[0];
    let unplaced = &listed[1].addresses[0];
    assert_eq!(
        (placed.node.as_deref(), placed.state.as_str()),
        (Some("a"), "Placed")
    );
    assert!(placed.epoch > 0);
    assert_eq!(
        (unplaced.state.as_str(), unplaced.why.as_str()),
        ("Unplaced", "1 NotReady, 1 AtCapacity")
    );

    let explanation = explain(&served, "e2").await.remove(0);
    assert!(
        explanation
            .text
            .ends_with("has no Node: 1 NotReady, 1 AtCapacity"),
        "{explanation:?}"
    );
    let answers: Vec<(&str, &str)> = explanation
        .nodes
        .iter()
        .map(|it| (it.node.as_str(), it.answer.as_str()))
        .collect();
    assert_eq!(answers, [("a", "AtCapacity 1/1"), ("b", "NotReady")]);
}

#[tokio::test]
async fn history_lists_the_holders_of_an_address() {
    let served = TestServer::start().await;
    served
        .apply(&[ip_pool("p", "10.0.0.10", "10.0.0.10"), grant("old", "p")])
        .await;
    let release = holdfast_statemachine::command::ReleaseGrant {
        owner: holdfast_statemachine::command::OwnerRef::Named("old".into()),
        uid: "".into(),
        revision: None,
    };
    served
        .apply(&[
            holdfast_statemachine::Action::ReleaseGrant(release),
            grant("new", "p"),
        ])
        .await;
    let request = v1::HistoryRequest {
        of: Some(of("Address", "10.0.0.10")),
        ..Default::default()
    };
    let history = served
        .client()
        .history(request)
        .await
        .expect("it is known")
        .items;
    assert_eq!(
        history
            .iter()
            .map(|interval| interval.text.as_str())
            .collect::<Vec<_>>(),
        ["new", "old"]
    );
    assert!(history[0].to.is_none() && history[1].to.is_some());
}

#[tokio::test]
async fn exported_rows_equal_the_ledger() {
    let served = TestServer::start().await;
    served
        .apply(&[
            ip_pool("p", "10.0.1.0", "10.0.9.255"),
            reserve("web", 1_500, "p"),
            node("a", true),
        ])
        .await;
    // Work that one entry leaves to the next.
    (0..10).for_each(|_| served.replica.apply_empty_entry());
    let parts = served
        .client()
        .export(v1::ExportRequest {
            read: None,
            rows: true,
        })
        .await
        .expect("all rows");
    let header = parts[0].header.clone().expect("it is set");
    let rows = parts.iter().flat_map(|part| &part.items);
    let rows: Vec<(Key, Row)> = rows
        .map(|row| serde_json::from_str(row).expect("a row"))
        .collect();
    assert!(rows.len() > 1_500 && parts.len() > 1);
    let copy = Ledger::from_rows(rows).expect("they make a ledger");
    assert_eq!(copy.tables().clock().revision, header.revision);
    assert_eq!(header.cluster_id, "00000000000000ab");
    assert_eq!(header.served_by, "single");
    let theirs = served.replica_rows();
    assert_eq!(copy.tables().rows().collect::<Vec<_>>(), theirs);

    let parts = served
        .client()
        .declarations()
        .await
        .expect("the declarations");
    let kinds = parts[0]
        .items
        .iter()
        .map(|it| it.object.as_ref().expect("it is set").kind.as_str());
    assert_eq!(kinds.collect::<Vec<_>>(), ["IPPool", "StatefulSet", "Node"]);
    assert_eq!(parts[0].follows, None);
}

#[tokio::test]
async fn stale_reads_report_their_staleness_and_need_no_quorum() {
    let served = TestServer::start().await;
    served.replica.unconfirmed.store(u64::MAX, Ordering::SeqCst);
    let client = served.client().with_timeout(Duration::from_millis(300));
    let read = Some(v1::Read {
        stale: true,
        ..v1::Read::default()
    });
    let stale = v1::ListPoolsRequest {
        read,
        ..Default::default()
    };
    let header = client
        .list_pools(stale)
        .await
        .expect("it is answered")
        .header
        .expect("it is set");
    assert_eq!(header.stale_by_ms, Some(5));
    let refused = client.list_pools(v1::ListPoolsRequest::default()).await;
    assert!(
        matches!(refused, Err(ClientError::Unreachable { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn status_and_check_describe_the_replica() {
    let served = TestServer::start().await;
    served
        .apply(&[ip_pool("p", "10.0.0.10", "10.0.0.19"), grant("vm", "p")])
        .await;
    let client = served.client();
    let status = client
        .status(v1::StatusRequest {})
        .await
        .expect("it answers");
    assert_eq!(
        (status.name.as_str(), status.role.as_str()),
        ("single", "Leader")
    );
    assert_eq!(
        status.warnings,
        [
            "no leader is known",
            "this replica's clock is 61 s behind the ledger's"
        ]
    );
    assert_eq!(status.history_rows, status.revision);
    let check = client.check(v1::CheckRequest {}).await.expect("it answers");
    assert_eq!(check.findings, Vec::<String>::new());
    assert_eq!(
        (&check.digest, &check.recomputed_digest),
        (&status.digest, &status.digest)
    );
}

#[tokio::test]
async fn many_nodes_do_not_shorten_a_page_of_unplaced_egresses() {
    let served = TestServer::start().await;
    let mut actions: Vec<_> = (0..1_000)
        .map(|nth| node(&format!("n{nth}"), false))
        .collect();
    for nth in 0..20 {
        let name = format!("p{nth:02}");
        actions.push(external_pool(&name, &format!("10.1.{nth}.0/24")));
        actions.push(egress(&name, &name));
    }
    served.apply(&actions).await;

    let request = v1::ListEgressesRequest::default();
    let page = served
        .client()
        .list_egresses(request)
        .await
        .expect("a page");
    assert_eq!((page.items.len(), &*page.next_page_token), (20, ""));
    assert_eq!(page.items[19].addresses[0].why, "1000 NotReady");
}

#[tokio::test]
async fn a_pool_is_explained_with_only_its_own_waiting_egresses_by_name() {
    let served = TestServer::start().await;
    let mut actions = vec![external_pool("full", "10.1.0.1/32")];
    actions.extend(["holder", "z", "a"].map(|name| egress(name, "full")));
    actions.push(egress("other", "missing"));
    served.apply(&actions).await;

    let request = v1::ExplainRequest {
        what: "full".to_owned(),
        ..v1::ExplainRequest::default()
    };
    let answer = served.client().explain(request).await.expect("it exists");
    let text = &answer.items[0].text;
    assert!(
        text.ends_with("; Egress a, Egress z are waiting for it"),
        "{text}"
    );
}
