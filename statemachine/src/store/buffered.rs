//! A sled tree that coalesces the writes of several entries into one batch.
//!
//! sled 0.34.7 hands its buffer to another thread for every batch (`PageCache::pin_log`), which
//! costs more than a small entry itself. Readers see the pending writes as if sled had them.

use std::ops::{Bound, RangeBounds};

use parking_lot::Mutex;
use sled::{IVec, Tree};

use super::chunks::{Chunks, Item, Iter, Writes};
use super::error::StoreError;
use super::operations::Operations;

/// Pending writes go to sled at the latest when their keys and values have this many bytes.
const PENDING_BYTES: usize = 256 << 10;

/// A tree, and the writes that it does not have yet.
#[derive(Debug)]
pub(crate) struct BufferedTree {
    chunks: Chunks,
    pending: Mutex<Pending>,
}

#[derive(Debug, Default)]
struct Pending {
    writes: Writes,
    /// Writes that later ones have replaced count, too.
    bytes: usize,
    /// During a compaction, the writes that sled has and its copy lacks.
    journal: Option<Journal>,
}

#[derive(Debug, Default)]
struct Journal {
    writes: Writes,
    /// Writes that later ones have replaced count, too.
    bytes: usize,
}

impl BufferedTree {
    pub(crate) fn new(tree: Tree, operations: Operations) -> BufferedTree {
        BufferedTree {
            chunks: Chunks::new(tree, operations),
            pending: Mutex::default(),
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<IVec>, StoreError> {
        let pending = self.pending.lock().writes.get(key).cloned();
        pending.map_or_else(|| self.chunks.get(key), Ok)
    }

    /// The keys and values in a range, including the pending writes.
    pub(crate) fn range<K: AsRef<[u8]>>(
        &self,
        range: impl RangeBounds<K>,
    ) -> Result<Iter<'_>, StoreError> {
        self.write_pending_for(&range)?;
        Ok(self.range_without_pending(range))
    }

    /// The keys and values in a range as sled has them, without the pending writes.
    pub(crate) fn range_without_pending<K: AsRef<[u8]>>(
        &self,
        range: impl RangeBounds<K>,
    ) -> Iter<'_> {
        self.chunks.range(range)
    }

    /// See [`Chunks::last_in_range`], also for what may be removed meanwhile. It includes the
    /// pending writes.
    pub(crate) fn last_in_range(&self, from: &[u8], to: &[u8]) -> Result<Option<Item>, StoreError> {
        self.write_pending_for(&(from..to))?;
        self.chunks.last_in_range(from, to)
    }

    /// The last key of a short range that has the length of `last`, with its value. It may have
    /// been removed since sled got it.
    ///
    /// This leaves the pending writes alone. It is only right where keys are put in ascending
    /// order, and only once.
    pub(crate) fn last_appended(
        &self,
        first: &[u8],
        last: &[u8],
    ) -> Result<Option<Item>, StoreError> {
        let is_wanted = |key: &IVec| key.len() == last.len();
        {
            let pending = self.pending.lock();
            let mut writes = pending.writes.range(IVec::from(first)..=IVec::from(last));
            if let Some((key, Some(value))) =
                writes.rfind(|(key, value)| value.is_some() && is_wanted(key))
            {
                return Ok(Some((key.clone(), value.clone())));
            }
        }
        let mut stored = self.chunks.range(first..=last);
        stored.try_fold(None, |found, item| {
            item.map(|item| {
                if is_wanted(&item.0) {
                    Some(item)
                } else {
                    found
                }
            })
        })
    }

    /// Writes atomically, and in order with earlier writes, even across a crash.
    pub(crate) fn write(&self, writes: Writes) -> Result<(), StoreError> {
        let mut pending = self.pending.lock();
        for (key, value) in writes {
            pending.bytes += key.len() + value.as_ref().map_or(0, |value| value.len());
            pending.writes.insert(key, value);
        }
        if pending.bytes < PENDING_BYTES {
            Ok(())
        } else {
            self.flush_to_sled(&mut pending)
        }
    }

    /// Hands the pending writes to sled. If that fails they stay pending, so the next caller fails
    /// too.
    pub(crate) fn write_pending(&self) -> Result<(), StoreError> {
        self.flush_to_sled(&mut self.pending.lock())
    }

    /// Hands all pending writes to sled if one of them is in the range. A batch may wait for the
    /// disk, and entries wait behind it, so a reader of other keys must not cause one.
    fn write_pending_for<K: AsRef<[u8]>>(
        &self,
        range: &impl RangeBounds<K>,
    ) -> Result<(), StoreError> {
        let from = range.start_bound().map(K::as_ref);
        let to = range.end_bound().map(K::as_ref);

        // `BTreeMap::range` would panic on a range that ends before it starts.
        let mut pending = self.pending.lock();
        let first = pending
            .writes
            .range::<[u8], _>((from, Bound::Unbounded))
            .next();
        let is_in_range =
            first.is_some_and(|(key, _)| RangeBounds::<[u8]>::contains(&(from, to), &key[..]));

        if is_in_range {
            self.flush_to_sled(&mut pending)
        } else {
            Ok(())
        }
    }

