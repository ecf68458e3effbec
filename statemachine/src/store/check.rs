//! The full integrity check of the stored data.

use std::collections::BTreeMap;
use std::sync::Arc;

use sled::IVec;
use xxhash_rust::xxh3::xxh3_128;

use super::Store;
use super::disk::{count_parts, decode_row, decode_value, key_text, row_digest};
use super::error::StoreError;
use super::index::{Run, decode_piece, decode_piece_key};
use super::key::{CHANGES, INDEX, ROWS, ROWS_END, TRAIL, TRAIL_INDEX, revision_in_key};
use super::meta::Meta;
use super::search_keys::{IndexPair, for_each_index_hash};
use super::trail;
use crate::codec::Kind;
use crate::{Change, Ledger, Revision};

impl Store {
    /// The digest of the rows, computed again from what is stored.
    pub fn recompute_digest(self: &Arc<Store>) -> Result<u128, StoreError> {
        self.check().map(|meta| meta.digest)
    }

    /// Reads everything that is stored as of the latest entry, while later entries go on. Checks
    /// that:
    ///
    /// - every value decodes,
    /// - the rows have the number and the digest that are recorded,
    /// - the rows make a ledger without a violation,
    /// - the history has no gap,
    /// - the index has the pairs of the changes that the history keeps, and no others,
    /// - the audit trail has the records that its queues count, and its index has those of
    ///   addresses.
    pub fn check(self: &Arc<Store>) -> Result<Meta, StoreError> {
        loop {
            match self.check_once() {
                // These end a scan, and say nothing about what is stored.
                Err(StoreError::SnapshotOverrun { .. } | StoreError::SnapshotReplaced) => {}
                checked => return checked,
            }
        }
    }

    fn check_once(self: &Arc<Store>) -> Result<Meta, StoreError> {
        let mut scan = self.begin_snapshot();
        let mut tally = Tally::new(scan.meta().clone());
        let mut items = Vec::new();
        let mut more = true;
        while more {
            more = scan.read_batch(&mut items)?;
            for (key, value) in items.drain(..) {
                tally.add(key, &value)?;
            }
        }
        tally.verify_into_meta()
    }
}

/// The running totals of an integrity check.
struct Tally {
    meta: Meta,
    rows: Vec<(crate::Key, crate::Row)>,
    digest: u128,
    /// The revision that must come next. 0 before the first change.
    next_change: Revision,
    /// The sum over all pairs that the index must have.
    expected_index_digest: u128,
    index: IndexTally,
    trail: trail::Tally,
    text: String,
    buffer: Vec<u8>,
    /// A value of which not all parts are read: its key, the parts so far, and how many are to
    /// come.
    partial: Option<(IVec, Vec<u8>, u16)>,
}

impl Tally {
    fn new(meta: Meta) -> Tally {
        Tally {
            meta,
            rows: Vec::new(),
            digest: 0,
            next_change: 0,
            expected_index_digest: 0,
            index: IndexTally::default(),
            trail: trail::Tally::default(),
            text: String::new(),
            buffer: Vec::new(),
            partial: None,
        }
    }

    fn add(&mut self, key: IVec, value: &[u8]) -> Result<(), StoreError> {
        if let Some((first, mut whole, more)) = self.partial.take() {
            if key.len() != first.len() + 2 || !key.starts_with(&first) {
                return Err(StoreError::Damaged(format!(
                    "{more} parts are missing before {}",
                    key_text(&key)
                )));
            }
            whole.extend_from_slice(value);
            if more > 1 {
                self.partial = Some((first, whole, more - 1));
                return Ok(());
            }
            return self.add_value(&first, &whole);
        }
        match count_parts(value) {
            1 => self.add_value(&key, value),
            parts => {
                self.partial = Some((key, value.to_vec(), parts - 1));
                Ok(())
            }
        }
    }

    fn add_value(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let tag = key.first().copied().unwrap_or_default();
        if (ROWS..ROWS_END).contains(&tag) {
            self.rows.push(decode_row(key, value)?);
            self.digest = self
                .digest
                .wrapping_add(row_digest(key, value, &mut self.buffer));
        } else if tag == CHANGES {
            self.add_changes(key, decode_value(Kind::Changes, key, value)?)?;
        } else if tag == INDEX {
            self.index.add(key, value, self.meta.history.first)?;
        } else if (TRAIL..=TRAIL_INDEX).contains(&tag) {
            self.trail.add(key, value)?;
        } else {
            return Err(StoreError::Damaged(format!("unexpected {}", key_text(key))));
        }
        Ok(())
    }

