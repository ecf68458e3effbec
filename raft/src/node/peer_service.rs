//! The gRPC service for the other replicas.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::Command;
use holdfast_statemachine::codec::{self, Kind};
use holdfast_statemachine::snapshot::SYNC_BYTES;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::io::AsyncWriteExt;
use tonic::{Request, Response, Status, Streaming};

use super::bootstrap;
use super::replica::Replica;
use super::running::Running;
use crate::election::{JUST_STARTED_REASON, LeaderTime};
use crate::error::{Error, ProposeError, ReadError};
use crate::membership::{ChangeOutcome, MemberChange};
use crate::network::{refusal, wire};
use crate::request::Proposed;
use crate::snapshot::verify_snapshot;
use crate::types::{Snapshot, SnapshotFile, SnapshotMeta, TypeConfig};

/// The gRPC service for peer RPCs.
#[derive(Clone)]
pub struct PeerService {
    /// This pointer is weak, because a connection that a peer keeps open must not keep a stopped
    /// replica's files open.
    replica: Weak<Replica>,
}

/// The upper bound on the timeout of a forwarded request.
const TIMEOUT_MAX: Duration = Duration::from_mins(5);

fn expect_running(replica: &Replica) -> &Running {
    replica
        .running()
        .expect("`check` returns only replicas that belong to a group")
}

fn deadline_from_timeout(timeout_ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(timeout_ms).min(TIMEOUT_MAX)
}

/// A replica whose log conflicts with an append still follows its leader.
fn accepts_leader(response: &AppendResult<TypeConfig>) -> bool {
    !matches!(response, Err(AppendError::HigherVote(_)))
}

impl PeerService {
    pub(crate) fn new(replica: &Arc<Replica>) -> PeerService {
        PeerService {
            replica: Arc::downgrade(replica),
        }
    }

    fn replica(&self) -> Result<Arc<Replica>, Status> {
        let replica = self
            .replica
            .upgrade()
            .filter(|replica| !replica.lifecycle.is_closed());
        replica.ok_or_else(|| Status::failed_precondition("this replica has stopped"))
    }

    /// Refuses a message that is meant for another cluster or another replica.
    fn check_route(&self, route: Option<pb::Route>) -> Result<Arc<Replica>, Status> {
        let replica = self.replica()?;
        let route = route.ok_or_else(|| Status::invalid_argument("route is missing"))?;
        if replica.running().is_none() {
            return Err(Status::failed_precondition(replica.not_ready_reason()));
        }
        let cluster = replica.peers.cluster().map_or(0, |cluster| cluster.0);
        if route.cluster != cluster {
            let meant = route.cluster;
            let mine = cluster;
            return Err(Status::failed_precondition(format!(
                "meant for Raft cluster {meant:016x}; this is {mine:016x}"
            )));
        }
        let node = replica.node_id();
        if route.target != node {
            let meant = route.target;
            return Err(Status::failed_precondition(format!(
                "meant for replica {meant:016x}; this is {node:016x}"
            )));
        }
        Ok(replica)
    }

    async fn handle_append(
        &self,
        request: pb::AppendRequest,
    ) -> Result<pb::AppendResponse, Status> {
        let received = Instant::now();
        let replica = self.check_route(request.route)?;
        if let Some(newer) = wire::find_newer_format_error(&request) {
            replica.lifecycle.report_fatal(&newer);
            return Err(Status::failed_precondition(newer.to_string()));
        }
        let millis = request.leader_ms;
        let progress = request.progress;
        let is_keep_alive = request.is_keep_alive && request.entries.is_empty();
        let request = wire::decode_append_request(request)?;
        let leader_time = LeaderTime {
            term: request.vote.leader_id.term,
            millis,
            received,
        };

        let response = if is_keep_alive
            && replica
                .contact
                .try_record_keep_alive(request.vote, received)
        {
            Ok(None)
        } else {
            self.append_between_votes(&replica, request, leader_time)
                .await?
        };
        if let Some(progress) = progress.filter(|_| accepts_leader(&response)) {
            let applied = replica.applied.borrow().index();
            replica
                .contact
                .set_leader_applied(progress.applied, progress.answered, applied);
        }

        let mut vitals = replica.fitness.assess().vitals;
        vitals.steady_clock_ms = replica.clock.now_if_steady();
        Ok(wire::encode_append_response(
            &response,
            replica.contact.clock(Instant::now()),
            vitals,
        ))
    }

