//! The atomic write batch of one log entry.

use std::sync::Arc;

use parking_lot::Mutex;
use sled::IVec;

use super::chunks::Writes;
use super::disk::{Disk, PART_BYTES, count_parts};
use super::error::StoreError;
use super::key::{META, part_key};
use super::meta::Meta;
use super::view::View;
use crate::codec::{self, CodecError, Kind};

/// A batch being built. During a full scan, it also keeps the values that it will overwrite.
pub(super) struct StagedBatch<'a> {
    pub(super) disk: &'a Disk,
    batch: Writes,
    views: &'a [Arc<Mutex<View>>],
    old: Vec<(IVec, Option<IVec>)>,
}

impl<'a> StagedBatch<'a> {
    pub(super) fn new(disk: &'a Disk, views: &'a [Arc<Mutex<View>>]) -> StagedBatch<'a> {
        StagedBatch {
            disk,
            batch: Writes::new(),
            views,
            old: Vec::new(),
        }
    }

    /// Puts a value, or removes it if `new` is `None`. `old` is the whole value that is stored
    /// under the key now.
    pub(super) fn put(
        &mut self,
        key: &[u8],
        new: Option<&[u8]>,
        old: Option<IVec>,
    ) -> Result<(), StoreError> {
        let long = |value: &[u8]| value.len() > PART_BYTES;
        if new.is_some_and(long) || old.as_deref().is_some_and(long) {
            return self.put_parts(key, new.unwrap_or(&[]));
        }
        self.batch.insert(key.into(), new.map(IVec::from));
        if !self.views.is_empty() {
            self.old.push((IVec::from(key), old));
        }
        Ok(())
    }

    /// Puts a value in parts, and removes the further parts of a longer value before it. An empty
    /// value removes all parts.
    fn put_parts(&mut self, key: &[u8], new: &[u8]) -> Result<(), StoreError> {
        let before = self.disk.tree.get(key)?.as_deref().map_or(0, count_parts);
        let mut chunks = new.chunks(PART_BYTES);
        let now = u16::try_from(new.len().div_ceil(PART_BYTES)).unwrap_or(u16::MAX);
        for number in 0..before.max(now) {
            let key = if number == 0 {
                key.to_vec()
            } else {
                part_key(key, number)
            };
            let old = self.disk.tree.get(&key)?;
            self.batch
                .insert(key[..].into(), chunks.next().map(IVec::from));
            if !self.views.is_empty() {
                self.old.push((IVec::from(key), old));
            }
        }
        Ok(())
    }

    /// Puts a value of the history under a key that was never used. Readers of the whole store see
    /// from the revision in the key that it is newer than what they read, and leave it out.
    pub(super) fn put_new(&mut self, key: &[u8], value: &[u8]) {
        if value.len() <= PART_BYTES {
            self.batch.insert(key.into(), Some(value.into()));
            return;
        }
        for (number, part) in (0u16..).zip(value.chunks(PART_BYTES)) {
            let key = if number == 0 {
                key.to_vec()
            } else {
                part_key(key, number)
            };
            self.batch.insert(key.into(), Some(part.into()));
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Result<(), StoreError> {
        match self.disk.read_value(key)? {
            Some(old) => self.put(key, None, Some(old)),
            None => Ok(()),
        }
    }

    /// Writes the batch. In the same step, readers of the whole store get the old values that they
    /// have yet to read.
    pub(super) fn commit(mut self, meta: &Meta, buffer: &mut Vec<u8>) -> Result<(), StoreError> {
        buffer.clear();
        codec::encode_into(Kind::Meta, meta, buffer)
            .map_err(value_error(&"the store's metadata"))?;
        self.batch.insert(META.into(), Some(buffer[..].into()));
        let mut views: Vec<_> = self.views.iter().map(|view| view.lock()).collect();
        for view in &mut views {
            view.save_old_values(&self.old);
        }
        self.disk.tree.write(self.batch)
    }
}

pub(super) fn value_error(key: &impl std::fmt::Debug) -> impl FnOnce(CodecError) -> StoreError {
    move |source| StoreError::Value {
        key: format!("{key:?}"),
        source,
    }
}
