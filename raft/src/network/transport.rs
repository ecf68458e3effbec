//! Sends openraft's appends, votes and snapshots to the other replicas.

#![allow(
    clippy::result_large_err,
    reason = "openraft's errors are returned as it wants them"
)]

use std::future::Future;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures::stream::{self, Stream, StreamExt};
use holdfast_api::raft::v1 as pb;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Timeout,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, EntryPayload, Snapshot};
use prometheus_client::metrics::histogram::Histogram;
use tokio::io::AsyncReadExt;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tonic::{Code, Status};

use super::outages::{Outages, Stage};
use super::peers::Peers;
use super::wire;
use crate::fitness::FitnessMonitor;
use crate::log::Unsynced;
use crate::snapshot::{SnapshotTransfers, set_aside_if_broken};
use crate::storage::applied::Applied;
use crate::telemetry::Telemetry;
use crate::time::deadline::millis;
use crate::time::leader_lease::LeaderLease;
use crate::types::{Entry, LogId, Member, NodeId, Raft, SnapshotFile, TypeConfig, Vote};

/// How long openraft waits before it sends again to a peer that was unreachable.
const BACKOFF: Duration = Duration::from_millis(100);
/// The bytes of a snapshot in one message.
const SNAPSHOT_PART_BYTES: usize = 256 << 10;
/// An append with this many bytes of entries uses the bulk connection.
const BULK_BYTES: usize = 64 << 10;
/// How long a new commit index waits to be piggybacked on the next entries.
const COMMIT_DELAY: Duration = Duration::from_millis(5);

/// Makes openraft's clients, one for each peer.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) peers: Peers,
    pub(crate) node: NodeId,
    /// Records every append that a peer acknowledges.
    pub(crate) lease: Arc<LeaderLease>,
    /// Records every snapshot transfer.
    pub(crate) transfers: Arc<SnapshotTransfers>,
    /// A commit index among these entries is not sent to any peer.
    pub(crate) unsynced: Unsynced,
    pub(crate) heartbeat: Duration,
    /// How long a renewed lease lasts: the minimum election timeout.
    pub(crate) lease_time: Duration,
    /// How far this replica has applied the log.
    pub(crate) applied: watch::Receiver<Applied>,
    /// The origin of the timestamp in each append.
    pub(crate) started: Instant,
    /// openraft, which knows the membership. The pointer is weak because openraft owns
    /// this network.
    pub(crate) raft: Weak<OnceLock<Raft>>,
    pub(crate) telemetry: Arc<Telemetry>,
    /// Records the peers' vitals.
    pub(crate) fitness: Arc<FitnessMonitor>,
    /// All clients share it, because openraft makes new ones for each read index.
    pub(crate) outages: Arc<Outages>,
}

impl Network {
    fn build_peer(&self, target: NodeId, member: &Member) -> Peer {
        Peer {
            network: self.clone(),
            address: member.address.clone(),
            target,
            round_trip: self.telemetry.metrics.round_trip_histogram(&member.name),
        }
    }

