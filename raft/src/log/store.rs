//! openraft's log storage. Nothing is acknowledged before it is synced, except a leader's own
//! proposals: see [`Unsynced`].

#![allow(
    clippy::result_large_err,
    reason = "openraft's errors are returned as it wants them"
)]

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use holdfast_statemachine::rules;
use holdfast_statemachine::store::{Operation, Operations};
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader, StorageIOError};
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
use crate::types::{Entry, LogId, Proposal, StorageError, TypeConfig, Vote};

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
    telemetry: Arc<Telemetry>,
    operations: Operations,
    delays: DiskDelays,
    sync_times: SyncTimes,
    /// The last vote that this process has synced. Its first sync shows a leader how fast the disk is.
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
        // openraft sends one append at a time. Waiting for more would only delay that one.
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

    pub(crate) fn with_writes(self, writes: LogWrites) -> LogStore {
        LogStore { writes, ..self }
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

    /// Begins to sync the leader's proposals from this index on, and does not wait for that.
    fn flush_proposals(
        &self,
        log: &mut RaftLog<LogTypes>,
        first: u64,
        began: Instant,
    ) -> io::Result<()> {
        let flushed = FlushCallback::Proposals(
            self.unsynced.begin_sync(first),
            began,
            self.telemetry.metrics.log_sync.clone(),
        );
        match self.writes {
            LogWrites::Awaited { leader_delay } if !leader_delay.is_zero() => {
                let store = self.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(leader_delay).await;
                    // An error drops `flushed`, which reports it.
                    drop(store.flush(&mut store.write(), true, Some(flushed)));
                });
                Ok(())
            }
            _ => self.flush(log, true, Some(flushed)),
        }
    }

    pub(crate) fn sync_times(&self) -> SyncTimes {
        self.sync_times.clone()
    }

    /// The appends that are acknowledged and not synced yet.
    pub(crate) fn unsynced(&self) -> Unsynced {
        self.unsynced.clone()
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

    /// Purges the log up to the last entry of a snapshot that was installed before openraft
    /// started.
    ///
    /// If the log has another entry at that index, the entries after `committed` were never
    /// committed. They are truncated, as openraft does when it installs a snapshot itself.
    pub(crate) fn purge_to_snapshot(&self, last: LogId, committed: u64) -> io::Result<()> {
        let (sender, flushed) = std::sync::mpsc::channel();
        {
            let mut log = self.write();
            let purged = log.log_state().purged().cloned();
            let end = log.log_state().last().cloned();
            if purged.is_some_and(|id| id.0 >= last) || end.is_none_or(|id| id.0.index < last.index)
            {
                // Nothing is left to purge, or the whole log is older than the snapshot and
                // openraft purges it at its start.
                return Ok(());
            }

            let id_in_log = log
                .read(last.index, last.index + 1)
                .next()
                .transpose()?
                .map(|(id, _)| id.0);
            if id_in_log != Some(last) {
                log.truncate(committed + 1)?;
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
        self.read_entries(start, end, APPEND_BYTES_MAX)
            .map_err(|error| Error::Store(error.to_string()))
    }

    /// The entries from `start` up to but not including `end`, as many as fit into `bytes`, and at
    /// least one.
    fn read_entries(&self, start: u64, end: u64, bytes: usize) -> Result<Vec<Entry>, StorageError> {
        let mut entries = Vec::new();
        let mut size = 0;
        for record in self.read().read(start, end.max(start)) {
            let (id, payload) = record.map_err(|error| StorageIOError::read_logs(&error))?;
            size += payload.size();
            if size > bytes && !entries.is_empty() {
                break;
            }
            let entry = payload.into_entry(id.0);
            entries.push(
                entry.map_err(|error| StorageIOError::read_log_at_index(id.0.index, &error))?,
            );
        }
        Ok(entries)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.read_entries(start, end, usize::MAX)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        self.read_entries(start, end, APPEND_BYTES_MAX)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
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

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let (waiter, flushed) = oneshot::channel();
        {
            let mut log = self.write();
            log.save_vote(RecordVote(*vote))
                .map_err(|error| StorageIOError::write_vote(&error))?;

            // That a synced vote has won need not be durable: see `read_vote`.
            if self
                .synced_vote
                .is_some_and(|synced| synced.leader_id == vote.leader_id)
            {
                let written = self.flush(&mut log, false, None);
                return Ok(written.map_err(|error| StorageIOError::write_vote(&error))?);
            }
            self.flush(&mut log, true, Some(FlushCallback::Task(waiter)))
                .map_err(|error| StorageIOError::write_vote(&error))?;
        }

        // A vote that a restart could lose would let this replica vote twice in one term.
        match flushed.await {
            Ok(result) => result.map_err(|error| StorageIOError::write_vote(&error))?,
            Err(gone) => return Err(StorageIOError::write_vote(&gone).into()),
        }
        self.synced_vote = Some(*vote);

        // With this marker, `open` can tell a lost log from a new one.
        if !self.used.exists() {
            replace_file(&self.used, b"").map_err(|error| StorageIOError::write_vote(&error))?;
        }
        Ok(())
    }

    /// Returns the vote as uncommitted, whatever was saved.
    ///
    /// openraft 0.9.25 calls this at startup, and with a committed vote it would resume leading in
    /// the same term (`Engine::startup`). But the ledger of a restarted leader may lack entries
    /// that it acknowledged before. So it has to be elected, and to apply an entry of its new term,
    /// like any other replica.
    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        let vote = self
            .read()
            .log_state()
            .vote()
            .map(|vote: &RecordVote| vote.0);
        Ok(vote.map(|vote| Vote {
            committed: false,
            ..vote
        }))
    }

    /// Waits until the committed entries are on this disk. openraft 0.9.25 applies them only after
    /// this call (`RaftCore::run_command`), and stops permanently if it fails.
    ///
    /// Nothing is saved. The ledger's store says what is applied, and the next leader says what is
    /// committed.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let Some(committed) = committed else {
            return Ok(());
        };
        Ok(self
            .unsynced
            .wait_until_synced(committed.index)
            .await
            .map_err(|error| StorageIOError::write_logs(&error))?)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let began = Instant::now();
        let mut bytes = 0;
        let mut first = None;
        // Beginning a new file accesses the disk on this thread.
        let _writing = self.operations.begin(Operation::SyncLog);
        let mut are_proposals = true;

        let mut log = self.write();
        for entry in entries {
            first.get_or_insert(entry.log_id.index);
            // Only the replica that proposed an entry has its flag.
            are_proposals &= matches!(
                entry.payload,
                EntryPayload::Normal(Proposal {
                    logged: Some(_),
                    ..
                })
            );
            if let EntryPayload::Normal(Proposal { logged, traces, .. }) = &entry.payload {
                if let Some(logged) = logged {
                    logged.store(true, Ordering::Release);
                }
                self.telemetry
                    .traced
                    .record_append(entry.log_id.index, traces);
            }

            let payload = RecordPayload::encode_entry(entry.payload);
            let payload =
                payload.map_err(|error| StorageIOError::write_log_entry(entry.log_id, &error))?;
            bytes += payload.size() as u64;
            log.append([(RecordId(entry.log_id), payload)])
                .map_err(|error| StorageIOError::write_log_entry(entry.log_id, &error))?;
        }

        let flushing = if let Some(first) = first
            && are_proposals
        {
            // The leader replicates its proposals while it syncs them. `save_committed` waits for
            // that sync, so they have no effect before it.
            self.flush_proposals(&mut log, first, began)
                .map(|()| callback.log_io_completed(Ok(())))
        } else {
            // All other entries count towards a quorum once they are acknowledged, so that waits
            // for the sync.
            let flushed =
                FlushCallback::Entries(callback, began, self.telemetry.metrics.log_sync.clone());
            self.flush(&mut log, true, Some(flushed))
        };
        flushing.map_err(|error| StorageIOError::write_logs(&error))?;

        self.appended.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    async fn truncate(&mut self, since: LogId) -> Result<(), StorageError> {
        let mut log = self.write();
        log.truncate(since.index)
            .map_err(|error| StorageIOError::write_logs(&error))?;
        // This need not be synced. The entries were never committed, so they may come back after a
        // crash. The sync of the next append covers this record, too, because raft-log 0.4.6 writes
        // records in order (`FlushWorker::run_inner` in chunked-wal 0.2.3).
        Ok(self
            .flush(&mut log, false, None)
            .map_err(|error| StorageIOError::write_logs(&error))?)
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        let mut log = self.write();
        log.purge(RecordId(upto))
            .map_err(|error| StorageIOError::write_logs(&error))?;
        // With `sync`, raft-log 0.4.6 removes the purged files after it has synced the record of
        // the purge (`RaftLog::flush`). Without, a power cut could leave a log whose beginning is
        // missing and was never purged.
        Ok(self
            .flush(&mut log, true, None)
            .map_err(|error| StorageIOError::write_logs(&error))?)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use openraft::CommittedLeaderId;
    use openraft::storage::RaftLogStorageExt;

    use super::*;
    use crate::log::check::skip_record;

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
                let log_id = LogId::new(CommittedLeaderId::new(1, 7), index);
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
