//! openraft's log storage. No entry is acknowledged before it is synced.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use futures::stream::{self, Stream};
use holdfast_statemachine::rules;
use holdfast_statemachine::store::{Operation, Operations};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogIdOptionExt, LogState, OptionalSend, RaftLogReader};
use raft_log::RaftLog;
use raft_log::api::raft_log_writer::RaftLogWriter;
use tokio::sync::oneshot;

use super::check::check_log;
use super::flushed::FlushCallback;
use super::record::{LogTypes, RecordId, RecordPayload, RecordVote};
use super::sync_times::SyncTimes;
use super::unsynced::Unsynced;
use crate::config::{APPEND_BYTES_MAX, LogWrites};
use crate::error::Error;
use crate::storage::data_dir::replace_file;
use crate::storage::delays::DiskDelays;
use crate::telemetry::Telemetry;
use crate::types::{Entry, LogId, NodeId, TypeConfig, Vote};

/// The size of a log file. Purged entries are freed one file at a time.
const FILE_BYTES: usize = 32 << 20;
/// Entries that are kept in memory, for followers that are a little behind and for the state
/// machine.
const CACHE_BYTES: usize = 16 << 20;
/// The buffer with which raft-log reads the files while it opens them.
const READ_BUFFER_BYTES: usize = 1 << 20;

/// A replica's vote and log entries, on disk. Clones share the log.
#[derive(Clone, Debug)]
pub struct LogStore {
    /// std's lock, because it poisons: a log that a panic left half-changed must not be used again.
    log: Arc<RwLock<RaftLog<LogTypes>>>,
    dir: PathBuf,
    /// The marker file that shows that this log has been used; see [`LogStore::open`].
    used: PathBuf,
    /// The size on disk when the log was opened, and the bytes of entries appended since.
    appended: Arc<AtomicU64>,
    unsynced: Unsynced,
    writes: LogWrites,
    /// This replica, whose proposals `writes` may delay.
    node: Option<NodeId>,
    telemetry: Arc<Telemetry>,
    operations: Operations,
    delays: DiskDelays,
    sync_times: SyncTimes,
    /// The last vote that this process has synced.
    synced_vote: Option<Vote>,
    /// The last result of [`LogStore::peek_extent`].
    last_extent: Arc<parking_lot::Mutex<(Option<LogId>, u64)>>,
}

/// Only an error about the log's bytes is damage. raft-log keeps the kind of an error that the
/// system reports.
fn classify_open_error(dir: &Path, error: io::Error) -> Error {
    use io::ErrorKind::{InvalidData, InvalidInput, Other, UnexpectedEof};
    match error.kind() {
        InvalidData | InvalidInput | Other | UnexpectedEof => Error::Damaged {
            path: dir.to_owned(),
            offset: 0,
            why: error.to_string(),
        },
        _ => Error::io("open", dir)(error),
    }
}

impl LogStore {
    /// Opens the log, or creates an empty one. A last record that a crash cut short is dropped. Any
    /// other damage is an error that names the file and the place in it.
    ///
    /// `used` is a file beside the log that is written with the first vote. If it exists and the
    /// log is empty, the votes of this replica are lost. That is [`Error::LogLost`], in which
    /// `name` is the replica's.
    pub fn open(dir: &Path, used: &Path, name: &str) -> Result<LogStore, Error> {
        // If the volume is merely unmounted, its mount point must stay untouched.
        if used.exists()
            && (!dir.exists() || dir.read_dir().is_ok_and(|mut files| files.next().is_none()))
        {
            return Err(Error::LogLost {
                path: dir.to_owned(),
                name: name.to_owned(),
            });
        }
        std::fs::create_dir_all(dir).map_err(Error::io("create", dir))?;

        let mut config = raft_log::Config::new(dir.display());
        config.log_cache_capacity = Some(CACHE_BYTES);
        config.wal.chunk_max_size = Some(FILE_BYTES);
        config.wal.read_buffer_size = Some(READ_BUFFER_BYTES);
        // Group commit has batched the commands already. Waiting for more would only delay them.
        config.wal.flush_batch_wait = Some(Duration::ZERO);

        check_log(dir)?;
        let log =
            RaftLog::open(Arc::new(config)).map_err(|error| classify_open_error(dir, error))?;
        let appended = Arc::new(AtomicU64::new(log.on_disk_size()));
        let store = LogStore {
            log: Arc::new(RwLock::new(log)),
            dir: dir.to_owned(),
            used: used.to_owned(),
            appended,
            unsynced: Unsynced::default(),
            writes: LogWrites::default(),
            node: None,
            telemetry: Arc::default(),
            operations: Operations::default(),
            delays: DiskDelays::default(),
            sync_times: SyncTimes::default(),
            synced_vote: None,
            last_extent: Arc::default(),
        };

        // A replica that has forgotten its vote could vote twice in one term.
        if store.is_unused() && store.used.exists() {
            return Err(Error::LogLost {
                path: store.dir,
                name: name.to_owned(),
            });
        }
        Ok(store)
    }

