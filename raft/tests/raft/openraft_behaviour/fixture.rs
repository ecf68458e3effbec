//! openraft alone, with a mock log, ledger and peers that record their calls.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::{Future, pending};
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_raft::types::{Member, Proposal, Reply, SnapshotFile, TypeConfig};
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{
    CommittedLeaderId, Config, Entry, EntryPayload, LogId, LogState, Membership, OptionalSend,
    Raft, RaftLogReader, RaftMetrics, RaftSnapshotBuilder, Snapshot, SnapshotMeta, SnapshotPolicy,
    StorageError, StorageIOError, StoredMembership, Vote,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::cluster::soon;

pub type Stored<T> = Result<T, StorageError<u64>>;
pub type Metrics = RaftMetrics<u64, Member>;

pub const HEARTBEAT: Duration = Duration::from_millis(20);
pub const ELECTION: Duration = Duration::from_millis(100);

/// A call that openraft made to its log, its state machine or its network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    SaveVote,
    Purge,
    Install,
    Build,
    /// Asks a peer for its vote in this term.
    RequestVote(u64),
    /// Sends an append to this peer.
    Append(u64),
    SendSnapshot,
    Backoff,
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
    pub vote: Option<Vote<u64>>,
    pub purged: Option<LogId<u64>>,
    entries: BTreeMap<u64, Entry<TypeConfig>>,
    /// The reports that were held back.
    pub flushed: Vec<LogFlushed<TypeConfig>>,
}

#[derive(Default)]
pub struct StoredLedger {
    pub applied: Option<LogId<u64>>,
    membership: StoredMembership<u64, Member>,
    snapshot: Option<SnapshotMeta<u64, Member>>,
}

/// How the peers answer appends and snapshots. They always grant their votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    /// They accept everything.
    Follow,
    /// Number 2 accepts everything, and the others never answer.
    OneFollows,
    /// Number 4 lacks the entries before every append, and never answers to a snapshot.
    Lack,
    /// Number 4 accepts none of the entries from the beginning of the log, and calls that a partial
    /// success.
    TakeNothing,
    /// They never answer.
    Hang,
    Unreachable,
    /// Number 4 lacks the entries before every append, and every snapshot to it fails.
    FailSnapshots,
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

    fn current_snapshot(&self) -> Option<Snapshot<TypeConfig>> {
        let meta = self
            .ledger()
            .snapshot
            .clone()
            .filter(|_| *self.snapshots.borrow() != Snapshots::Gone)?;
        Some(Snapshot {
            meta,
            snapshot: Box::new(SnapshotFile {
                path: "none".into(),
            }),
        })
    }
}

