//! Per-row digests, which show in which rows two replicas diverge.

use std::collections::{BTreeMap, BTreeSet};

use super::disk::row_digest;
use super::error::StoreError;
use super::key::{ROWS, ROWS_END, decode_key};
use super::scan::SnapshotScan;
use crate::Key;

/// The digest of each row as it is stored, by its stored key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowDigests(pub BTreeMap<Vec<u8>, u128>);

impl RowDigests {
    /// Reads the rows of a scan.
    pub fn read(mut scan: SnapshotScan) -> Result<RowDigests, StoreError> {
        let mut rows = RowDigests::default();
        let mut items = Vec::new();
        let mut buffer = Vec::new();
        scan.skip_trail();
        let mut more = true;
        while more {
            more = scan.read_batch(&mut items)?;
            for (key, value) in items
                .drain(..)
                .filter(|(key, _)| key.first() >= Some(&ROWS))
            {
                if key.first() >= Some(&ROWS_END) {
                    return Ok(rows);
                }
                let digest = row_digest(&key, &value, &mut buffer);
                // The keys of a value's further parts begin with its own, and no other key does.
                let whole = rows
                    .0
                    .last_key_value()
                    .map(|(last, _)| last)
                    .filter(|last| key.starts_with(last));
                let whole = whole.cloned().unwrap_or_else(|| key.to_vec());
                let sum = rows.0.entry(whole).or_default();
                *sum = sum.wrapping_add(digest);
            }
        }
        Ok(rows)
    }

    /// The sum of all digests.
    pub fn sum(&self) -> u128 {
        self.0
            .values()
            .fold(0, |sum, digest| sum.wrapping_add(*digest))
    }

    /// The rows that differ, or that only one of the two has.
    pub fn differing(&self, other: &RowDigests) -> BTreeSet<Key> {
        let keys = self.0.keys().chain(other.0.keys());
        keys.filter(|key| self.0.get(*key) != other.0.get(*key))
            .filter_map(|key| decode_key(key))
            .collect()
    }
}
