use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_api::{Client, ClientError, v1};
use holdfast_statemachine::{Action, Adopt};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use prost::bytes::{Buf, BufMut};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Request, Status};

use super::mock_replica::{InjectedFailure, TestServer};
use super::{grant, ip_pool};
use crate::wire::Wire;

fn propose(actions: &[Action]) -> v1::ProposeRequest {
    v1::ProposeRequest {
        source: String::new(),
        commands: actions.to_vec().to_message(),
    }
}

fn pool() -> Action {
    ip_pool("p", "10.0.0.10", "10.0.0.99")
}

/// An endpoint on which nothing listens: its port was free a moment ago.
fn dead_endpoint() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port on loopback");
    listener.local_addr().expect("it is bound").to_string()
}

#[tokio::test]
async fn a_write_with_an_unknown_outcome_is_reported_and_not_retried() {
    let served = TestServer::start().await;
    served
        .replica
        .inject_failures(&[InjectedFailure::AnswerLost]);
    let answer = served.client().propose(propose(&[pool()])).await;
    assert_eq!(
        answer,
        Err(ClientError::FateUnknown {
            why: "leadership lost".into()
        })
    );
    assert_eq!(served.replica.applied_count(), 1);
    assert_eq!(answer.map_err(|error| error.exit_code()), Err(4));
}

#[tokio::test]
async fn retrying_a_write_with_an_unknown_outcome_is_idempotent() {
    let served = TestServer::start().await;
    served.apply(&[pool()]).await;
    served
        .replica
        .inject_failures(&[InjectedFailure::AnswerLost]);
    let response = served
        .client()
        .propose_repeatedly(propose(&[grant("vm", "p")]))
        .await
        .expect("the second is answered");
    assert_eq!(served.replica.applied_count(), 3);
    assert!(!response.results[0].changed, "{response:?}");
    assert_eq!(response.results[0].granted[0].first, "10.0.0.10");
}

#[tokio::test]
async fn a_write_that_times_out_reports_an_unknown_outcome() {
    let served = TestServer::start().await;
    served.replica.inject_failures(&[InjectedFailure::Stuck]);
    let client = served.client().with_timeout(Duration::from_millis(500));
    let answer = client.propose(propose(&[pool()])).await;
    assert_eq!(
        answer,
        Err(ClientError::FateUnknown {
            why: "no answer by the deadline".into()
        })
    );
}

#[tokio::test]
async fn overload_is_reported_and_nothing_is_applied() {
    let served = TestServer::start().await;
    served
        .replica
        .inject_failures(&[InjectedFailure::Overloaded]);
    let answer = served.client().propose(propose(&[pool()])).await;
    assert_eq!(
        answer,
        Err(ClientError::Overloaded {
            what: "waiting commands".into(),
            limit: 7
        })
    );
    assert_eq!(served.replica.applied_count(), 0);
}

#[tokio::test]
async fn dead_endpoints_are_skipped() {
    let served = TestServer::start().await;
    let dead = dead_endpoint();
    let client =
        Client::new([dead.clone(), served.address.to_string(), dead.clone()]).expect("endpoints");
    client
        .propose(propose(&[pool()]))
        .await
        .expect("the second endpoint answers");
    client
        .list_pools(v1::ListPoolsRequest::default())
        .await
        .expect("it answers");
    let alone = Client::new([dead]).expect("an endpoint");
    let answer = alone.propose(propose(&[pool()])).await;
    assert!(
        matches!(answer, Err(ClientError::Unreachable { .. })),
        "{answer:?}"
    );
    assert_eq!(answer.map_err(|error| error.exit_code()), Err(3));
}

#[tokio::test]
async fn calls_wait_for_a_leader_also_if_an_endpoint_is_dead() {
    let served = TestServer::start().await;
    let dead = dead_endpoint();
    let client = Client::new([dead, served.address.to_string()]).expect("endpoints");
    served
        .replica
        .inject_failures(&[InjectedFailure::NoLeader; 3]);
    client
        .propose(propose(&[pool()]))
        .await
        .expect("it is proposed again");
    assert_eq!(served.replica.applied_count(), 1);
    served.replica.unconfirmed.store(3, Ordering::SeqCst);
    client
        .list_pools(v1::ListPoolsRequest::default())
        .await
        .expect("it is read again");
}

