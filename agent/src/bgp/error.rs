//! BGP session errors. Users read these texts in `holdfast node list`.

use std::io;

use netgauze_bgp_pkt::notification::{
    BgpNotificationMessage, CeaseError, FiniteStateMachineError, HoldTimerExpiredError,
    MessageHeaderError, OpenMessageError,
};
use netgauze_bgp_pkt::wire::deserializer::BgpMessageParsingError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{field} is {value}, but must be {allowed}")]
    Invalid {
        field: &'static str,
        value: String,
        allowed: &'static str,
    },
    #[error("cannot set the TCP MD5 password, which needs a kernel with CONFIG_TCP_MD5SIG: {0}")]
    Md5(nix::Error),
    /// TCP MD5 drops a segment with a wrong or missing signature in silence, so the causes look
    /// alike.
    #[error("TCP connection timed out: the router is unreachable, or has another TCP MD5 password")]
    NoAnswer,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the router closed the connection")]
    Closed,
    #[error("the hold timer expired")]
    HoldTimer,
    #[error("the router sent a NOTIFICATION: {0}")]
    Notified(String),
    #[error("the router has ASN {found}, but the BGPPolicy says {expected}")]
    PeerAsn { found: u32, expected: u32 },
    #[error(
        "no route to the router with a TTL of {ttl}: if it is further away, raise the peer's multihopTTL"
    )]
    Unreachable { ttl: u8 },
    #[error(
        "another BGP daemon on this Node peers with this router, or did so in the last 2 minutes, and a second session \
         would replace its own: advertise through that daemon with --egress-route-link"
    )]
    OtherDaemon,
    #[error(
        "the router's hold time is {0} s, but must be 3 s or more, so that it drops a failed Node's routes"
    )]
    HoldTime(u16),
    #[error(
        "the router refuses the hold time: lower the router's minimum hold time, or raise holdTimeSeconds"
    )]
    HoldTimeRefused,
    #[error("the router has not enabled {0} unicast for this session")]
    Family(&'static str),
    #[error("the router sent a message of {0} bytes, but BGP allows 19 to 4096")]
    Length(u16),
    #[error("the router sent a malformed message: {0}")]
    Malformed(#[from] BgpMessageParsingError),
    #[error("the router sent an unexpected message for the session's state (FSM error)")]
    OutOfOrder,
}

impl Error {
    /// The NOTIFICATION to send to the router for this error, if any.
    pub fn to_notification(&self) -> Option<BgpNotificationMessage> {
        use BgpNotificationMessage as Notification;
        let value = Box::default();
        Some(match self {
            Error::HoldTimer => {
                Notification::HoldTimerExpiredError(HoldTimerExpiredError::Unspecific {
                    sub_code: 0,
                    value,
                })
            }
            Error::PeerAsn { .. } => {
                Notification::OpenMessageError(OpenMessageError::BadPeerAs { value })
            }
            Error::OtherDaemon => {
                Notification::CeaseError(CeaseError::ConnectionCollisionResolution { value })
            }
            Error::HoldTime(_) => {
                Notification::OpenMessageError(OpenMessageError::UnacceptableHoldTime { value })
            }
            Error::Family(_) => {
                Notification::OpenMessageError(OpenMessageError::UnsupportedCapability { value })
            }
            Error::Length(length) => {
                let value = length.to_be_bytes().into();
                Notification::MessageHeaderError(MessageHeaderError::BadMessageLength { value })
            }
            Error::Malformed(error) => error.clone().into(),
            Error::OutOfOrder => {
                Notification::FiniteStateMachineError(FiniteStateMachineError::Unspecific { value })
            }
            Error::Invalid { .. }
            | Error::Md5(_)
            | Error::NoAnswer
            | Error::Unreachable { .. }
            | Error::Io(_)
            | Error::Closed
            | Error::HoldTimeRefused
            | Error::Notified(_) => return None,
        })
    }
}
