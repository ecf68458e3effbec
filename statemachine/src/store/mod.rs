//! Persistence: the in-memory ledger, its rows in sled, and its change history.
//!
//! sled's flush does not survive a power loss. It does not have to, because the store can be
//! rebuilt from a snapshot and the Raft log. All corruption is therefore handled alike: a store
//! that fails to open or to verify is moved aside and replaced by an empty one without a log
//! position, which the caller rebuilds.
//!
//! From the bottom up, `chunks` packs records into sled, `buffered` coalesces writes, and `disk`
//! loads rows. The history has two parts: `feed` has the latest changes, and `trail` what is kept
//! of older ones.
//!
//! An entry writes its rows, its history and the store's metadata ([`Meta`]), which includes the
//! caller's log position. sled receives one or more whole entries as one batch. There is one writer
//! at a time. Readers share the ledger's lock, which is never held during sled I/O.
//!
//! At worst, a panic under a lock leaves a half-applied entry in memory. The writer has recorded
//! that a write began and rejects further writes, so reads can still be served from memory.

mod apply;
mod batch;
mod buffered;
mod check;
mod chunks;
mod compact;
mod copy;
mod disk;
mod error;
mod feed;
pub mod first_format;
mod history;
mod index;
mod interval;
mod key;
mod kind_digests;
mod layout;
mod meta;
mod open;
mod operations;
mod records;
mod restored;
mod row_digests;
mod scan;
mod scrub;
mod search_keys;
pub mod snapshot;
mod snapshot_file;
mod trail;
mod view;
mod watchdog;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};

pub use error::StoreError;
pub use history::Search;
pub use interval::{Edge, Interval, SearchKey, Subject};
pub use key::{decode_key, encode_key};
pub use kind_digests::KindDigests;
pub use meta::{Extent, Meta};
pub use open::{Opened, Options, SetAside};
#[doc(hidden)]
pub use operations::{Operation, OperationGuard, Operations};
#[doc(hidden)]
pub use restored::restored_rows;
pub use row_digests::RowDigests;
pub use scan::SnapshotScan;
pub use search_keys::owner_text;
pub use trail::{Coverage, Gap, Tenant};

use crate::{Change, Command, Ledger, Rejection};
use disk::Disk;
use search_keys::IndexPair;
use trail::Trail;
use view::View;
use writer::Writer;

/// A ledger, its rows in sled, and its history. Every method may be called from any thread.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    options: Options,
    /// The sled database, which is replaced as a whole by a snapshot or a compaction.
    disk: RwLock<Disk>,
    ledger: RwLock<Ledger>,
    /// The record that the latest batch wrote.
    meta: RwLock<Meta>,
    /// The pairs of the changes that the stored index does not cover yet, by ascending revision.
    tail: RwLock<Vec<IndexPair>>,
    /// The history beyond the feed. It is locked after `disk` and `views`.
    trail: RwLock<Trail>,
    /// See [`Store::history_trimmed`].
    trimmed: AtomicU64,
    has_trim_backlog: AtomicBool,
    /// Locked during every write, so that there is one writer at a time.
    writer: Mutex<Writer>,
    /// The readers that have not read the whole store yet.
    views: Mutex<Vec<Arc<Mutex<View>>>>,
    /// Set while a command is previewed: see [`Store::preview`].
    previewing: AtomicBool,
    /// The longest time that the ledger was locked exclusively, in nanoseconds.
    longest_hold: AtomicU64,
    /// Locked while the database is copied or replaced, before all other locks.
    replacing: Mutex<()>,
    operations: Operations,
    /// Keeps other processes out.
    _lock: std::fs::File,
}

impl Store {
    /// The store's disk accesses. A replica records its other operations there too.
    #[doc(hidden)]
    pub fn operations(&self) -> &Operations {
        &self.operations
    }

    /// The store's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Reads the ledger as of the latest entry. Entries wait until `read` returns, so it must be
    /// short.
    pub fn read<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        read(&self.ledger.read())
    }

    /// Returns the changes that a command would make: see [`Ledger::preview`]. It blocks entries
    /// and readers.
    ///
    /// A preview only locks the ledger, and does not wait for sled. So it can run after an entry
    /// was applied to the ledger and before its rows are read again to be written. That is safe,
    /// because a preview leaves every row as it was.
    pub fn preview(&self, command: &Command) -> Result<Vec<Change>, Rejection> {
        self.preview_entry(std::slice::from_ref(command))
    }

    /// Like [`Store::preview`], for the commands of one entry: see [`Ledger::preview_entry`].
    pub fn preview_entry(&self, commands: &[Command]) -> Result<Vec<Change>, Rejection> {
        self.with_ledger_mut(|ledger| {
            // After a panic the ledger would be half-changed. The flag stays set then, and no entry
            // is applied any more.
            self.previewing.store(true, Ordering::Release);
            let changes = ledger.preview_entry(commands);
            self.previewing.store(false, Ordering::Release);
            changes
        })
    }

    /// Runs `work` with the ledger locked exclusively, and measures for how long.
    fn with_ledger_mut<T>(&self, work: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut ledger = self.ledger.write();
        let since = Instant::now();
        let done = work(&mut ledger);
        drop(ledger);
        let held = u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.longest_hold.fetch_max(held, Ordering::Relaxed);
        done
    }

    /// The longest time that an entry or a preview had the ledger locked exclusively, since the
    /// store was opened.
    pub fn longest_hold(&self) -> Duration {
        Duration::from_nanos(self.longest_hold.load(Ordering::Relaxed))
    }

    /// Sets [`Store::longest_hold`] to 0, for measurements.
    pub fn reset_longest_hold(&self) {
        self.longest_hold.store(0, Ordering::Relaxed);
    }

    /// The position that the caller gave with the latest entry. `None` before the first one.
    pub fn position(&self) -> Option<Vec<u8>> {
        self.meta.read().position.clone()
    }

    /// The digest of all rows but the history. Equal on replicas that applied the same entries.
    pub fn digest(&self) -> u128 {
        self.meta.read().digest
    }

    /// The digest of each kind of row. Waits for the write in progress.
    pub fn kind_digests(&self) -> KindDigests {
        self.writer.lock().kinds.clone()
    }

    /// The store's metadata, as of the latest entry.
    pub fn meta(&self) -> Meta {
        self.meta.read().clone()
    }

    /// The range of revisions in the feed.
    pub fn history_extent(&self) -> Extent {
        self.meta.read().history
    }

    /// Hands all that is written to the operating system. Then it survives the end of the process,
    /// but not a loss of power. Without this call, sled gets entries only when they are many, or
    /// when a reader needs that.
    pub fn flush(&self) -> Result<(), StoreError> {
        self.disk.read().flush()
    }
}
