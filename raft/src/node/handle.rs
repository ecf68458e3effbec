//! The handle to a replica.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use holdfast_api::raft::v1::CompareResponse;
use holdfast_api::raft::v1::peer_server::PeerServer;
use holdfast_statemachine::{Change, Command, Ledger, Rejection, Revision, Store};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use crate::config::{MESSAGE_BYTES_MAX, NodeConfig};
use crate::error::{Error, MemberError, ProposeError, ReadError};
use crate::log::Segment;
use crate::membership::{MemberChange, MemberChanger, forward_from_non_member};
use crate::node::peer_service::PeerService;
use crate::node::replica::Replica;
use crate::node::running::Running;
use crate::node::{bootstrap, obsolete_data, reachability};
use crate::request::Proposed;
use crate::state_machine::store_writer;
use crate::status::{Build, MemberId, MemberStatus, Phase, Role, Status};
use crate::telemetry::{Metrics, Traces};
use crate::time::deadline::pause_before_retry;
use crate::time::leader_clock::wall_clock_ms;
use crate::types::{ClusterId, NodeId};

/// How long a stopping replica waits for the append in progress. Only a hung disk takes longer.
const APPEND_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the status waits for the commit index, before it shows the applied index instead.
const COMMIT_INDEX_TIMEOUT: Duration = Duration::from_millis(200);

/// The handle to a replica, for proposals, reads and membership changes. Clones share the replica.
#[derive(Clone)]
pub struct Node {
    pub(super) replica: Arc<Replica>,
    revision: watch::Receiver<Revision>,
}

