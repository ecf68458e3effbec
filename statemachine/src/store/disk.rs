//! One sled database: loading, verification, and reassembly of multi-part values.

use std::fs;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use sled::{Db, IVec};
use xxhash_rust::xxh3::xxh3_128;

use super::buffered::BufferedTree;
use super::error::StoreError;
use super::key::{
    CHANGES, INDEX, META, ROWS, ROWS_END, TRAIL, changes_key, decode_key, part_key, revision_in_key,
};
use super::kind_digests::KindDigests;
use super::meta::Meta;
use super::operations::{Operation, Operations};
use super::search_keys::{IndexPair, for_each_index_hash};
use super::watchdog::FlushWatchdog;
use crate::codec::{self, Kind};
use crate::{Change, Key, Ledger, Revision, Row};

/// A longer value is cut into parts of this many bytes. sled 0.34.7 writes up to 16 chunks as one
/// page, and writes the page again whenever one of them changes. It puts a page of more than 128
/// KiB into a file of its own, which it never syncs (`Log::reserve`).
pub(crate) const PART_BYTES: usize = 4 * 1024;

/// The most changes that are written as one value. They take about 2 KiB, and all are decoded to
/// read one.
pub(super) const BLOCK_CHANGES: usize = 8;
/// The most that the format allows.
const BLOCK_CHANGES_MAX: usize = 16;

/// How many rows are handed to the ledger at a time while they are loaded.
const LOAD_ROWS: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Disk {
    pub(crate) tree: BufferedTree,
    db: Db,
    pub(super) operations: Operations,
    path: PathBuf,
    /// Dropped last, because sled also flushes when a tree is dropped.
    _watchdog: FlushWatchdog,
}

