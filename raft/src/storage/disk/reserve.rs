//! A file that is removed when the disk is full, so that votes can still be written.

use std::fs::File;
use std::path::{Path, PathBuf};

use super::free_space::DataDisk;

/// A file of zeros in the data directory, which is deleted to free space when the disk is full.
#[derive(Debug)]
pub(crate) struct DiskReserve(PathBuf);

impl DiskReserve {
    /// Its size in bytes. That is room for thousands of votes.
    const BYTES: usize = 4 << 20;

    /// The reserve in a data directory. It is removed at once if the disk is full: the replica must
    /// write to start.
    pub(crate) fn open(dir: &Path, disk: &DataDisk) -> DiskReserve {
        let reserve = DiskReserve(dir.join("disk-reserve"));
        if disk
            .free_bytes()
            .is_some_and(|free| free < Self::BYTES as u64 / 2)
        {
            reserve.remove();
        }
        reserve
    }

    /// Removes the file when free space falls below half its size. Recreates it when it fits above
    /// the watermark. A watermark of 0 disables the reserve.
    pub(crate) fn release_or_restore(&self, free: u64, watermark: u64) {
        if watermark == 0 {
            return;
        }
        let size = Self::BYTES as u64;
        let is_there = self.0.metadata().is_ok_and(|file| file.len() == size);
        if is_there && free < size / 2 {
            tracing::warn!(free, "the disk is full: removing the disk reserve");
            self.remove();
        } else if !is_there && free >= watermark.saturating_add(2 * size) {
            let made = std::fs::write(&self.0, vec![0; Self::BYTES])
                .and_then(|()| File::open(&self.0)?.sync_all());
            if let Err(error) = made {
                tracing::warn!(file = %self.0.display(), %error, will_retry = true, "cannot write the disk reserve");
                self.remove();
            }
        }
    }

    fn remove(&self) {
        // An error means that there is no such file.
        drop(std::fs::remove_file(&self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::FreeSpace;

    #[test]
    fn the_reserve_is_removed_when_the_disk_is_full_and_comes_back() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let exists = || dir.path().join("disk-reserve").exists();
        let disk = |free: u64| DataDisk::new(&FreeSpace::new(move |_| Ok(free)), dir.path());
        let reserve = DiskReserve::open(dir.path(), &disk(1 << 40));
        reserve.release_or_restore((100 << 20) - 1, 92 << 20);
        assert!(!exists(), "it would take space below the watermark");
        reserve.release_or_restore(100 << 20, 92 << 20);
        assert!(exists());
        reserve.release_or_restore(2 << 20, 92 << 20);
        assert!(exists());
        reserve.release_or_restore((2 << 20) - 1, 92 << 20);
        assert!(!exists());
        reserve.release_or_restore(1 << 40, 0);
        assert!(!exists(), "there is none without a watermark");
        reserve.release_or_restore(1 << 40, 1);
        assert!(exists());
        DiskReserve::open(dir.path(), &disk(1 << 20));
        assert!(!exists(), "it is removed at the start, too");
    }
}
