//! The journal: this Node's attachments, stored on disk.
//!
//! While the controller is unreachable, a sandbox may reuse the IPs of an earlier sandbox of its
//! Pod. That is safe only while the ledger still has the earlier attachment, which two rules
//! ensure:
//!
//! - A record is removed from disk before its release is reported to the controller.
//! - A release is not reported until the controller knows every sandbox that was served from that
//!   record.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::time::SystemTime;

use holdfast_cni::{Add, AttachmentId, Directory, Record, has_namespace};
use parking_lot::Mutex;

use crate::controller::Attached;
use crate::files::{self, with_path};

/// The records on the disk, and the calls in progress.
pub struct Journal {
    pub directory: Directory,
    boot: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    records: BTreeMap<AttachmentId, Record>,
    /// The attachments with an ADD in progress, once for each ADD.
    adding: Vec<AttachmentId>,
    /// The existing attachments that the controller refuses to record.
    refused: BTreeSet<AttachmentId>,
    /// The attachments whose records are not yet synced to disk.
    unsynced: BTreeSet<AttachmentId>,
}

impl State {
    /// The existing attachments that are not yet reported to the controller.
    fn unreported_records<'a>(
        &'a self,
        ended: &'a BTreeSet<AttachmentId>,
    ) -> impl Iterator<Item = &'a Record> {
        let is_due = |id| !ended.contains(id) && !self.refused.contains(id);
        self.records
            .values()
            .filter(move |record| !record.recorded && is_due(&record.add.id))
    }
}

pub struct Counts {
    pub all: usize,
    pub recorded: usize,
    pub refused: usize,
    pub adding: usize,
}

/// An ADD in progress. Its attachment's release is not reported meanwhile, so a late response
/// cannot bring back the record of a deleted attachment.
pub struct PendingAdd<'a> {
    journal: &'a Journal,
    add: &'a Add,
    /// A namespace that the agent cannot see now must not count as gone later.
    sees_netns: bool,
}

impl Journal {
    pub fn open(directory: Directory, boot: String) -> io::Result<Journal> {
        let read = || {
            fs::create_dir_all(directory.journal())?;
            fs::create_dir_all(directory.spool())?;
            directory.records()
        };
        let records = read()
            .map_err(with_path(&directory.0))?
            .into_iter()
            .map(|record| (record.add.id.clone(), record))
            .collect();
        Ok(Journal {
            directory,
            boot,
            state: Mutex::new(State {
                records,
                ..State::default()
            }),
        })
    }

    pub fn begin_add<'a>(&'a self, add: &'a Add) -> PendingAdd<'a> {
        self.state.lock().adding.push(add.id.clone());
        PendingAdd {
            journal: self,
            add,
            sees_netns: has_namespace(&add.netns) == Some(true),
        }
    }

    pub fn counts(&self) -> Counts {
        let state = self.state.lock();
        let recorded = state
            .records
            .values()
            .filter(|record| record.recorded)
            .count();
        Counts {
            all: state.records.len(),
            recorded,
            refused: state.refused.len(),
            adding: state.adding.len(),
        }
    }

