//! Opens a store, and replaces it atomically when a snapshot is installed.
//!
//! The file `CURRENT` in the store's directory names the active sled database, `rows-N`. It is
//! replaced by rename, so a crash at any step leaves either the old store or the new one. Any other
//! database is a leftover of a crash, and is removed.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::{Mutex, RwLock};

use super::Store;
use super::disk::{Disk, Loaded, catch_sled_panic, retry_while_in_use, sync_path};
use super::error::StoreError;
use super::operations::Operations;
use super::snapshot_file::{self, SnapshotInfo};
use super::trail::Trail;
use super::writer::Writer;

/// How to open a store.
#[derive(Clone, Debug)]
pub struct Options {
    /// The size of sled's cache of pages, in bytes. sled may exceed it by the pages that were read
    /// last. A compaction keeps as many bytes of concurrent writes in memory.
    pub cache_bytes: u64,
    /// How many bytes of old values may be set aside while a snapshot is written. If there are
    /// more, the snapshot fails.
    pub aside_bytes: usize,
    /// The time, in seconds since the Unix epoch. A directory that is set aside has it in its name.
    pub now_seconds: u64,
}

impl Default for Options {
    /// 16 MiB of sled's pages, 128 MiB of old values, and no time.
    fn default() -> Options {
        Options {
            cache_bytes: 16 << 20,
            aside_bytes: 128 << 20,
            now_seconds: 0,
        }
    }
}

/// A store that was opened.
#[derive(Debug)]
pub struct Opened {
    /// The store. It is empty and has no position if another one was set aside.
    pub store: Store,
    /// The damaged store that was there, if there was one.
    pub set_aside: Option<SetAside>,
}

/// The directory of a damaged store, which was renamed.
#[derive(Debug)]
pub struct SetAside {
    /// Its new path: that of the store, `.bad-`, the time, `-` and a word that says why.
    pub path: PathBuf,
    /// The error that it failed with.
    pub why: StoreError,
}

const CURRENT: &str = "CURRENT";

impl Store {
    /// Opens the store in `dir`, or makes one. A damaged store is set aside, and an empty one takes
    /// its place, which the caller then rebuilds from snapshot and log.
    ///
    /// An error means that the store is in use, that the file system refused something, or that the
    /// data was written by a newer build. The data is left as it is then.
    pub fn open(dir: &Path, options: Options) -> Result<Opened, StoreError> {
        fs::create_dir_all(dir).map_err(StoreError::io("create", dir))?;
        let lock = take_lock(dir)?;
        let operations = Operations::default();
        let (opened, set_aside) = match open_current(dir, &options, &operations) {
            Ok(opened) => (opened, None),
            Err(why) if is_damage(&why) => {
                let aside = quarantine_store(dir, &options, why)?;
                (open_current(dir, &options, &operations)?, Some(aside))
            }
            Err(error) => return Err(error),
        };
        let (
            disk,
            Loaded {
                ledger,
                meta,
                kinds,
                tail,
            },
            trail,
        ) = opened;
        let store = Store {
            dir: dir.to_owned(),
            options,
            disk: RwLock::new(disk),
            ledger: RwLock::new(ledger),
            meta: RwLock::new(meta),
            tail: RwLock::new(tail),
            trail: RwLock::new(trail),
            trimmed: AtomicU64::new(0),
            has_trim_backlog: AtomicBool::new(false),
            writer: Mutex::new(Writer::new(kinds)),
            views: Mutex::default(),
            previewing: AtomicBool::new(false),
            longest_hold: AtomicU64::new(0),
            replacing: Mutex::default(),
            operations,
            _lock: lock,
        };
        Ok(Opened { store, set_aside })
    }

    /// Replaces what is stored by a snapshot, which is verified first. The last step is one rename:
    /// a crash before it leaves the previous store, and a crash after it the new one.
    pub fn install(&self, path: &Path) -> Result<SnapshotInfo, StoreError> {
        let info = snapshot_file::verify(path)?;
        let _replacing = self.replacing.lock();
        let mut writer = self.writer.lock();
        let number = database_number(self.disk.read().path()).unwrap_or(0) + 1;
        let fresh = self.dir.join(format!("rows-{number}"));
        remove_path(&fresh)?;
        let disk = Disk::open(&fresh, self.options.cache_bytes, &self.operations)?;
        snapshot_file::load_into(path, &disk)?;
        let Loaded {
            ledger,
            meta,
            kinds,
            tail,
        } = disk.load()?;
        let trail = catch_sled_panic(|| Trail::load(&disk))?;
        if meta != info.meta {
            return Err(StoreError::Damaged(format!(
                "the snapshot yielded {meta:?}, but declares {:?}",
                info.meta
            )));
        }
        disk.sync()?;
        set_current(&self.dir, number)?;
        writer.reset(kinds);
        let former = {
            let mut views = self.views.lock();
            let mut now = self.disk.write();
            let mut rows = self.ledger.write();
            views.drain(..).for_each(|view| view.lock().mark_replaced());
            *self.meta.write() = meta;
            *self.tail.write() = tail;
            *self.trail.write() = trail;
            let previous_disk = std::mem::replace(&mut *now, disk);
            let previous_ledger = std::mem::replace(&mut *rows, ledger);
            (previous_disk, previous_ledger)
        };
        // Dropping a large ledger takes long, so that happens after all locks are released.
        let path = former.0.path().to_owned();
        drop(former);
        remove_path(&path)?;
        Ok(info)
    }
}

impl Store {
    /// Marks the store as corrupt, so that the next start quarantines it and begins with an empty
    /// one.
    pub fn mark_corrupt(&self, why: &StoreError) -> Result<(), StoreError> {
        write_current(&self.dir, &why.to_string())
    }
}

