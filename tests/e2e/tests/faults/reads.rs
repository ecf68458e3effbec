//! Read consistency: clients see the same ledger on every replica.

use holdfast_api::Client;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::eventually;
use holdfast_test_support::requests::{grant, holder, only, owner, propose, put_pool};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

/// Each replica shows at once what any other has acknowledged. A stale read says how old it may be.
#[tokio::test]
async fn a_read_from_any_replica_sees_every_acknowledged_write() {
    let group = FaultCluster::formed(3, &[]).await;
    let clients: Vec<_> = (0..3).map(|number| group.client_of(number)).collect();
    clients[0]
        .propose_repeatedly(propose([put_pool("pods", "10.0.0.0/24")]))
        .await
        .expect("a group that is formed");
    for round in 0..60 {
        let writer = &clients[round % 3];
        let reader = &clients[(round + 1 + round / 3 % 2) % 3];
        let owner = format!("owner-{round}");
        let written = writer
            .propose(propose([grant(&owner, "pods", None)]))
            .await
            .expect("all run");
        let index = written.index;
        let revision = written.revision;
        let address = only(written).expect("there is room").granted[0]
            .first
            .clone();
        let read = reader
            .list_addresses(holder(&address, false))
            .await
            .expect("all run");
        let header = read.header.expect("each has one");
        assert_eq!(
            read.items.first().and_then(self::owner),
            Some(&*owner),
            "{address}: {header:?}"
        );
        assert!(
            header.index >= index && header.revision >= revision,
            "{header:?}"
        );
        assert_eq!(header.stale_by_ms, None, "it is not stale");

        let stale = reader
            .list_addresses(holder(&address, true))
            .await
            .expect("all run");
        let header = stale.header.expect("each has one");
        assert!(header.stale_by_ms.is_some(), "{header:?}");
        assert_eq!(
            header.served_by,
            group.replicas[(round + 1 + round / 3 % 2) % 3].name
        );
    }
}

/// A client works normally even if its first endpoint is dead.
#[tokio::test]
async fn one_dead_endpoint_of_three_is_not_noticed() {
    let mut group = FaultCluster::formed(3, &[]).await;
    let follower = (group.leader().await + 1) % 3;
    group.kill(follower);
    let mut endpoints = group.endpoints();
    endpoints.swap(0, follower);
    let client = Client::new(&endpoints).expect("good endpoints");
    client
        .propose(propose([put_pool("pods", "10.0.0.0/24")]))
        .await
        .expect("two of three run");
    for round in 0..10 {
        // Use a new client each time, because it has not learned yet which endpoint answers.
        let client = Client::new(&endpoints).expect("good endpoints");
        let written = client
            .propose(propose([grant(&format!("owner-{round}"), "pods", None)]))
            .await;
        let address = only(written.expect("two of three run"))
            .expect("there is room")
            .granted[0]
            .first
            .clone();
        let client = Client::new(&endpoints).expect("good endpoints");
        let read = client
            .list_addresses(holder(&address, false))
            .await
            .expect("two of three run");
        assert_eq!(read.items.len(), 1);
    }
}

/// A replica that is cut off from the others answers only stale reads.
#[tokio::test]
async fn without_a_quorum_only_stale_reads_are_answered() {
    let mut group = FaultCluster::formed(3, &[]).await;
    let setup = propose([
        put_pool("pods", "10.0.0.0/24"),
        grant("owner", "pods", Some("10.0.0.7")),
    ]);
    group
        .client()
        .propose_repeatedly(setup)
        .await
        .expect("a group that is formed");
    group.quiescent().await;
    group.kill(0);
    group.kill(1);
    let client = group
        .client_of(2)
        .with_timeout(std::time::Duration::from_secs(2));
    client
        .list_addresses(holder("10.0.0.7", false))
        .await
        .expect_err("there is no quorum");
    let stale = client
        .list_addresses(holder("10.0.0.7", true))
        .await
        .expect("it needs none");
    assert_eq!(stale.items.first().and_then(owner), Some("owner"));
    assert!(stale.header.expect("each has one").stale_by_ms.is_some());
    let endpoint = format!("http://{}", group.replicas[2].address);
    let channel = tonic::transport::Endpoint::from_shared(endpoint)
        .expect("a good endpoint")
        .connect_lazy();
    let mut health = HealthClient::new(channel);
    eventually("it says that it does not serve", async || {
        let answer = health
            .check(HealthCheckRequest {
                service: String::new(),
            })
            .await
            .ok()?
            .into_inner();
        (answer.status() == ServingStatus::NotServing).then_some(())
    })
    .await;
    group.start(0);
    eventually("it serves again", async || {
        let answer = health
            .check(HealthCheckRequest {
                service: String::new(),
            })
            .await
            .ok()?
            .into_inner();
        (answer.status() == ServingStatus::Serving).then_some(())
    })
    .await;
}

/// The standard gRPC services report whether a replica serves, and which services it has.
#[tokio::test]
async fn health_and_reflection_are_served() {
    let mut group = FaultCluster::new(3, &[]);
    group.start(0);
    let url = format!("http://{}", group.replicas[0].address);
    let channel = tonic::transport::Endpoint::from_shared(url)
        .expect("a URL")
        .connect_lazy();
    let health = HealthClient::new(channel.clone());
    let serving = async |service: &str| {
        let request = HealthCheckRequest {
            service: service.to_owned(),
        };
        let answer: HealthCheckResponse = health.clone().check(request).await.ok()?.into_inner();
        Some(answer.status())
    };
    let alone = eventually("it answers", async || serving("holdfast.v1.Ledger").await).await;
    assert_eq!(alone, ServingStatus::NotServing, "no group is formed yet");
    group.start(1);
    group.start(2);
    for service in ["", "holdfast.v1.Ledger", "holdfast.v1.Cluster"] {
        eventually("it serves", async || {
            serving(service)
                .await
                .filter(|status| *status == ServingStatus::Serving)
                .map(drop)
        })
        .await;
    }
    assert_eq!(serving("no.such.Service").await, None);

    let mut reflection = ServerReflectionClient::new(channel);
    let list = MessageRequest::ListServices(String::new());
    let symbol = MessageRequest::FileContainingSymbol("holdfast.v1.Ledger.Propose".to_owned());
    let requests = [list, symbol].map(|it| ServerReflectionRequest {
        host: String::new(),
        message_request: Some(it),
    });
    let answers = reflection
        .server_reflection_info(futures::stream::iter(requests))
        .await
        .expect("it is served");
    let mut answers = answers.into_inner();
    let listed = answers
        .message()
        .await
        .expect("it goes on")
        .and_then(|it| it.message_response);
    let Some(MessageResponse::ListServicesResponse(list)) = listed else {
        panic!("{listed:?}")
    };
    let services: Vec<_> = list
        .service
        .iter()
        .map(|service| service.name.as_str())
        .collect();
    for service in [
        "holdfast.v1.Ledger",
        "holdfast.v1.Cluster",
        "grpc.health.v1.Health",
    ] {
        assert!(services.contains(&service), "{services:?}");
    }
    let file = answers
        .message()
        .await
        .expect("it goes on")
        .and_then(|it| it.message_response);
    let Some(MessageResponse::FileDescriptorResponse(file)) = file else {
        panic!("{file:?}")
    };
    assert!(!file.file_descriptor_proto.is_empty());
}