impl Node {
    /// Opens the replica's files and starts it.
    ///
    /// Serve [`peer_service`](Node::peer_service) at `config.address` next, because the replicas
    /// need it to bootstrap the cluster. Then wait for [`ready`](Node::ready).
    ///
    /// The future is boxed, because the caller's crate would otherwise compile all of openraft
    /// again.
    #[inline(never)]
    pub fn start(config: NodeConfig) -> BoxFuture<'static, Result<Node, Error>> {
        Box::pin(async move {
            let error = match Node::open(config.clone()).await {
                Err(error)
                    if config.has_self_repair
                        && !matches!(error, Error::Config { .. } | Error::InUse { .. }) =>
                {
                    error
                }
                started => return started,
            };

            match obsolete_data::set_aside_if_removed(&config).await {
                Ok(true) => Node::open(config).await,
                Ok(false) => Err(error),
                Err(cause) => {
                    tracing::warn!(%cause, "cannot check or set aside the data directory");
                    Err(error)
                }
            }
        })
    }

    /// Replaces or withdraws [`NodeConfig::bootstrap_objection`].
    pub fn set_bootstrap_objection(&self, objection: Option<String>) {
        *self.replica.bootstrap_objection.lock() = objection;
    }

    async fn open(config: NodeConfig) -> Result<Node, Error> {
        let opened = tokio::task::spawn_blocking(move || Replica::open(config)).await;
        let (replica, group) = opened.map_err(|error| Error::Store(error.to_string()))??;
        let replica = Arc::new(replica);
        let (sender, revision) = watch::channel(replica.applied.borrow().revision);
        let mut applied = replica.applied.clone();
        replica.tasks.spawn(async move {
            while applied.changed().await.is_ok() {
                let now = applied.borrow_and_update().revision;
                sender.send_if_modified(|revision| std::mem::replace(revision, now) != now);
            }
        });
        replica.tasks.spawn(store_writer::flush_after_each_apply(
            replica.store.clone(),
            replica.applied.clone(),
            replica.lifecycle.clone(),
        ));
        replica.tasks.spawn(bootstrap::run(replica.clone(), group));
        replica
            .tasks
            .spawn(reachability::probe_peers(replica.clone()));
        Ok(Node { replica, revision })
    }

    /// The service that the other replicas call. It has to be served at the address configured.
    pub fn peer_service(&self) -> PeerServer<PeerService> {
        PeerServer::new(PeerService::new(&self.replica))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Waits until this replica is a cluster member and has caught up.
    pub async fn ready(&self, deadline: Instant) -> Result<(), ReadError> {
        let mut phase = self.replica.phase.subscribe();
        let member = phase.wait_for(|phase| *phase == Phase::Member);
        if !matches!(
            tokio::time::timeout_at(deadline.into(), member).await,
            Ok(Ok(_))
        ) {
            return Err(ReadError::NotReady {
                why: self.replica.not_ready_reason(),
            });
        }
        self.read_index(deadline).await
    }

    /// Proposes these commands as part of one log entry, and waits until the leader has applied it.
    /// A follower forwards them. The commands of one call are never split over several entries.
    pub async fn propose(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let not_ready = || ProposeError::NotReady {
            why: self.replica.not_ready_reason(),
        };
        let proposer = &self.replica.running().ok_or_else(not_ready)?.proposer;
        let pending = self.metrics().track_proposal();
        pending.record_result(proposer.propose(commands, deadline).await)
    }

    /// As [`propose`](Node::propose), but only if this replica leads.
    pub async fn propose_here(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let not_ready = || ProposeError::NotReady {
            why: self.replica.not_ready_reason(),
        };
        let proposer = &self.replica.running().ok_or_else(not_ready)?.proposer;
        let pending = self.metrics().track_proposal();
        pending.record_result(proposer.propose_as_leader(commands, deadline).await)
    }

    /// Waits until the local ledger has everything committed before the call, so that a following
    /// read is linearizable.
    pub async fn read_index(&self, deadline: Instant) -> Result<(), ReadError> {
        let not_ready = || ReadError::NotReady {
            why: self.replica.not_ready_reason(),
        };
        let read = self
            .replica
            .running()
            .ok_or_else(not_ready)?
            .reads
            .wait_until_linearizable(deadline)
            .await;
        if read.is_err() {
            self.metrics().read_indexes_failed.inc();
        }
        read
    }

    /// The staleness bound of a read without [`read_index`](Node::read_index): the time since this
    /// replica was last known to have every committed entry. `None` if it has not been since
    /// startup.
    pub fn staleness(&self) -> Option<Duration> {
        let running = self.replica.running()?;
        let elected = {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state == ServerState::Leader).then_some(metrics.current_term)
        };
        let applied = *self.replica.applied.borrow();
        // Until it has applied an entry of its own term, a leader may lack what its predecessor
        // acknowledged.
        let caught_up =
            elected.filter(|term| applied.log_id.is_some_and(|id| id.leader_id.term == *term));
        if let Some(renewed) = caught_up.and_then(|term| running.leadership.lease_renewed_at(term))
        {
            return Some(renewed.elapsed());
        }
        self.replica
            .contact
            .staleness(applied.index(), Instant::now())
    }

    /// The longest time that this replica waits for its leader before it campaigns.
    pub fn election_timeout(&self) -> Duration {
        self.replica.config.timings.election_max
    }

    /// Reads the local ledger. No entry is applied while `read` runs, so keep it short.
    pub fn read<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        self.replica.store.read(read)
    }

    /// The changes that a command would make to the local ledger now. No entry is applied
    /// meanwhile.
    pub fn preview(&self, command: &Command) -> Result<Vec<Change>, Rejection> {
        self.replica.store.preview(command)
    }

    /// The same for the commands of one entry. It ends at the first rejection.
    pub fn preview_entry(&self, commands: &[Command]) -> Result<Vec<Change>, Rejection> {
        self.replica.store.preview_entry(commands)
    }

    /// The approximate timestamp of the next entry, in milliseconds since the Unix epoch.
    pub fn now(&self) -> holdfast_statemachine::Millis {
        self.replica.applied.borrow().now()
    }

    /// The ledger's store, with its history, its digest and its check.
    pub fn store(&self) -> &Arc<Store> {
        &self.replica.store
    }

    /// Watches the local ledger's revision.
    pub fn subscribe(&self) -> watch::Receiver<Revision> {
        self.revision.clone()
    }

    /// The last log index applied here.
    pub fn applied_index(&self) -> Option<u64> {
        self.replica.applied.borrow().index()
    }

    /// Watches the term in which this replica leads; `None` while it does not. A replica leads once
    /// its ledger has everything committed in earlier terms and has reached the cluster version
    /// [`FLOOR`](holdfast_statemachine::rules::FLOOR), and for as long as a quorum follows it.
    pub fn leadership(&self) -> watch::Receiver<Option<u64>> {
        self.replica.serving_term.subscribe()
    }

    /// The term in which this replica leads at this moment, so that no other replica can have been
    /// elected since. Unlike [`leadership`](Node::leadership), this is never late.
    pub fn leads_now(&self) -> Option<u64> {
        self.replica.running()?.leadership.serving_term()
    }

    /// Whether this replica is the leader, or has heard from one within the maximum election
    /// timeout.
    pub fn has_leader(&self) -> bool {
        self.replica.has_leader()
    }

    /// Watches whether this replica is a cluster member yet.
    pub fn phase(&self) -> watch::Receiver<Phase> {
        self.replica.phase.subscribe()
    }

    /// The cluster ID; `None` before bootstrap.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.replica.peers.cluster()
    }

    /// This replica's counters and histograms.
    pub fn metrics(&self) -> &Metrics {
        &self.replica.telemetry.metrics
    }

    /// The request traces of the entry at this index, if this replica proposed it recently.
    pub fn traces(&self, index: u64) -> Option<Traces> {
        self.replica
            .telemetry
            .traced
            .get(index)
            .map(|(traces, _)| traces)
    }

    /// This replica's id.
    pub fn id(&self) -> NodeId {
        self.replica.node_id()
    }

    /// The status of this replica, and its view of the Raft cluster.
    pub async fn status(&self) -> Status {
        let replica = &self.replica;
        let applied = *replica.applied.borrow();
        let rules_hold = replica
            .store
            .read(|ledger| ledger.tables().settings().rules_hold);
        let (purged, log_bytes) = replica.log.peek_extent();
        let mut status = Status {
            cluster: replica.peers.cluster(),
            node: replica.node_id(),
            name: replica.config.name.clone(),
            address: replica.config.address.clone(),
            phase: replica.phase.borrow().clone(),
            role: Role::None,
            term: 0,
            leader: None,
            last_log: None,
            committed: None,
            applied: applied.index(),
            snapshot: replica
                .snapshots
                .newest()
                .and_then(|(meta, _)| meta.last_log_id)
                .map(|id| id.index),
            purged: purged.map(|id| id.index),
            revision: applied.revision,
            rules: replica
                .builds
                .rules_status(applied.rules, rules_hold, &replica.rollback_window),
            log_bytes,
            clock_skew_ms: applied.clock_sample.map(|(ledger, since)| {
                let ledger =
                    i128::from(ledger) + i128::try_from(since.elapsed().as_millis()).unwrap_or(0);
                i64::try_from(i128::from(wall_clock_ms()) - ledger).unwrap_or(i64::MAX)
            }),
            free_bytes: replica.disk.free_bytes().unwrap_or(0),
            disks_full: self.leads_now().is_some() && replica.watermark.is_refusing_commands(),
            ephemeral_storage: replica.ephemeral_storage,
            ledger_broken: self.metrics().ledger_broken.get() > 0,
            rows_disputed: self.metrics().rows_disputed.get() > 0,
            staleness: self.staleness(),
            members: Vec::new(),
        };

        if let Some(running) = replica.running() {
            // openraft does not respond while it syncs a vote.
            let committed = running
                .raft
                .with_raft_state(|state| state.local_committed().map(|id| id.index));
            status.committed = match tokio::time::timeout(COMMIT_INDEX_TIMEOUT, committed).await {
                Ok(committed) => committed.ok().flatten(),
                Err(_) => status.applied,
            };
            self.fill_raft_status(running, &mut status);
        }
        status
    }

    fn fill_raft_status(&self, running: &Running, status: &mut Status) {
        let term = running.raft.metrics().borrow_watched().current_term;
        let has_lease = running
            .leadership
            .lease_end(term)
            .is_some_and(|end| Instant::now() < end);
        let has_leader = self.has_leader();
        let unreachable = self.list_unreachable_peers();

        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        status.role = match metrics.state {
            _ if metrics.running_state.is_err() => Role::Stopped,
            ServerState::Learner => Role::Learner,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            // Without the lease, another replica may have been elected.
            ServerState::Leader if !has_lease => Role::Candidate,
            ServerState::Leader => Role::Leader,
            ServerState::Shutdown => Role::Stopped,
        };
        status.term = metrics.current_term;
        status.last_log = metrics.last_log_index;

        let membership = metrics.membership_config.membership();
        for (node, member) in membership.nodes() {
            let id = MemberId {
                node: *node,
                name: member.name.clone(),
                address: member.address.clone(),
            };

            // openraft remembers a leader until another is elected, which takes a quorum.
            let is_alive = if *node == metrics.id {
                has_lease
            } else {
                has_leader
            };
            let leader = metrics.current_leader == Some(*node) && is_alive;
            if leader {
                status.leader = Some(id.clone());
            }
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|all| all.get(node).copied().flatten());

            // A new leader serves before its first poll, and needs none for itself.
            let (free_bytes, build) = if *node == metrics.id && metrics.state == ServerState::Leader
            {
                (Some(status.free_bytes), Some(Build::current()))
            } else {
                (
                    self.replica.watermark.voter_free_bytes(*node),
                    self.replica.builds.get(*node),
                )
            };
            status.members.push(MemberStatus {
                unreachable: unreachable.contains_key(&(id.name.clone(), id.address.clone())),
                id,
                voter: membership.voter_ids().any(|voter| voter == *node),
                leader,
                matched: matched.map(|id| id.index),
                free_bytes,
                build,
                diverged: running.comparison.has_diverged(*node),
            });
        }

        status
            .members
            .sort_by(|a, b| (&a.id.name, a.id.node).cmp(&(&b.id.name, b.id.node)));
    }

    /// The members by name, as this replica sees them.
    pub async fn members(&self) -> Vec<MemberStatus> {
        self.status().await.members
    }

    /// Replaces the named member, whose data is lost, with an empty replica. That replica is at
    /// `address`, or at the lost member's address if that is `None`.
    pub async fn replace(
        &self,
        name: &str,
        address: Option<&str>,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        self.change(
            MemberChange::Replace(name.to_owned(), address.map(str::to_owned)),
            deadline,
        )
        .await
    }

    /// Adds the empty replica of this name at this address as a learner.
    pub async fn add_learner(
        &self,
        name: &str,
        address: &str,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        self.change(
            MemberChange::AddLearner(name.to_owned(), address.to_owned()),
            deadline,
        )
        .await
    }

    /// Makes the learner of this name a voter.
    pub async fn promote(&self, name: &str, deadline: Instant) -> Result<(), MemberError> {
        self.change(MemberChange::Promote(name.to_owned()), deadline)
            .await
    }

    /// Changes the address of the member of this name, which listens there already.
    pub async fn update(
        &self,
        name: &str,
        address: &str,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        self.change(
            MemberChange::Update(name.to_owned(), address.to_owned()),
            deadline,
        )
        .await
    }

    /// Removes the member of this name. If it is the leader, it transfers leadership first.
    pub async fn remove(&self, name: &str, deadline: Instant) -> Result<(), MemberError> {
        self.change(MemberChange::Remove(name.to_owned()), deadline)
            .await
    }

    /// Transfers leadership to the voter of this name, or to the one whose log is the most
    /// advanced.
    pub async fn transfer_leadership(
        &self,
        to: Option<&str>,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        self.change(MemberChange::Transfer(to.map(str::to_owned)), deadline)
            .await
    }

    /// Changes the membership or transfers leadership. A follower forwards the request to the
    /// leader.
    pub async fn change(&self, change: MemberChange, deadline: Instant) -> Result<(), MemberError> {
        if let Some(running) = self.replica.running() {
            return running
                .member_changes
                .submit_change(&change, deadline)
                .await;
        }
        let config = &self.replica.config;
        let others = config
            .initial_members
            .iter()
            .filter(|(name, _)| *name != config.name);
        let others: Vec<_> = others.map(|(_, address)| address.clone()).collect();
        forward_from_non_member(&self.replica.join_client(), &others, &change, deadline).await
    }

    pub(super) fn changer_if_leader(&self) -> Option<&MemberChanger> {
        let running = self.replica.running()?;
        running
            .leadership
            .term()
            .map(|_| &*running.member_changes.changer)
    }

    /// Whether the disk has space for another snapshot. One that fills the disk would stop the
    /// replica at its next write.
    pub fn has_room_for_snapshot(&self) -> bool {
        self.replica
            .snapshots
            .has_room(&self.replica.disk, self.replica.config.disk_watermark)
    }

    /// Triggers a snapshot, whether one is due or not. It is written after this returns.
    pub async fn take_snapshot(&self) -> Result<(), ReadError> {
        let not_ready = || ReadError::NotReady {
            why: self.replica.not_ready_reason(),
        };
        let running = self.replica.running().ok_or_else(not_ready)?;
        running
            .raft
            .trigger()
            .snapshot()
            .await
            .map_err(|_| ReadError::Stopping)
    }

    /// The file of the newest snapshot. It stays until two newer ones are there.
    pub fn snapshot_file(&self) -> Option<PathBuf> {
        self.replica.snapshots.newest().map(|(_, file)| file.path)
    }

    /// A batch of applied entries, starting at `first`. `None` if that entry is purged, or not
    /// applied yet.
    pub async fn log_segment(&self, first: u64) -> Result<Option<Segment>, Error> {
        let Some(applied) = self.applied_index() else {
            return Ok(None);
        };
        let log = self.replica.log.clone();
        let read = tokio::task::spawn_blocking(move || Segment::read(&log, first, applied)).await;
        read.map_err(|error| Error::Store(error.to_string()))?
    }

    /// Compares the rows of all members at one new entry, on the leader. A member that differs from
    /// the majority stops.
    pub async fn compare(&self, deadline: Instant) -> Result<CompareResponse, ReadError> {
        let not_ready = || ReadError::NotReady {
            why: self.replica.not_ready_reason(),
        };
        let running = self.replica.running().ok_or_else(not_ready)?;
        // This waits for a leader.
        running.reads.wait_until_linearizable(deadline).await?;
        running
            .comparison
            .compare_rows_or_forward(deadline)
            .await
            .map_err(|error| ReadError::NotReady {
                why: error.to_string(),
            })
    }

    /// Stops the replica. It refuses new proposals, waits for those in flight, and transfers
    /// leadership first if it leads.
    pub async fn shutdown(&self, deadline: Instant) {
        if let Some(running) = self.replica.running() {
            // The successor of a transfer that has begun needs this replica's vote.
            let heartbeat = self.replica.config.timings.heartbeat;
            while running.leadership.is_transferring()
                && pause_before_retry(heartbeat, deadline).await
            {}
        }
        self.replica.lifecycle.request_stop();
        if let Some(running) = self.replica.running()
            && running.leadership.term().is_some()
        {
            running.group_commit.drain(deadline).await;
            if running.members.voters().len() > 1
                && let Err(error) = running
                    .member_changes
                    .apply_as_leader(&MemberChange::Transfer(None), deadline)
                    .await
            {
                tracing::warn!(%error, "stopping without transferring leadership");
            }
        }
        self.stop().await;
    }

    /// Stops the replica at once. To the other members this looks like a crash.
    pub async fn stop(&self) {
        self.replica.lifecycle.request_stop();
        // openraft stops last, because any later call to it would make it log errors.
        self.replica.lifecycle.mark_closed();
        let appending =
            tokio::time::timeout(APPEND_DRAIN_TIMEOUT, self.replica.appending.write()).await;
        self.replica.tasks.abort_all().await;
        if let Some(running) = self.replica.running()
            && let Err(error) = running.raft.shutdown().await
        {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
        drop(appending);
        let store = self.replica.store.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || store.flush()).await {
            tracing::warn!(%error, "failed to flush the ledger store");
        }
    }

    /// Waits for a fatal error, such as a failed write or an unreadable entry. The process must
    /// then exit.
    pub async fn fatal(&self) -> Error {
        Error::Raft(self.replica.lifecycle.failure().await)
    }
}