#[derive(Clone)]
pub struct Log(Arc<Shared>);

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Stored<Vec<Entry<TypeConfig>>> {
        Ok(self
            .0
            .log()
            .entries
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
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

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Stored<()> {
        self.0.log().vote = Some(*vote);
        self.0.record(Call::SaveVote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<u64>>> {
        Ok(self.0.log().vote)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Stored<()>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
    {
        let mut log = self.0.log();
        log.entries
            .extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        if *self.0.holds_back.borrow() {
            log.flushed.push(callback);
        } else {
            callback.log_io_completed(Ok(()));
        }
        Ok(())
    }

    async fn truncate(&mut self, since: LogId<u64>) -> Stored<()> {
        self.0.log().entries.split_off(&since.index);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId<u64>) -> Stored<()> {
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
    async fn build_snapshot(&mut self) -> Stored<Snapshot<TypeConfig>> {
        self.0.record(Call::Build);
        let snapshots = *self.0.snapshots.borrow();
        let mut ledger = self.0.ledger();
        let meta = SnapshotMeta {
            last_log_id: ledger.applied,
            last_membership: ledger.membership.clone(),
            snapshot_id: format!("{:?}", ledger.applied),
        };
        let meta = match snapshots {
            Snapshots::Failed => {
                return Err(StorageIOError::write_snapshot(
                    None,
                    &io::Error::other("no space left"),
                )
                .into());
            }
            Snapshots::Empty => SnapshotMeta::default(),
            Snapshots::Taken | Snapshots::Gone => meta,
        };
        ledger.snapshot = Some(meta.clone());
        Ok(Snapshot {
            meta,
            snapshot: Box::new(SnapshotFile {
                path: "none".into(),
            }),
        })
    }
}

impl RaftStateMachine<TypeConfig> for Ledger {
    type SnapshotBuilder = Ledger;

    async fn applied_state(
        &mut self,
    ) -> Stored<(Option<LogId<u64>>, StoredMembership<u64, Member>)> {
        let ledger = self.0.ledger();
        Ok((ledger.applied, ledger.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Stored<Vec<Reply>>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
    {
        let mut ledger = self.0.ledger();
        let mut replies = Vec::new();
        for entry in entries {
            ledger.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                ledger.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            replies.push(Reply::default());
        }
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> Ledger {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<SnapshotFile>> {
        Ok(Box::new(SnapshotFile {
            path: "none".into(),
        }))
    }

    /// Returns only after the log was purged.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<u64, Member>,
        _: Box<SnapshotFile>,
    ) -> Stored<()> {
        self.0.record(Call::Install);
        self.0.called(Call::Purge, 1).await;
        let mut ledger = self.0.ledger();
        ledger.applied = meta.last_log_id;
        ledger.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<TypeConfig>>> {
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

pub type Answered<T> = Result<T, RPCError<u64, Member, RaftError<u64>>>;

impl RaftNetwork<TypeConfig> for Peer {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Answered<AppendEntriesResponse<u64>> {
        self.shared.record(Call::Append(self.target));
        if let Some(last) = request.entries.last() {
            let mut sent = self.shared.sent.lock();
            sent.insert(self.target, last.log_id.index);
        }
        let peers = *self.shared.peers.borrow();
        match peers {
            Peers::OneFollows if self.target == 2 => Ok(AppendEntriesResponse::Success),
            Peers::Lack | Peers::FailSnapshots | Peers::TakeNothing
                if self.target == 4 && request.prev_log_id.is_some() =>
            {
                Ok(AppendEntriesResponse::Conflict)
            }
            Peers::TakeNothing if self.target == 4 => {
                // openraft sends the rest at once, and would never let its other tasks run.
                tokio::time::sleep(HEARTBEAT / 10).await;
                Ok(AppendEntriesResponse::PartialSuccess(None))
            }
            Peers::Follow | Peers::Lack | Peers::FailSnapshots | Peers::TakeNothing => {
                Ok(AppendEntriesResponse::Success)
            }
            Peers::Hang | Peers::OneFollows => pending().await,
            Peers::Unreachable => Err(RPCError::Unreachable(Unreachable::new(&io::Error::other(
                "no route to the peer",
            )))),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> Answered<VoteResponse<u64>> {
        self.shared
            .record(Call::RequestVote(request.vote.leader_id.term));
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        _: Snapshot<TypeConfig>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        self.shared.record(Call::SendSnapshot);
        let peers = *self.shared.peers.borrow();
        match peers {
            Peers::Hang | Peers::OneFollows | Peers::Lack => pending().await,
            Peers::Unreachable => Err(StreamingError::Unreachable(Unreachable::new(
                &io::Error::other("no route to the peer"),
            ))),
            Peers::FailSnapshots => Err(StreamingError::Network(NetworkError::new(
                &io::Error::other("the connection broke"),
            ))),
            Peers::Follow | Peers::TakeNothing => Ok(SnapshotResponse::new(vote)),
        }
    }

    fn backoff(&self) -> Backoff {
        self.shared.record(Call::Backoff);
        Backoff::new(std::iter::repeat(HEARTBEAT))
    }
}

pub fn config() -> Config {
    Config {
        heartbeat_interval: millis(HEARTBEAT),
        election_timeout_min: millis(ELECTION),
        election_timeout_max: millis(ELECTION) + 1,
        enable_elect: false,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        ..Config::default()
    }
}

pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).expect("the time is short")
}

pub async fn start(shared: &Arc<Shared>, config: Config) -> Raft<TypeConfig> {
    let config = Arc::new(config.validate().expect("the configuration is valid"));
    let raft = Raft::new(
        1,
        config,
        Peer {
            shared: shared.clone(),
            target: 0,
        },
        Log(shared.clone()),
        Ledger(shared.clone()),
    )
    .await;
    raft.expect("openraft starts")
}

pub fn members() -> BTreeMap<u64, Member> {
    (1..=3).map(|node| (node, Member::default())).collect()
}

/// The elected leader of a cluster of three.
pub async fn leader(shared: &Arc<Shared>) -> Raft<TypeConfig> {
    let raft = start(shared, config()).await;
    raft.initialize(members()).await.expect("the log is empty");
    raft.trigger().elect().await.expect("openraft is running");
    reaches(&raft, "this replica leads", |metrics| {
        metrics.current_leader == Some(1)
    })
    .await;
    raft
}

/// Waits until the metrics satisfy a condition.
pub async fn reaches(
    raft: &Raft<TypeConfig>,
    what: &str,
    is_there: impl FnMut(&Metrics) -> bool,
) -> Metrics {
    let mut metrics = raft.metrics();
    let there = tokio::time::timeout_at(soon().into(), metrics.wait_for(is_there)).await;
    let there = there
        .ok()
        .and_then(|there| there.ok().map(|metrics| metrics.clone()));
    there.unwrap_or_else(|| panic!("{what}: {:?}", raft.metrics().borrow()))
}

/// Whether openraft runs for ten election timeouts, and its metrics do not satisfy a condition
/// meanwhile.
pub async fn never_reaches(
    raft: &Raft<TypeConfig>,
    is_there: impl FnMut(&Metrics) -> bool,
) -> bool {
    let mut metrics = raft.metrics();
    tokio::time::timeout(ELECTION * 10, metrics.wait_for(is_there))
        .await
        .is_err()
}

pub fn id(term: u64, index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(term, 2), index)
}

/// An append from replica 2, which leads this term.
pub fn append(
    term: u64,
    entries: impl IntoIterator<Item = u64>,
) -> AppendEntriesRequest<TypeConfig> {
    let entry = |index| {
        let payload = match index {
            0 => EntryPayload::Membership(Membership::new(
                vec![members().into_keys().collect()],
                members(),
            )),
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
pub async fn write(raft: &Raft<TypeConfig>, entries: usize) {
    for _ in 0..entries {
        let writing = raft.client_write(Proposal::from(Bytes::from_static(b"entry")));
        let written = tokio::time::timeout_at(soon().into(), writing).await;
        written
            .expect("the entry is committed in time")
            .expect("the entry is committed");
    }
}
