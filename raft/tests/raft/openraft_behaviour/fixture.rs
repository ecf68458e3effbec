//! openraft alone, with a mock log, ledger and peers that record their calls.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::{Future, pending};
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use holdfast_raft::types::{
    Entry, LeaderId, LogId, Member, Membership, Proposal, Reply, Snapshot, SnapshotFile,
    SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{
    Config, ConfigError, EntryPayload, LogIdOptionExt, LogState, OptionalSend, RaftLogReader,
    RaftMetrics, RaftSnapshotBuilder, SnapshotPolicy,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::cluster::soon;

pub type Stored<T> = io::Result<T>;
pub type Metrics = RaftMetrics<TypeConfig>;
pub type Raft = openraft::Raft<TypeConfig, Ledger>;

pub const HEARTBEAT: Duration = Duration::from_millis(20);
pub const ELECTION: Duration = Duration::from_millis(100);

/// A call that openraft made to its log, its state machine or its network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Purge,
    Build,
    /// Sends an append without entries to this peer.
    EmptyAppend(u64),
}

/// The state shared by the mock log, ledger and peers: recorded calls, stored data and configured
/// behaviour.
pub struct Shared {
    calls: watch::Sender<Vec<Call>>,
    pub peers: watch::Sender<Peers>,
    pub snapshots: watch::Sender<Snapshots>,
    /// While this is set, the log does not report that entries are on disk.
    pub holds_back: watch::Sender<bool>,
    /// The last entry that each peer was sent.
    sent: Mutex<BTreeMap<u64, u64>>,
    log: Mutex<StoredLog>,
    ledger: Mutex<StoredLedger>,
}

#[derive(Default)]
pub struct StoredLog {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    entries: BTreeMap<u64, Entry>,
    /// The reports that were held back.
    pub flushed: Vec<IOFlushed<TypeConfig>>,
}

#[derive(Default)]
pub struct StoredLedger {
    pub applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Option<SnapshotMeta>,
}

/// How the peers answer appends. They always grant their votes, and never answer to a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    /// They accept everything.
    Follow,
    /// Number 2 accepts everything, and the others never answer.
    OneFollows,
    /// Number 4 lacks the entries before every append.
    Lack,
    Unreachable,
}

/// The mock's behaviour when a snapshot is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Snapshots {
    Taken,
    /// The snapshot holds nothing.
    Empty,
    Failed,
    /// The snapshot is taken, and cannot be found afterwards.
    Gone,
}

impl Shared {
    pub fn new() -> Arc<Shared> {
        Arc::new(Shared {
            calls: watch::Sender::new(Vec::new()),
            peers: watch::Sender::new(Peers::Follow),
            snapshots: watch::Sender::new(Snapshots::Taken),
            holds_back: watch::Sender::new(false),
            sent: Mutex::default(),
            log: Mutex::default(),
            ledger: Mutex::default(),
        })
    }

    fn record(&self, call: Call) {
        self.calls.send_modify(|calls| calls.push(call));
    }

    /// How often this call was made.
    pub fn count(&self, call: &Call) -> usize {
        self.calls
            .borrow()
            .iter()
            .filter(|made| *made == call)
            .count()
    }

    /// Waits until this call was made so often.
    pub async fn called(&self, call: Call, times: usize) {
        let mut calls = self.calls.subscribe();
        let there =
            calls.wait_for(|calls| calls.iter().filter(|made| **made == call).count() >= times);
        let waited = tokio::time::timeout_at(soon().into(), there)
            .await
            .map(|found| found.is_ok());
        assert_eq!(
            waited,
            Ok(true),
            "{call:?} was not made {times} times: {:?}",
            self.calls.borrow()
        );
    }

    /// The index of the last entry that a peer was sent.
    pub fn last_sent(&self, peer: u64) -> Option<u64> {
        self.sent.lock().get(&peer).copied()
    }

