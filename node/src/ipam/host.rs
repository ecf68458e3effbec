//! Identifies the machine and its boot.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::files::{self, with_path};

/// An exclusive lock on a directory, and the random ID stored in it.
pub struct DirectoryLock {
    pub id: String,
    _lock: File,
}

impl DirectoryLock {
    /// Locks a directory and closes it to other users. The id is in the file `name`, which is made
    /// if it is missing.
    pub fn acquire(directory: &Path, name: &str) -> io::Result<DirectoryLock> {
        let lock = || {
            fs::create_dir_all(directory)?;
            let lock = File::open(directory)?;
            lock.set_permissions(Permissions::from_mode(0o700))?;
            match lock.try_lock() {
                Ok(()) => Ok(lock),
                Err(TryLockError::WouldBlock) => {
                    Err(io::Error::other("another agent runs on this Node"))
                }
                Err(TryLockError::Error(error)) => Err(error),
            }
        };
        let lock = lock().map_err(with_path(directory))?;
        let file = directory.join(name);
        let id = match fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                format!("{:032x}", rand::random::<u128>())
            }
            id => id.map_err(with_path(&file))?,
        };
        files::write_atomically(&file, id.as_bytes(), 0o600)?;
        Ok(DirectoryLock { id, _lock: lock })
    }
}

/// The firmware UUID, which distinguishes this machine from a clone of its disk. Empty if there is
/// none.
pub fn read_product_uuid() -> String {
    fs::read_to_string("/sys/class/dmi/id/product_uuid")
        .unwrap_or_default()
        .trim()
        .to_lowercase()
}
