//! Identifies the machine and its boot.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use holdfast_api::gateway::parse_first_boot;
use tracing::{info, warn};

use crate::files::{self, with_path};

const PRODUCT_UUID_FILE: &str = "/sys/class/dmi/id/product_uuid";

/// In the data directory: the machine's identity, a space, and the ID of its first boot.
const FIRST_BOOT: &str = "first-boot";

/// An exclusive lock on a directory, and the random ID stored in it.
pub struct DirectoryLock {
    pub id: String,
    _lock: File,
}

impl DirectoryLock {
    /// Locks a directory and closes it to other users. The id is in the file `name`, which is made
    /// if it is missing.
    pub fn acquire(directory: &Path, name: &str) -> io::Result<DirectoryLock> {
        DirectoryLock::acquire_with_prefix(directory, name, "")
    }

    /// Locks the run directory. The boot ID begins with that of this machine's first boot, by which a
    /// leader tells a reboot from another machine (`gateway/FENCING.md`).
    pub fn acquire_boot(
        run_dir: &Path,
        data_dir: &Path,
        machine: &str,
    ) -> io::Result<DirectoryLock> {
        let file = data_dir.join(FIRST_BOOT);
        let stored = fs::read_to_string(&file).unwrap_or_default();

        // A clone of the disk has this file too.
        let prefix = match stored.rsplit_once(' ') {
            Some((owner, first)) if owner == machine && !first.is_empty() => format!("{first}."),
            _ => String::new(),
        };
        let boot = DirectoryLock::acquire_with_prefix(run_dir, "boot", &prefix)?;

        let wanted = format!("{machine} {}", parse_first_boot(&boot.id));
        if stored != wanted
            && let Err(error) = files::write_atomically(&file, wanted.as_bytes(), 0o600)
        {
            warn!(%error, "cannot record this boot; after a reboot, the Node will wait for its leases");
        }
        Ok(boot)
    }

    fn acquire_with_prefix(
        directory: &Path,
        name: &str,
        prefix: &str,
    ) -> io::Result<DirectoryLock> {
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
                format!("{prefix}{:032x}", rand::random::<u128>())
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
    let why = match fs::read_to_string(PRODUCT_UUID_FILE) {
        Ok(uuid) if uuid.trim().is_empty() => "the file is empty".to_owned(),
        Ok(uuid) => return uuid.trim().to_lowercase(),
        Err(error) => error.to_string(),
    };

    // Many boards have none, and a healthy Node logs no warning.
    info!(
        file = PRODUCT_UUID_FILE,
        why, "no firmware UUID, so a clone of this Node's disk would be taken for its reboot"
    );
    String::new()
}

#[test]
fn only_the_boots_of_one_machine_share_a_first_boot() {
    let disk = tempfile::tempdir().unwrap();
    let boot = |run_dir: &Path, machine| {
        let lock = DirectoryLock::acquire_boot(run_dir, disk.path(), machine);
        lock.unwrap().id
    };
    let reboot = |machine| boot(tempfile::tempdir().unwrap().path(), machine);

    // An agent of 0.6.0 has begun this boot.
    let run_dir = tempfile::tempdir().unwrap();
    let first = DirectoryLock::acquire(run_dir.path(), "boot").unwrap().id;
    assert_eq!(boot(run_dir.path(), "disk+uuid"), first);

    let later = [reboot("disk+uuid"), reboot("disk+uuid")];
    assert!(later[0] != later[1] && !later.contains(&first));
    assert_eq!(later.each_ref().map(|id| parse_first_boot(id)), [&first; 2]);

    for _ in 0..2 {
        assert_ne!(parse_first_boot(&reboot("disk+clone")), first);
    }
}