    pub(crate) fn with_writes(self, writes: LogWrites, node: NodeId) -> LogStore {
        LogStore {
            writes,
            node: Some(node),
            ..self
        }
    }

    pub(crate) fn with_telemetry(self, telemetry: Arc<Telemetry>) -> LogStore {
        LogStore { telemetry, ..self }
    }

    pub(crate) fn with_operations(self, operations: Operations, delays: DiskDelays) -> LogStore {
        LogStore {
            operations,
            delays,
            ..self
        }
    }

    /// The last purged entry and the size on disk. While the log is being written, these are the
    /// previous values, because that write may hang.
    pub(crate) fn peek_extent(&self) -> (Option<LogId>, u64) {
        let mut extent = self.last_extent.lock();
        if let Ok(log) = self.log.try_read() {
            *extent = (log.log_state().purged().map(|id| id.0), log.on_disk_size());
        }
        *extent
    }

    /// Hands all records so far to raft-log's thread, which writes them, syncs them if `sync` is
    /// set, and notifies `flushed`.
    fn flush(
        &self,
        log: &mut RaftLog<LogTypes>,
        sync: bool,
        flushed: Option<FlushCallback>,
    ) -> io::Result<()> {
        let flushed = flushed.map(|flushed| {
            let syncing = self.operations.begin(Operation::SyncLog);
            FlushCallback::Timed(
                syncing,
                Instant::now(),
                self.sync_times(),
                Box::new(flushed),
            )
        });
        if self.writes == LogWrites::Queued {
            return log.flush(sync, flushed);
        }

        let (sender, done) = std::sync::mpsc::channel();
        log.flush(sync, Some(FlushCallback::Thread(sender)))?;
        let result = done.recv().map_err(io::Error::other)?;
        if let Some(flushed) = flushed {
            self.delays.run_after(Operation::SyncLog, || {
                raft_log::Callback::send(flushed, result);
            });
        }
        Ok(())
    }

    fn write_entry(&self, log: &mut RaftLog<LogTypes>, entry: Entry) -> io::Result<()> {
        if let EntryPayload::Normal(proposal) = &entry.payload {
            self.telemetry
                .traced
                .record_append(entry.log_id.index, &proposal.traces);
        }

        let payload = RecordPayload::encode_entry(entry.payload)?;
        self.appended
            .fetch_add(payload.size() as u64, Ordering::Relaxed);
        log.append([(RecordId(entry.log_id), payload)]).map(drop)
    }

    /// How long a simulation delays the sync of this entry.
    fn find_simulated_delay(&self, entry: &Entry) -> Option<Duration> {
        let LogWrites::Awaited { leader_delay } = self.writes else {
            return None;
        };
        let is_own_proposal = Some(entry.log_id.leader_id.node_id) == self.node
            && matches!(entry.payload, EntryPayload::Normal(_));
        (is_own_proposal && !leader_delay.is_zero()).then_some(leader_delay)
    }

