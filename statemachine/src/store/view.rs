//! A consistent read view of the whole store at one log entry, while writes continue.
//!
//! sled has no snapshot iterators. The reader therefore scans the keys in order, a few at a time,
//! and each write saves the old values of the keys that the reader has not reached yet
//! (copy-on-write). [`Options::aside_bytes`](super::Options::aside_bytes) bounds the saved data.
//! New history records have new keys, which the reader skips by revision.
//!
//! A write saves the old values before sled gets the new ones. Whatever the reader finds in sled is
//! thus either unchanged or overridden by a saved value, so it reads sled without a lock that
//! entries would wait for.

use std::collections::BTreeMap;

use sled::IVec;

use super::chunks::Item;
use super::error::StoreError;
use super::key::{ROWS, TRAIL, revision_in_key};
use super::meta::Meta;
use crate::Revision;

/// About how many bytes an entry of a map takes beside its key and value.
const ENTRY_BYTES: usize = 64;

/// The state of a full scan.
#[derive(Debug)]
pub(super) struct View {
    /// All keys before this one are read.
    pub(super) next: Vec<u8>,
    /// Changes from this revision on are newer than the scan.
    history_end: Revision,
    /// The old values of keys from `next` on that were changed since the reader began. `None` for a
    /// key that was not there.
    saved_values: BTreeMap<IVec, Option<IVec>>,
    pub(super) bytes: usize,
    allowed: usize,
    replaced: bool,
}

impl View {
    pub(super) fn new(meta: &Meta, allowed: usize) -> View {
        View {
            next: vec![TRAIL],
            history_end: meta.history.next,
            saved_values: BTreeMap::new(),
            bytes: 0,
            allowed,
            replaced: false,
        }
    }

    /// Sets aside the old values of a batch that the reader has yet to read.
    pub(super) fn save_old_values(&mut self, old: &[(IVec, Option<IVec>)]) {
        if self.bytes > self.allowed {
            return;
        }
        for (key, value) in old {
            if key[..] >= self.next[..]
                && !self.is_newer_change(key)
                && !self.saved_values.contains_key(key)
            {
                self.bytes += entry_bytes(key, value.as_ref());
                self.saved_values.insert(key.clone(), value.clone());
            }
        }
        if self.bytes > self.allowed {
            self.saved_values.clear();
        }
    }

    /// Leaves out the audit trail, except for values that are set aside already.
    pub(super) fn skip_trail(&mut self) {
        self.next = std::mem::take(&mut self.next).max(vec![ROWS]);
    }

    pub(super) fn mark_replaced(&mut self) {
        self.replaced = true;
    }

    fn is_newer_change(&self, key: &[u8]) -> bool {
        revision_in_key(key).is_some_and(|revision| revision >= self.history_end)
    }

    /// Appends the next keys and values to `items`, ascending. `stored` has the first that sled had
    /// from `next` on, at any time since the reader began. Returns `false` after the last.
    pub(super) fn advance(
        &mut self,
        stored: Vec<Item>,
        items: &mut Vec<Item>,
    ) -> Result<bool, StoreError> {
        if self.replaced {
            return Err(StoreError::SnapshotReplaced);
        }
        if self.bytes > self.allowed {
            return Err(StoreError::SnapshotOverrun {
                bytes: self.bytes,
                allowed: self.allowed,
            });
        }
        let last = stored.last().map(|(key, _)| key.clone());
        let mut found: BTreeMap<IVec, IVec> = stored
            .into_iter()
            .filter(|(key, _)| !self.is_newer_change(key))
            .collect();
        let mut behind = std::mem::take(&mut self.saved_values);
        if let Some(last) = &last {
            self.next = [&last[..], &[0]].concat();
            self.saved_values = behind.split_off(&self.next[..]);
        }
        for (key, value) in behind {
            self.bytes -= entry_bytes(&key, value.as_ref());
            match value {
                Some(value) => found.insert(key, value),
                None => found.remove(&key),
            };
        }
        items.extend(found);
        Ok(last.is_some())
    }
}

fn entry_bytes(key: &IVec, value: Option<&IVec>) -> usize {
    key.len() + value.map_or(0, |value| value.len()) + ENTRY_BYTES
}
