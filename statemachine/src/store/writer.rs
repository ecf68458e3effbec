//! Writes the rows that an entry modified, and keeps the writer's state between entries.

use super::batch::{StagedBatch, value_error};
use super::disk::row_digest;
use super::error::StoreError;
use super::feed::Feed;
use super::key::encode_key;
use super::kind_digests::KindDigests;
use super::meta::Meta;
use crate::{Applied, Ledger};

/// The writer's state. Its buffers are reused for every entry.
#[derive(Debug, Default)]
pub(super) struct Writer {
    /// Whether a write began and did not end.
    failed: bool,
    /// Keys and values of the rows that the entry touched, one after the other.
    bytes: Vec<u8>,
    rows: Vec<EncodedRow>,
    pub(super) buffer: Vec<u8>,
    pub(super) feed: Feed,
    /// The digests as of the last write.
    pub(super) kinds: KindDigests,
}

/// Where a row is in [`Writer::bytes`].
#[derive(Debug)]
struct EncodedRow {
    key_end: usize,
    /// `None` if the row is gone.
    value_end: Option<usize>,
    /// Whether it was not there before the entry, so that sled need not be searched for its old
    /// value.
    is_fresh: bool,
}

impl Writer {
    pub(super) fn new(kinds: KindDigests) -> Writer {
        Writer {
            kinds,
            ..Writer::default()
        }
    }

    /// Notes that a write begins, unless one before did not end.
    pub(super) fn begin_write(&mut self) -> Result<(), StoreError> {
        if self.failed {
            return Err(StoreError::Failed);
        }
        self.failed = true;
        Ok(())
    }

    pub(super) fn end_write(&mut self) {
        self.failed = false;
    }

    /// Resets the writer for another database, even if the last write failed.
    pub(super) fn reset(&mut self, kinds: KindDigests) {
        *self = Writer::new(kinds);
    }

    /// Encodes the rows that the entry touched, as they are now.
    pub(super) fn encode_rows(
        &mut self,
        ledger: &Ledger,
        applied: &Applied,
    ) -> Result<(), StoreError> {
        self.bytes.clear();
        self.rows.clear();
        for key in &applied.touched {
            encode_key(key, &mut self.bytes);
            let key_end = self.bytes.len();
            let there = ledger
                .tables()
                .encode_row(key, &mut self.bytes)
                .map_err(value_error(key))?;
            let value_end = there.then_some(self.bytes.len());
            self.rows.push(EncodedRow {
                key_end,
                value_end,
                is_fresh: applied.fresh.contains(key),
            });
        }
        Ok(())
    }

    /// Adds the encoded rows to the batch, and updates the store's metadata.
    pub(super) fn stage_rows(
        &mut self,
        staged: &mut StagedBatch<'_>,
        meta: &mut Meta,
    ) -> Result<(), StoreError> {
        let mut start = 0;
        for EncodedRow {
            key_end,
            value_end,
            is_fresh,
        } in &self.rows
        {
            let key = &self.bytes[start..*key_end];
            let value = value_end.map(|end| &self.bytes[*key_end..end]);
            start = value_end.unwrap_or(*key_end);
            let old = if *is_fresh {
                None
            } else {
                staged.disk.read_value(key)?
            };
            if old.as_deref() == value {
                continue;
            }
            if let Some(old) = &old {
                meta.rows -= 1;
                let digest = row_digest(key, old, &mut self.buffer);
                meta.digest = meta.digest.wrapping_sub(digest);
                self.kinds.subtract(key, digest);
            }
            if let Some(value) = value {
                meta.rows += 1;
                let digest = row_digest(key, value, &mut self.buffer);
                meta.digest = meta.digest.wrapping_add(digest);
                self.kinds.add(key, digest);
            }
            staged.put(key, value, old)?;
        }
        Ok(())
    }
}
