//! Atomic writes of files that other processes may read at any time.
//!
//! The atomic-write-file crate does not fit. It renames a file while that is open for writing, so a
//! CNI plugin could not run just then, and its random names would pile up on the host with crashes.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Adds the path to an error's message.
pub fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Replaces a file atomically and durably, unless it already has this content. A running binary is
/// not disturbed.
pub fn write_atomically(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }
    let folder = path.parent().unwrap_or(path);
    let new = path.with_file_name(".holdfast-new");
    let write = || {
        fs::create_dir_all(folder)?;
        let mut file = File::create(&new)?;
        file.write_all(content)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()?;
        // Linux does not run a program that is open for writing.
        drop(file);
        fs::rename(&new, path)?;
        File::open(folder)?.sync_all()
    };
    write().map_err(with_path(path))
}

pub fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(with_path(path)(error)),
        _ => Ok(()),
    }
}
