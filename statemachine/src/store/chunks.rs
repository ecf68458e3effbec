//! Packs adjacent records into one compressed sled value, a *chunk*.
//!
//! sled 0.34.7 has at most 16 values in a page, and keeps some hundred bytes in memory for every
//! page, cached or not. With one value per row, that would nearly double the ledger's memory.
//!
//! A chunk is stored under an upper bound of its keys, so the chunk of a key is the first one from
//! there on. Records whose keys differ in the first byte never share a chunk. Where chunks end
//! depends on how the writes were joined, so it may differ between replicas. Digests and snapshots
//! know only records.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use parking_lot::Mutex;
use sled::{Batch, IVec, Tree};
use snap::raw::{Decoder, Encoder, decompress_len};

use super::error::StoreError;
use super::operations::{Operation, Operations};
use super::records::{Record, put_record, record_bytes, take_records};

/// The most bytes of a chunk with several records, before it is compressed. Each change of a record
/// writes its chunk again, and sled may keep 16,384 pages beyond the size of its cache
/// (`Lru::accessed`).
const CHUNK_BYTES: usize = 2 * 1024;
/// Snappy's maximum expansion factor. A chunk that claims more is corrupt.
const EXPANSION_MAX: usize = 22;

/// The second byte of a chunk's key, if the rest of its bound follows.
const BOUNDED: u8 = 0;
/// The second byte for the chunk that has all further keys with its first byte.
const UNBOUNDED: u8 = 1;

/// New values by key. `None` removes a key.
pub(crate) type Writes = BTreeMap<IVec, Option<IVec>>;

/// A key and its value.
pub(crate) type Item = (IVec, IVec);

/// The key of the chunk whose bound is this key.
fn chunk_key(bound: &[u8]) -> Vec<u8> {
    match bound {
        [first, rest @ ..] => [&[*first, BOUNDED], rest].concat(),
        [] => Vec::new(),
    }
}

struct Chunk {
    /// The size of its key and its value in sled.
    stored_bytes: usize,
    key: IVec,
    bytes: Vec<u8>,
}

impl Chunk {
    fn decompress((key, value): Item) -> Result<Chunk, StoreError> {
        let size = decompress_len(&value)
            .ok()
            .filter(|size| *size <= value.len().saturating_mul(EXPANSION_MAX));
        match size.and_then(|_| Decoder::new().decompress_vec(&value).ok()) {
            Some(bytes) => Ok(Chunk {
                stored_bytes: key.len() + value.len(),
                key,
                bytes,
            }),
            None => Err(damaged_chunk_error(&key)),
        }
    }

    /// Whether a key is within the bound.
    fn covers_key(&self, key: &[u8]) -> bool {
        match (&self.key[..], key) {
            ([ours, UNBOUNDED], [first, ..]) => ours == first,
            ([ours, BOUNDED, bound @ ..], [first, rest @ ..]) => ours == first && rest <= bound,
            _ => false,
        }
    }

    fn records(&self) -> Result<Vec<Record<'_>>, StoreError> {
        let fits = |records: &Vec<Record<'_>>| {
            records
                .last()
                .is_some_and(|(last, _)| self.covers_key(last))
        };
        take_records(&self.bytes)
            .filter(fits)
            .ok_or_else(|| damaged_chunk_error(&self.key))
    }
}

fn damaged_chunk_error(key: &[u8]) -> StoreError {
    StoreError::Damaged(format!(
        "sled has no chunk of records under {}",
        key.escape_ascii()
    ))
}

/// Records in a sled tree. One thread writes at a time, and any may read meanwhile.
#[derive(Debug)]
pub(crate) struct Chunks {
    tree: Tree,
    operations: Operations,
    /// The size of all keys and values in sled. `None` until it is first measured.
    bytes: Mutex<Option<u64>>,
}

impl Chunks {
    pub(super) fn new(tree: Tree, operations: Operations) -> Chunks {
        Chunks {
            bytes: Mutex::new(tree.is_empty().then_some(0)),
            tree,
            operations,
        }
    }

    /// The size of all keys and values in sled. Writes during the first call may be missed.
    pub(super) fn measure_bytes(&self) -> Result<u64, StoreError> {
        if let Some(bytes) = *self.bytes.lock() {
            return Ok(bytes);
        }

        let mut bytes = 0;
        for item in &self.tree {
            let (key, value) = item?;
            bytes += (key.len() + value.len()) as u64;
        }
        Ok(*self.bytes.lock().insert(bytes))
    }

