//! Replaces the contents of a data directory, which may be a mount point. Nothing of a replica is deleted.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use crate::commands::backup_file::PARTIAL;
use crate::commands::output::remark;
use crate::failure::Failure;

/// The file that a running replica has locked.
const LOCK: &str = "lock";
/// Where a restore is prepared, so that one that fails leaves the replica's data as it was.
const STAGING: &str = "staging";
/// How the names of the directories with previous data begin.
const REPLACED: &str = "replaced-";

/// The other names in a data directory. `raft/FORMATS.md` describes them.
const OWN: &str = "identity group bootstrap-version former log log-used ledger ledger.lock snapshots disk-reserve diverged \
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
        let lock = File::options().create(true).truncate(false).write(true).open(path.join(LOCK))?;
        match lock.try_lock() {
            Ok(()) => Ok(DataDir { path: path.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(holdfast_raft::Error::InUse { path: path.to_owned() }.into()),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    /// Refuses a directory that has another program's files. Beside a replica's identity and lock, any may lie.
    pub fn require_empty_or_replica(path: &Path) -> Result<(), Failure> {
        let refused = |why: &str| Failure::Usage(format!("--data-dir {}: {why}", path.display()));
        let names = list_names(path).map_err(|error| refused(&error.to_string()))?;
        let marks = [LOCK, "identity"].iter().filter(|name| path.join(name).is_file()).count();
        let is_foreign = |name: &&String| *name != "lost+found" && (marks == 0 || (marks == 1 && !is_own(name)));
        match names.iter().find(is_foreign) {
            Some(name) => Err(refused(&format!("this is not the data directory of a replica: it has {name}"))),
            None => Ok(()),
        }
    }

    /// The directory to restore into. What an interrupted restore has left there is removed.
    pub fn staging(&self) -> Result<PathBuf, Failure> {
        let staging = self.path.join(STAGING);
        if staging.exists() {
            let is_ours = if staging.join(LOCK).is_file() { is_own } else { is_temporary };
            if let Some(name) = list_names(&staging)?.iter().find(|name| !is_ours(name)) {
                let path = staging.join(name);
                return Err(Failure::Usage(format!("{} is not from a restore: move it elsewhere", path.display())));
            }
            fs::remove_dir_all(&staging)?;
        }
        Ok(staging)
    }

    /// Moves the replica's data into a new subdirectory, so that the replica starts empty.
    pub fn set_aside(&self) -> Result<(), Failure> {
        let aside = self.path.join(format!("{REPLACED}{}", jiff::Timestamp::now().as_millisecond()));
        if move_data(&self.path, &aside)? {
            remark(format_args!("the previous data is in {}", aside.display()));
        }
        Ok(())
    }

    /// Puts what was restored in the place of the replica's data.
    pub fn commit(&self) -> Result<(), Failure> {
        self.set_aside()?;
        move_data(&self.path.join(STAGING), &self.path)?;
        self.staging()?;
        Ok(())
    }
}

fn list_names(directory: &Path) -> io::Result<Vec<String>> {
    directory.read_dir()?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn is_own(name: &str) -> bool {
    let name = name.strip_suffix(".new").unwrap_or(name);
    OWN.split(' ').chain([LOCK, STAGING]).any(|it| it == name)
        || [REPLACED, "ledger.bad-"].iter().any(|it| name.starts_with(it))
        || is_temporary(name)
}

/// Releases before 0.3.0 began their temporary files with `.tmp`.
fn is_temporary(name: &str) -> bool {
    name == SCRATCH || name.starts_with(PARTIAL) || name.starts_with(".tmp")
}

/// Moves a replica's files durably. Returns whether there were any.
fn move_data(from: &Path, to: &Path) -> io::Result<bool> {
    let mut names = fs::read_dir(from)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| {
        let name = name.to_string_lossy();
        ![LOCK, STAGING, "lost+found"].contains(&&*name) && !name.starts_with(REPLACED)
    });
    if names.is_empty() {
        return Ok(false);
    }
    fs::create_dir_all(to)?;
    names.iter().try_for_each(|name| fs::rename(from.join(name), to.join(name)))?;
    [to, from].iter().try_for_each(|directory| File::open(directory)?.sync_all())?;
    Ok(true)
}
