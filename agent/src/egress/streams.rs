//! Keeps a stream open to a replica, so that the session resumes as soon as that replica is
//! elected.
//!
//! IPAM calls borrow the connections of these streams, so a leader change costs no TLS handshake.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use holdfast_api::pace::reconnect_pause;
use holdfast_api::v1::failure::Reason;
use holdfast_api::v1::{
    AgentMessage, LeaderMessage, NodeOrder, NodeReport, OrderExtension, ReportExtension, Welcome,
};
use holdfast_backoff::ExponentialBackoff;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tracing::warn;

use super::state::State;
use crate::controller::{Controller, Replicas};

/// The minimum delay after a replica has refused a stream.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(1);
/// The maximum backoff of an agent that has no lease to keep.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// The delay of such an agent while the replica is down, for which an attempt costs nothing. After a
/// power cut, every IP waits for this.
const DOWN_DELAY: Duration = Duration::from_millis(500);
/// A stream has no other replica to try, so it waits for its TLS handshake as long as the replica
/// does.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most reports that wait to be sent.
const UNSENT_MAX: usize = 64;
/// How often an agent without a leader repeats its `Hello`. The followers thereby learn that it
/// reaches them, and a leader that it does not reach hands over.
const HELLO_INTERVAL: Duration = Duration::from_secs(4);

/// Why the stream to the leader has ended.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error("the stream to the leader is full or closed")]
    Send,
    #[error("{}", .0.message())]
    Receive(#[from] Status),
    #[error("the leader closed the stream")]
    Closed,
    #[error("the leader is not responding")]
    TimedOut,
}

impl StreamError {
    /// Whether the replica has ended the stream itself, because it stops or no longer leads.
    pub fn is_orderly(&self) -> bool {
        match self {
            StreamError::Closed => true,
            StreamError::Receive(status) => {
                matches!(holdfast_api::failure(status), Some(Reason::NoLeader(_)))
            }
            StreamError::Send | StreamError::TimedOut => false,
        }
    }
}

/// The stream to the replica that reports being the leader. Dropping it opens a new one, on a new
/// connection.
pub struct Leader {
    pub welcome: Welcome,
    is_broken: bool,
    controller: Arc<Controller>,
    requests: mpsc::Sender<AgentMessage>,
    responses: Streaming<LeaderMessage>,
    _in_use: oneshot::Sender<()>,
    _lent: Arc<Channel>,
}

impl Leader {
    /// After a failure, nothing more is sent, and [`Leader::receive_order`] fails.
    pub fn send_report(&mut self, report: NodeReport, extension: ReportExtension) {
        let request = AgentMessage::from_report(report, extension);
        self.is_broken = self.is_broken || self.requests.try_send(request).is_err();
    }

    pub async fn receive_order(&mut self) -> Result<(NodeOrder, OrderExtension), StreamError> {
        if self.is_broken {
            return Err(StreamError::Send);
        }
        loop {
            let response = self.responses.message().await?.ok_or(StreamError::Closed)?;
            if let Some(order) = response.order {
                if order.lease != 0 {
                    self.controller
                        .heartbeat_filter
                        .lock()
                        .record_grant(Instant::now());
                }
                return Ok((order, response.extension.unwrap_or_default()));
            }
        }
    }
}

/// Keeps a stream open to each replica. The channel yields each stream that a leader accepts.
pub fn open_streams(controller: &Arc<Controller>, state: &Arc<State>) -> mpsc::Receiver<Leader> {
    let (welcomed, leaders) = mpsc::channel(1);
    let accepted = Arc::new(AtomicUsize::new(0));
    for endpoint in &controller.replicas.endpoints {
        let replica = Replicas {
            endpoints: vec![endpoint.clone()],
            ..controller.replicas.clone()
        };
        tokio::spawn(maintain_stream(
            replica,
            controller.clone(),
            welcomed.clone(),
            accepted.clone(),
            state.clone(),
        ));
    }
    leaders
}