impl Disk {
    /// Opens a database, or makes a new one. sled panics on some kinds of damage, which is an error
    /// here.
    pub(crate) fn open(
        path: &Path,
        cache_bytes: u64,
        operations: &Operations,
    ) -> Result<Disk, StoreError> {
        super::layout::check_or_mark_version(path)?;
        let config = sled::Config::new()
            .path(path)
            .cache_capacity(cache_bytes)
            .flush_every_ms(None)
            .mode(sled::Mode::HighThroughput);
        let db = retry_while_in_use(|| {
            catch_sled_panic(|| config.open().map_err(|error| map_open_error(path, error)))
        })?;
        let tree =
            catch_sled_panic(|| Ok(BufferedTree::new(db.open_tree("rows")?, operations.clone())))?;
        let watchdog = FlushWatchdog::start(&db).map_err(StoreError::io("start a thread", path))?;

        Ok(Disk {
            tree,
            db,
            operations: operations.clone(),
            path: path.to_owned(),
            _watchdog: watchdog,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// A value, put together from its parts.
    pub(crate) fn read_value(&self, key: &[u8]) -> Result<Option<IVec>, StoreError> {
        self.tree
            .get(key)?
            .map(|first| self.join_parts(key, first))
            .transpose()
    }

    /// The value whose first part is this one.
    fn join_parts(&self, key: &[u8], first: IVec) -> Result<IVec, StoreError> {
        let parts = count_parts(&first);
        if parts == 1 {
            return Ok(first);
        }
        let mut whole = first.to_vec();
        for number in 1..parts {
            match self.tree.get(&part_key(key, number))? {
                Some(part) => whole.extend_from_slice(&part),
                None => {
                    return Err(StoreError::Damaged(format!(
                        "part {number} of {} is missing",
                        key_text(key)
                    )));
                }
            }
        }
        Ok(IVec::from(whole))
    }

    /// Reads the block of changes that contains a revision. It is empty once the block's removal
    /// has reached sled.
    pub(crate) fn read_change_block(&self, revision: Revision) -> Result<Vec<Change>, StoreError> {
        // The parts of a long value come after its key, and have longer keys.
        let within = |changes: usize| {
            self.tree.last_appended(
                &changes_key(revision.saturating_sub(changes as u64 - 1)),
                &changes_key(revision),
            )
        };
        let found = within(BLOCK_CHANGES)
            .transpose()
            .or_else(|| within(BLOCK_CHANGES_MAX).transpose());
        let Some((key, first)) = found.transpose()? else {
            return Ok(Vec::new());
        };
        let value = match self.join_parts(&key, first) {
            // It was dropped from the history while its parts were read.
            Err(StoreError::Damaged(_)) if self.tree.get(&key)?.is_none() => return Ok(Vec::new()),
            value => value?,
        };
        let changes: Vec<Change> = decode_value(Kind::Changes, &key, &value)?;
        let first = changes.first().map(|change| change.revision);
        let last = changes.last().map(|change| change.revision);
        if first != revision_in_key(&key)
            || last.zip(first).map(|(last, first)| last - first + 1) != Some(changes.len() as u64)
        {
            return Err(StoreError::Damaged(format!(
                "{} holds changes {first:?} to {last:?}",
                key_text(&key)
            )));
        }
        Ok(if last >= Some(revision) {
            changes
        } else {
            Vec::new()
        })
    }

    /// Loads all rows. Checks that each of them decodes to what its key names, and that the store's
    /// metadata agrees with their number and digest.
    pub(crate) fn load(&self) -> Result<Loaded, StoreError> {
        catch_sled_panic(|| self.load_unguarded())
    }

    fn load_unguarded(&self) -> Result<Loaded, StoreError> {
        let meta = self.read_meta()?;
        meta.check_rules()?;
        // One thread reads and decodes while this one makes the ledger.
        let (kinds, ledger) = std::thread::scope(|scope| {
            let (sender, rows) = sync_channel(16);
            let reader = scope.spawn(|| self.read_rows(&meta, sender));
            let ledger = Ledger::from_rows(rows.into_iter().flatten());
            (
                reader.join().unwrap_or_else(|panic| resume_unwind(panic)),
                ledger,
            )
        });
        let kinds = kinds?;
        let ledger = ledger.map_err(|bad| StoreError::Damaged(bad.to_string()))?;
        if ledger.tables().clock().revision != meta.history.last() {
            let clock = ledger.tables().clock().revision;
            let last = meta.history.last();
            return Err(StoreError::Damaged(format!(
                "the clock is at revision {clock}, the history ends at {last}"
            )));
        }
        if ledger.tables().clock().rules != meta.rules {
            let clock = ledger.tables().clock().rules;
            let record = meta.rules;
            return Err(StoreError::Damaged(format!(
                "rows are at version {clock}, metadata at version {record}"
            )));
        }
        let tail = self.read_unindexed_pairs(&meta)?;
        Ok(Loaded {
            ledger,
            meta,
            kinds,
            tail,
        })
    }

    /// Sends all rows in the order of their keys, and then checks them against the store's
    /// metadata.
    #[allow(
        clippy::needless_pass_by_value,
        reason = "dropping the sender tells the receiver that no more rows come"
    )]
    fn read_rows(
        &self,
        meta: &Meta,
        sender: SyncSender<Vec<(Key, Row)>>,
    ) -> Result<KindDigests, StoreError> {
        let mut count = 0;
        let mut digest = 0u128;
        let mut kinds = KindDigests::default();
        let mut rows = Vec::new();
        let mut buffer = Vec::new();
        self.for_each_row(ROWS..ROWS_END, |key, value| {
            rows.push(decode_row(key, value)?);
            let of_row = row_digest(key, value, &mut buffer);
            count += 1;
            digest = digest.wrapping_add(of_row);
            kinds.add(key, of_row);
            if rows.len() == LOAD_ROWS {
                // A receiver that is gone has an error of its own.
                drop(sender.send(std::mem::replace(&mut rows, Vec::with_capacity(LOAD_ROWS))));
            }
            Ok(())
        })?;
        drop(sender.send(rows));
        self.check_against_meta(meta, count, digest)?;
        Ok(kinds)
    }

    fn read_meta(&self) -> Result<Meta, StoreError> {
        match self.tree.get(META)? {
            Some(bytes) => decode_value(Kind::Meta, META, &bytes),
            None => Ok(Meta::empty()),
        }
    }

    /// Reads all rows whose keys begin with one of these bytes. Each value is put together from its
    /// parts.
    pub(super) fn for_each_row(
        &self,
        first: Range<u8>,
        mut each: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut whole = Vec::new();
        let mut items = self.tree.range([first.start]..[first.end])?;
        while let Some(item) = items.next() {
            let (key, first) = item?;
            whole.clear();
            whole.extend_from_slice(&first);
            for number in 1..count_parts(&first) {
                let (next, part) = items.next().transpose()?.unwrap_or_default();
                if next != part_key(&key, number) {
                    return Err(StoreError::Damaged(format!(
                        "part {number} of {} is missing",
                        key_text(&key)
                    )));
                }
                whole.extend_from_slice(&part);
            }
            each(&key, &whole)?;
        }
        Ok(())
    }

    /// Checks the rows and the history against the store's metadata, and returns that record.
    pub(super) fn check(&self) -> Result<Meta, StoreError> {
        catch_sled_panic(|| {
            let meta = self.read_meta()?;
            let mut rows = 0;
            let mut digest = 0u128;
            let mut buffer = Vec::new();
            self.for_each_row(ROWS..ROWS_END, |key, value| {
                rows += 1;
                digest = digest.wrapping_add(row_digest(key, value, &mut buffer));
                Ok(())
            })?;
            self.check_against_meta(&meta, rows, digest)?;
            self.verify_history_pages()?;
            Ok(meta)
        })
    }

    pub(super) fn digest_of_kind(&self, tag: u8) -> Result<u128, StoreError> {
        catch_sled_panic(|| {
            let mut digest = 0u128;
            let mut buffer = Vec::new();
            self.for_each_row(ROWS + tag..ROWS + tag + 1, |key, value| {
                digest = digest.wrapping_add(row_digest(key, value, &mut buffer));
                Ok(())
            })?;
            Ok(digest)
        })
    }

    /// Reads the history and its index. sled 0.34.7 checks every page that it reads
    /// (`logger::read_message`).
    pub(super) fn verify_history_pages(&self) -> Result<(), StoreError> {
        let trail = [TRAIL]..[ROWS];
        let feed = [CHANGES]..[INDEX + 1];
        catch_sled_panic(|| {
            self.tree
                .range(trail)?
                .chain(self.tree.range(feed)?)
                .try_for_each(|item| item.map(drop))
        })
    }

    /// The pairs of the changes that the stored index does not cover.
    fn read_unindexed_pairs(&self, meta: &Meta) -> Result<Vec<IndexPair>, StoreError> {
        let mut tail = Vec::new();
        let mut text = String::new();
        let mut next = meta.indexed.max(meta.history.first);
        while next < meta.history.next {
            let block = self.read_change_block(next)?;
            if block.is_empty() {
                return Err(StoreError::Damaged(format!("change {next} is missing")));
            }
            for change in block.iter().filter(|change| change.revision >= next) {
                for_each_index_hash(change, &mut text, |hash| tail.push((hash, change.revision)));
            }
            next = block.last().map_or(next, |change| change.revision) + 1;
        }
        Ok(tail)
    }

    /// Checks the store's metadata against the rows and the history.
    fn check_against_meta(&self, meta: &Meta, rows: u64, digest: u128) -> Result<(), StoreError> {
        if (meta.rows, meta.digest) != (rows, digest) {
            return Err(StoreError::Damaged(format!(
                "found {rows} rows with digest {digest:032x}, expected {} with {:032x}",
                meta.rows, meta.digest
            )));
        }
        let kept = meta.history;
        let begins = |from: Revision| {
            let first = self
                .tree
                .range(&changes_key(from)[..]..&[INDEX][..])?
                .next()
                .transpose()?;
            Ok::<_, StoreError>(first.and_then(|(key, _)| revision_in_key(&key)))
        };
        let right = if kept.count() == 0 {
            begins(0)?.is_none()
        } else {
            let ends = self
                .read_change_block(kept.last())?
                .last()
                .map(|change| change.revision)
                == Some(kept.last());
            ends && !self.read_change_block(kept.first)?.is_empty() && begins(kept.next)?.is_none()
        };
        if right {
            Ok(())
        } else {
            Err(StoreError::Damaged(format!(
                "the history does not match {kept:?}"
            )))
        }
    }

    /// Hands all that is written to the operating system. sled 0.34.7 has written all of it when
    /// `Db::flush` returns.
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        self.tree.write_pending()?;
        let _writing = self.operations.begin(Operation::WriteStore);
        self.db.flush()?;
        Ok(())
    }