    /// The first chunk from a key of sled on, unless its first byte is beyond the records up to
    /// `to`. A batch is seen whole or not at all (`Iter::next`).
    fn first_chunk_in(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> Result<Option<Chunk>, StoreError> {
        let to = match to {
            Bound::Excluded(&[first]) => Bound::Excluded(vec![first]),
            Bound::Included(&[first, ..]) | Bound::Excluded(&[first, ..]) => {
                Bound::Included(vec![first, UNBOUNDED])
            }
            _ => Bound::Unbounded,
        };
        let _reading = self.operations.begin(Operation::ReadStore);
        self.tree
            .range((from.map(<[u8]>::to_vec), to))
            .next()
            .transpose()?
            .map(Chunk::decompress)
            .transpose()
    }

    /// The chunk into which a key belongs, if it is there.
    fn chunk_of(&self, key: &[u8]) -> Result<Option<Chunk>, StoreError> {
        self.first_chunk_in(Bound::Included(&chunk_key(key)), Bound::Included(key))
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<IVec>, StoreError> {
        let Some(chunk) = self.chunk_of(key)? else {
            return Ok(None);
        };
        Ok(chunk
            .records()?
            .into_iter()
            .find(|(found, _)| *found == key)
            .map(|(_, value)| value.into()))
    }

    /// The records in a range. None is missed that is there during the whole reading, whatever is
    /// written meanwhile.
    pub(super) fn range<K: AsRef<[u8]>>(&self, range: impl RangeBounds<K>) -> Iter<'_> {
        let [from, to] = [range.start_bound(), range.end_bound()]
            .map(|bound| bound.map(|key| key.as_ref().into()));
        let next = from.as_ref().map(|key: &IVec| chunk_key(key).into());
        Iter {
            chunks: self,
            next: Some(next),
            keys: (from, to),
            read: Vec::new().into_iter(),
        }
    }

    /// The last record from `from` on that is before `to`. Where records are removed meanwhile, the
    /// lowest must go first.
    pub(super) fn last_in_range(&self, from: &[u8], to: &[u8]) -> Result<Option<Item>, StoreError> {
        // The chunk of `to` may begin after it, so the search begins with the last record of the
        // chunk before.
        let _reading = self.operations.begin(Operation::ReadStore);
        let before = self
            .tree
            .range(chunk_key(from)..chunk_key(to))
            .next_back()
            .transpose()?
            .map(Chunk::decompress);
        let before = before.transpose()?;
        let records = before
            .as_ref()
            .map(Chunk::records)
            .transpose()?
            .unwrap_or_default();
        let from = records.last().map_or(from, |(key, _)| from.max(key));
        self.range(from..to).last().transpose()
    }

    /// Makes all writes in one batch. After a crash, sled 0.34.7 has it whole or not at all
    /// (`Tree::apply_batch`).
    pub(super) fn write(&self, writes: &Writes) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        let mut encoder = Encoder::new();
        let mut writes = writes.iter().peekable();
        let mut added = 0;
        let mut removed = 0;
        while let Some((first, _)) = writes.peek() {
            let chunk = self.chunk_of(first)?;
            let old = chunk
                .as_ref()
                .map(Chunk::records)
                .transpose()?
                .unwrap_or_default();
            let key = chunk.as_ref().map_or_else(
                || (&[first[0], UNBOUNDED]).into(),
                |chunk| chunk.key.clone(),
            );
            let own =
                std::iter::from_fn(|| writes.next_if(|(other, _)| chunk_key(other)[..] <= key[..]));
            let mut old = old.into_iter().peekable();
            let mut records = Vec::new();
            for (key, value) in own {
                records.extend(std::iter::from_fn(|| {
                    old.next_if(|(other, _)| *other < &key[..])
                }));
                old.next_if(|(other, _)| *other == &key[..]);
                records.extend(value.as_ref().map(|value| (&key[..], &value[..])));
            }
            records.extend(old);
            added += put_chunks(&mut batch, &mut encoder, &key, &records);
            removed += chunk.as_ref().map_or(0, |chunk| chunk.stored_bytes);
        }

        // sled 0.34.7 has no backpressure, and can deadlock once all its I/O threads are busy
        // (`bump_tip`). Before the batch, unlike after it, this costs nothing if the replica's
        // periodic flush has come in between.
        let _writing = self.operations.begin(Operation::WriteStore);
        self.tree.flush()?;
        self.tree.apply_batch(batch)?;

        if let Some(bytes) = &mut *self.bytes.lock() {
            *bytes = (*bytes + added as u64).saturating_sub(removed as u64);
        }
        Ok(())
    }
}

