//! Gives the files that root has written in a data directory to the directory's owner, who runs the
//! replica.

use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use super::data_dir::is_replica_file;
use crate::commands::output::eprint_line;

const ROOT: u32 = 0;

/// Does so when it is dropped, because a command that fails leaves files too.
pub struct OwnerGuard<'a>(pub &'a Path);

impl Drop for OwnerGuard<'_> {
    fn drop(&mut self) {
        match restore_owner(self.0) {
            // Only root may give files away, and other users write none of root's.
            Err(error)
                if !matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::PermissionDenied
                ) =>
            {
                eprint_line(format_args!(
                    "warning: cannot give the files in {} to its owner: {error}",
                    self.0.display()
                ));
            }
            _ => {}
        }
    }
}

fn restore_owner(data_dir: &Path) -> io::Result<()> {
    let owner = data_dir.metadata()?;
    if owner.uid() == ROOT {
        return Ok(());
    }

    for entry in data_dir.read_dir()? {
        let entry = entry?;
        let name = entry.file_name();
        if name != "lost+found" && is_replica_file(&name.to_string_lossy()) {
            change_owner_recursively(&entry.path(), &owner)?;
        }
    }
    Ok(())
}

/// Skips symbolic and hard links, which may lead out of the data directory.
fn change_owner_recursively(path: &Path, owner: &Metadata) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    if found.is_dir() {
        for entry in path.read_dir()? {
            change_owner_recursively(&entry?.path(), owner)?;
        }
    }

    if found.uid() == ROOT && (found.is_dir() || (found.is_file() && found.nlink() == 1)) {
        lchown(path, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}