/// `accepted` counts the streams to all replicas that a leader is serving.
async fn maintain_stream(
    replica: Replicas,
    controller: Arc<Controller>,
    leaders: mpsc::Sender<Leader>,
    accepted: Arc<AtomicUsize>,
    state: Arc<State>,
) {
    let mut failing_since = None;
    // Replicas may refuse for different reasons, which would alternate in the shared readings.
    let mut last_refusal = None;
    loop {
        let (in_use, dropped) = oneshot::channel();
        let mut pause = Duration::ZERO;
        let mut is_down = false;
        let began = Instant::now();
        match open_stream(&replica, &controller, in_use, &accepted).await {
            Ok(leader) => {
                last_refusal = None;
                accepted.fetch_add(1, Ordering::Relaxed);
                drop(leaders.send(leader).await);
                dropped.await.ok();
                accepted.fetch_sub(1, Ordering::Relaxed);
            }
            Err(status) if is_replica_down(&status) => is_down = true,
            Err(status)
                if matches!(
                    status.code(),
                    Code::Unavailable | Code::Unknown | Code::Cancelled
                ) => {}
            Err(status) => {
                let why = status.message();
                let of_any_replica = state.readings().refusal.replace(why.to_owned());
                let of_this_replica = last_refusal.replace(why.to_owned());
                if of_any_replica.as_deref() != Some(why) && of_this_replica.as_deref() != Some(why)
                {
                    warn!(why, "a replica refused the session");
                }
                pause = REFUSAL_BACKOFF;
            }
        }

        // A stream that has waited long for a follower to lead was no failure.
        failing_since = failing_since
            .filter(|_| began.elapsed() < BACKOFF_MAX)
            .or(Some(Instant::now()))
            .filter(|_| !is_down);
        let (is_idle, is_new) = {
            let readings = state.readings();
            (
                readings.idle_until.is_some(),
                readings.lease_end.is_none() && !readings.has_inherited,
            )
        };
        if is_new || is_idle {
            pause = pause.max(failing_since.map_or(DOWN_DELAY, |since| backoff(since.elapsed())));
        }
        tokio::time::sleep(pause.max(reconnect_pause(is_idle))).await;
    }
}

/// Whether not even TCP has connected.
fn is_replica_down(status: &Status) -> bool {
    let causes = std::iter::successors(status.source(), |&cause| cause.source());
    let mut errors = causes.filter_map(<dyn Error>::downcast_ref::<io::Error>);
    errors.any(|error| {
        matches!(
            error.kind(),
            ErrorKind::ConnectionRefused
                | ErrorKind::HostUnreachable
                | ErrorKind::NetworkUnreachable
        )
    })
}

/// Each attempt costs a TLS handshake, and thousands of agents may be refused or time out at once.
fn backoff(failing_for: Duration) -> Duration {
    ExponentialBackoff {
        min: Duration::ZERO,
        max: BACKOFF_MAX,
        jitter: 0.5,
    }
    .clamp_and_jitter(failing_for / 2)
}

async fn open_stream(
    replica: &Replicas,
    controller: &Arc<Controller>,
    in_use: oneshot::Sender<()>,
    accepted: &AtomicUsize,
) -> Result<Leader, Status> {
    let (requests, unsent) = mpsc::channel(UNSENT_MAX);
    let send_hello = || {
        drop(requests.try_send(AgentMessage::from_hello(controller.agent.clone())));
    };
    send_hello();
    let client = replica.build_client(replica.read_token()?, HANDSHAKE_TIMEOUT)?;
    let mut responses = client.session(ReceiverStream::new(unsent)).await?;
    let lent = controller.client().borrow_connection(&client);

    let first = loop {
        match tokio::time::timeout(HELLO_INTERVAL, responses.message()).await {
            Ok(response) => break response?,
            Err(_) if accepted.load(Ordering::Relaxed) == 0 => send_hello(),
            Err(_) => {}
        }
    };
    let Some(welcome) = first.and_then(|first| first.welcome) else {
        return Err(Status::unavailable("the replica closed the stream"));
    };

    // This may be a new leader, which knows nothing of earlier heartbeats.
    controller.heartbeat_filter.lock().invalidate();
    Ok(Leader {
        welcome,
        is_broken: false,
        controller: controller.clone(),
        requests,
        responses,
        _in_use: in_use,
        _lent: lent,
    })
}