    pub(super) fn size(&self) -> Result<u64, StoreError> {
        Ok(self.db.size_on_disk()?)
    }

    /// Makes all that is written survive a loss of power.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        self.flush()?;
        sync_all(&self.path)
    }
}

/// Tries for a second to open something that is in use. A process that ends keeps its locks for a
/// moment, and so do sled's threads after a database was closed.
pub(super) fn retry_while_in_use<T>(
    mut attempt: impl FnMut() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    for _ in 0..100 {
        match attempt() {
            Err(StoreError::InUse { .. }) => std::thread::sleep(Duration::from_millis(10)),
            done => return done,
        }
    }
    attempt()
}

/// sled 0.34.7 has no error of its own for a database that is locked (`Config::try_lock`).
fn map_open_error(path: &Path, error: sled::Error) -> StoreError {
    match &error {
        sled::Error::Io(io) if io.to_string().contains("could not acquire lock") => {
            StoreError::InUse {
                dir: path.to_owned(),
            }
        }
        _ => StoreError::Sled(error),
    }
}

/// The in-memory state of a database.
pub(crate) struct Loaded {
    pub(crate) ledger: Ledger,
    pub(crate) meta: Meta,
    pub(crate) kinds: KindDigests,
    /// The pairs of the changes from [`Meta::indexed`] on.
    pub(crate) tail: Vec<IndexPair>,
}