    /// Renews the lease with one member, without openraft.
    pub(crate) async fn send_keep_alive(self, target: NodeId, member: Member, vote: Vote) {
        // An append without entries or a previous one conflicts with no log and commits nothing.
        let heartbeat = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let peer = self.build_peer(target, &member);
        if let Err(error) = peer.append(heartbeat, AppendKind::KeepAlive).await {
            tracing::trace!(member = member.name, %error, "a keep-alive failed");
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> PeerNetwork {
        let peer = self.build_peer(target, member);
        PeerNetwork {
            peer,
            in_flight: None,
            accepted: None,
            delayed: None,
        }
    }
}

/// openraft's client of one peer.
pub struct PeerNetwork {
    peer: Peer,
    in_flight: Option<InFlightAppend>,
    /// The vote and the last entry of the latest append, if that had entries and the peer accepted
    /// them.
    accepted: Option<(Vote, Option<LogId>)>,
    /// Dropping this cancels a deferred commit notice.
    delayed: Option<oneshot::Sender<()>>,
}

#[derive(Clone)]
struct Peer {
    network: Network,
    address: String,
    target: NodeId,
    round_trip: Histogram,
}

/// An append in flight.
///
/// openraft 0.9.25 times out an append after one heartbeat and resends the same entries
/// (`ReplicationCore::send_log_entries`). Over a slow link no response would ever arrive: a leader
/// could be elected and followed, but would neither commit anything nor renew its lease. So each
/// append runs in its own task, and when openraft retries, it gets the response to the one in
/// flight.
#[derive(Debug)]
struct InFlightAppend {
    vote: Vote,
    prev: Option<LogId>,
    /// The last entry that the peer has if it accepts the append.
    last: Option<LogId>,
    /// The one task that sends it. Dropping this aborts the task.
    answer: JoinSet<Result<AppendEntriesResponse<NodeId>, RpcError>>,
}

type RpcError<E = RaftError<NodeId>> = RPCError<NodeId, Member, E>;

impl PeerNetwork {
    /// Sends an append without entries after [`COMMIT_DELAY`], unless another append comes first.
    ///
    /// openraft 0.9.25 follows each commit with such an append, and the next entries wait for its
    /// answer (`ReplicationCore::process_event`). That doubles the calls of a busy leader.
    fn defer_commit_notice(&mut self, request: AppendEntriesRequest<TypeConfig>) {
        let peer = self.peer.clone();
        let (delayed, withdrawn) = oneshot::channel();
        self.delayed = Some(delayed);
        tokio::spawn(async move {
            if tokio::time::timeout(COMMIT_DELAY, withdrawn).await.is_err() {
                // If this fails, the next heartbeat has the commit index, and openraft gets its
                // answer.
                drop(
                    tokio::time::timeout(
                        peer.network.lease_time,
                        peer.append(request, AppendKind::Small),
                    )
                    .await,
                );
            }
        });
    }

    /// Sends an append, or waits for the response to the one in flight.
    async fn send_or_await_append(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
        let vote = request.vote;
        let prev = request.prev_log_id;
        // A heartbeat must neither cancel the entries in flight nor consume their response, which
        // openraft asks for again.
        if request.entries.is_empty()
            && self
                .in_flight
                .as_ref()
                .is_some_and(|it| it.vote == vote && it.last != it.prev)
        {
            return self.peer.append(request, AppendKind::Small).await;
        }

        let wanted = request
            .entries
            .last()
            .map_or(prev, |entry| Some(entry.log_id));
        // openraft 0.9.25 panics at a partial success without an entry
        // (`ReplicationHandler::update_matching`).
        let is_reusable = |append: &InFlightAppend| append.last.is_some() || wanted.is_none();
        let repeated = self.in_flight.take();
        let repeated = repeated
            .filter(|append| (append.vote, append.prev) == (vote, prev) && is_reusable(append));
        let append = self.in_flight.insert(repeated.unwrap_or_else(|| {
            let peer = self.peer.clone();
            let kind = AppendKind::from_entries(&request.entries);
            let mut answer = JoinSet::new();
            answer.spawn(async move { peer.append(request, kind).await });
            InFlightAppend {
                vote,
                prev,
                last: wanted,
                answer,
            }
        }));

        let answer = append.answer.join_next().await;
        let last = append.last;
        self.in_flight = None;
        match answer {
            // openraft may retry with more entries than the append in flight had.
            Some(Ok(Ok(AppendEntriesResponse::Success))) if last < wanted => {
                Ok(AppendEntriesResponse::PartialSuccess(last))
            }
            Some(Ok(answer)) => answer,
            Some(Err(panicked)) => Err(RPCError::Network(NetworkError::new(&panicked))),
            None => unreachable!("one task was spawned, and it is joined once"),
        }
    }
}

/// The kind of an append. Bulk appends have their own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AppendKind {
    Small,
    Bulk,
    KeepAlive,
}

impl AppendKind {
    fn from_entries(entries: &[Entry]) -> AppendKind {
        let bytes = |entry: &Entry| match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.bytes.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        if entries.iter().map(bytes).sum::<usize>() < BULK_BYTES {
            AppendKind::Small
        } else {
            AppendKind::Bulk
        }
    }
}

impl Peer {
    fn route(&self) -> pb::Route {
        self.network.peers.route_to(self.target)
    }

    fn to_rpc_error<E: std::error::Error>(&self, status: &Status) -> RpcError<E> {
        let error = AnyError::error(format!(
            "{}: {:?}: {}",
            self.address,
            status.code(),
            status.message()
        ));
        match status.code() {
            Code::Unavailable | Code::FailedPrecondition | Code::Unimplemented => {
                RPCError::Unreachable(Unreachable::from(error))
            }
            _ => RPCError::Network(NetworkError::from(error)),
        }
    }

    fn timeout_error<E: std::error::Error>(
        &self,
        action: RPCTypes,
        timeout: Duration,
    ) -> RpcError<E> {
        RPCError::Timeout(Timeout {
            action,
            id: self.network.node,
            target: self.target,
            timeout,
        })
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        kind: AppendKind,
    ) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
        if let Some(commit) = request.leader_commit {
            let synced = self.network.unsynced.wait_until_synced(commit.index).await;
            synced.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?;
        }

