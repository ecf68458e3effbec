//! The extensible messages of an agent's session.

use crate::v1::session_response::Response;
use crate::v1::{
    AgentId, AgentMessage, LeaderMessage, NodeOrder, NodeReport, OrderExtension, ReportExtension,
    SessionResponse, Welcome,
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

    /// The message as an agent of 0.5.0 reads it.
    pub fn without_extension(self) -> SessionResponse {
        let welcome = self.welcome.map(Response::Welcome);
        SessionResponse {
            response: self.order.map(Response::Order).or(welcome),
        }
    }
}

fn omit_default<T: Default + PartialEq>(extension: T) -> Option<T> {
    (extension != T::default()).then_some(extension)
}

#[test]
fn peers_with_and_without_extensions_read_each_other() {
    use prost::Message;

    use crate::v1::SessionRequest;
    use crate::v1::session_request::Request;

    fn transcode<T: Message + Default>(message: &impl Message) -> T {
        T::decode(&*message.encode_to_vec()).expect("it decodes")
    }

    let report = NodeReport {
        lease: 7,
        ..NodeReport::default()
    };
    let extension = ReportExtension {
        has_long_restart_lease: true,
        ..ReportExtension::default()
    };
    let old: SessionRequest = transcode(&AgentMessage::from_report(report.clone(), extension));
    assert_eq!(old.request, Some(Request::Report(report.clone())));
    assert_eq!(transcode::<AgentMessage>(&old).report, Some(report));

    let extension = OrderExtension {
        long_lease_ips: vec!["192.0.2.1".to_owned()],
        ..OrderExtension::default()
    };
    let new = LeaderMessage::from_order(NodeOrder::default(), extension);
    let old: SessionResponse = transcode(&new);
    assert_eq!(transcode::<LeaderMessage>(&old).order, new.order);
    assert_eq!(old, new.without_extension());
}
