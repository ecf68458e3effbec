//! Rewrites the sled database while entries are applied. sled 0.34.7 hardly ever shrinks its file.
//!
//! The records are copied in key order, a few at a time, while a journal collects all that sled gets
//! meanwhile. The copy is exact once it has the last key, and then the journal. Entries wait only for
//! the journal's last writes, and for the rename that switches databases.

use std::path::Path;

use super::Store;
use super::chunks::Writes;
use super::disk::Disk;
use super::error::StoreError;
use super::open::{database_number, read_current, remove_path, set_current};
use super::operations::Operation;

const STEP_RECORDS: usize = 256;
/// Each round copies what was written during the one before, and so is shorter.
const CATCH_UP_ROUNDS: usize = 4;

impl Store {
    /// The approximate size of the compressed records, without sled's overhead and garbage. The
    /// first call after [`Store::open`] reads them all.
    pub fn live_bytes(&self) -> Result<u64, StoreError> {
        self.disk.read().tree.measure_live_bytes()
    }

    /// Replaces the database with a copy that has no garbage. It gives up, and returns `false`, as
    /// soon as `may_continue` says so. An error or a crash loses nothing.
    pub fn compact(&self, mut may_continue: impl FnMut() -> bool) -> Result<bool, StoreError> {
        let _replacing = self.replacing.lock();
        let previous = self.disk.read().path().to_owned();
        let number = database_number(&previous).unwrap_or(0) + 1;
        let fresh = self.dir.join(format!("rows-{number}"));

        self.disk.read().tree.start_journal();
        let switched = self
            .copy_database(&fresh, &mut may_continue)
            .and_then(|copy| copy.map(|copy| self.switch_to(copy, number)).transpose());
        self.disk.read().tree.stop_journal();

        // If the switch has failed after its rename, a crash could bring back either name. The next
        // start then removes the other database.
        if matches!(switched, Ok(Some(()))) {
            remove_path(&previous)?;
        } else if self.disk.read().path() == previous {
            remove_path(&fresh)?;
        }
        Ok(switched?.is_some())
    }

    /// Returns a verified and synced copy, which lacks only what the journal has.
    fn copy_database(
        &self,
        path: &Path,
        may_continue: &mut dyn FnMut() -> bool,
    ) -> Result<Option<Disk>, StoreError> {
        remove_path(path)?;
        let copy = Disk::open(
            path,
            self.options.cache_bytes,
            &self.operations.share_with_copy(),
        )?;
        let source = self.disk.read();

        let mut next_key = Some(vec![0]);
        while let Some(from) = next_key {
            if !may_continue() {
                return Ok(None);
            }

            let records = source.tree.range_without_pending(from..).take(STEP_RECORDS);
            let writes: Writes = records
                .map(|record| record.map(|(key, value)| (key, Some(value))))
                .collect::<Result<_, _>>()?;
            next_key = writes
                .last_key_value()
                .map(|(key, _)| [&key[..], &[0]].concat());
            copy.tree.write(writes)?;

            // Each replay writes every chunk that it touches again. Frequent ones would leave as much
            // garbage in the copy as the original has.
            let is_journal_full = source.tree.journal_bytes() as u64 >= self.options.cache_bytes;
            if is_journal_full || next_key.is_none() {
                replay_journal(&source, &copy)?;
            }
        }

        copy.check()?;
        for _ in 0..CATCH_UP_ROUNDS {
            replay_journal(&source, &copy)?;
            copy.sync()?;
        }
        Ok(may_continue().then_some(copy))
    }

    fn switch_to(&self, copy: Disk, number: u64) -> Result<(), StoreError> {
        let writer = self.writer.lock();
        let mut disk = self.disk.write();
        copy.operations.promote();
        disk.tree.write_pending()?;
        // This is one batch, so that a power cut after the switch leaves whole entries.
        copy.tree.write(disk.tree.take_journal())?;
        copy.flush()?;

        let renamed = {
            let _renaming = self.operations.begin(Operation::WriteStore);
            set_current(&self.dir, number)
        };
        if renamed.is_err() && read_current(&self.dir)? != Some(number) {
            return renamed;
        }
        let previous = std::mem::replace(&mut *disk, copy);

        // Closing a large database takes long, and entries need not wait for it.
        drop(disk);
        drop(writer);
        let _closing = self.operations.begin(Operation::CompactStore);
        drop(previous);
        renamed
    }
}

/// Writes record by record, because one huge batch can deadlock sled.
fn replay_journal(source: &Disk, copy: &Disk) -> Result<(), StoreError> {
    let mut journal = source.tree.take_journal().into_iter();
    journal.try_for_each(|write| copy.tree.write([write].into()))
}
