//! Sends openraft's appends, votes and snapshots to the other replicas.

use std::future::Future;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use holdfast_api::raft::v1 as pb;
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use prometheus_client::metrics::histogram::Histogram;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tonic::{Code, Response, Status};

use super::append_stream::AppendStream;
use super::outages::{Outages, Stage};
use super::peers::Peers;
use super::wire;
use crate::fitness::FitnessMonitor;
use crate::lifecycle::Lifecycle;
use crate::snapshot::{SnapshotTransfers, name_snapshot, set_aside_if_broken};
use crate::storage::applied::Applied;
use crate::telemetry::Telemetry;
use crate::time::deadline::millis;
use crate::time::leader_lease::LeaderLease;
use crate::types::{Entry, Member, NodeId, Raft, Snapshot, SnapshotFile, TypeConfig, Vote};

/// How long openraft waits before it sends again to a peer that was unreachable.
const BACKOFF: Duration = Duration::from_millis(100);
/// The bytes of a snapshot in one message.
const SNAPSHOT_PART_BYTES: usize = 256 << 10;
/// An append with this many bytes of entries uses the bulk connection. A smaller one delays the
/// heartbeats behind it, by 0.2 s on a link of 20 kB/s.
const BULK_BYTES: usize = 4 << 10;
/// How long a new commit index waits to be piggybacked on later entries.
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
    pub(crate) lifecycle: Lifecycle,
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
    /// All clients share it, because openraft makes several for each peer.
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
        if let Err(error) = peer.append(heartbeat, AppendKind::KeepAlive, None).await {
            tracing::trace!(member = member.name, %error, "a keep-alive failed");
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Peer {
        self.build_peer(target, member)
    }
}

/// openraft's client of one peer.
pub struct Peer {
    network: Network,
    address: String,
    target: NodeId,
    round_trip: Histogram,
}

/// The state of the replication stream to one peer.
#[derive(Default)]
struct Replication {
    stream: AppendStream,
    follows_entries: bool,
    /// When an append last had the commit index.
    commit_sent: Option<Instant>,
}

