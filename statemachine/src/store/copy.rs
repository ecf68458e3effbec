//! Copies the ledger from its stored rows. Cloning it would keep entries waiting for as long as
//! that takes.

use std::sync::Arc;

use sled::IVec;

use super::Store;
use super::disk::{count_parts, decode_row};
use super::error::StoreError;
use super::key::{ROWS, ROWS_END};
use super::scan::SnapshotScan;
use crate::{Key, Ledger, Row};

impl Store {
    /// Returns a copy of the ledger as of the latest entry, without blocking later entries.
    pub fn copy_ledger(self: &Arc<Store>) -> Result<Ledger, StoreError> {
        let mut rows = Rows {
            scan: self.begin_snapshot(),
            items: Vec::new().into_iter(),
        };
        rows.scan.skip_trail();
        let mut failed = Ok(());
        let ledger = Ledger::from_rows(std::iter::from_fn(|| {
            rows.next_row().unwrap_or_else(|error| {
                failed = Err(error);
                None
            })
        }));
        failed?;
        ledger.map_err(|bad| StoreError::Damaged(bad.to_string()))
    }
}

/// The rows of a scan, which come after its audit trail and before its feed.
struct Rows {
    scan: SnapshotScan,
    items: std::vec::IntoIter<(IVec, IVec)>,
}

impl Rows {
    fn next_row(&mut self) -> Result<Option<(Key, Row)>, StoreError> {
        let Some((key, first)) = self
            .next_item()?
            .filter(|(key, _)| key[..] < [ROWS_END][..])
        else {
            return Ok(None);
        };
        let mut value = first.to_vec();
        // If a part is missing, the value fails its checksum.
        for _ in 1..count_parts(&first) {
            value.extend_from_slice(&self.next_item()?.unwrap_or_default().1);
        }
        decode_row(&key, &value).map(Some)
    }

    fn next_item(&mut self) -> Result<Option<(IVec, IVec)>, StoreError> {
        let mut more = true;
        while more && self.items.len() == 0 {
            let mut items = Vec::new();
            more = self.scan.read_batch(&mut items)?;
            items.retain(|(key, _)| key.first() >= Some(&ROWS));
            self.items = items.into_iter();
        }
        Ok(self.items.next())
    }
}