        let term = request.vote.leader_id.term;
        let sent = Instant::now();
        if self.network.lease.are_appends_paused(term, sent) {
            return Err(self.to_rpc_error(&Status::unavailable(
                "this leader has no quorum and is stepping down",
            )));
        }

        let leader_ms = millis(sent - self.network.started);
        let progress = self.leader_progress(term);
        let request = wire::encode_append_request(request, self.route(), leader_ms, progress);
        let mut request = request.map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        request.is_keep_alive = kind == AppendKind::KeepAlive;

        let peers = &self.network.peers;
        let client = if kind == AppendKind::Bulk {
            peers.bulk_client(&self.address)
        } else {
            peers.message_client(&self.address)
        };
        let mut client = client.map_err(|status| self.to_rpc_error(&status))?;
        let response = client.append(request).await;
        if kind != AppendKind::KeepAlive {
            self.log_reachability_change(term, response.as_ref().err());
        }

        let response = response
            .map_err(|status| self.to_rpc_error(&status))?
            .into_inner();
        self.round_trip.observe(sent.elapsed().as_secs_f64());
        self.network
            .fitness
            .record_peer(self.target, response.vitals);
        self.network
            .lease
            .set_peer_clock(self.target, response.clock);

        let response =
            wire::decode_append_response(response).map_err(|status| self.to_rpc_error(&status))?;
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.network.lease.record_ack(self.target, term, sent);
        }
        Ok(response)
    }

    /// openraft logs every failed append as an error. This logs only when a peer becomes
    /// unreachable or reachable.
    fn log_reachability_change(&self, term: u64, failure: Option<&Status>) {
        let outages = &self.network.outages;
        let address = &self.address;
        let Some(status) = failure else {
            if outages.record_response(self.target) {
                tracing::info!(address, "a member is reachable again");
            }
            return;
        };

        let why = status.message();
        match outages.record_failure(self.target, term, Instant::now()) {
            Some(Stage::Begun) => tracing::info!(address, why, "a member is unreachable"),
            Some(Stage::Lasting) => tracing::warn!(
                address,
                why,
                "a member is unreachable for longer than a restart takes"
            ),
            None => {}
        }
    }

    /// This replica's progress as the leader of `term`. `None` if the peer has not responded yet,
    /// or if another replica may be the leader and may have acknowledged more.
    fn leader_progress(&self, term: u64) -> Option<pb::Progress> {
        let network = &self.network;
        // This is read first, so that everything else is sampled after the peer sent that response.
        let answered = network.lease.peer_clock(self.target)?;
        // An applied entry of its own term proves that it has applied all that earlier leaders
        // acknowledged.
        let applied = network
            .applied
            .borrow()
            .log_id
            .filter(|id| id.leader_id.term == term)?
            .index;
        let raft = network.raft.upgrade()?;
        let metrics = raft.get()?.server_metrics();
        let metrics = metrics.borrow();
        let now = Instant::now();
        let renewed = network.lease.renewed_at(
            network.node,
            term,
            metrics.membership_config.membership(),
            now,
        )?;
        (now < renewed + network.lease_time).then_some(pb::Progress { answered, applied })
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<TypeConfig, Fatal<NodeId>>> {
        // After `Unreachable`, openraft 0.9.25 waits before it sends the snapshot again. After any
        // other error it does not wait (`ReplicationCore::main`).
        let failed = |status: &Status| {
            StreamingError::Unreachable(Unreachable::new(
                &self.to_rpc_error::<Fatal<NodeId>>(status),
            ))
        };
        let target = self.target;
        let last_index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let _transfer = self.network.transfers.begin(target, last_index);
        let (file, size) = open_snapshot_file(&snapshot.snapshot.path)?;
        let head = pb::SnapshotHead {
            route: Some(self.route()),
            ballot: Some(wire::encode_vote(&vote)),
            last_log: snapshot.meta.last_log_id.as_ref().map(wire::encode_log_id),
            membership: wire::encode_membership(&snapshot.meta.last_membership)
                .map_err(|error| failed(&Status::internal(error.to_string())))?
                .into(),
            snapshot_id: snapshot.meta.snapshot_id.clone(),
            size,
        };
        let mut client = self
            .network
            .peers
            .bulk_client(&self.address)
            .map_err(|status| failed(&status))?;

        let transfers = self.network.transfers.clone();
        let parts = stream_snapshot_parts(head, file, *snapshot.snapshot.clone());
        let parts = parts.enumerate().map(move |(number, part)| {
            transfers.record_part(target, last_index, number);
            part
        });

        let began = Instant::now();
        let response = client.snapshot(parts).await;
        let response = match response {
            Ok(response) => response.into_inner(),
            Err(status) => {
                if status.code() == Code::DataLoss {
                    recheck_rejected_snapshot(*snapshot.snapshot).await;
                }
                return Err(failed(&status));
            }
        };
        self.network
            .telemetry
            .metrics
            .snapshot_send
            .observe(began.elapsed().as_secs_f64());
        Ok(SnapshotResponse::new(
            wire::decode_vote(response.ballot).map_err(|status| failed(&status))?,
        ))
    }
}