    pub(crate) fn sync_times(&self) -> SyncTimes {
        self.sync_times.clone()
    }

    /// Writes the vote again, and does not wait for its sync. The time of that sync shows a leader
    /// how fast this disk is, even if no entry follows.
    pub(crate) fn time_first_sync(&self) -> io::Result<()> {
        let mut log = self.write();
        let Some(vote) = log.log_state().vote().cloned() else {
            return Ok(());
        };

        log.save_vote(vote)?;
        let (unawaited, _) = oneshot::channel();
        self.flush(&mut log, true, Some(FlushCallback::Task(unawaited)))
    }

    /// Why entries could not be written, if that has happened.
    pub(crate) fn find_write_failure(&self) -> Option<String> {
        self.unsynced.find_failure()
    }

    /// Whether the log holds neither a vote nor an entry, and never did.
    pub fn is_unused(&self) -> bool {
        let log = self.read();
        let state = log.log_state();
        state.vote().is_none() && state.last().is_none()
    }

    /// The log's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The log's size on disk, in bytes.
    pub fn disk_bytes(&self) -> u64 {
        self.read().on_disk_size()
    }

    /// A counter that grows by the bytes of each entry appended. Only differences between two
    /// readings mean something.
    pub fn appended_bytes(&self) -> u64 {
        self.appended.load(Ordering::Relaxed)
    }

    /// The last entry that was purged.
    pub fn purged(&self) -> Option<LogId> {
        self.read().log_state().purged().map(|id| id.0)
    }

    /// The last entry, even if it was purged.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.read().log_state().last().map(|id| id.0)
    }

    /// Drops the whole log if it does not lead up to the last entry of an installed snapshot.
    ///
    /// openraft does that when it installs a snapshot, but a crash may come in between. At its next
    /// start it would refuse such a log, or keep entries that contradict the snapshot
    /// (`StorageHelper::get_initial_state`).
    pub(crate) fn drop_if_replaced_by(&self, last: LogId) -> io::Result<()> {
        let (sender, flushed) = std::sync::mpsc::channel();
        {
            let mut log = self.write();
            let purged = log.log_state().purged().map(|id| id.0);
            let in_log = log.read(last.index, last.index + 1).next().transpose()?;
            if purged.index() >= Some(last.index) || in_log.is_some_and(|(id, _)| id.0 == last) {
                return Ok(());
            }

            let first = log.read(0, u64::MAX).next().transpose()?;
            if let Some((first, _)) = first {
                log.truncate(first.0.index)?;
            }
            log.purge(RecordId(last))?;
            log.flush(true, Some(FlushCallback::Thread(sender)))?;
        }
        flushed.recv().map_err(io::Error::other)?
    }

    fn read(&self) -> RwLockReadGuard<'_, RaftLog<LogTypes>> {
        self.log
            .read()
            .expect("no thread panics while it holds the log")
    }

    fn write(&self) -> RwLockWriteGuard<'_, RaftLog<LogTypes>> {
        self.log
            .write()
            .expect("no thread panics while it holds the log")
    }

    /// Fails if an unapplied entry activates an unsupported cluster version or has a newer format.
    /// A replica that was elected with such a log would commit that entry.
    pub(crate) fn check_versions_supported(&self, applied: Option<LogId>) -> Result<(), Error> {
        let after = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        let (purged, last) = {
            let log = self.read();
            let state = log.log_state();
            (state.purged().map(|id| id.0), state.last().map(|id| id.0))
        };

        let mut next = after(applied.max(purged));
        let end = after(last);
        while next < end {
            let entries = self.read_batch(next, end)?;
            let Some(read) = entries.last() else {
                return Ok(());
            };
            next = read.log_id.index + 1;

            for entry in entries {
                let EntryPayload::Normal(proposal) = entry.payload else {
                    continue;
                };
                let term = entry.log_id.leader_id.term;
                let index = entry.log_id.index;

                match proposal.decode() {
                    Ok((_, commands)) => {
                        if let Some(found) = rules::beyond(term, &commands) {
                            return Err(Error::unsupported_entry_version(index, found));
                        }
                    }
                    Err(newer) if newer.is_newer() => {
                        return Err(Error::undecodable_entry(index, newer));
                    }
                    // The state machine reports any other error when it applies the entry.
                    Err(_) => {}
                }
            }
        }

        Ok(())
    }

    /// The first entries from `start` up to but not including `end`, as many as one append may
    /// have.
    pub(crate) fn read_batch(&self, start: u64, end: u64) -> Result<Vec<Entry>, Error> {
        self.read_entries(start..end, APPEND_BYTES_MAX)
            .map_err(|error| Error::Store(error.to_string()))
    }

    /// The first entries of a range, as many as fit into `bytes`, and at least one.
    fn read_entries(&self, range: Range<u64>, bytes: usize) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut size = 0;
        for record in self.read().read(range.start, range.end.max(range.start)) {
            let (id, payload) = record?;
            size += payload.size();
            if size > bytes && !entries.is_empty() {
                break;
            }
            entries.push(payload.into_entry(id.0)?);
        }
        Ok(entries)
    }
}

