//! Scrubs the files of an open store.
//!
//! An open store serves reads from memory and from sled's cache, so disk corruption would go
//! unnoticed until the next restart. The scrub does what a restart would: it opens a copy of the
//! database, and compares its rows with what was written.

use std::fs;
use std::path::Path;

use super::Store;
use super::disk::Disk;
use super::error::StoreError;
use super::kind_digests::KindDigests;
use super::open::{is_damage, remove_path};
use super::operations::Operations;
use crate::kinds::KINDS;

/// The copy. [`Store::open`] removes one that a crash has left, because no store is ever in the
/// database of this number.
const COPY: &str = "rows-0";
/// sled's cache for a copy, which is read once.
const CACHE_BYTES: u64 = 4 << 20;
/// The name of the history among the kinds of rows.
const HISTORY: &str = "History";

impl Store {
    /// Reads everything back from disk and compares it with what was written. The error is
    /// [`StoreError::Rotten`] if data is lost, and any other if the files could not be checked.
    ///
    /// This needs disk space for a copy of the files, and does not block entries. Only if the copy
    /// is invalid, perhaps because sled wrote meanwhile, are entries blocked while a second one is
    /// made.
    pub fn check_files(&self) -> Result<(), StoreError> {
        let _replacing = self.replacing.lock();
        let copy = self.dir.join(COPY);
        let checked = self.check_copies(&copy);
        checked.and(remove_path(&copy))
    }

    fn check_copies(&self, copy: &Path) -> Result<(), StoreError> {
        remove_path(copy)?;
        if self.check_online_copy(copy).is_ok_and(|is_sound| is_sound) {
            return Ok(());
        }
        remove_path(copy)?;
        let written = {
            let writer = self.writer.lock();
            // A reader may make sled write, too.
            let disk = self.disk.write();
            disk.flush()?;
            copy_files(disk.path(), copy)?;
            writer.kinds.clone()
        };
        let kinds = find_corrupt_kinds(copy, &written)?;
        if kinds.is_empty() {
            Ok(())
        } else {
            Err(StoreError::Rotten { kinds })
        }
    }

    /// Copies the files without blocking entries. Returns whether the copy is valid and has all
    /// earlier writes.
    fn check_online_copy(&self, copy: &Path) -> Result<bool, StoreError> {
        let disk = self.disk.read();
        let before = self.meta();
        disk.flush()?;
        drop_page_cache(disk.path())?;
        copy_files(disk.path(), copy)?;
        let is_at_rest = before == self.meta();
        drop(disk);
        let copied = Disk::open(copy, CACHE_BYTES, &Operations::default())?.check()?;
        Ok(copied == before || (!is_at_rest && copied.history.last() >= before.history.last()))
    }

    /// The size of the files, in bytes.
    pub fn disk_bytes(&self) -> Result<u64, StoreError> {
        self.disk.read().size()
    }
}

/// The kinds of rows in a database that are not as they were written, or are damaged. All, if it is
/// too damaged to open.
fn find_corrupt_kinds(path: &Path, written: &KindDigests) -> Result<Vec<&'static str>, StoreError> {
    let Some(disk) = none_if_damaged(Disk::open(path, CACHE_BYTES, &Operations::default()))? else {
        return Ok(KINDS
            .iter()
            .map(|kind| kind.name)
            .chain([HISTORY])
            .collect());
    };
    let mut kinds = Vec::new();
    for kind in KINDS {
        if none_if_damaged(disk.digest_of_kind(kind.tag))? != Some(written.get(kind.tag)) {
            kinds.push(kind.name);
        }
    }
    if none_if_damaged(disk.verify_history_pages())?.is_none() {
        kinds.push(HISTORY);
    }
    Ok(kinds)
}

/// `None` if the data is damaged. A full disk or too many open files say nothing about the data,
/// and stay errors.
fn none_if_damaged<T>(read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match read {
        Err(error) if is_damage(&error) => Ok(None),
        read => read.map(Some),
    }
}

/// Evicts the files from the page cache, so that the next read comes from disk.
fn drop_page_cache(path: &Path) -> Result<(), StoreError> {
    for item in fs::read_dir(path).map_err(StoreError::io("list", path))? {
        let below = item.map_err(StoreError::io("list", path))?.path();
        if below.is_file() {
            let file = fs::File::open(&below).map_err(StoreError::io("open", &below))?;
            // Only clean pages are evicted.
            file.sync_all().map_err(StoreError::io("sync", &below))?;
            #[cfg(target_os = "linux")]
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)
                .map_err(|error| StoreError::io("read", &below)(error.into()))?;
        }
    }
    Ok(())
}

pub(super) fn copy_files(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::create_dir_all(to).map_err(StoreError::io("create", to))?;
    for item in fs::read_dir(from).map_err(StoreError::io("list", from))? {
        let path = item.map_err(StoreError::io("list", from))?.path();
        let Some(name) = path.file_name() else {
            continue;
        };
        if path.is_dir() {
            copy_files(&path, &to.join(name))?;
        } else {
            fs::copy(&path, to.join(name)).map_err(StoreError::io("copy", &path))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_os_error_opening_the_copy_is_not_corruption() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let found = find_corrupt_kinds(&file.path().join("below-a-file"), &KindDigests::default());
        assert!(found.is_err(), "{found:?}");
    }
}
