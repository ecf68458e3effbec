//! Messages between the gRPC service and the leader's event loop.

use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_k8s_selection::PodSelection;
use holdfast_statemachine::Name;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use crate::messages::Hello;

/// The sending half of one agent's stream. Messages are boxed, because a channel allocates its
/// slots 32 at a time.
pub type Responses = mpsc::Sender<Result<Box<v1::SessionResponse>, Status>>;

/// A message from the gRPC service to the [`Term`](crate::Term). A query returns `None` until the
/// leader has the data.
#[allow(missing_docs, reason = "the fields are named for what they are")]
pub enum Event {
    Opened {
        hello: Hello,
        stream: u64,
        responses: Responses,
    },
    /// Without a report, the stream has ended.
    Received {
        node: Name,
        stream: u64,
        report: Option<Box<v1::NodeReport>>,
    },
    Describe(oneshot::Sender<Option<v1::DescribeResponse>>),
    Explain {
        pod: PodSelection,
        destination: Option<IpAddr>,
        answer: oneshot::Sender<Option<v1::PodEgress>>,
    },
}