    pub(crate) fn measure_live_bytes(&self) -> Result<u64, StoreError> {
        self.chunks.measure_bytes()
    }

    /// From now on, keeps all writes that reach sled for [`BufferedTree::take_journal`].
    pub(crate) fn start_journal(&self) {
        self.pending.lock().journal = Some(Journal::default());
    }

    /// The writes that have reached sled since the last call. They are those of whole entries.
    pub(crate) fn take_journal(&self) -> Writes {
        let mut pending = self.pending.lock();
        let journal = pending.journal.as_mut().map_or_default(std::mem::take);
        journal.writes
    }

    /// At least the size of the keys and values that [`BufferedTree::take_journal`] would return.
    pub(crate) fn journal_bytes(&self) -> usize {
        let pending = self.pending.lock();
        pending.journal.as_ref().map_or(0, |journal| journal.bytes)
    }

    pub(crate) fn stop_journal(&self) {
        self.pending.lock().journal = None;
    }

    fn flush_to_sled(&self, pending: &mut Pending) -> Result<(), StoreError> {
        if pending.writes.is_empty() {
            return Ok(());
        }
        self.chunks.write(&pending.writes)?;

        let written = std::mem::take(&mut pending.writes);
        let bytes = std::mem::take(&mut pending.bytes);
        if let Some(journal) = &mut pending.journal {
            journal.writes.extend(written);
            journal.bytes += bytes;
        }
        Ok(())
    }
}

impl Drop for BufferedTree {
    fn drop(&mut self) {
        // If this fails, the store is that of an earlier entry, as after a crash.
        if !std::thread::panicking() {
            drop(self.write_pending());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(all: &[(&str, Option<&str>)]) -> Writes {
        all.iter()
            .map(|(key, value)| (IVec::from(*key), value.map(IVec::from)))
            .collect()
    }

    #[test]
    fn readers_see_writes_that_sled_does_not_have_yet() {
        let db = sled::Config::new().temporary(true).open().unwrap();
        let tree = BufferedTree::new(Tree::clone(&db), Operations::default());
        tree.write(writes(&[("a1", Some("old")), ("a3", Some("old"))]))
            .unwrap();
        tree.write_pending().unwrap();
        tree.write(writes(&[
            ("a1", None),
            ("a5", Some("first")),
            ("a5-part", Some("part")),
        ]))
        .unwrap();
        tree.write(writes(&[("a5", Some("second"))])).unwrap();
        assert_eq!(
            [b"a1", b"a3", b"a5"].map(|key| tree.get(key).unwrap()),
            [None, Some("old".into()), Some("second".into())]
        );
        let last = |key: &[u8]| tree.last_appended(b"a", key).unwrap().map(|(key, _)| key);
        assert_eq!(
            [last(b"a0"), last(b"a4"), last(b"a9")],
            [None, Some("a3".into()), Some("a5".into())]
        );
        let written: Vec<IVec> = tree
            .range_without_pending("a".."b")
            .map(|item| item.unwrap().0)
            .collect();
        assert_eq!(written, ["a1", "a3"].map(IVec::from));
        assert_eq!(
            tree.chunks.get(b"a5").unwrap(),
            None,
            "none of this has made sled write"
        );
        let keys: Vec<IVec> = tree
            .range("a".."b")
            .unwrap()
            .map(|item| item.unwrap().0)
            .collect();
        assert_eq!(keys, ["a3", "a5", "a5-part"].map(IVec::from));
    }

    #[test]
    fn a_range_read_writes_a_batch_only_for_pending_keys_in_its_range() {
        let db = sled::Config::new().temporary(true).open().unwrap();
        let tree = BufferedTree::new(Tree::clone(&db), Operations::default());
        tree.write(writes(&[("a1", Some("value")), ("a5", Some("value"))]))
            .unwrap();

        assert_eq!(tree.range("a2".."a5").unwrap().count(), 0);
        assert_eq!(tree.range("a6".."a0").unwrap().count(), 0);
        assert_eq!(tree.last_in_range(b"a2", b"a5").unwrap(), None);
        assert!(db.is_empty());

        assert_eq!(tree.range("a2"..="a5").unwrap().count(), 1);
        tree.write(writes(&[("a5", None)])).unwrap();
        assert_eq!(tree.last_in_range(b"a5", b"a6").unwrap(), None);
    }

    #[test]
    fn pending_writes_are_bounded() {
        let db = sled::Config::new().temporary(true).open().unwrap();
        let tree = BufferedTree::new(Tree::clone(&db), Operations::default());
        let value = "x".repeat(1 << 10);
        (0..PENDING_BYTES >> 10).for_each(|_| tree.write(writes(&[("a", Some(&value))])).unwrap());
        assert_eq!(db.len(), 1);
    }
}
