//! Messages between agents. They go through the tunnel, so they need no extra port and double as a
//! tunnel health check.

use std::io;
use std::time::Duration;

use holdfast_api::v1::PeerMessage;
use prost::Message;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc::UnboundedReceiver;
use tracing::debug;

use crate::netlink::frames::FrameSocket;
use crate::netlink::tunnel;

/// Sends a message to the agent of a Node.
pub type Deliver = Box<dyn Fn(&str, &PeerMessage) + Send>;

pub enum Peers {
    Tunnel(AsyncFd<FrameSocket>),
    Simulated {
        send: Deliver,
        received: UnboundedReceiver<PeerMessage>,
    },
}

impl Peers {
    #[expect(
        deprecated,
        reason = "its successor is unsafe, and `FrameSocket` owns one descriptor for all its life"
    )]
    pub fn open() -> io::Result<Peers> {
        Ok(Peers::Tunnel(AsyncFd::with_interest(
            FrameSocket::open(tunnel::NAME)?,
            Interest::READABLE,
        )?))
    }

    /// The time between two probes of each peer. Thousands of simulated agents share one machine,
    /// and would spend most of it on probes, which the controller never sees.
    pub fn probe_interval(&self) -> Duration {
        Duration::from_secs(if matches!(self, Peers::Tunnel(_)) {
            1
        } else {
            10
        })
    }

    /// Call periodically, because the data plane may have created the tunnel since the last call.
    pub fn bind_to_tunnel(&mut self) {
        if let Peers::Tunnel(socket) = self {
            drop(socket.get_mut().bind_to_link());
        }
    }

    /// Any message may be lost.
    pub fn send(&mut self, node: &str, message: &PeerMessage) {
        let socket = match self {
            Peers::Tunnel(socket) => socket.get_mut(),
            Peers::Simulated { send, .. } => return send(node, message),
        };
        if let Err(error) = socket.send(
            tunnel::mac_for_node(node),
            &message.encode_length_delimited_to_vec(),
        ) {
            debug!(%error, node, "failed to send a message to a peer agent");
        }
    }

    pub async fn receive(&mut self) -> PeerMessage {
        loop {
            let message = match self {
                Peers::Tunnel(socket) => {
                    let payload = socket
                        .async_io_mut(Interest::READABLE, FrameSocket::receive)
                        .await;
                    PeerMessage::decode_length_delimited(&*payload.unwrap_or_default()).ok()
                }
                Peers::Simulated { received, .. } => match received.recv().await {
                    None => std::future::pending().await,
                    message => message,
                },
            };
            if let Some(message) = message {
                return message;
            }
        }
    }
}
