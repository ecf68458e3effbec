//! Detects a data directory whose file system does not outlast a reboot or its container.

use std::path::Path;

use super::format::list_dir_or_empty;
use super::set_aside::SET_ASIDE_PREFIX;
use crate::error::Error;

/// `OVERLAYFS_SUPER_MAGIC`, `TMPFS_MAGIC` and `RAMFS_MAGIC` of `linux/magic.h`.
const FILE_SYSTEMS: [(u32, &str); 3] = [
    (0x794c_7630, "overlayfs"),
    (0x0102_1994, "tmpfs"),
    (0x8584_58f6, "ramfs"),
];

/// The policy for a data directory on overlayfs, tmpfs or ramfs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EphemeralStorage {
    /// Use it silently, because the data is meant to be temporary.
    #[default]
    Allow,
    /// Warn in the log and in the status.
    Warn,
    /// Create no new data there. Existing data gets the warning, because it may be the only copy.
    Refuse,
}

impl EphemeralStorage {
    /// Applies the policy to a directory, which need not exist yet. Returns the file system to warn
    /// of.
    pub fn check(self, data_dir: &Path) -> Result<Option<&'static str>, Error> {
        if self == EphemeralStorage::Allow {
            return Ok(None);
        }
        match find_ephemeral_file_system(data_dir) {
            Some(file_system)
                if self == EphemeralStorage::Refuse && !has_replica_data(data_dir) =>
            {
                Err(Error::EphemeralStorage {
                    path: data_dir.to_owned(),
                    file_system,
                })
            }
            found => Ok(found),
        }
    }
}

fn find_ephemeral_file_system(data_dir: &Path) -> Option<&'static str> {
    let found = std::path::absolute(data_dir)
        .ok()?
        .ancestors()
        .find_map(|it| rustix::fs::statfs(it).ok())?;
    FILE_SYSTEMS
        .iter()
        .find(|(magic, _)| u32::try_from(found.f_type) == Ok(*magic))
        .map(|(_, name)| *name)
}

/// Data that was set aside counts too, or a restore could not bring the other replicas back.
fn has_replica_data(data_dir: &Path) -> bool {
    let entries = list_dir_or_empty(data_dir);
    let mut names = entries.iter().filter_map(|path| path.file_name()?.to_str());
    names.any(|name| name == "identity" || name.starts_with(SET_ASIDE_PREFIX))
}
