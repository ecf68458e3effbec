//! Messages between the gRPC service and the leader's event loop.

use std::net::{IpAddr, SocketAddr};

use holdfast_api::v1;
use holdfast_k8s_selection::PodSelection;
use holdfast_statemachine::Name;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use crate::messages::Hello;

/// The sending half of one agent's stream. Messages are boxed, because a channel allocates its
/// slots 32 at a time.
pub type LeaderMessages = mpsc::Sender<Result<Box<v1::LeaderMessage>, Status>>;

/// A message from the gRPC service to the [`Term`](crate::Term). A query returns `None` until the
/// leader has the data.
#[allow(missing_docs, reason = "the fields are named for what they are")]
pub enum Event {
    Opened {
        hello: Hello,
        stream: u64,
        responses: LeaderMessages,
    },
    Reported {
        node: Name,
        stream: u64,
        report: Box<v1::NodeReport>,
        extension: Box<v1::ReportExtension>,
    },
    Closed {
        node: Name,
        stream: u64,
    },
    Describe(oneshot::Sender<Option<v1::DescribeResponse>>),
    Explain {
        pod: PodSelection,
        destination: Option<IpAddr>,
        answer: oneshot::Sender<Option<v1::PodEgress>>,
    },
    ExplainPort {
        source: SocketAddr,
        answer: oneshot::Sender<Option<v1::ExplainPortResponse>>,
    },
}