/// Replaces a chunk by as many as these records need, which are of about equal size. The last one
/// keeps the key.
/// Returns the size of their keys and values.
fn put_chunks(
    batch: &mut Batch,
    encoder: &mut Encoder,
    key: &IVec,
    records: &[Record<'_>],
) -> usize {
    let total: usize = records.iter().map(record_bytes).sum();
    if total == 0 {
        batch.remove(key);
        return 0;
    }
    let share = total.div_ceil(total.div_ceil(CHUNK_BYTES));
    let mut bytes = Vec::with_capacity(CHUNK_BYTES);
    let mut stored_bytes = 0;
    for (at, (bound, value)) in records.iter().enumerate() {
        put_record(&mut bytes, bound, value);
        let key = match records.get(at + 1) {
            Some(next)
                if bytes.len() < share && bytes.len() + record_bytes(next) <= CHUNK_BYTES =>
            {
                continue;
            }
            Some(_) => chunk_key(bound).into(),
            None => key.clone(),
        };
        let value = encoder
            .compress_vec(&bytes)
            .expect("a chunk has less than 4 GiB");
        stored_bytes += key.len() + value.len();
        batch.insert(key, value);
        bytes.clear();
    }
    stored_bytes
}

/// The records of a range, ascending.
///
/// It does a fresh lookup for each chunk. An iterator of sled keeps a copy of its page, and would
/// miss a chunk that a split has put there since.
#[derive(Debug)]
pub(crate) struct Iter<'a> {
    chunks: &'a Chunks,
    /// Where the next chunk is looked for. `None` after the last one.
    next: Option<Bound<IVec>>,
    /// The keys that are still to be read.
    keys: (Bound<IVec>, Bound<IVec>),
    read: std::vec::IntoIter<Item>,
}

impl Iter<'_> {
    fn read_chunk(&mut self, next: &Bound<IVec>) -> Result<(), StoreError> {
        let [next, from, to] =
            [next, &self.keys.0, &self.keys.1].map(|bound| bound.as_ref().map(|key| &key[..]));
        let Some(chunk) = self.chunks.first_chunk_in(next, to)? else {
            return Ok(());
        };
        let inside = chunk
            .records()?
            .into_iter()
            .filter(|(key, _)| RangeBounds::<[u8]>::contains(&(from, to), *key));
        let read: Vec<Item> = inside
            .map(|(key, value)| (key.into(), value.into()))
            .collect();
        if !matches!(to, Bound::Included(to) | Bound::Excluded(to) if chunk_key(to)[..] <= chunk.key[..])
        {
            self.next = Some(Bound::Excluded(chunk.key));
        }
        if let Some((last, _)) = read.last() {
            self.keys.0 = Bound::Excluded(last.clone());
        }
        self.read = read.into_iter();
        Ok(())
    }
}