/// Syncs a directory and everything in it.
fn sync_all(path: &Path) -> Result<(), StoreError> {
    for item in fs::read_dir(path).map_err(StoreError::io("list", path))? {
        let below = item.map_err(StoreError::io("list", path))?.path();
        if below.is_dir() {
            sync_all(&below)?;
        } else {
            sync_path(&below)?;
        }
    }
    sync_path(path)
}

pub(crate) fn sync_path(path: &Path) -> Result<(), StoreError> {
    fs::File::open(path)
        .and_then(|file| file.sync_all())
        .map_err(StoreError::io("sync", path))
}

/// Turns a panic in sled into an error.
pub(super) fn catch_sled_panic<T>(
    work: impl FnOnce() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("no message");
        Err(StoreError::Damaged(format!("sled panicked: {text}")))
    })
}

/// How many parts a value has, by its first part.
pub(crate) fn count_parts(first: &[u8]) -> u16 {
    if first.len() < PART_BYTES {
        return 1;
    }
    let whole = codec::frame_bytes(first).unwrap_or(0);
    u16::try_from(whole.div_ceil(PART_BYTES))
        .unwrap_or(1)
        .max(1)
}

/// The keys and values under which a whole value is stored.
pub(super) fn split_into_parts<'a>(
    key: &'a [u8],
    value: &'a [u8],
) -> impl Iterator<Item = (IVec, IVec)> + 'a {
    let key_of = move |number| {
        if number == 0 {
            IVec::from(key)
        } else {
            part_key(key, number).into()
        }
    };
    (0u16..)
        .zip(value.chunks(PART_BYTES))
        .map(move |(number, part)| (key_of(number), part.into()))
}

/// A row's contribution to the digest. `buffer` is overwritten.
pub(crate) fn row_digest(key: &[u8], value: &[u8], buffer: &mut Vec<u8>) -> u128 {
    buffer.clear();
    buffer.extend_from_slice(key);
    buffer.extend_from_slice(value);
    xxh3_128(buffer)
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Result<(Key, Row), StoreError> {
    let named = decode_key(key)
        .ok_or_else(|| StoreError::Damaged(format!("{} is not a row key", key_text(key))))?;
    let row = named
        .decode_row(value)
        .map_err(|source| StoreError::Value {
            key: key_text(key),
            source,
        })?;
    Ok((named, row))
}

pub(crate) fn decode_value<T: serde::de::DeserializeOwned>(
    kind: Kind,
    key: &[u8],
    value: &[u8],
) -> Result<T, StoreError> {
    codec::decode(kind, value).map_err(|source| StoreError::Value {
        key: key_text(key),
        source,
    })
}

/// A key as a text for people.
pub(crate) fn key_text(key: &[u8]) -> String {
    match decode_key(key) {
        Some(key) => format!("{key:?}"),
        None => format!("key {}", key.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cause, Event, PoolId, PoolKind};

    #[test]
    fn every_change_of_the_longest_block_is_found() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = Disk::open(dir.path(), 1 << 20, &Operations::default()).expect("it opens");
        let event = Event::Retired {
            pool: PoolId {
                kind: PoolKind::IpPool,
                name: "pool".into(),
            },
            held: 0,
        };
        let change = |revision| Change {
            revision,
            index: 1,
            at: 1,
            cause: Cause::Deadline,
            event: event.clone(),
        };
        let block: Vec<Change> = (1..=16).map(change).collect();
        let value = codec::encode(Kind::Changes, &block).expect("it is short");
        disk.tree
            .write([((&changes_key(1)).into(), Some(value.into()))].into())
            .expect("it is written");
        disk.flush().expect("it is written");
        for revision in 0..=17 {
            let found = disk.read_change_block(revision).expect("it is sound").len();
            assert_eq!(
                found,
                if (1..=16).contains(&revision) { 16 } else { 0 },
                "change {revision}"
            );
        }
    }
}
