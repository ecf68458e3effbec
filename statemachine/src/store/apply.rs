//! Applies an entry to the ledger, and writes what it changed in one batch.

use std::sync::atomic::Ordering;

use super::batch::StagedBatch;
use super::error::StoreError;
use super::feed::Bounds;
use super::{Store, index};
use crate::{Applied, Entry, Ledger};

impl Store {
    /// Applies an entry to the ledger, and atomically writes its changes with the caller's
    /// position. They survive a process crash after [`Store::flush`]. After an error the store
    /// rejects further writes.
    pub fn apply(&self, entry: &Entry, position: &[u8]) -> Result<Applied, StoreError> {
        self.apply_with(position, |ledger| ledger.apply(entry))
    }

    /// Writes the position of an entry that has no commands.
    pub fn advance(&self, position: &[u8]) -> Result<(), StoreError> {
        self.apply_with(position, |_| Applied::default()).map(drop)
    }

    /// Whether the history exceeds its bounds by more than the last entry could drop. Each further
    /// entry drops more.
    pub fn has_trim_backlog(&self) -> bool {
        self.has_trim_backlog.load(Ordering::Relaxed)
    }

    pub(crate) fn apply_with(
        &self,
        position: &[u8],
        change: impl FnOnce(&mut Ledger) -> Applied,
    ) -> Result<Applied, StoreError> {
        self.write(position, change, Bounds::from_ledger)
    }

    /// Moves all changes from the feed to the audit trail.
    pub(super) fn empty_feed(&self) -> Result<(), StoreError> {
        let position = self.position().unwrap_or_default();
        while self.history_extent().count() > 0 {
            self.write(&position, |_| Applied::default(), |_| Bounds::NO_FEED)?;
        }
        Ok(())
    }

    fn write(
        &self,
        position: &[u8],
        change: impl FnOnce(&mut Ledger) -> Applied,
        bounds: impl FnOnce(&Ledger) -> Bounds,
    ) -> Result<Applied, StoreError> {
        let mut writer = self.writer.lock();
        let writer = &mut *writer;
        writer.begin_write()?;
        let applied = self.with_ledger_mut(|ledger| {
            // If it is set, a preview panicked and left the ledger half-changed.
            if self.previewing.load(Ordering::Acquire) {
                Err(StoreError::Failed)
            } else {
                Ok(change(ledger))
            }
        })?;

        let bounds = {
            let ledger = self.ledger.read();
            writer.encode_rows(&ledger, &applied)?;
            bounds(&ledger)
        };

        let mut meta = self.meta();
        let before = meta.history;
        meta.position = Some(position.to_vec());
        meta.rules = self.ledger.read().tables().clock().rules;

        let disk = self.disk.read();
        let views = self.views.lock();
        let mut staged = StagedBatch::new(&disk, &views);
        writer.stage_rows(&mut staged, &mut meta)?;
        writer
            .feed
            .stage_changes(&mut staged, &applied.changes, &mut meta)?;
        let mut audit = self.trail.write();
        let lost = writer
            .feed
            .trim(&mut staged, &mut audit, &mut meta, bounds, before.next)?;
        index::stage_updates(
            &mut staged,
            &self.tail.read(),
            &writer.feed.index_pairs,
            before,
            &mut meta,
        )?;
        staged.commit(&meta, &mut writer.buffer)?;
        drop(audit);

        self.has_trim_backlog
            .store(writer.feed.has_trim_backlog, Ordering::Relaxed);
        self.trimmed.fetch_add(lost, Ordering::Relaxed);
        {
            let mut tail = self.tail.write();
            tail.extend_from_slice(&writer.feed.index_pairs);
            let covered = tail.partition_point(|(_, revision)| *revision < meta.indexed);
            tail.drain(..covered);
        }
        *self.meta.write() = meta;
        writer.end_write();
        Ok(applied)
    }
}