#[tokio::test]
async fn an_invalid_field_is_named_by_its_path() {
    let served = TestServer::start().await;
    let client = served.client();
    let mut request = propose(&[pool(), grant("vm", "p")]);
    let Some(v1::command::Action::Grant(wrong)) = &mut request.commands[1].action else {
        panic!("a grant")
    };
    wrong.addresses = vec!["10.0.0.300".into()];
    let answer = client.propose(request).await;
    let invalid = |field: &str, value: &str, allowed: &str| {
        Err(ClientError::Invalid {
            field: field.into(),
            value: value.into(),
            allowed: allowed.into(),
        })
    };
    assert_eq!(
        answer,
        invalid(
            "commands[1].grant.addresses[0]",
            "10.0.0.300",
            "an IPv4 or IPv6 address"
        )
    );

    let answer = client
        .propose(v1::ProposeRequest {
            source: "kubernetes".into(),
            ..propose(&[pool()])
        })
        .await;
    assert_eq!(
        answer,
        invalid("source", "kubernetes", "api, or manifests:NAME")
    );
    // Commands that only the bridge proposes have no protobuf message.
    let answer = client
        .propose(propose(&[pool(), Action::Adopt(Adopt::End)]))
        .await;
    assert_eq!(answer, invalid("commands[1].action", "", "a value"));
    let answer = client.propose(propose(&vec![pool(); 1_001])).await;
    assert_eq!(answer, invalid("commands", "1001 items", "1 to 256 items"));
    let answer = client.propose(propose(&[])).await;
    assert_eq!(answer, invalid("commands", "0 items", "1 to 256 items"));

    let read = Some(v1::Read {
        page_token: "noise".into(),
        ..v1::Read::default()
    });
    let answer = client
        .list_pools(v1::ListPoolsRequest {
            read,
            ..Default::default()
        })
        .await;
    assert!(
        matches!(&answer, Err(ClientError::Invalid { field, .. }) if field == "read.page_token"),
        "{answer:?}"
    );
    let of = vec![v1::Reference {
        kind: "Volume".into(),
        ..v1::Reference::default()
    }];
    let answer = client
        .list_addresses(v1::ListAddressesRequest { read: None, of })
        .await;
    assert!(
        matches!(&answer, Err(ClientError::Invalid { field, .. }) if field == "of[0].kind"),
        "{answer:?}"
    );
    let what = "gone".to_owned();
    let kind = "Node".to_owned();
    let answer = client
        .explain(v1::ExplainRequest {
            read: None,
            what,
            kind,
        })
        .await;
    assert_eq!(
        answer,
        Err(ClientError::NotFound {
            kind: "Node".into(),
            name: "gone".into()
        })
    );
    assert_eq!(served.replica.applied_count(), 0);
}

#[tokio::test]
async fn an_oversized_request_is_rejected() {
    let served = TestServer::start().await;
    let mut request = propose(&[pool()]);
    request.source = "x".repeat(5 << 20);
    let answer = served.client().propose(request).await;
    assert!(answer.is_err());
    assert_eq!(served.replica.applied_count(), 0);
    served
        .client()
        .list_pools(v1::ListPoolsRequest::default())
        .await
        .expect("the server goes on");
}

/// A codec that sends raw bytes.
#[derive(Clone, Copy, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = ();
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        from.advance(from.remaining());
        Ok(Some(()))
    }
}

#[tokio::test]
async fn garbage_bytes_get_an_error_and_change_nothing() {
    let served = TestServer::start().await;
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", served.address))
        .expect("a URL");
    let mut client = tonic::client::Grpc::new(endpoint.connect().await.expect("it listens"));
    let mut runner = TestRunner::deterministic();
    let noise = proptest::collection::vec(any::<u8>(), 1..80);
    for method in [
        "Propose",
        "ListAddresses",
        "ListReservations",
        "Explain",
        "History",
    ] {
        let path: tonic::codegen::http::uri::PathAndQuery = format!("/holdfast.v1.Ledger/{method}")
            .parse()
            .expect("a path");
        for _ in 0..100 {
            let bytes = noise.new_tree(&mut runner).expect("bytes").current();
            client.ready().await.expect("the connection lives");
            if let Err(status) = client.unary(Request::new(bytes), path.clone(), Raw).await {
                // tonic returns INTERNAL for a message that does not decode.
                let codes = [Code::InvalidArgument, Code::NotFound, Code::Internal];
                assert!(codes.contains(&status.code()), "{method}: {status:?}");
            }
        }
    }
    assert_eq!(served.replica.applied_count(), 0);
}

#[tokio::test]
async fn no_node_may_have_the_name_of_a_long_lease() {
    let served = TestServer::start().await;
    let put = v1::command::Action::PutNode(v1::PutNode {
        name: "n1/floating".to_owned(),
        ..v1::PutNode::default()
    });
    let request = v1::ProposeRequest {
        source: String::new(),
        commands: vec![v1::Command { action: Some(put) }],
    };

    let refused = served.client().propose(request).await;
    assert!(
        matches!(&refused, Err(ClientError::Invalid { field, .. }) if field == "commands[0].put_node.name"),
        "{refused:?}"
    );
}
