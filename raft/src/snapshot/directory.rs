//! The snapshot files of a replica.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_statemachine::snapshot::{self, SnapshotInfo};
use holdfast_statemachine::store::{StoreError, first_format};
use parking_lot::Mutex;

use crate::error::Error;
use crate::storage::applied::Position;
use crate::storage::data_dir::sync_parent;
use crate::storage::disk::DataDisk;
use crate::types::{SnapshotFile, SnapshotMeta};

/// The snapshot files of a replica. A file gets its final name only when it is complete and synced.
#[derive(Debug)]
pub(crate) struct SnapshotDir {
    dir: PathBuf,
    keep: usize,
    /// Async tasks read this, so it is never locked during disk I/O.
    newest: Mutex<Option<(SnapshotMeta, SnapshotFile)>>,
    /// Locked while files get their final names or are removed.
    keeping: Mutex<()>,
    next_part: AtomicU64,
}

const COMPLETE_EXTENSION: &str = "snapshot";
/// Marks a snapshot that is being written or received.
const PART_EXTENSION: &str = "part";
/// Marks a corrupt snapshot, which is kept for investigation.
const CORRUPT_EXTENSION: &str = "bad";

impl SnapshotDir {
    /// Opens the directory and finds the newest snapshot that is intact. Corrupt ones are set
    /// aside, and files that a crash left unfinished are removed. A snapshot of a newer build is an
    /// error and stays as it is.
    pub(crate) fn open(dir: &Path, keep: usize) -> Result<SnapshotDir, Error> {
        std::fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
        let mut found = None;
        let mut files = list_sorted(dir)?;
        while let Some(path) = files.pop() {
            if path
                .extension()
                .is_some_and(|extension| extension == PART_EXTENSION || extension == "new")
            {
                std::fs::remove_file(&path).map_err(Error::io("remove", &path))?;
            } else if found.is_none()
                && path
                    .extension()
                    .is_some_and(|extension| extension == COMPLETE_EXTENSION)
            {
                // A file that cannot be opened, as for lack of permission, is not known to be
                // corrupt.
                std::fs::File::open(&path).map_err(Error::io("open", &path))?;
                match verify_snapshot(&path, &format!("the snapshot {}", path.display())) {
                    Ok(meta) => found = Some((meta, SnapshotFile { path })),
                    Err(newer) if newer.needs_newer_build() => return Err(newer),
                    Err(why) => set_aside(&path, &why)?,
                }
            }
        }

        let newest = Mutex::new(found);
        let keeping = Mutex::default();
        Ok(SnapshotDir {
            dir: dir.to_owned(),
            keep,
            newest,
            keeping,
            next_part: AtomicU64::new(0),
        })
    }

    pub(crate) fn newest(&self) -> Option<(SnapshotMeta, SnapshotFile)> {
        self.newest.lock().clone()
    }

    /// Whether a snapshot one and a half times as long as the newest leaves half of the watermark
    /// free.
    pub(crate) fn has_room(&self, disk: &DataDisk, watermark: u64) -> bool {
        let newest = self
            .newest()
            .and_then(|(_, file)| std::fs::metadata(&file.path).ok());
        let size = newest.map_or(0, |file| file.len());
        let wanted = size.saturating_add(size / 2).saturating_add(watermark / 2);
        disk.free_bytes().is_some_and(|free| free >= wanted)
    }

    /// A name for a file that is about to be written.
    pub(crate) fn new_part_file(&self) -> SnapshotFile {
        let number = self.next_part.fetch_add(1, Ordering::Relaxed);
        SnapshotFile {
            path: self.dir.join(format!("{number}.{PART_EXTENSION}")),
        }
    }

    /// Gives a complete, synced file its final name. Removes the oldest snapshots if there are too
    /// many, and all corrupt ones but the newest. The file becomes the newest snapshot unless that
    /// one has more entries.
    ///
    /// `applied` is the last index that the ledger has applied. A snapshot beyond it is never
    /// removed, because it may be waiting to be installed. A previous leader and a new one can each
    /// send one at the same time.
    ///
    /// This blocks: removing a large file takes some tenths of a second.
    pub(crate) fn keep(
        &self,
        part: &SnapshotFile,
        meta: &SnapshotMeta,
        applied: Option<u64>,
    ) -> Result<SnapshotFile, Error> {
        let path = self
            .dir
            .join(format!("{}.{COMPLETE_EXTENSION}", name_snapshot(meta)));
        let _keeping = self.keeping.lock();

        // The name must survive a power cut before older snapshots are removed, or the log is
        // compacted.
        std::fs::rename(&part.path, &path).map_err(Error::io("rename", &part.path))?;
        sync_parent(&path).map_err(Error::io("sync", &self.dir))?;

        let file = SnapshotFile { path };
        if self
            .newest()
            .is_none_or(|(known, _)| known.last_log_id <= meta.last_log_id)
        {
            *self.newest.lock() = Some((meta.clone(), file.clone()));
        }

        let complete = self.list_with_extension(COMPLETE_EXTENSION)?;
        let corrupt = self.list_with_extension(CORRUPT_EXTENSION)?;
        let superseded = complete
            .iter()
            .rev()
            .skip(self.keep)
            .filter(|old| parse_last_index(old) <= applied);
        let too_many = superseded.chain(corrupt.iter().rev().skip(1));
        for old in too_many.filter(|old| **old != file.path) {
            std::fs::remove_file(old).map_err(Error::io("remove", old))?;
        }
        Ok(file)
    }