    pub fn recorded_ids(&self) -> BTreeSet<AttachmentId> {
        self.state
            .lock()
            .records
            .iter()
            .filter(|(_, record)| record.recorded)
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// The listed attachments whose interface has since been added with other addresses, as in a
    /// restored ledger.
    pub fn find_outdated(&self, listed: &[Record]) -> Vec<AttachmentId> {
        let state = self.state.lock();
        let ips = |record: &Record| {
            record
                .addresses
                .iter()
                .map(|attached| attached.address.addr())
                .collect::<BTreeSet<_>>()
        };
        let differs = |record: &&Record| {
            state
                .records
                .get(&record.add.id)
                .is_some_and(|own| own.recorded && ips(own) != ips(record))
        };
        listed
            .iter()
            .filter(differs)
            .map(|record| record.add.id.clone())
            .collect()
    }

    /// `expected` is [`Journal::recorded_ids`] from before the list was requested.
    ///
    /// An attachment that only the ledger has is copied and not ended, because its sandbox may run
    /// although the journal was lost.
    pub fn merge_ledger_list(
        &self,
        mut expected: BTreeSet<AttachmentId>,
        listed: Vec<Record>,
    ) -> io::Result<()> {
        let mut state = self.state.lock();
        state.refused.clear();
        for record in listed {
            let id = &record.add.id;
            expected.remove(id);
            // The DEL of a spooled attachment may be on its way to the ledger.
            if !state.records.contains_key(id) && !self.directory.has_ended(id)? {
                self.write_record(&mut state, record)?;
            }
        }
        expected
            .iter()
            .try_for_each(|id| self.set_recorded(&mut state, id, false))
    }

    /// Ends the attachments whose sandboxes are gone, and returns them.
    pub fn end_vanished_sandboxes(&self) -> io::Result<Vec<AttachmentId>> {
        let ended = self.directory.ended()?;
        // An existing namespace overrides the boot ID, whose file may have been deleted.
        let is_gone =
            |record: &Record| !has_namespace(&record.add.netns).unwrap_or(record.boot == self.boot);
        let records: Vec<Record> = self.state.lock().records.values().cloned().collect();
        let gone = records
            .into_iter()
            .filter(is_gone)
            .map(|record| record.add.id)
            .filter(|id| !ended.contains(id));
        gone.map(|id| self.directory.end(&id).map(|()| id))
            .collect()
    }

    pub fn unreported_records(&self) -> io::Result<Vec<Record>> {
        let ended = self.directory.ended()?;
        Ok(self
            .state
            .lock()
            .unreported_records(&ended)
            .cloned()
            .collect())
    }

    pub fn mark_recorded(&self, id: &AttachmentId) -> io::Result<()> {
        self.set_recorded(&mut self.state.lock(), id, true)
    }

    /// Marks an attachment as refused by the controller. It is reported again after the next list.
    pub fn mark_refused(&self, id: &AttachmentId) {
        self.state.lock().refused.insert(id.clone());
    }

    /// Removes the records of at most `limit` spooled attachments. Their release may then be
    /// reported.
    pub fn remove_ended_records(&self, limit: usize) -> io::Result<Vec<AttachmentId>> {
        let ended = self.directory.ended()?;
        let mut state = self.state.lock();
        let has_heir = |record: &Record| {
            state
                .unreported_records(&ended)
                .any(|heir| heir.add.is_like(&record.add))
        };
        let is_due = |id: &&AttachmentId| {
            !state.adding.contains(id) && !state.records.get(id).is_some_and(has_heir)
        };
        let due: Vec<AttachmentId> = ended.iter().filter(is_due).take(limit).cloned().collect();
        for id in &due {
            state.records.remove(id);
            state.refused.remove(id);
            state.unsynced.remove(id);
            files::remove_if_exists(&self.directory.journal().join(id.to_string()))?;
        }
        drop(state);
        if !due.is_empty() {
            File::open(self.directory.journal())?.sync_all()?;
        }
        Ok(due)
    }

    /// Call once the controller has recorded these releases.
    pub fn remove_from_spool(&self, ids: &[AttachmentId]) -> io::Result<()> {
        ids.iter().try_for_each(|id| {
            files::remove_if_exists(&self.directory.conflicts().join(id.to_string()))
        })?;
        ids.iter().try_for_each(|id| {
            files::remove_if_exists(&self.directory.spool().join(id.to_string()))
        })
    }

    /// Makes new records durable, so that their Pods can restart after a power cut without the
    /// controller.
    pub fn sync(&self) -> io::Result<()> {
        let unsynced = std::mem::take(&mut self.state.lock().unsynced);
        let folder = self.directory.journal();
        for id in &unsynced {
            File::open(folder.join(id.to_string()))?.sync_all()?;
        }
        if unsynced.is_empty() {
            Ok(())
        } else {
            File::open(folder)?.sync_all()
        }
    }

    fn set_recorded(&self, state: &mut State, id: &AttachmentId, recorded: bool) -> io::Result<()> {
        let Some(record) = state.records.get_mut(id) else {
            return Ok(());
        };
        record.recorded = recorded;
        let record = record.clone();
        self.write_record(state, record)
    }

    /// No Pod waits for a sync here. Only a power cut loses the record, and that ends its sandbox
    /// too.
    fn write_record(&self, state: &mut State, record: Record) -> io::Result<()> {
        let new = self.directory.journal().join(".new");
        let file = record.add.id.to_string();
        fs::write(&new, serde_json::to_vec(&record)?).map_err(with_path(&new))?;
        fs::rename(&new, self.directory.journal().join(file)).map_err(with_path(&new))?;
        state.unsynced.insert(record.add.id.clone());
        state.records.insert(record.add.id.clone(), record);
        Ok(())
    }
}

impl PendingAdd<'_> {
    pub fn build_request(&self) -> Add {
        Add {
            netns: if self.sees_netns {
                self.add.netns.clone()
            } else {
                String::new()
            },
            ..self.add.clone()
        }
    }

    pub fn record_response(&self, attached: &Attached) -> io::Result<()> {
        self.write_record(&mut self.journal.state.lock(), attached, true)
    }

    /// Answers with the addresses of an earlier sandbox of the Pod, if the ledger still has one.
    ///
    /// An ADD without a UID matches no record, because it may be for the next Pod of that name.
    pub fn reuse_addresses(&self) -> io::Result<Option<Attached>> {
        let mut state = self.journal.state.lock();
        let to_attached = |Record {
                               add,
                               addresses,
                               is_migration_target,
                               ..
                           }: &Record| Attached {
            addresses: addresses.clone(),
            pod_uid: add.pod.uid.clone(),
            is_migration_target: *is_migration_target,
        };
        let earlier = state
            .records
            .values()
            .find(|record| record.recorded && record.add.is_like(self.add));
        let Some(attached) = earlier.map(to_attached) else {
            return Ok(None);
        };
        match state.records.get(&self.add.id) {
            Some(own) => Ok(own.add.is_like(self.add).then(|| to_attached(own))),
            None => self
                .write_record(&mut state, &attached, false)
                .map(|()| Some(attached)),
        }
    }

    fn write_record(
        &self,
        state: &mut State,
        attached: &Attached,
        recorded: bool,
    ) -> io::Result<()> {
        let mut add = self.build_request();
        add.pod.uid.clone_from(&attached.pod_uid);
        let record = Record {
            add,
            addresses: attached.addresses.clone(),
            boot: self.journal.boot.clone(),
            began: SystemTime::now(),
            recorded,
            unseen_netns: (!self.sees_netns).then(|| self.add.netns.clone()),
            is_migration_target: attached.is_migration_target,
        };
        self.journal.write_record(state, record)
    }
}

impl Drop for PendingAdd<'_> {
    fn drop(&mut self) {
        let adding = &mut self.journal.state.lock().adding;
        if let Some(at) = adding.iter().position(|id| *id == self.add.id) {
            adding.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests;
