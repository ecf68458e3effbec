//! The messages of an agent's session.

use crate::v1::{
    AgentId, AgentMessage, LeaderMessage, NodeOrder, NodeReport, OrderExtension, ReportExtension,
    Welcome,
};

impl AgentMessage {
    /// The first message of a stream.
    pub fn from_hello(agent: AgentId) -> AgentMessage {
        AgentMessage {
            hello: Some(agent),
            ..AgentMessage::default()
        }
    }

    /// A heartbeat.
    pub fn from_report(report: NodeReport, extension: ReportExtension) -> AgentMessage {
        AgentMessage {
            hello: None,
            report: Some(report),
            extension: omit_default(extension),
        }
    }
}

impl LeaderMessage {
    /// The first message of a stream.
    pub fn from_welcome(welcome: Welcome) -> LeaderMessage {
        LeaderMessage {
            welcome: Some(welcome),
            ..LeaderMessage::default()
        }
    }

    /// An order.
    pub fn from_order(order: NodeOrder, extension: OrderExtension) -> LeaderMessage {
        LeaderMessage {
            welcome: None,
            order: Some(order),
            extension: omit_default(extension),
        }
    }
}

fn omit_default<T: Default + PartialEq>(extension: T) -> Option<T> {
    (extension != T::default()).then_some(extension)
}