fn to_range(bounds: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match bounds.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index + 1,
        Bound::Unbounded => 0,
    };
    let end = match bounds.end_bound() {
        Bound::Included(index) => index + 1,
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.read_entries(to_range(&range), usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_entries(start..end, APPEND_BYTES_MAX)
    }

    /// openraft reads the entries that it applies through this, so it waits until they are synced.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        let range = to_range(&range);
        let synced = self.unsynced.wait_until_synced(range.end).await;

        let entries = synced.and_then(|()| self.read_entries(range, usize::MAX));
        stream::iter(match entries {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.read().log_state().vote().map(|vote| vote.0))
    }
}

/// The commit index is not saved. The ledger's store says what is applied, and the next leader says
/// what is committed.
impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let log = self.read();
        let state = log.log_state();
        let id = |id: Option<&RecordId>| id.map(|id| id.0);
        Ok(LogState {
            last_purged_log_id: id(state.purged()),
            last_log_id: id(state.last()),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (waiter, flushed) = oneshot::channel();
        {
            let mut log = self.write();
            log.save_vote(RecordVote(*vote))?;

            // That a synced vote has won need not be durable. After a restart, a leader must be
            // elected again, and a follower waits until any lease is over.
            if self
                .synced_vote
                .is_some_and(|synced| synced.leader_id == vote.leader_id)
            {
                return self.flush(&mut log, false, None);
            }
            self.flush(&mut log, true, Some(FlushCallback::Task(waiter)))?;
        }

        // A vote that a restart could lose would let this replica vote twice in one term.
        flushed.await.map_err(io::Error::other)??;
        self.synced_vote = Some(*vote);

        // With this marker, `open` can tell a lost log from a new one.
        if !self.used.exists() {
            replace_file(&self.used, b"")?;
        }
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let began = Instant::now();
        let mut entries = entries.into_iter().peekable();
        let first = entries.peek();
        let delay = first.and_then(|entry| self.find_simulated_delay(entry));
        let first_index = first.map_or(u64::MAX, |entry| entry.log_id.index);
        let mut syncing = self.unsynced.begin_sync(first_index, callback);

        // Beginning a new file accesses the disk on this thread.
        let _writing = self.operations.begin(Operation::SyncLog);
        let mut log = self.write();
        if let Err(error) = entries.try_for_each(|entry| self.write_entry(&mut log, entry)) {
            syncing.complete(Err(io::Error::new(error.kind(), error.to_string())));
            return Err(error);
        }

        let seconds = self.telemetry.metrics.log_sync.clone();
        let flushed = Some(FlushCallback::Entries(syncing, began, seconds));
        if let Some(delay) = delay {
            let store = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                // An error drops `flushed`, which reports it.
                drop(store.flush(&mut store.write(), true, flushed));
            });
            return Ok(());
        }
        self.flush(&mut log, true, flushed)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mut log = self.write();
        if log.log_state().last().map(|id| id.0.index) <= last.index() {
            return Ok(());
        }

        log.truncate(last.next_index())?;
        // This need not be synced. The entries were never committed, so they may come back after a
        // crash. The sync of the next append covers this record, too, because raft-log 0.4.6 writes
        // records in order (`FlushWorker::run_inner` in chunked-wal 0.2.3).
        self.flush(&mut log, false, None)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut log = self.write();
        log.purge(RecordId(upto))?;
        // With `sync`, raft-log 0.4.6 removes the purged files after it has synced the record of
        // the purge (`RaftLog::flush`). Without, a power cut could leave a log whose beginning is
        // missing and was never purged.
        self.flush(&mut log, true, None)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use openraft::storage::RaftLogStorageExt;

    use super::*;
    use crate::log::check::skip_record;
    use crate::stored::Stored;

    /// Pins how raft-log 0.4.6 handles the bytes that a crash may leave after the last complete
    /// record. If it opened the last of these files, `check::truncate_file` would not be needed.
    #[tokio::test]
    async fn raft_log_opens_with_part_of_a_record_or_zeros_and_not_both() {
        for (part, zeros, opens) in [(0, 0, true), (20, 0, true), (0, 20, true), (20, 20, false)] {
            let root = tempfile::tempdir().expect("a directory");
            let dir = root.path().join("log");
            let mut log =
                LogStore::open(&dir, &root.path().join("log-used"), "a").expect("a new log opens");
            for index in 0..3 {
                let log_id = LogId::from_layout((1, 7, index));
                log.blocking_append([Entry {
                    log_id,
                    payload: EntryPayload::Blank,
                }])
                .await
                .expect("it is written");
            }
            drop(log);
            let path = fs::read_dir(&dir)
                .expect("it is there")
                .next()
                .expect("a file")
                .expect("a file")
                .path();
            let mut bytes = fs::read(&path).expect("it is read");
            let third = last_record(&bytes);
            let part = if part == 0 { third } else { third + part };
            bytes.truncate(part);
            bytes.resize(part + zeros, 0);
            fs::write(&path, bytes).expect("it is written");
            let config = Arc::new(raft_log::Config::new(dir.display()));
            let opened = RaftLog::<LogTypes>::open(config);
            assert_eq!(
                opened.is_ok(),
                opens,
                "{part} bytes and {zeros} zeros: {:?}",
                opened.err()
            );
        }
    }

    #[tokio::test]
    async fn a_log_is_dropped_unless_it_has_the_last_entry_of_the_snapshot() {
        let id = |term, index| LogId::from_layout((term, 7, index));

        // The log has the entries 0 to 4 of term 2.
        for (last, is_kept) in [
            (id(2, 3), true),
            (id(3, 3), false),
            (id(3, 4), false),
            (id(2, 9), false),
            (id(1, 9), false),
        ] {
            let root = tempfile::tempdir().expect("a directory");
            let open = || LogStore::open(&root.path().join("log"), &root.path().join("used"), "a");
            let mut log = open().expect("a new log opens");
            let blank = |index| Entry {
                log_id: id(2, index),
                payload: EntryPayload::Blank,
            };
            log.blocking_append((0..5).map(blank))
                .await
                .expect("they are written");

            log.drop_if_replaced_by(last).expect("it is written");
            drop(log);

            let log = open().expect("it opens again");
            let wanted = if is_kept {
                (None, Some(id(2, 4)))
            } else {
                (Some(last), Some(last))
            };
            assert_eq!((log.purged(), log.last_log_id()), wanted, "{last}");
        }
    }

    /// Where the last record begins.
    fn last_record(bytes: &[u8]) -> usize {
        let mut rest = bytes;
        let mut start = 0;
        while !rest.is_empty() {
            start = bytes.len() - rest.len();
            skip_record(&mut rest).expect("the record is whole");
        }
        start
    }
}