    /// Hands an append to openraft, between this replica's votes.
    async fn append_between_votes(
        &self,
        replica: &Replica,
        request: AppendEntriesRequest<TypeConfig>,
        leader_time: LeaderTime,
    ) -> Result<AppendResult<TypeConfig>, Status> {
        let _appending = replica.appending.read().await;
        // It may have stopped meanwhile.
        self.replica()?;

        let leader = request.vote;
        let response = expect_running(replica).raft.append_entries(request).await;
        let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
        if accepts_leader(&response) {
            replica.contact.set_leader_time(leader_time);
            replica.contact.record_contact(leader, Instant::now());
        }
        Ok(response)
    }

    /// Writes a snapshot to a file and checks it. A snapshot of a newer build is fatal, because
    /// this replica can no longer follow its cluster.
    async fn receive_snapshot(
        replica: &Replica,
        head: &pb::SnapshotHead,
        parts: &mut Streaming<pb::SnapshotPart>,
        file: &SnapshotFile,
    ) -> Result<SnapshotMeta, Status> {
        let failed =
            |error: std::io::Error| Status::internal(format!("{}: {error}", file.path.display()));

        // The file, and the store that is made of it. Without room for both, the disk would be full
        // for the log, too.
        let wanted = head.size.saturating_mul(2);
        let free = replica.disk.free_bytes();
        if free.is_some_and(|free| free < wanted) {
            return Err(Status::resource_exhausted(format!(
                "{wanted} bytes needed for a snapshot, {free:?} free"
            )));
        }

        let mut out = tokio::fs::File::create(&file.path).await.map_err(failed)?;
        let mut received = 0;
        let mut unsynced = 0;
        while let Some(part) = parts.message().await? {
            let Some(pb::snapshot_part::Part::Data(data)) = part.part else {
                return Err(Status::invalid_argument("duplicate snapshot header"));
            };
            received += data.len() as u64;
            if received > head.size {
                break;
            }
            out.write_all(&data).await.map_err(failed)?;
            unsynced += data.len();
            if unsynced >= SYNC_BYTES {
                out.sync_data().await.map_err(failed)?;
                unsynced = 0;
            }
        }

        if received != head.size {
            return Err(Status::data_loss(format!(
                "{received} bytes of {}",
                head.size
            )));
        }
        out.sync_all().await.map_err(failed)?;

        let path = file.path.clone();
        let checked =
            tokio::task::spawn_blocking(move || verify_snapshot(&path, "the leader's snapshot"))
                .await;
        let meta = checked.map_err(|error| Status::internal(error.to_string()))?;
        let meta = meta.map_err(|error| {
            if error.needs_newer_build() {
                replica.lifecycle.report_fatal(&error);
            }
            Status::data_loss(error.to_string())
        })?;

        let last_log = head.last_log.as_ref().map(wire::decode_log_id);
        let membership = wire::decode_membership(&head.membership)?;
        if (meta.last_log_id, &meta.last_membership) != (last_log, &membership) {
            return Err(Status::data_loss(
                "the snapshot's last entry or membership does not match its header",
            ));
        }

        Ok(meta)
    }
}