impl Iterator for Iter<'_> {
    type Item = Result<Item, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(item) = self.read.next() {
                return Some(Ok(item));
            }
            let from = self.next.take()?;
            if let Err(error) = self.read_chunk(&from) {
                return Some(Err(error));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn chunks() -> Chunks {
        Chunks::new(
            Tree::clone(&sled::Config::new().temporary(true).open().unwrap()),
            Operations::default(),
        )
    }

    fn any_key() -> impl Strategy<Value = IVec> {
        prop::collection::vec(prop::sample::select(vec![0, 1, 2, 0xff]), 1..5).prop_map(IVec::from)
    }

    fn any_writes() -> impl Strategy<Value = Writes> {
        let length = prop_oneof![9 => 0..400usize, 1 => 0..5_000usize];
        let value = (any::<u8>(), length).prop_map(|(byte, length)| IVec::from(vec![byte; length]));
        prop::collection::btree_map(any_key(), proptest::option::of(value), 0..60)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        /// Each step also has an iterator that is half read when the writes come.
        #[test]
        fn chunks_behave_like_a_map(steps in prop::collection::vec((any_writes(), any_key(), any_key()), 1..20)) {
            let chunks = chunks();
            let mut map = BTreeMap::<IVec, IVec>::new();
            for (writes, a, b) in steps {
                let untouched = |(key, _): &Item| !writes.contains_key(key);
                let mut reading = chunks.range::<IVec>(..).map(Result::unwrap);
                let mut read: Vec<Item> = reading.by_ref().take(map.len() / 2).collect();
                chunks.write(&writes).unwrap();
                read.extend(reading);
                prop_assert!(read.is_sorted_by(|a, b| a.0 < b.0));
                prop_assert!(read.into_iter().filter(untouched).eq(map.clone().into_iter().filter(untouched)));

                map.retain(|key, _| !writes.contains_key(key));
                map.extend(writes.into_iter().filter_map(|(key, value)| Some((key, value?))));
                let from = a.clone().min(b.clone());
                let to = a.max(b);
                let copy = |(key, value): (&IVec, &IVec)| (key.clone(), value.clone());
                prop_assert_eq!(chunks.get(&to).unwrap(), map.get(&to).cloned());
                for range in [
                    (Bound::Included(from.clone()), Bound::Excluded(to.clone())),
                    (Bound::Excluded(from.clone()), Bound::Included(to.clone())),
                ] {
                    prop_assert!(chunks.range(range.clone()).map(Result::unwrap).eq(map.range(range).map(copy)));
                }
                let from = from.max(to[..1].into());
                prop_assert_eq!(chunks.last_in_range(&from, &to).unwrap(), map.range(from..to).next_back().map(copy));
            }
            for item in &chunks.tree {
                let chunk = Chunk::decompress(item.unwrap()).unwrap();
                let records = chunk.records().unwrap().len();
                prop_assert!(records == 1 || (records > 1 && chunk.bytes.len() <= CHUNK_BYTES));
            }
        }
    }

    #[test]
    fn records_written_one_by_one_share_chunks() {
        for order in [|nth| nth, |nth| 1_000 - nth, |nth: u32| nth * 7_919 % 1_009] {
            let chunks = chunks();
            for key in (0..1_000).map(order) {
                chunks
                    .write(&[((&key.to_be_bytes()).into(), Some(vec![7; 88].into()))].into())
                    .unwrap();
            }
            assert!(
                chunks.tree.len() <= 100,
                "{} chunks for 100,000 bytes",
                chunks.tree.len()
            );
        }
    }

    #[test]
    fn a_batch_waits_until_the_previous_one_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let db = sled::Config::new()
            .path(dir.path())
            .flush_every_ms(None)
            .open()
            .unwrap();
        let chunks = Chunks::new(Tree::clone(&db), Operations::default());
        let batch = |first: u8, count: u16| -> Writes {
            let record = |nth: u16| [&[first], &nth.to_be_bytes()[..]].concat();
            (0..count)
                .map(|nth| (record(nth).into(), Some(record(nth).into())))
                .collect()
        };

        // All of this fits into sled's first segment, so no padding counts as written.
        for round in 0..10 {
            chunks.write(&batch(round, 2_000)).unwrap();
            chunks.write(&Writes::new()).unwrap();

            let unwritten = db.flush().unwrap();
            assert!(
                unwritten < 1_000,
                "round {round}: {unwritten} bytes were not written yet"
            );
        }
    }

    #[test]
    fn an_invalid_chunk_is_reported_as_corruption() {
        let [cut_record, misplaced] = [&[9, 0, 0, 0, 0, 0, 0, 0][..], &[1, 0, 0, 0, 0, 0, 0, 0, 8]]
            .map(|bytes| Encoder::new().compress_vec(bytes).unwrap());
        for value in [
            &[][..],
            &[0xff, 0xff, 0xff, 0xff, 0x0f],
            &[9, 0xf0],
            &cut_record,
            &misplaced,
        ] {
            let chunks = chunks();
            chunks.tree.insert([7, UNBOUNDED], value).unwrap();
            assert!(
                matches!(chunks.get(&[7]), Err(StoreError::Damaged(_))),
                "{value:?}"
            );
            assert!(
                chunks.range([6]..[7]).next().is_none(),
                "the keys before it are sound"
            );
        }
    }
}
