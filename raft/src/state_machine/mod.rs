//! openraft's state machine: applies entries to the ledger, and installs snapshots.

mod debug_log;
mod recency;
pub(crate) mod store_writer;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use futures::{Stream, TryStreamExt};
use holdfast_statemachine::rules;
use holdfast_statemachine::store::{Operation, Options};
use holdfast_statemachine::{self as ledger, Millis, Store};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::watch;

pub(crate) use self::recency::Recency;
use crate::divergence::{Checkpoints, Marks};
use crate::error::Error;
use crate::snapshot::{SnapshotBuilder, SnapshotDir, name_snapshot};
use crate::storage::applied::{Applied, Position};
use crate::storage::delays::DiskDelays;
use crate::telemetry::Telemetry;
use crate::types::{
    Entry, LogId, Payload, Proposal, Reply, Snapshot, SnapshotFile, SnapshotMeta, StoredMembership,
    TypeConfig,
};

/// The ledger as openraft uses it.
#[derive(Debug)]
pub struct StateMachine {
    store: Arc<Store>,
    snapshots: Arc<SnapshotDir>,
    /// Never contended, because openraft waits for each call.
    /// Using the applier after a panic is safe, because the store then refuses all writes.
    applier: Arc<Mutex<Applier>>,
    pub(crate) delays: DiskDelays,
}

/// Applies entries, and publishes its progress.
#[derive(Debug)]
struct Applier {
    store: Arc<Store>,
    position: Position,
    /// See [`Applied::stamped`].
    stamped: Option<(Millis, Instant)>,
    /// See [`Applied::clock_sample`].
    clock_sample: Option<(Millis, Instant)>,
    /// `None` outside a running replica, where every entry is replayed.
    recency: Option<Recency>,
    applied: watch::Sender<Applied>,
    checkpoints: Arc<Checkpoints>,
    marks: Arc<Marks>,
    telemetry: Arc<Telemetry>,
}

impl StateMachine {
    /// `store` has applied at least what the newest snapshot holds.
    pub(crate) fn new(
        store: Arc<Store>,
        snapshots: Arc<SnapshotDir>,
    ) -> Result<StateMachine, Error> {
        let position = Position::decode(store.position().as_deref())?;
        let clock = store.read(|ledger| ledger.tables().clock());
        let revision = clock.revision;
        let rules = clock.rules;
        let reached = Applied {
            log_id: position.applied,
            revision,
            rules,
            time: None,
            stamped: None,
            clock_sample: None,
        };
        let applier = Applier {
            store: store.clone(),
            position,
            stamped: None,
            clock_sample: None,
            recency: None,
            applied: watch::Sender::new(reached),
            checkpoints: Arc::default(),
            marks: Arc::default(),
            telemetry: Arc::default(),
        };
        Ok(StateMachine {
            store,
            snapshots,
            applier: Arc::new(Mutex::new(applier)),
            delays: DiskDelays::default(),
        })
    }

    /// Opens a store and snapshots in these directories.
    pub fn open(ledger: &Path, snapshots: &Path) -> Result<StateMachine, Error> {
        let opened = Store::open(ledger, Options::default())
            .map_err(|error| Error::Store(error.to_string()))?;
        StateMachine::new(
            Arc::new(opened.store),
            Arc::new(SnapshotDir::open(snapshots, 1)?),
        )
    }

    pub(crate) fn set_recency(&self, recency: Recency) {
        self.applier.lock().recency = Some(recency);
    }

    pub(crate) fn subscribe_applied(&self) -> watch::Receiver<Applied> {
        self.applier.lock().applied.subscribe()
    }

    pub(crate) fn checkpoints(&self) -> Arc<Checkpoints> {
        self.applier.lock().checkpoints.clone()
    }

    /// Shared with the other components of the replica.
    pub(crate) fn telemetry(&self) -> Arc<Telemetry> {
        self.applier.lock().telemetry.clone()
    }

    pub(crate) fn marks(&self) -> Arc<Marks> {
        self.applier.lock().marks.clone()
    }

    /// Returns a reply for each entry.
    pub(crate) async fn apply_entries(&self, entries: Vec<Entry>) -> io::Result<Vec<Reply>> {
        self.delays
            .wait(Operation::WriteStore, self.store.operations())
            .await;

        let applier = self.applier.clone();
        // A large entry would block the runtime's other tasks for too long.
        let working = tokio::task::spawn_blocking(move || {
            let mut applier = applier.lock();
            let replies = entries
                .into_iter()
                .map(|entry| applier.apply_entry(entry))
                .collect::<io::Result<Vec<_>>>()?;
            applier.publish_applied();
            Ok(replies)
        });
        working.await?
    }
}

impl Applier {
    fn apply_entry(&mut self, entry: Entry) -> io::Result<Reply> {
        let id = entry.log_id;
        self.position.applied = Some(id);
        let reply = self.apply_payload(id, entry.payload)?;
        self.checkpoints
            .record(id.index, self.store.digest(), self.store.kind_digests());
        Ok(reply)
    }