    fn add_changes(&mut self, key: &[u8], changes: Vec<Change>) -> Result<(), StoreError> {
        let first = changes.first().map(|change| change.revision);
        if first != revision_in_key(key)
            || (self.next_change > 0 && first != Some(self.next_change))
        {
            return Err(StoreError::Damaged(format!(
                "found change {first:?}, expected {}",
                self.next_change
            )));
        }
        for change in changes {
            let revision = change.revision;
            if self.next_change > 0 && revision != self.next_change {
                return Err(StoreError::Damaged(format!(
                    "found change {revision}, expected {}",
                    self.next_change
                )));
            }
            self.next_change = revision + 1;
            if (self.meta.history.first..self.meta.indexed).contains(&revision) {
                let sum = &mut self.expected_index_digest;
                for_each_index_hash(&change, &mut self.text, |hash| {
                    *sum = sum.wrapping_add(index_pair_digest((hash, revision)));
                });
            }
        }
        Ok(())
    }

    fn verify_into_meta(self) -> Result<Meta, StoreError> {
        let damaged = |what: String| Err(StoreError::Damaged(what));
        let said = self.meta;
        let mut meta = said.clone();
        meta.rows = self.rows.len() as u64;
        meta.digest = self.digest;
        if self.next_change > 0 || said.history.count() > 0 {
            meta.history.next = self.next_change;
        }
        if self.partial.is_some() || meta != said {
            return damaged(format!(
                "metadata mismatch: found {meta:?}, expected {said:?}"
            ));
        }
        if self.index.finish(said.history.first) != self.expected_index_digest {
            return damaged("the history index does not match the history".to_owned());
        }
        if !self.trail.is_consistent() {
            return damaged("the audit trail's queues, records and index do not match".to_owned());
        }
        let ledger =
            Ledger::from_rows(self.rows).map_err(|bad| StoreError::Damaged(bad.to_string()))?;
        match ledger.check().first() {
            None => Ok(meta),
            Some(violation) => damaged(violation.to_string()),
        }
    }
}

/// Adds up the pairs of the index, and counts each of them once.
#[derive(Default)]
struct IndexTally {
    sum: u128,
    /// The last pair read of each run.
    ends: BTreeMap<Run, IndexPair>,
    /// The first piece of each run. Some of its pairs may be merged into the next level already,
    /// which is read later.
    heads: Vec<(Run, Vec<IndexPair>)>,
}

impl IndexTally {
    fn add(&mut self, key: &[u8], value: &[u8], oldest: Revision) -> Result<(), StoreError> {
        let (run, first) = decode_piece_key(key)?;
        let pairs = decode_piece(run, key, value)?;
        let end = self.ends.get(&run).copied();
        let begins = pairs[0];
        let last = pairs[pairs.len() - 1];
        let in_run = pairs.iter().all(|(_, revision)| run.covers(*revision));
        if begins != first || !pairs.is_sorted() || !in_run || end.is_some_and(|end| first < end) {
            return Err(StoreError::Damaged(format!(
                "index piece {} does not match its run",
                key_text(key)
            )));
        }
        if end.is_none() {
            self.heads.push((run, pairs));
        } else {
            self.add_pairs(&pairs, oldest);
        }
        self.ends.insert(run, last);
        Ok(())
    }

    fn add_pairs(&mut self, pairs: &[IndexPair], oldest: Revision) {
        for found in pairs.iter().filter(|(_, revision)| *revision >= oldest) {
            self.sum = self.sum.wrapping_add(index_pair_digest(*found));
        }
    }

    fn finish(mut self, oldest: Revision) -> u128 {
        for (run, pairs) in std::mem::take(&mut self.heads) {
            let passed = run
                .parent()
                .and_then(|wider| self.ends.get(&wider))
                .copied();
            let from = pairs.partition_point(|found| Some(*found) <= passed);
            self.add_pairs(&pairs[from..], oldest);
        }
        self.sum
    }
}

fn index_pair_digest((hash, revision): IndexPair) -> u128 {
    let mut bytes = [0; 12];
    bytes[..4].copy_from_slice(&hash.to_be_bytes());
    bytes[4..].copy_from_slice(&revision.to_be_bytes());
    xxh3_128(&bytes)
}
