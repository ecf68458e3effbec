//! Keeps a stream open to a replica, so that the session resumes as soon as that replica is elected.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::pace::reconnect_pause;
use holdfast_api::v1::session_request::Request;
use holdfast_api::v1::session_response::Response;
use holdfast_api::v1::{AgentId, NodeOrder, NodeReport, SessionRequest, SessionResponse};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::state::State;
use crate::controller::Replicas;

/// The least pause after a replica has refused a stream.
const REFUSED: Duration = Duration::from_secs(1);
/// The longest pause of an agent that has no lease to keep.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A stream has no other replica to try, so it waits for its TLS handshake as long as the replica does.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// The most reports that wait to be sent.
const UNSENT_MAX: usize = 64;

/// The stream to the replica that reports being the leader. Dropping it opens a new one, on a new connection.
pub struct Leader {
    pub lease: Duration,
    /// The longest restart lease that it grants, if it reports one.
    pub restart_lease: Option<Duration>,
    requests: mpsc::Sender<SessionRequest>,
    responses: Streaming<SessionResponse>,
    _in_use: oneshot::Sender<()>,
}

impl Leader {
    pub fn send(&self, report: NodeReport) -> Result<(), String> {
        let request = SessionRequest { request: Some(Request::Report(report)) };
        self.requests.try_send(request).map_err(|_| "the stream to the leader is full or closed".to_owned())
    }

    pub async fn order(&mut self) -> Result<NodeOrder, String> {
        loop {
            let response = self.responses.message().await.map_err(|status| status.message().to_owned())?;
            if let Some(Response::Order(order)) = response.ok_or("the leader closed the stream")?.response {
                return Ok(order);
            }
        }
    }
}

pub async fn keep_open(replicas: Replicas, agent: AgentId, leaders: mpsc::Sender<Leader>, state: Arc<State>) {
    let mut failing_since = None;
    loop {
        let (in_use, dropped) = oneshot::channel();
        let (mut pause, began) = (Duration::ZERO, Instant::now());
        match open(&replicas, &agent, in_use).await {
            Ok(leader) => drop((leaders.send(leader).await.is_ok(), dropped.await)),
            Err(status) if matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled) => {}
            Err(status) => (state.readings().refusal, pause) = (Some(status.message().to_owned()), REFUSED),
        }
        // A stream that has waited long for a follower to lead was no failure.
        failing_since = failing_since.filter(|_| began.elapsed() < BACKOFF_MAX).or(Some(Instant::now()));
        let (is_idle, is_new) = {
            let readings = state.readings();
            (readings.idle_until.is_some(), readings.lease_end.is_none() && !readings.has_inherited)
        };
        let backoff = failing_since.filter(|_| is_new).map_or(Duration::ZERO, |since| backoff(since.elapsed()));
        tokio::time::sleep(pause.max(backoff).max(reconnect_pause(is_idle))).await;
    }
}

/// Each attempt costs a TLS handshake, and thousands of new agents may be refused or time out at once.
fn backoff(failing_for: Duration) -> Duration {
    (failing_for / 2).min(BACKOFF_MAX).mul_f64(rand::random_range(0.5..1.0))
}

async fn open(replicas: &Replicas, agent: &AgentId, in_use: oneshot::Sender<()>) -> Result<Leader, Status> {
    let (requests, unsent) = mpsc::channel(UNSENT_MAX);
    drop(requests.try_send(SessionRequest { request: Some(Request::Hello(agent.clone())) }));
    let mut responses = replicas.client(replicas.token()?, HANDSHAKE)?.session(ReceiverStream::new(unsent)).await?;
    let Some(Response::Welcome(welcome)) = responses.message().await?.and_then(|it| it.response) else {
        return Err(Status::unavailable("the replica closed the stream"));
    };
    let (lease, restart_lease) =
        (Duration::from_millis(welcome.lease_ms), welcome.restart_lease_ms.map(Duration::from_millis));
    Ok(Leader { lease, restart_lease, requests, responses, _in_use: in_use })
}