fn take_lock(dir: &Path) -> Result<File, StoreError> {
    let path = dir.with_added_extension("lock");
    let open = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);
    let file = open.map_err(StoreError::io("open", &path))?;
    retry_while_in_use(|| match file.try_lock() {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse {
            dir: dir.to_owned(),
        }),
        Err(TryLockError::Error(source)) => Err(StoreError::io("lock", &path)(source)),
    })?;
    Ok(file)
}

fn open_current(
    dir: &Path,
    options: &Options,
    operations: &Operations,
) -> Result<(Disk, Loaded, Trail), StoreError> {
    let number = if let Some(number) = read_current(dir)? {
        number
    } else {
        set_current(dir, 1)?;
        1
    };
    let path = dir.join(format!("rows-{number}"));
    for item in fs::read_dir(dir).map_err(StoreError::io("list", dir))? {
        let other = item.map_err(StoreError::io("list", dir))?.path();
        if other != path && database_number(&other).is_some() {
            remove_path(&other)?;
        }
    }
    let disk = Disk::open(&path, options.cache_bytes, operations)?;
    let loaded = disk.load()?;
    let trail = catch_sled_panic(|| Trail::load(&disk))?;
    Ok((disk, loaded, trail))
}

/// The number of the database in use. `None` if the directory has no database.
pub(super) fn read_current(dir: &Path) -> Result<Option<u64>, StoreError> {
    let path = dir.join(CURRENT);
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let mut items = fs::read_dir(dir).map_err(StoreError::io("list", dir))?;
            let any =
                items.any(|item| item.is_ok_and(|item| database_number(&item.path()).is_some()));
            return if any {
                Err(StoreError::Damaged(format!("{CURRENT} is missing")))
            } else {
                Ok(None)
            };
        }
        Err(error) => return Err(StoreError::io("read", &path)(error)),
    };
    let number = text
        .strip_suffix(b"\n")
        .and_then(|line| database_number(Path::new(std::str::from_utf8(line).ok()?)));
    let names = || String::from_utf8_lossy(&text).trim_end().to_owned();
    number.map(Some).ok_or_else(|| {
        StoreError::Damaged(format!(
            "{CURRENT} has an invalid database name: {}",
            names()
        ))
    })
}

pub(super) fn database_number(path: &Path) -> Option<u64> {
    path.file_name()?
        .to_str()?
        .strip_prefix("rows-")?
        .parse()
        .ok()
}

pub(super) fn set_current(dir: &Path, number: u64) -> Result<(), StoreError> {
    write_current(dir, &format!("rows-{number}"))
}

fn write_current(dir: &Path, text: &str) -> Result<(), StoreError> {
    let path = dir.join(CURRENT);
    let fresh = dir.join("CURRENT.new");
    fs::write(&fresh, format!("{text}\n")).map_err(StoreError::io("write", &fresh))?;
    sync_path(&fresh)?;
    fs::rename(&fresh, &path).map_err(StoreError::io("rename", &fresh))?;
    sync_path(dir)
}

pub(super) fn remove_path(path: &Path) -> Result<(), StoreError> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(StoreError::io("remove", path)(error))
        }
        _ => Ok(()),
    }
}

/// Whether an error says that the stored data is damaged. Data of a newer build is not.
pub(super) fn is_damage(error: &StoreError) -> bool {
    use std::io::ErrorKind::{InvalidData, InvalidInput, Other, UnexpectedEof};
    match error {
        newer if newer.is_newer() => false,
        StoreError::Sled(sled::Error::Io(error)) => {
            matches!(
                error.kind(),
                InvalidData | InvalidInput | Other | UnexpectedEof
            )
        }
        StoreError::Sled(_) | StoreError::Value { .. } | StoreError::Damaged(_) => true,
        _ => false,
    }
}

/// Removes the stores that were set aside, but for the newest two, which are kept for an
/// investigation. Each is as large as the ledger.
fn prune_quarantined(dir: &Path, newest: &Path) -> Result<(), StoreError> {
    let (Some(parent), Some(name)) = (newest.parent(), dir.file_name()) else {
        return Ok(());
    };
    let prefix = format!("{}.bad-", name.to_string_lossy());
    let mut aside = Vec::new();
    for item in fs::read_dir(parent).map_err(StoreError::io("list", parent))? {
        let item = item.map_err(StoreError::io("list", parent))?;
        let made = item.metadata().and_then(|data| data.modified());
        if item.file_name().to_string_lossy().starts_with(&prefix) && item.path() != newest {
            aside.push((
                made.map_err(StoreError::io("read", &item.path()))?,
                item.path(),
            ));
        }
    }
    aside.sort();
    for (_, path) in aside.iter().rev().skip(1) {
        fs::remove_dir_all(path).map_err(StoreError::io("remove", path))?;
    }
    Ok(())
}

fn quarantine_store(
    dir: &Path,
    options: &Options,
    why: StoreError,
) -> Result<SetAside, StoreError> {
    let word = match &why {
        StoreError::Sled(_) => "unreadable",
        StoreError::Value {
            source: crate::codec::CodecError::Version { .. },
            ..
        } => "version",
        StoreError::Value { .. } => "value",
        _ => "damaged",
    };
    let mut path = dir.with_added_extension(format!("bad-{}-{word}", options.now_seconds));
    let mut more = 1;
    while path.exists() {
        more += 1;
        path = dir.with_added_extension(format!("bad-{}-{word}-{more}", options.now_seconds));
    }
    fs::rename(dir, &path).map_err(StoreError::io("rename", dir))?;
    fs::create_dir_all(dir).map_err(StoreError::io("create", dir))?;
    prune_quarantined(dir, &path)?;
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        sync_path(parent)?;
    }
    Ok(SetAside { path, why })
}
