//! Read indexes, which make a read linearizable on any replica.
//!
//! The leader's commit index becomes a read index once a quorum confirms its leadership after the
//! read began. The reader then waits until its own replica has applied that index. Concurrent
//! readers share one round.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::client::with_causes;
use holdfast_api::raft::v1 as pb;
use openraft::LinearizerOption;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

use crate::election::Leadership;
use crate::error::ReadError;
use crate::network::Peers;
use crate::network::members::Members;
use crate::storage::applied::Applied;
use crate::time::deadline::{millis, pause_before_retry};
use crate::types::{Raft, TypeConfig};

#[derive(Debug)]
pub(crate) struct ReadIndex {
    queue: mpsc::UnboundedSender<Reader>,
    applied: watch::Receiver<Applied>,
    heartbeat: Duration,
}

/// The read index, or why the round failed.
type Answer = Result<u64, RoundError>;

#[derive(Clone, Debug, thiserror::Error)]
enum RoundError {
    #[error("leadership is being transferred")]
    Transferring,
    #[error(transparent)]
    Unconfirmed(Box<RaftError<TypeConfig, LinearizableReadError<TypeConfig>>>),
    #[error("no leader is known")]
    NoLeader,
    #[error(transparent)]
    Connect(Status),
    #[error("{}", with_causes(.0))]
    Call(#[source] Status),
    #[error("no response from the leader")]
    TimedOut,
    #[error("{why}")]
    Refused { why: String },
    #[error("empty response from the leader")]
    EmptyResponse,
}

struct Reader {
    reply: oneshot::Sender<Answer>,
}

impl ReadIndex {
    /// The second value is the task that runs the rounds. The caller spawns it.
    pub(crate) fn new(
        rounds: ReadIndexRounds,
        applied: watch::Receiver<Applied>,
    ) -> (ReadIndex, impl Future<Output = ()> + Send) {
        let (queue, incoming) = mpsc::unbounded_channel();
        let heartbeat = rounds.heartbeat;
        (
            ReadIndex {
                queue,
                applied,
                heartbeat,
            },
            rounds.run(incoming),
        )
    }

    /// Waits until the local ledger has everything committed before the call.
    pub(crate) async fn wait_until_linearizable(&self, deadline: Instant) -> Result<(), ReadError> {
        let index = self.confirm_read_index(deadline).await?;
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|applied| applied.index() >= Some(index));
        if matches!(
            tokio::time::timeout_at(deadline.into(), reached).await,
            Ok(Ok(_))
        ) {
            return Ok(());
        }
        Err(ReadError::Deadline {
            why: format!("entry {index} is not applied here yet"),
        })
    }

    /// A read index that is confirmed after the call. A round that fails is repeated until the
    /// deadline.
    pub(crate) async fn confirm_read_index(&self, deadline: Instant) -> Result<u64, ReadError> {
        let mut why = "no quorum confirmed the read index".to_owned();
        loop {
            let (reply, answer) = oneshot::channel();
            self.queue
                .send(Reader { reply })
                .map_err(|_| ReadError::Stopping)?;
            match tokio::time::timeout_at(deadline.into(), answer).await {
                Ok(Ok(Ok(index))) => return Ok(index),
                Ok(Ok(Err(error))) => why = error.to_string(),
                Ok(Err(_)) => return Err(ReadError::Stopping),
                Err(_) => return Err(ReadError::Deadline { why }),
            }
            if !pause_before_retry(self.heartbeat, deadline).await {
                return Err(ReadError::Deadline { why });
            }
        }
    }
}

/// Obtains read indexes: from a quorum on the leader, and from the leader on a follower.
pub(crate) struct ReadIndexRounds {
    pub(crate) raft: Raft,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) members: Members,
    pub(crate) peers: Peers,
    pub(crate) heartbeat: Duration,
}

impl ReadIndexRounds {
    /// A round answers all readers that asked before it began, and none that ask later. A later
    /// reader may have to see entries that were committed after this round's index was read.
    async fn run(self, mut incoming: mpsc::UnboundedReceiver<Reader>) {
        while let Some(first) = incoming.recv().await {
            let mut readers = vec![first];
            while let Ok(reader) = incoming.try_recv() {
                readers.push(reader);
            }
            let answer = self.run_round().await;
            for reader in readers {
                // A reader whose deadline has passed is gone.
                drop(reader.reply.send(answer.clone()));
            }
        }
    }

    async fn run_round(&self) -> Answer {
        if self.leadership.term().is_none() {
            return self.request_from_leader().await;
        }
        if self.leadership.is_transferring() {
            return Err(RoundError::Transferring);
        }
        self.leadership
            .check_floor()
            .map_err(|why| RoundError::Refused { why })?;

        // No earlier acknowledgement counts, so this sends a round of heartbeats.
        let round =
            LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(self.heartbeat * 2);
        let confirmed = self
            .raft
            .get_read_linearizer(round)
            .await
            .map_err(|error| RoundError::Unconfirmed(Box::new(error)))?;
        Ok(confirmed.read_log_id().index())
    }

    async fn request_from_leader(&self) -> Answer {
        use pb::read_index_response::Result as Response;
        let (node, member) = self.members.remote_leader().ok_or(RoundError::NoLeader)?;
        let mut client = self
            .peers
            .message_client(&member.address)
            .map_err(RoundError::Connect)?;
        // This is enough for one round. A reader that has time left asks again.
        let timeout = self.heartbeat * 2;
        let request = pb::ReadIndexRequest {
            route: Some(self.peers.route_to(node)),
            timeout_ms: millis(timeout),
        };
        let response = match tokio::time::timeout(timeout * 2, client.read_index(request)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return Err(RoundError::Call(status)),
            Err(_) => return Err(RoundError::TimedOut),
        };
        match response.result {
            Some(Response::Index(index)) => Ok(index),
            Some(Response::Refused(refused)) => Err(RoundError::Refused {
                why: refused.message,
            }),
            None => Err(RoundError::EmptyResponse),
        }
    }
}