/// Returns the file and its size.
///
/// A file that cannot be opened now may be readable later, for example if this process has too many
/// open files. With a storage error openraft would stop permanently.
fn open_snapshot_file(
    path: &Path,
) -> Result<(std::fs::File, u64), StreamingError<TypeConfig, Fatal<NodeId>>> {
    let opened = std::fs::File::open(path)
        .and_then(|file| file.metadata().map(|metadata| (file, metadata.len())));
    opened.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
}

/// Verifies a snapshot that its receiver reported as corrupt. If the local file is corrupt too, it
/// is set aside, or it would be resent forever.
async fn recheck_rejected_snapshot(file: SnapshotFile) {
    match tokio::task::spawn_blocking(move || set_aside_if_broken(&file)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::error!(%error, "cannot set aside a snapshot reported as corrupt");
        }
        Err(panicked) => {
            tracing::error!(%panicked, "failed to verify a snapshot reported as corrupt");
        }
    }
}

/// The head of a snapshot, then the bytes of its file. If the file cannot be read the stream ends
/// early, and the receiver refuses it because the head says how long it is.
fn stream_snapshot_parts(
    head: pb::SnapshotHead,
    file: std::fs::File,
    name: SnapshotFile,
) -> impl Stream<Item = pb::SnapshotPart> {
    let part = |part| pb::SnapshotPart { part: Some(part) };
    let head = part(pb::snapshot_part::Part::Head(head));
    let file = tokio::fs::File::from_std(file);
    let data = stream::unfold((file, name), move |(mut file, name)| async move {
        let mut data = BytesMut::with_capacity(SNAPSHOT_PART_BYTES);
        match file.read_buf(&mut data).await {
            Ok(0) => None,
            Ok(_) => Some((
                part(pb::snapshot_part::Part::Data(data.freeze())),
                (file, name),
            )),
            Err(error) => {
                tracing::error!(file = %name.path.display(), %error, will_retry = true, "cannot read a snapshot");
                None
            }
        }
    });
    stream::iter([head]).chain(data)
}

impl RaftNetwork<TypeConfig> for PeerNetwork {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
        let vote = request.vote;
        let last = request.entries.last().map(|entry| entry.log_id);
        if self.accepted.take() == Some((vote, request.prev_log_id)) && last.is_none() {
            // This only repeats what the peer has just acknowledged. It confirms no read, because
            // openraft 0.9.25 makes new clients for that
            // (`RaftCore::handle_check_is_leader_request`), and it does not renew the lease.
            self.defer_commit_notice(request);
            return Ok(AppendEntriesResponse::Success);
        }
        self.delayed = None;
        // There is no timeout here, because openraft bounds the time of this call itself.
        let response = self.send_or_await_append(request).await?;
        if last.is_some() && response.is_success() {
            self.accepted = Some((vote, last));
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<NodeId>,
        option: RPCOption,
    ) -> Result<VoteResponse<NodeId>, RpcError> {
        let peer = &self.peer;
        let request = wire::encode_vote_request(&request, peer.route());
        let mut client = peer
            .network
            .peers
            .message_client(&peer.address)
            .map_err(|status| peer.to_rpc_error(&status))?;
        let response = tokio::time::timeout(option.hard_ttl(), client.vote(request)).await;
        let response =
            response.map_err(|_| peer.timeout_error(RPCTypes::Vote, option.hard_ttl()))?;
        let response = response.map_err(|status| peer.to_rpc_error(&status))?;
        wire::decode_vote_response(&response.into_inner())
            .map_err(|status| peer.to_rpc_error(&status))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<TypeConfig, Fatal<NodeId>>> {
        let timeout = option.hard_ttl();
        self.in_flight = None;
        let peer = &self.peer;
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = tokio::time::timeout(timeout, peer.send_snapshot(vote, snapshot)) => sent.unwrap_or_else(|_| {
                let id = peer.network.node;
                let target = peer.target;
                Err(StreamingError::Timeout(Timeout { action: RPCTypes::InstallSnapshot, id, target, timeout }))
            }),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_cannot_be_opened_is_sent_later() {
        let directory = tempfile::tempdir().expect("a directory");
        let missing = open_snapshot_file(&directory.path().join("snapshot")).err();
        assert!(
            matches!(missing, Some(StreamingError::Unreachable(_))),
            "{missing:?}"
        );
    }
}