    /// The last index in the oldest snapshot, unless it is the only one. A replica that is being
    /// sent it needs the log from there on.
    pub(crate) fn oldest_index(&self) -> Option<u64> {
        let whole = self
            .list_with_extension(COMPLETE_EXTENSION)
            .ok()
            .filter(|whole| whole.len() > 1)?;
        parse_last_index(whole.first()?)
    }

    /// The files with this extension, the oldest first.
    fn list_with_extension(&self, wanted: &str) -> Result<Vec<PathBuf>, Error> {
        let mut files = list_sorted(&self.dir)?;
        files.retain(|path| {
            path.extension()
                .is_some_and(|extension| extension == wanted)
        });
        Ok(files)
    }
}

/// Verifies a whole snapshot file, and returns its metadata. `place` names the file in errors.
pub(crate) fn verify_snapshot(path: &Path, place: &str) -> Result<SnapshotMeta, Error> {
    to_raft_meta(&read_verified(path, place)?)
}

pub(super) fn read_verified(path: &Path, place: &str) -> Result<SnapshotInfo, Error> {
    snapshot::verify(path).map_err(|error| {
        if first_format::is_snapshot(path) {
            return Error::Store(format!(
                "{place} has format 0: run `holdfast migrate --data-dir DIR` on its replica's data"
            ));
        }
        Error::from_store_error(place, error)
    })
}

/// Reads a snapshot again that its receiver refused, and sets the file aside if it is broken.
///
/// `SnapshotDir::newest` still returns that snapshot until another one is taken. openraft
/// stops permanently if a leader has no snapshot to send (`SnapshotTransmitter`), but
/// not if the snapshot's file cannot be opened.
pub(crate) fn set_aside_if_broken(file: &SnapshotFile) -> Result<(), Error> {
    match snapshot::verify(&file.path) {
        Ok(_) => Ok(()),
        Err(why @ StoreError::Io { .. }) => Err(Error::from_store_error("a snapshot", why)),
        Err(why) if why.is_newer() => Err(Error::from_store_error("a snapshot", why)),
        Err(why) => set_aside(&file.path, &why),
    }
}

fn set_aside(path: &Path, why: &dyn std::fmt::Display) -> Result<(), Error> {
    tracing::error!(file = %path.display(), %why, "setting a corrupt snapshot aside");
    std::fs::rename(path, path.with_added_extension(CORRUPT_EXTENSION))
        .map_err(Error::io("rename", path))
}

/// Converts a snapshot's metadata to openraft's type.
pub(crate) fn to_raft_meta(info: &SnapshotInfo) -> Result<SnapshotMeta, Error> {
    let position = Position::decode(info.meta.position.as_deref())?;
    Ok(SnapshotMeta {
        last_log_id: position.applied,
        last_membership: position.membership,
    })
}

/// The name of a snapshot's file. Names sort by last index.
pub(crate) fn name_snapshot(meta: &SnapshotMeta) -> String {
    let last = meta.last_log_id;
    let (term, index) = last.map_or((0, 0), |id| (id.leader_id.term, id.index));
    format!("{index:020}-{term:010}")
}

/// The last index in a snapshot, by the name of its file.
fn parse_last_index(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.split('-').next()?.parse().ok()
}

fn list_sorted(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let items = std::fs::read_dir(dir).map_err(Error::io("list", dir))?;
    let mut files = Vec::new();
    for item in items {
        files.push(item.map_err(Error::io("list", dir))?.path());
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored::Stored;
    use crate::types::LogId;

    #[test]
    fn a_snapshot_stays_until_the_ledger_has_reached_it() {
        let root = tempfile::tempdir().expect("a directory");
        let snapshots = SnapshotDir::open(root.path(), 1).expect("it opens");
        let keep = |index: u64, applied| {
            let part = snapshots.new_part_file();
            std::fs::write(&part.path, b"").expect("it is written");
            let meta = SnapshotMeta {
                last_log_id: Some(LogId::from_layout((1, 1, index))),
                ..SnapshotMeta::default()
            };
            snapshots.keep(&part, &meta, applied).expect("it is kept");
            let files = snapshots
                .list_with_extension(COMPLETE_EXTENSION)
                .expect("they are listed");
            files
                .iter()
                .filter_map(|file| parse_last_index(file))
                .collect::<Vec<_>>()
        };
        assert_eq!(keep(10, Some(10)), [10]);
        assert_eq!(keep(43, Some(12)), [43]);
        assert_eq!(
            keep(45, Some(12)),
            [43, 45],
            "43 was received and is not installed yet"
        );
        assert_eq!(
            keep(12, Some(12)),
            [12, 43, 45],
            "nor does a snapshot of its own remove it"
        );
        assert_eq!(keep(50, Some(50)), [50]);
    }
}