type Append = AppendEntriesRequest<TypeConfig>;
type RpcError = RPCError<TypeConfig>;
type AppendResponse = Result<AppendResult<TypeConfig>, RpcError>;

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

    fn to_rpc_error(&self, status: &Status) -> RpcError {
        let error = format!(
            "{}: {:?}: {}",
            self.address,
            status.code(),
            status.message()
        );
        match status.code() {
            Code::Unavailable | Code::FailedPrecondition | Code::Unimplemented => {
                RPCError::Unreachable(Unreachable::from_string(error))
            }
            _ => RPCError::Network(NetworkError::from_string(error)),
        }
    }

    /// Sends each append after the response to the one before.
    fn send_appends<S>(&self, requests: S) -> impl Stream<Item = AppendResponse>
    where
        S: Stream<Item = Append> + Unpin,
    {
        let state = (requests.fuse(), Replication::default());
        stream::unfold(Some(state), move |state| async move {
            let (mut requests, mut replication) = state?;
            let mut request = requests.next().await?;

            // openraft follows each commit with an append without entries, and the next entries
            // would wait for its response (`StreamState::next_range`). That doubles the calls of a
            // busy leader. Heartbeats have their own stream, and are never delayed.
            if replication.follows_entries
                && request.entries.is_empty()
                && let Ok(Some(next)) = tokio::time::timeout(COMMIT_DELAY, requests.next()).await
            {
                request = next;
            }
            replication.follows_entries = !request.entries.is_empty();

            // A follower applies several entries at once more cheaply than each by itself. The
            // commit of these entries causes another append, so the index is only delayed.
            let is_commit_recent = replication
                .commit_sent
                .is_some_and(|at| at.elapsed() < COMMIT_DELAY);
            if replication.follows_entries && is_commit_recent {
                request.leader_commit = None;
            } else {
                replication.commit_sent = Some(Instant::now());
            }

            let stream = replication
                .follows_entries
                .then_some(&mut replication.stream);
            let response = self.append_while_useful(request, stream).await;
            let state = matches!(response, Ok(Ok(_))).then_some((requests, replication));
            Some((response, state))
        })
    }

    /// An append has no timeout, so that it arrives over a slow link. But openraft purges nothing
    /// while a member is being sent an entry that is due (`ReplicationHandler::try_purge_log`), and
    /// keeps the log's files open after its shutdown until the append ends.
    async fn append_while_useful(
        &self,
        request: Append,
        stream: Option<&mut AppendStream>,
    ) -> AppendResponse {
        let kind = AppendKind::from_entries(&request.entries);
        let first = request.entries.first().map(|entry| entry.log_id.index);
        let network = &self.network;
        let purge = network
            .transfers
            .wait_until_due_for_purge(first.unwrap_or(u64::MAX));

        let why = tokio::select! {
            biased;
            () = purge => "the member needs a snapshot",
            () = network.lifecycle.wait_until_closed() => "this replica has stopped",
            response = self.append(request, kind, stream) => return response,
        };
        Err(self.to_rpc_error(&Status::unavailable(why)))
    }

    async fn append(
        &self,
        request: Append,
        kind: AppendKind,
        stream: Option<&mut AppendStream>,
    ) -> AppendResponse {
        let (previous, last) = (request.prev_log_id, request.last_log_id());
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
        let response = if kind == AppendKind::Small
            && let Some(stream) = stream
            && let Some(response) = stream.send(&mut client, &request).await
        {
            Ok(response)
        } else {
            client.append(request).await.map(Response::into_inner)
        };
        if kind != AppendKind::KeepAlive {
            self.log_reachability_change(term, response.as_ref().err());
        }

        let response = response.map_err(|status| self.to_rpc_error(&status))?;
        self.round_trip.observe(sent.elapsed().as_secs_f64());
        self.network
            .fitness
            .record_peer(self.target, response.vitals);
        self.network
            .lease
            .set_peer_clock(self.target, response.clock);

        let response = wire::decode_append_response(response, previous, last)
            .map_err(|status| self.to_rpc_error(&status))?;
        if !matches!(response, Err(AppendError::HigherVote(_))) {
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
        let metrics = metrics.borrow_watched();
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
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        // Only after `Unreachable` does openraft always wait before it sends the snapshot again
        // (`SnapshotTransmitter::stream_snapshot`).
        let failed = |status: &Status| {
            StreamingError::Unreachable(Unreachable::new(&self.to_rpc_error(status)))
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
            snapshot_id: name_snapshot(&snapshot.meta),
            size,
        };
        let mut client = self
            .network
            .peers
            .bulk_client(&self.address)
            .map_err(|status| failed(&status))?;

        let transfers = self.network.transfers.clone();
        let parts = stream_snapshot_parts(head, file, snapshot.snapshot.clone());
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
                    recheck_rejected_snapshot(snapshot.snapshot).await;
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
fn open_snapshot_file(path: &Path) -> Result<(std::fs::File, u64), StreamingError<TypeConfig>> {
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

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(&mut self, request: Append, _: RPCOption) -> AppendResponse {
        self.append_while_useful(request, None).await
    }

    fn stream_append<S>(
        &mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, AppendResponse>, RpcError>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        Box::pin(std::future::ready(Ok(self.send_appends(requests).boxed())))
    }

    /// A quorum has synced its votes in the canvass already, so a late response is of no use.
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = wire::encode_vote_request(&request, self.route());
        let call = async {
            let mut client = self.network.peers.message_client(&self.address)?;
            let response = tokio::time::timeout(option.hard_ttl(), client.vote(request)).await;
            let response = response.map_err(|_| Status::deadline_exceeded("no response"))??;
            wire::decode_vote_response(response.get_ref())
        };
        call.await.map_err(|status| self.to_rpc_error(&status))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = tokio::time::timeout(option.hard_ttl(), self.send_snapshot(vote, snapshot));
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sending => sent.map_err(|late| Unreachable::new(&late))?,
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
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
