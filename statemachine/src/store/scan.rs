//! A full scan of the store at one log entry, concurrent with writes. Snapshots and checks use it.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use sled::IVec;

use super::Store;
use super::error::StoreError;
use super::meta::Meta;
use super::operations::Operation;
use super::snapshot_file::{self, SnapshotInfo};
use super::view::View;
use crate::Revision;

/// How many keys are read in one step. Entries wait while a step is merged with the old values, so
/// it is short.
const STEP_KEYS: usize = 256;

/// A scan of everything that is stored, as of the entry at which the scan began. While it exists,
/// the store sets old values aside for it.
#[derive(Debug)]
pub struct SnapshotScan {
    store: Arc<Store>,
    view: Arc<Mutex<View>>,
    meta: Meta,
    revision: Revision,
    /// Whether sled has all writes from before the scan. The scan needs no later ones.
    is_written: bool,
}

impl SnapshotScan {
    /// The store's metadata as of that entry.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// The ledger's revision as of that entry.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// How many bytes of old values are set aside and not read yet.
    pub fn aside_bytes(&self) -> usize {
        self.view.lock().bytes
    }

    /// Writes a snapshot to `path`. After an error there is no new file of that name, and one that
    /// was there before is unchanged.
    pub fn write_to(mut self, path: &Path) -> Result<SnapshotInfo, StoreError> {
        let info = SnapshotInfo {
            meta: self.meta.clone(),
            revision: self.revision,
        };

        let operations = self.store.operations.clone();
        let mut writing = Some(operations.begin(Operation::WriteSnapshot));
        snapshot_file::write(path, &info, |items| {
            // Reading may wait for a lock, which is no disk access.
            writing.take();
            let has_more = self.read_batch(items);
            writing.replace(operations.begin(Operation::WriteSnapshot));
            has_more
        })?;
        Ok(info)
    }

    /// Spares a reader of rows most of the audit trail, which precedes them.
    pub(super) fn skip_trail(&mut self) {
        self.view.lock().skip_trail();
    }

    /// Appends the next stored keys and values to `items`, ascending. Returns `false` after the
    /// last.
    pub(crate) fn read_batch(&mut self, items: &mut Vec<(IVec, IVec)>) -> Result<bool, StoreError> {
        let disk = self.store.disk.read();
        if !self.is_written {
            disk.tree.write_pending()?;
            self.is_written = true;
        }
        let from = self.view.lock().next.clone();
        let stored = disk
            .tree
            .range_without_pending(from..)
            .take(STEP_KEYS)
            .collect::<Result<Vec<_>, _>>()?;
        self.view.lock().advance(stored, items)
    }
}

impl Drop for SnapshotScan {
    fn drop(&mut self) {
        self.store
            .views
            .lock()
            .retain(|view| !Arc::ptr_eq(view, &self.view));
    }
}

impl Store {
    /// Begins to read everything that is stored as of the latest entry. This only waits for an
    /// entry that is being written.
    pub fn begin_snapshot(self: &Arc<Store>) -> SnapshotScan {
        let _writer = self.writer.lock();
        let meta = self.meta();
        let view = Arc::new(Mutex::new(View::new(&meta, self.options.aside_bytes)));
        self.views.lock().push(Arc::clone(&view));
        let revision = meta.history.last();
        SnapshotScan {
            store: Arc::clone(self),
            view,
            meta,
            revision,
            is_written: false,
        }
    }
}