#[tonic::async_trait]
impl pb::peer_server::Peer for PeerService {
    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        let request = request.into_inner();
        let replica = self.check_route(request.route)?;
        let running = expect_running(&replica);
        if running.pre_vote.has_just_started() {
            return Err(Status::unavailable(JUST_STARTED_REASON));
        }
        let response = running
            .pre_vote
            .voter
            .handle_vote_request(wire::decode_vote_request(&request)?)
            .await?;
        Ok(Response::new(wire::encode_vote_response(&response)))
    }

    async fn would_vote(
        &self,
        request: Request<pb::WouldVoteRequest>,
    ) -> Result<Response<pb::WouldVoteResponse>, Status> {
        let request = request.into_inner();
        let replica = self.check_route(request.route)?;
        let last_log = request.last_log.as_ref().map(wire::decode_log_id);
        let why_not = expect_running(&replica)
            .pre_vote
            .rejection_reason(last_log, request.vitals)
            .unwrap_or_default();
        Ok(Response::new(pb::WouldVoteResponse {
            why_not: why_not.to_owned(),
        }))
    }

    async fn append(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendResponse>, Status> {
        self.handle_append(request.into_inner())
            .await
            .map(Response::new)
    }

    type AppendsStream = BoxStream<'static, Result<pb::AppendResponse, Status>>;

    async fn appends(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendsStream>, Status> {
        // An idle stream must not delay the shutdown.
        let lifecycle = self.replica()?.lifecycle.clone();
        let requests = request
            .into_inner()
            .take_until(async move { lifecycle.wait_until_closed().await });

        let service = self.clone();
        let responses = requests.and_then(move |request| {
            let service = service.clone();
            async move { service.handle_append(request).await }
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotPart>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        let mut parts = request.into_inner();
        let first = parts.message().await?.and_then(|part| part.part);
        let Some(pb::snapshot_part::Part::Head(head)) = first else {
            return Err(Status::invalid_argument(
                "a snapshot must begin with its header",
            ));
        };
        let replica = self.check_route(head.route)?;
        let running = expect_running(&replica);
        let vote = wire::decode_vote(head.ballot)?;
        let file = replica.snapshots.new_part_file();
        let part = PartFile(file.path.clone());
        let received = Self::receive_snapshot(&replica, &head, &mut parts, &file).await;
        let meta = received.inspect_err(
            |status| tracing::warn!(%status, will_retry = true, "refusing a snapshot"),
        )?;
        // The snapshot gets its final name before openraft is given it, because openraft then purges
        // the log (see `StateMachine::install_snapshot`). Keeping
        // it is right even if its leader is deposed: it holds committed entries only.
        let applied = replica.applied.borrow().index();
        let snapshots = replica.snapshots.clone();
        let kept_meta = meta.clone();
        let kept =
            tokio::task::spawn_blocking(move || snapshots.keep(&file, &kept_meta, applied)).await;
        let kept = kept
            .map_err(|panicked| Error::Store(panicked.to_string()))
            .flatten();
        let file = kept.map_err(|error| Status::internal(error.to_string()))?;
        // There is nothing left to remove under the previous name.
        drop(part);
        let snapshot = Snapshot {
            meta,
            snapshot: file,
        };
        let response = running.raft.install_full_snapshot(vote, snapshot).await;
        let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(pb::SnapshotResponse {
            ballot: Some(wire::encode_vote(&response.vote)),
        }))
    }

    async fn propose(
        &self,
        request: Request<pb::ProposeRequest>,
    ) -> Result<Response<pb::ProposeResponse>, Status> {
        use pb::propose_response::{Applied, Result as Answer};
        let request = request.into_inner();
        let replica = self.check_route(request.route)?;
        let commands: Vec<Command> = codec::decode(Kind::PeerRequest, &request.commands)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let bytes = request.commands.len();

        let latest = Instant::now() + TIMEOUT_MAX;
        let deadline = replica
            .started
            .checked_add(Duration::from_millis(request.deadline_ms));
        let deadline = deadline.map_or(latest, |deadline| deadline.min(latest));

        let running = expect_running(&replica);
        let proposed = if running.leadership.term() == Some(request.term) {
            running
                .proposer
                .propose_encoded(Arc::new(commands), bytes, deadline)
                .await
        } else {
            // The deadline is a time of another leader's clock, or of this replica's before it was
            // restarted.
            Err(ProposeError::NotLeader { leader: None })
        };

        let result = match proposed {
            Ok(Proposed {
                index,
                term,
                outcomes,
            }) => match codec::encode(Kind::Outcomes, &outcomes) {
                Ok(outcomes) => Answer::Applied(Applied {
                    index,
                    term,
                    outcomes: outcomes.into(),
                }),
                // The commands are applied, but their outcomes are too long for an answer.
                Err(error) => {
                    Answer::Refused(refusal::encode_propose_error(&ProposeError::Unknown {
                        why: error.to_string(),
                    }))
                }
            },
            Err(error) => Answer::Refused(refusal::encode_propose_error(&error)),
        };
        Ok(Response::new(pb::ProposeResponse {
            result: Some(result),
        }))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexResponse>, Status> {
        use pb::read_index_response::Result as Answer;
        let request = request.into_inner();
        let replica = self.check_route(request.route)?;
        let running = expect_running(&replica);
        let result = if running.leadership.term().is_none() {
            let leader = running.members.remote_leader().map(|(node, _)| node);
            Answer::Refused(refusal::encode_propose_error(&ProposeError::NotLeader {
                leader,
            }))
        } else {
            match running
                .reads
                .confirm_read_index(deadline_from_timeout(request.timeout_ms))
                .await
            {
                Ok(index) => Answer::Index(index),
                Err(ReadError::Stopping) => {
                    Answer::Refused(refusal::encode_propose_error(&ProposeError::Stopping))
                }
                Err(error) => {
                    Answer::Refused(refusal::encode_propose_error(&ProposeError::Deadline {
                        why: error.to_string(),
                    }))
                }
            }
        };
        Ok(Response::new(pb::ReadIndexResponse {
            result: Some(result),
        }))
    }

    async fn identify(
        &self,
        request: Request<pb::IdentifyRequest>,
    ) -> Result<Response<pb::IdentifyResponse>, Status> {
        let replica = self.replica()?;
        bootstrap::check_token(&replica, &request.into_inner().token)?;
        Ok(Response::new(pb::IdentifyResponse {
            node: replica.node_id(),
            name: replica.config.name.clone(),
            cluster: replica.peers.cluster().map_or(0, |cluster| cluster.0),
            empty: replica.log.is_unused(),
            former: replica.previous_members.0.iter().copied().collect(),
            is_starting: replica.running().is_none(),
            bootstrap_objection: replica.bootstrap_objection.lock().clone(),
            build: Some(wire::encode_own_build()),
            membership: wire::encode_membership(&replica.membership())
                .map_err(|error| Status::internal(error.to_string()))?
                .into(),
        }))
    }

    async fn join(
        &self,
        request: Request<pb::JoinRequest>,
    ) -> Result<Response<pb::JoinResponse>, Status> {
        let request = request.into_inner();
        let replica = self.replica()?;
        bootstrap::check_token(&replica, &request.token)?;

        // It goes on if the caller gives up, whose next attempt then finds the work done.
        let joining =
            tokio::spawn(async move { bootstrap::handle_join_request(&replica, &request).await });
        joining
            .await
            .map_err(|error| Status::internal(error.to_string()))??;
        Ok(Response::new(pb::JoinResponse {}))
    }

    async fn elect(
        &self,
        request: Request<pb::ElectRequest>,
    ) -> Result<Response<pb::ElectResponse>, Status> {
        let request = request.into_inner();
        let replica = self.check_route(request.route)?;
        let running = expect_running(&replica);
        if replica.lifecycle.is_stopping() {
            return Err(Status::failed_precondition("this replica is stopping"));
        }
        let resigned = wire::decode_vote(request.resigned)?.leader_id;
        let followed = running
            .raft
            .with_raft_state(|state| state.vote_ref().leader_id)
            .await;
        if followed.map_err(|error| Status::unavailable(error.to_string()))? != resigned {
            return Err(Status::failed_precondition(
                "this replica has seen another leader or candidate",
            ));
        }
        running.pre_vote.handover.send_replace(resigned);
        Ok(Response::new(pb::ElectResponse {}))
    }

    async fn space(
        &self,
        request: Request<pb::SpaceRequest>,
    ) -> Result<Response<pb::SpaceResponse>, Status> {
        let replica = self.check_route(request.into_inner().route)?;
        let space = pb::Space {
            name: replica.config.name.clone(),
            free_bytes: replica.disk.free_bytes(),
        };
        let checkpoints = wire::encode_checkpoints(&replica.checkpoints.digests_by_index());
        let build = Some(wire::encode_own_build());
        let steady_clock_ms = replica.clock.now_if_steady();
        Ok(Response::new(pb::SpaceResponse {
            space: Some(space),
            build,
            checkpoints,
            steady_clock_ms,
        }))
    }

    async fn differs(
        &self,
        request: Request<pb::DiffersRequest>,
    ) -> Result<Response<pb::DiffersResponse>, Status> {
        let request = request.into_inner();
        let replica = self.check_route(request.route)?;
        if let Some(other) = request.other {
            expect_running(&replica)
                .comparison
                .record_divergence(other, request.rows);
            return Ok(Response::new(pb::DiffersResponse {}));
        }
        if !request.rows.is_empty() {
            expect_running(&replica)
                .comparison
                .stop_as_diverged(request.rows);
            return Ok(Response::new(pb::DiffersResponse {}));
        }
        let digest = wire::decode_digest(&request.digest)
            .ok_or_else(|| Status::invalid_argument("digest must be 16 bytes"))?;
        expect_running(&replica).comparison.verify_own_digest(
            request.index,
            digest,
            &wire::decode_kind_digests(&request.kinds),
        );
        Ok(Response::new(pb::DiffersResponse {}))
    }

    async fn compare(
        &self,
        request: Request<pb::CompareRequest>,
    ) -> Result<Response<pb::CompareResponse>, Status> {
        let request = request.into_inner();
        let replica = self.check_route(request.route)?;
        let compared = expect_running(&replica)
            .comparison
            .compare_rows_as_leader(deadline_from_timeout(request.timeout_ms))
            .await;
        compared
            .map(Response::new)
            .map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn rows(
        &self,
        request: Request<pb::RowsRequest>,
    ) -> Result<Response<pb::RowsResponse>, Status> {
        let pb::RowsRequest {
            route,
            index,
            timeout_ms,
            after,
        } = request.into_inner();
        let replica = self.check_route(route)?;
        let listed = expect_running(&replica)
            .comparison
            .rows
            .list_local_rows(index, after, deadline_from_timeout(timeout_ms))
            .await;
        listed
            .map(Response::new)
            .map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn change_members(
        &self,
        request: Request<pb::ChangeMembersRequest>,
    ) -> Result<Response<pb::ChangeMembersResponse>, Status> {
        let request = request.into_inner();
        let replica = self.check_route(request.route)?;
        let running = expect_running(&replica);
        let change = request
            .change
            .ok_or_else(|| Status::invalid_argument("change is missing"))?;
        let deadline = deadline_from_timeout(request.timeout_ms);
        let refused = if running.leadership.term().is_none() {
            let leader = running.members.remote_leader().map(|(node, _)| node);
            Some(refusal::encode_propose_error(&ProposeError::NotLeader {
                leader,
            }))
        } else {
            match running
                .member_changes
                .apply_as_leader(&MemberChange::from_wire(change), deadline)
                .await
            {
                Ok(ChangeOutcome::Done) => None,
                Ok(ChangeOutcome::ByNextLeader) => {
                    Some(refusal::encode_propose_error(&ProposeError::NotLeader {
                        leader: None,
                    }))
                }
                Err(error) => Some(refusal::encode_member_error(error)),
            }
        };
        Ok(Response::new(pb::ChangeMembersResponse { refused }))
    }
}

/// A file that is being received. Dropping this removes it, which also happens if the sender goes
/// away. A snapshot that is kept has another name by then.
struct PartFile(PathBuf);

impl Drop for PartFile {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        drop(std::fs::remove_file(&self.0));
    }
}