    fn apply_payload(&mut self, id: LogId, payload: Payload) -> io::Result<Reply> {
        match payload {
            // Each leader begins its term with one.
            EntryPayload::Blank => {
                self.telemetry.metrics.leader_changes.inc();
                self.advance_position()
            }
            EntryPayload::Membership(membership) => {
                tracing::info!(index = id.index, ?membership, "membership changed");
                self.position.membership = StoredMembership::new(Some(id), membership);
                let reply = self.advance_position()?;
                // A replica that is removed while it is down notices that only if its store says
                // that it was a member.
                self.store.flush().map_err(io::Error::other)?;
                Ok(reply)
            }
            EntryPayload::Normal(proposal) if proposal.is_mark() => {
                let reply = self.advance_position()?;
                self.marks.record(id.index, self.store.begin_snapshot());
                Ok(reply)
            }
            EntryPayload::Normal(proposal) => self.apply_proposal(id, &proposal),
        }
    }

    fn encoded_position(&self) -> io::Result<Vec<u8>> {
        self.position.encode().map_err(io::Error::other)
    }

    /// Moves the position past an entry that changes no row.
    fn advance_position(&self) -> io::Result<Reply> {
        let position = self.encoded_position()?;
        self.store.advance(&position).map_err(io::Error::other)?;
        Ok(Reply::default())
    }

    fn apply_proposal(&mut self, id: LogId, proposal: &Proposal) -> io::Result<Reply> {
        let index = id.index;
        let term = id.leader_id.term;
        self.telemetry.traced.record_step(index, "commit", None);
        let began = Instant::now();
        let decoded = proposal.decode();
        let (proposed_at, commands) =
            decoded.map_err(|error| io::Error::other(Error::undecodable_entry(index, error)))?;
        if let Some(found) = rules::beyond(term, &commands) {
            return Err(io::Error::other(Error::unsupported_entry_version(
                index, found,
            )));
        }
        let entry = ledger::Entry {
            index,
            term,
            proposed_at,
            commands,
        };
        let position = self.encoded_position()?;
        let applied = self
            .store
            .apply(&entry, &position)
            .map_err(io::Error::other)?;
        self.telemetry
            .metrics
            .record_applied(&entry, &applied, began.elapsed());
        self.telemetry
            .traced
            .record_step(index, "apply", Some(began));
        for change in &applied.changes {
            debug_log::log_change(&self.store, index, change);
        }
        let clock = self.store.read(|ledger| ledger.tables().clock());
        self.stamped = Some((clock.time, began));
        if let Some(recency) = &self.recency
            && recency.is_recent(id, began)
        {
            self.clock_sample = self.stamped;
        }
        Ok(Reply {
            outcomes: applied.outcomes,
            revision: clock.revision,
        })
    }

    /// Notifies waiters of the ledger's progress.
    fn publish_applied(&self) {
        let clock = self.store.read(|ledger| ledger.tables().clock());
        let time = (clock.time > 0).then(|| (clock.time, Instant::now()));
        let revision = clock.revision;
        let rules = clock.rules;
        let stamped = self.stamped;
        self.applied.send_replace(Applied {
            log_id: self.position.applied,
            revision,
            rules,
            time,
            stamped,
            clock_sample: self.clock_sample,
        });
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applier = self.applier.lock();
        Ok((
            applier.position.applied,
            applier.position.membership.clone(),
        ))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        let replies = self.apply_entries(entries).await?;

        for (responder, reply) in responders.into_iter().zip(replies) {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            store: self.store.clone(),
            snapshots: self.snapshots.clone(),
            telemetry: self.telemetry(),
        }
    }

    /// Replaces the ledger by a snapshot whose file is synced and has its final name already.
    ///
    /// openraft then purges the log up to the snapshot. The store may not survive a power cut, and
    /// the next start installs the file again.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        tracing::info!(snapshot = name_snapshot(meta), "installing a snapshot");
        let store = self.store.clone();
        let began = Instant::now();
        let installed = tokio::task::spawn_blocking(move || store.install(&snapshot.path)).await?;
        installed.map_err(|error| {
            io::Error::other(Error::from_store_error("the leader's snapshot", error))
        })?;

        let mut applier = self.applier.lock();
        applier
            .telemetry
            .metrics
            .snapshot_install
            .observe(began.elapsed().as_secs_f64());
        applier.position =
            Position::decode(self.store.position().as_deref()).map_err(io::Error::other)?;
        tracing::info!(
            index = applier.position.applied.map(|id| id.index),
            "installed a snapshot"
        );
        applier.publish_applied();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshots.newest().map(|(meta, file)| Snapshot {
            meta,
            snapshot: file,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored::Stored;

    #[tokio::test]
    async fn only_an_entry_with_a_time_is_compared_with_the_clock() {
        let dir = tempfile::tempdir().expect("a directory");
        let machine = StateMachine::open(&dir.path().join("ledger"), &dir.path().join("snapshots"))
            .expect("opens");
        let entry = |index, payload| Entry {
            log_id: LogId::from_layout((1, 1, index)),
            payload,
        };
        let applied = machine.subscribe_applied();
        let timed = Proposal::encode(1_000, &[]).expect("encodes");
        machine
            .apply_entries(vec![entry(1, EntryPayload::Normal(timed))])
            .await
            .expect("applies");
        let stamped = applied.borrow().stamped.expect("it has a time");
        let untimed = vec![
            entry(2, EntryPayload::Blank),
            entry(3, EntryPayload::Normal(Proposal::comparison_mark())),
        ];
        machine.apply_entries(untimed).await.expect("applies");
        assert_eq!(applied.borrow().stamped, Some(stamped));
    }
}