    pub fn log(&self) -> MutexGuard<'_, StoredLog> {
        self.log.lock()
    }

    pub fn ledger(&self) -> MutexGuard<'_, StoredLedger> {
        self.ledger.lock()
    }

    fn current_snapshot(&self) -> Option<Snapshot> {
        let meta = self
            .ledger()
            .snapshot
            .clone()
            .filter(|_| *self.snapshots.borrow() != Snapshots::Gone)?;
        Some(Snapshot {
            meta,
            snapshot: SnapshotFile {
                path: "none".into(),
            },
        })
    }
}

#[derive(Clone)]
pub struct Log(Arc<Shared>);

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Stored<Vec<Entry>> {
        Ok(self
            .0
            .log()
            .entries
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote>> {
        Ok(self.0.log().vote)
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> Stored<LogState<TypeConfig>> {
        let log = self.0.log();
        let last = log.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState {
            last_purged_log_id: log.purged,
            last_log_id: last.max(log.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Stored<()> {
        self.0.log().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Stored<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
    {
        let mut log = self.0.log();
        log.entries
            .extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        if *self.0.holds_back.borrow() {
            log.flushed.push(callback);
        } else {
            callback.io_completed(Ok(()));
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Stored<()> {
        self.0.log().entries.split_off(&last.next_index());
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Stored<()> {
        {
            let mut log = self.0.log();
            log.entries = log.entries.split_off(&(upto.index + 1));
            log.purged = Some(upto);
        }
        self.0.record(Call::Purge);
        Ok(())
    }
}

#[derive(Clone)]
pub struct Ledger(Arc<Shared>);

impl RaftSnapshotBuilder<TypeConfig> for Ledger {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Stored<Snapshot> {
        self.0.record(Call::Build);
        let snapshots = *self.0.snapshots.borrow();
        let mut ledger = self.0.ledger();
        let meta = SnapshotMeta {
            last_log_id: ledger.applied,
            last_membership: ledger.membership.clone(),
        };
        let meta = match snapshots {
            Snapshots::Failed => return Err(io::Error::other("no space left")),
            Snapshots::Empty => SnapshotMeta::default(),
            Snapshots::Taken | Snapshots::Gone => meta,
        };
        ledger.snapshot = Some(meta.clone());
        Ok(Snapshot {
            meta,
            snapshot: SnapshotFile {
                path: "none".into(),
            },
        })
    }
}

impl RaftStateMachine<TypeConfig> for Ledger {
    type SnapshotData = SnapshotFile;

    type SnapshotBuilder = Ledger;

    async fn applied_state(&mut self) -> Stored<(Option<LogId>, StoredMembership)> {
        let ledger = self.0.ledger();
        Ok((ledger.applied, ledger.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Stored<()>
    where
        S: Stream<Item = Stored<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut ledger = self.0.ledger();
            ledger.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                ledger.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(Reply::default());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Ledger {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, _: SnapshotFile) -> Stored<()> {
        let mut ledger = self.0.ledger();
        ledger.applied = meta.last_log_id;
        ledger.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot>> {
        Ok(self.0.current_snapshot())
    }
}

#[derive(Clone)]
pub struct Peer {
    shared: Arc<Shared>,
    target: u64,
}

impl RaftNetworkFactory<TypeConfig> for Peer {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &Member) -> Peer {
        Peer {
            shared: self.shared.clone(),
            target,
        }
    }
}

pub type Answered<T> = Result<T, RPCError<TypeConfig>>;

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Answered<AppendResult<TypeConfig>> {
        if let Some(last) = request.entries.last() {
            let mut sent = self.shared.sent.lock();
            sent.insert(self.target, last.log_id.index);
        } else {
            self.shared.record(Call::EmptyAppend(self.target));
        }

        let peers = *self.shared.peers.borrow();
        match (peers, self.target, request.prev_log_id) {
            (Peers::Lack, 4, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (Peers::Follow | Peers::Lack, ..) | (Peers::OneFollows, 2, _) => {
                Ok(Ok(request.last_log_id()))
            }
            (Peers::OneFollows, ..) => pending().await,
            (Peers::Unreachable, ..) => Err(Unreachable::from_string("no route").into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Answered<VoteResponse<TypeConfig>> {
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: Snapshot,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        pending().await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(HEARTBEAT)))
    }
}

pub fn config() -> Config {
    Config {
        heartbeat_interval: millis(HEARTBEAT),
        election_timeout_min: millis(ELECTION),
        election_timeout_max: millis(Duration::from_hours(1)),
        enable_elect: false,
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        ..Config::default()
    }
}

pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).expect("the time is short")
}

pub async fn try_start(
    shared: &Arc<Shared>,
    config: Config,
) -> Result<Raft, RaftError<TypeConfig, ConfigError>> {
    let config = Arc::new(config.validate().expect("the configuration is valid"));
    let network = Peer {
        shared: shared.clone(),
        target: 0,
    };
    Raft::new(
        1,
        config,
        network,
        Log(shared.clone()),
        Ledger(shared.clone()),
    )
    .await
}

pub async fn start(shared: &Arc<Shared>, config: Config) -> Raft {
    try_start(shared, config).await.expect("openraft starts")
}

pub fn members() -> BTreeMap<u64, Member> {
    (1..=3).map(|node| (node, Member::default())).collect()
}

/// The elected leader of a cluster of three.
pub async fn leader(shared: &Arc<Shared>) -> Raft {
    let raft = start(shared, config()).await;
    raft.initialize(members()).await.expect("the log is empty");
    reaches(&raft, "this replica leads", |metrics| {
        metrics.current_leader == Some(1) && metrics.last_applied.is_some()
    })
    .await;
    raft
}

/// Waits until the metrics satisfy a condition.
pub async fn reaches(
    raft: &Raft,
    what: &str,
    is_there: impl Fn(&Metrics) -> bool + Send,
) -> Metrics {
    let mut metrics = raft.metrics();
    let there = tokio::time::timeout_at(soon().into(), metrics.wait_until(is_there)).await;
    let there = there.ok().and_then(Result::ok);
    there.unwrap_or_else(|| panic!("{what}: {:?}", raft.metrics().borrow_watched()))
}

/// Whether openraft runs for ten election timeouts, and its metrics do not satisfy a condition
/// meanwhile.
pub async fn never_reaches(raft: &Raft, is_there: impl Fn(&Metrics) -> bool + Send) -> bool {
    let mut metrics = raft.metrics();
    tokio::time::timeout(ELECTION * 10, metrics.wait_until(is_there))
        .await
        .is_err()
}

pub fn id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 2 }, index)
}

/// An append from replica 2, which leads this term.
pub fn append(
    term: u64,
    entries: impl IntoIterator<Item = u64>,
) -> AppendEntriesRequest<TypeConfig> {
    let entry = |index| {
        let payload = match index {
            0 => EntryPayload::Membership(Membership::from(members())),
            _ => EntryPayload::Normal(Proposal::from(Bytes::from_static(b"entry"))),
        };
        Entry {
            log_id: id(term, index),
            payload,
        }
    };
    let entries: Vec<_> = entries.into_iter().map(entry).collect();
    let before = entries
        .first()
        .and_then(|entry| entry.log_id.index.checked_sub(1));
    let prev_log_id = before.map(|index| id(term, index));
    AppendEntriesRequest {
        vote: Vote::new_committed(term, 2),
        prev_log_id,
        entries,
        leader_commit: None,
    }
}

/// Writes this many entries and waits until each is committed.
pub async fn write(raft: &Raft, entries: usize) {
    for _ in 0..entries {
        let writing = raft.client_write(Proposal::from(Bytes::from_static(b"entry")));
        let written = tokio::time::timeout_at(soon().into(), writing).await;
        written
            .expect("the entry is committed in time")
            .expect("the entry is committed");
    }
}
