//! Replaces the contents of a data directory, which may be a mount point. Nothing of a replica is
//! deleted.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use crate::commands::backup_file::PARTIAL_PREFIX;
use crate::commands::output::eprint_line;
use crate::failure::Failure;

/// The file that a running replica has locked.
const LOCK: &str = "lock";
/// The subdirectory in which a restore is prepared, so that a failure leaves the replica's data
/// unchanged.
const STAGING: &str = "staging";
/// The name prefix of the directories with previous data.
const REPLACED_PREFIX: &str = "replaced-";

/// The other names in a data directory. `raft/FORMATS.md` describes them.
const REPLICA_FILES: &str = "identity group bootstrap-version former log log-used ledger ledger.lock snapshots disk-reserve diverged \
    removed superseded restoring token-keys.json lost+found";
/// The directory in which `migrate` converts a ledger, before anything locks [`STAGING`].
const SCRATCH: &str = "scratch";

/// A data directory in which no replica runs or starts.
pub struct DataDir {
    path: PathBuf,
    _lock: File,
}

impl DataDir {
    /// Locks a directory that is empty or a replica's, so that a mistyped path moves nothing.
    pub fn lock(path: &Path) -> Result<DataDir, Failure> {
        DataDir::require_empty_or_replica(path)?;
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join(LOCK))?;
        match lock.try_lock() {
            Ok(()) => Ok(DataDir {
                path: path.to_owned(),
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => Err(holdfast_raft::Error::InUse {
                path: path.to_owned(),
            }
            .into()),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    /// Rejects a directory that has another program's files, unless it has both a replica's
    /// identity and its lock.
    pub fn require_empty_or_replica(path: &Path) -> Result<(), Failure> {
        let refused = |why: &str| Failure::Usage(format!("--data-dir {}: {why}", path.display()));
        let names = list_names(path).map_err(|error| refused(&error.to_string()))?;
        let marks = [LOCK, "identity"]
            .iter()
            .filter(|name| path.join(name).is_file())
            .count();
        let is_foreign = |name: &&String| {
            *name != "lost+found" && (marks == 0 || (marks == 1 && !is_replica_file(name)))
        };
        match names.iter().find(is_foreign) {
            Some(name) => Err(refused(&format!(
                "this is not the data directory of a replica: it has {name}"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the directory to restore into, after removing the leftovers of an interrupted
    /// restore.
    pub fn prepare_staging(&self) -> Result<PathBuf, Failure> {
        let staging = self.path.join(STAGING);
        if staging.exists() {
            let is_ours = if staging.join(LOCK).is_file() {
                is_replica_file
            } else {
                is_temporary
            };
            if let Some(name) = list_names(&staging)?.iter().find(|name| !is_ours(name)) {
                let path = staging.join(name);
                return Err(Failure::Usage(format!(
                    "{} is not from a restore: move it elsewhere",
                    path.display()
                )));
            }
            fs::remove_dir_all(&staging)?;
        }
        Ok(staging)
    }

    /// Moves the replica's data into a new subdirectory, so that the replica starts empty.
    pub fn set_aside(&self) -> Result<(), Failure> {
        let aside = self.path.join(format!(
            "{REPLACED_PREFIX}{}",
            jiff::Timestamp::now().as_millisecond()
        ));
        if move_data(&self.path, &aside)? {
            eprint_line(format_args!("the previous data is in {}", aside.display()));
        }
        Ok(())
    }

    /// Replaces the replica's data with the restored data.
    pub fn commit_staging(&self) -> Result<(), Failure> {
        self.set_aside()?;
        move_data(&self.path.join(STAGING), &self.path)?;
        self.prepare_staging()?;
        Ok(())
    }
}

fn list_names(directory: &Path) -> io::Result<Vec<String>> {
    directory
        .read_dir()?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}

pub(super) fn is_replica_file(name: &str) -> bool {
    let name = name.strip_suffix(".new").unwrap_or(name);
    REPLICA_FILES
        .split(' ')
        .chain([LOCK, STAGING])
        .any(|it| it == name)
        || [REPLACED_PREFIX, "ledger.bad-"]
            .iter()
            .any(|it| name.starts_with(it))
        || is_temporary(name)
}

/// Releases before 0.3.0 began their temporary files with `.tmp`.
fn is_temporary(name: &str) -> bool {
    name == SCRATCH || name.starts_with(PARTIAL_PREFIX) || name.starts_with(".tmp")
}

/// Moves a replica's files durably. Returns whether there were any.
fn move_data(from: &Path, to: &Path) -> io::Result<bool> {
    let mut names = fs::read_dir(from)?
        .map(|entry| Ok(entry?.file_name()))
        .collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| {
        let name = name.to_string_lossy();
        ![LOCK, STAGING, "lost+found"].contains(&&*name) && !name.starts_with(REPLACED_PREFIX)
    });
    if names.is_empty() {
        return Ok(false);
    }
    fs::create_dir_all(to)?;
    names
        .iter()
        .try_for_each(|name| fs::rename(from.join(name), to.join(name)))?;
    [to, from]
        .iter()
        .try_for_each(|directory| File::open(directory)?.sync_all())?;
    Ok(true)
}
