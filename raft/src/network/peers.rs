//! Connections to the other replicas, and the cluster ID for messages.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_api::client::{never_sent, with_causes};
use holdfast_api::connection::Connect;
#[cfg(doc)]
use holdfast_api::connection::WINDOW_BYTES;
use holdfast_api::raft::v1 as pb;
use holdfast_api::raft::v1::peer_client::PeerClient;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::config::MESSAGE_BYTES_MAX;
use crate::types::{ClusterId, NodeId};

/// The connections to the other replicas, and the cluster that messages name. Clones share the
/// state.
///
/// A connection is opened when it is first needed, and again when it is lost. Each address has one
/// for messages and one for bulk data, which are snapshots and large appends. Otherwise messages
/// would wait behind the bulk data on a slow link.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    /// The cluster's id; 0 before this replica belongs to one.
    cluster: Arc<AtomicU64>,
    channels: Arc<Mutex<HashMap<(String, ChannelKind), Channel>>>,
    connect: Connect,
    connect_timeout: Duration,
    /// Raft's runtime. The connections run on it even if a request on a busier runtime needs one
    /// first.
    runtime: Handle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ChannelKind {
    Messages,
    Bulk,
}

impl ChannelKind {
    /// The idle time before a peer is pinged, and the ping's timeout. After a timeout the
    /// connection is reopened, and the data in flight is sent again.
    ///
    /// A ping queues behind at most [`WINDOW_BYTES`] of data, so bulk data arrives over any link of
    /// at least 7 kB/s.
    fn keep_alive_timings(self) -> (Duration, Duration) {
        match self {
            ChannelKind::Messages => (Duration::from_secs(2), Duration::from_secs(2)),
            ChannelKind::Bulk => (Duration::from_secs(2), Duration::from_secs(20)),
        }
    }
}

impl Peers {
    pub(crate) fn new(connect: Connect, connect_timeout: Duration) -> Peers {
        Peers {
            cluster: Arc::default(),
            channels: Arc::default(),
            connect,
            connect_timeout,
            runtime: Handle::current(),
        }
    }

    /// The cluster in which messages are sent and accepted; `None` before this replica belongs to
    /// one.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        Some(self.cluster.load(Ordering::Acquire))
            .filter(|cluster| *cluster != 0)
            .map(ClusterId)
    }

    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        self.cluster.store(cluster.0, Ordering::Release);
    }

    pub(crate) fn route_to(&self, target: NodeId) -> pb::Route {
        pb::Route {
            cluster: self.cluster.load(Ordering::Acquire),
            target,
        }
    }

    pub(crate) fn message_client(&self, address: &str) -> Result<PeerClient<Channel>, Status> {
        self.client(address, ChannelKind::Messages)
    }

    /// A client on the connection for snapshots and large appends.
    pub(crate) fn bulk_client(&self, address: &str) -> Result<PeerClient<Channel>, Status> {
        self.client(address, ChannelKind::Bulk)
    }

    fn client(&self, address: &str, of: ChannelKind) -> Result<PeerClient<Channel>, Status> {
        let mut channels = self.channels.lock();
        let key = (address.to_owned(), of);
        let channel = if let Some(channel) = channels.get(&key) {
            channel.clone()
        } else {
            let (idle, answer) = of.keep_alive_timings();
            let endpoint = Endpoint::from_shared(format!("http://{address}"))
                .map_err(|error| Status::invalid_argument(format!("{address}: {error}")))?
                .connect_timeout(self.connect_timeout)
                .http2_keep_alive_interval(idle)
                .keep_alive_timeout(answer)
                .keep_alive_while_idle(true)
                .initial_stream_window_size(4 << 20)
                .initial_connection_window_size(8 << 20);
            let _entered = self.runtime.enter();
            let channel = self.connect.channel(&endpoint);
            channels.insert(key, channel.clone());
            channel
        };
        Ok(PeerClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }
}

/// Why a call failed.
#[derive(Debug)]
pub(crate) enum CallError {
    /// The call did not reach the peer, or the peer rejected it. It had no effect.
    NotDone(String),
    /// The call may have taken effect.
    Unknown(String),
}

impl CallError {
    /// A replica answers `FailedPrecondition` to a message that is meant for another cluster or
    /// replica.
    pub(crate) fn from_status(status: &Status) -> CallError {
        let refused = matches!(
            status.code(),
            Code::FailedPrecondition | Code::InvalidArgument
        );
        let text = with_causes(status);
        if refused || never_sent(status) {
            CallError::NotDone(text)
        } else {
            CallError::Unknown(text)
        }
    }
}
