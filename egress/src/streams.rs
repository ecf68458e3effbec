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
/// The same for messages with extensions.
pub type LeaderMessages = mpsc::Sender<Result<Box<v1::LeaderMessage>, Status>>;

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

/// An [`Event`], or its counterpart on a stream with extensions.
pub struct TermEvent(pub(crate) EventKind);

pub enum EventKind {
    Opened {
        hello: Hello,
        stream: u64,
        sink: Sink,
    },
    Reported {
        node: Name,
        stream: u64,
        report: Box<v1::NodeReport>,
        extension: v1::ReportExtension,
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
}

impl TermEvent {
    /// An agent has opened a stream.
    pub fn opened(hello: Hello, stream: u64, responses: LeaderMessages) -> TermEvent {
        let sink = Sink::Extended(responses);
        TermEvent(EventKind::Opened {
            hello,
            stream,
            sink,
        })
    }

    /// An agent has sent a heartbeat.
    pub fn reported(
        node: Name,
        stream: u64,
        report: v1::NodeReport,
        extension: v1::ReportExtension,
    ) -> TermEvent {
        TermEvent(EventKind::Reported {
            node,
            stream,
            report: Box::new(report),
            extension,
        })
    }

    /// A stream has ended.
    pub fn closed(node: Name, stream: u64) -> TermEvent {
        TermEvent(EventKind::Closed { node, stream })
    }
}

impl From<Event> for TermEvent {
    fn from(event: Event) -> TermEvent {
        match event {
            Event::Opened {
                hello,
                stream,
                responses,
            } => TermEvent(EventKind::Opened {
                hello,
                stream,
                sink: Sink::Plain(responses),
            }),
            Event::Received {
                node,
                stream,
                report,
            } => match report {
                Some(report) => {
                    TermEvent::reported(node, stream, *report, v1::ReportExtension::default())
                }
                None => TermEvent::closed(node, stream),
            },
            Event::Describe(answer) => TermEvent(EventKind::Describe(answer)),
            Event::Explain {
                pod,
                destination,
                answer,
            } => TermEvent(EventKind::Explain {
                pod,
                destination,
                answer,
            }),
        }
    }
}

/// The sending half of a stream of either kind.
pub enum Sink {
    Plain(Responses),
    Extended(LeaderMessages),
}

impl Sink {
    pub fn capacity(&self) -> usize {
        match self {
            Sink::Plain(sender) => sender.capacity(),
            Sink::Extended(sender) => sender.capacity(),
        }
    }

    /// Returns whether the stream has taken the message.
    pub fn try_send(&self, message: Result<v1::LeaderMessage, Status>) -> bool {
        match self {
            Sink::Plain(sender) => {
                let plain = message.map(v1::LeaderMessage::without_extension);
                sender.try_send(plain.map(Box::new)).is_ok()
            }
            Sink::Extended(sender) => sender.try_send(message.map(Box::new)).is_ok(),
        }
    }
}
