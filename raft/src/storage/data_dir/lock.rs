//! The lock that limits a data directory to one process.

use std::fs::{File, Permissions, TryLockError};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use crate::error::Error;

/// Keeps other processes out of a data directory until it is dropped.
#[derive(Debug)]
pub(crate) struct DirLock {
    _file: File,
}

impl DirLock {
    /// Locks a data directory, which is created if there is none. Waits for up to a second, because
    /// a process that ends holds its lock for a moment.
    pub(crate) fn acquire(dir: &Path) -> Result<DirLock, Error> {
        std::fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
        // A mounted volume may belong to another user, who has then chosen its mode.
        drop(make_private(dir));
        let path = dir.join("lock");
        let open = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path);
        let file = open.map_err(Error::io("open", &path))?;
        for _ in 0..100 {
            match file.try_lock() {
                Ok(()) => return Ok(DirLock { _file: file }),
                Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(10)),
                Err(TryLockError::Error(source)) => return Err(Error::io("lock", &path)(source)),
            }
        }
        Err(Error::InUse {
            path: dir.to_owned(),
        })
    }
}

/// Removes all permissions for "other" users, because the directory is as sensitive as a backup.
///
/// A shared directory is left unchanged: one that is world-writable, or that has files but no
/// replica identity.
fn make_private(dir: &Path) -> std::io::Result<()> {
    let mode = dir.metadata()?.permissions().mode();
    let is_empty = dir
        .read_dir()?
        .flatten()
        .all(|file| file.file_name() == "lost+found");
    if mode & 0o002 == 0 && (is_empty || dir.join("identity").exists()) {
        std::fs::set_permissions(dir, Permissions::from_mode(mode & !0o007))?;
    }
    Ok(())
}
