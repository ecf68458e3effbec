//! The JSON fields that the CLI adds for a controller with an Egress gateway. No protobuf message
//! names them.
//!
//! A real gateway needs Kubernetes, so a mock answers here.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use holdfast_api::v1;
use holdfast_test_support::{assert_has, command, run};
use prost::Message;
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::{Grpc, UnaryService};
use tonic::transport::server::{Server, TcpIncoming};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

const ADDRESS: &str = "203.0.113.17";
const SINCE: &str = "2026-01-01T00:00:00Z";

/// An RPC with one answer for every request.
struct Fixed<M>(M);

impl<M: Clone> UnaryService<()> for Fixed<M> {
    type Response = M;
    type Future = Ready<Result<Response<M>, Status>>;

    fn call(&mut self, _: Request<()>) -> Self::Future {
        ready(Ok(Response::new(self.0.clone())))
    }
}

async fn answer<M: Message + Clone + 'static>(
    request: http::Request<Body>,
    message: M,
) -> http::Response<Body> {
    Grpc::new(ProstCodec::<M, ()>::default())
        .unary(Fixed(message), request)
        .await
}

/// A leader whose one Node hosts the one Egress.
#[derive(Clone)]
struct MockLeader;

impl Service<http::Request<Body>> for MockLeader {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(async move {
            let header = Some(v1::Header::default());
            Ok(match request.uri().path() {
                "/holdfast.v1.Ledger/ListNodes" => {
                    let items = vec![v1::Node {
                        name: "a".into(),
                        ..Default::default()
                    }];
                    answer(
                        request,
                        v1::ListNodesResponse {
                            header,
                            items,
                            ..Default::default()
                        },
                    )
                    .await
                }
                "/holdfast.v1.Ledger/ListEgresses" => {
                    let addresses = vec![v1::EgressAddress {
                        address: Some(ADDRESS.into()),
                        ..Default::default()
                    }];
                    let items = vec![v1::Egress {
                        name: "web".into(),
                        addresses,
                        ..Default::default()
                    }];
                    answer(
                        request,
                        v1::ListEgressesResponse {
                            header,
                            items,
                            ..Default::default()
                        },
                    )
                    .await
                }
                "/holdfast.v1.Gateway/Describe" => answer(request, description()).await,
                path => Status::unimplemented(path).into_http(),
            })
        })
    }
}

fn description() -> v1::DescribeResponse {
    let session = v1::NodeSession {
        node: "a".into(),
        state: "active".into(),
        lease_left_ms: 2_500,
        silent_ms: Some(500),
        ..Default::default()
    };
    let address = v1::RealisedAddress {
        egress: "web".into(),
        address: ADDRESS.into(),
        node: "a".into(),
        since: SINCE.into(),
        packets: 7,
        bytes: 700,
        ..Default::default()
    };
    v1::DescribeResponse {
        enabled: true,
        sessions: vec![session],
        addresses: vec![address],
        ..Default::default()
    }
}

/// Asserts that the one item of `holdfast NOUN list -o json` has all that the last release printed.
fn assert_lists(noun: &str, released: &Value) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let _entered = runtime.enter();
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let endpoint = incoming.local_addr().expect("it is bound").to_string();
    runtime.spawn(Server::builder().serve_with_incoming(MockLeader, incoming));
    let printed = run(command().args([noun, "list", "--endpoints", &endpoint, "-o", "json"]))
        .expect(0)
        .json();
    assert_has(
        &printed["items"],
        &json!([released]),
        &format!("{noun} list"),
        true,
    );
}

#[test]
fn a_node_has_its_session() {
    let session = json!({"node": "a", "state": "active", "leaseLeftMs": 2_500, "silentMs": 500, "trouble": ""});
    assert_lists("node", &json!({"session": session}));
}

#[test]
fn an_egress_address_has_what_is_realised() {
    let realised = json!({
        "egress": "web", "address": ADDRESS, "node": "a", "whyNot": "", "since": SINCE, "packets": 7, "bytes": 700,
    });
    assert_lists("egress", &json!({"addresses": [{"realised": realised}]}));
}
