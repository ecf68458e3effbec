//! A small file system that a test can fill, break or hang.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::NamedTempFile;

/// A mounted file system. Dropping it unmounts it.
pub struct Disk {
    at: PathBuf,
    /// The file that it is in, unless it is in memory.
    image: Option<NamedTempFile>,
}

impl Disk {
    /// A file system in memory.
    pub fn in_memory(at: &Path, bytes: u64) -> Disk {
        Disk::mount(
            Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"]),
            at,
            None,
        )
    }

    /// An ext4 in a file.
    pub fn ext4(at: &Path, bytes: u64) -> Disk {
        let image = NamedTempFile::new().expect("a file");
        image.as_file().set_len(bytes).expect("there is room");
        // If this fails, so does the mount.
        run(Command::new("mkfs.ext4")
            .args(["-q", "-m", "0"])
            .arg(image.path()));
        Disk::of_image(at, image)
    }

    fn of_image(at: &Path, image: NamedTempFile) -> Disk {
        let path = image.path().to_owned();
        Disk::mount(
            Command::new("mount").args(["-o", "loop"]).arg(path),
            at,
            Some(image),
        )
    }

    fn mount(mount: &mut Command, at: &Path, image: Option<NamedTempFile>) -> Disk {
        fs::create_dir_all(at).expect("creates");
        assert!(
            run(mount.arg(at)),
            "{mount:?} failed: this test needs root, tmpfs and loop devices"
        );
        Disk {
            at: at.to_owned(),
            image,
        }
    }

    /// The file that takes up space.
    pub fn filler(&self) -> PathBuf {
        self.at.join("filler")
    }

    /// Grows the filler until only this many bytes are free.
    pub fn leave(&self, free: u64) {
        let mut filler = File::options()
            .create(true)
            .append(true)
            .open(self.filler())
            .expect("it is mounted");
        let block = vec![0; 64 << 10];
        while let Some(more) = self.free().checked_sub(free).filter(|more| *more > 0) {
            let part = usize::try_from(more).unwrap_or(usize::MAX).min(block.len());
            // The write fails when the disk is full to the last byte.
            if filler.write(&block[..part]).is_err() {
                break;
            }
        }
    }

    /// Removes the filler.
    pub fn empty(&self) {
        fs::remove_file(self.filler()).expect("it is there");
        // ext4 uses freed blocks again only after its journal says that they are free.
        File::open(&self.at)
            .and_then(|root| root.sync_all())
            .expect("syncs");
    }

    /// Writes to an ext4 wait from now on, and none fails.
    pub fn hang(&self) {
        assert!(
            run(Command::new("fsfreeze").arg("--freeze").arg(&self.at)),
            "it is mounted"
        );
    }

    pub fn go_on(&self) {
        assert!(
            run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.at)),
            "it hangs"
        );
    }

    /// An ext4 gives up as after an error of its device. Every write fails from now on.
    pub fn fail(&self) {
        run(Command::new("mount")
            .args(["-o", "remount,abort"])
            .arg(&self.at));
        assert!(fs::write(self.filler(), "").is_err(), "it has failed");
    }

    /// Mounts a copy of what has reached the device of an ext4 in its place.
    #[must_use]
    pub fn repaired(self) -> Disk {
        let at = self.at.clone();
        let copy = NamedTempFile::new().expect("a file");
        fs::copy(
            self.image.as_ref().expect("it is an ext4").path(),
            copy.path(),
        )
        .expect("copies");
        drop(self);
        Disk::of_image(&at, copy)
    }

    fn free(&self) -> u64 {
        let stat = rustix::fs::statvfs(&self.at).expect("it is mounted");
        stat.f_bavail * stat.f_frsize
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // These commands may fail, because the disk does not hang or is still in use.
        run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.at));
        run(Command::new("umount").arg("--lazy").arg(&self.at));
    }
}

fn run(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}
