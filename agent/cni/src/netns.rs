//! Checks whether a sandbox's network namespace still exists.

use std::path::Path;

use rustix::fs::{FsWord, statfs};
use rustix::io::Errno;

/// The file system type of namespaces in statfs(2).
const NSFS_MAGIC: FsWord = 0x6e73_6673;

/// Whether a network namespace exists. `None` if this process cannot tell.
pub fn has_namespace(path: &str) -> Option<bool> {
    // The agent sees only its own container's processes, and a namespace can outlive the process
    // that names it.
    let folder = Path::new(path)
        .parent()
        .filter(|folder| folder.is_absolute() && !folder.starts_with("/proc"))?;
    match statfs(path) {
        Ok(found) => Some(found.f_type == NSFS_MAGIC),
        // Without the folder, this process's container may only lack a mount.
        Err(Errno::NOENT) if folder.exists() => Some(false),
        Err(_) => None,
    }
}

#[test]
fn a_namespace_is_gone_only_if_that_can_be_seen() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    std::os::unix::fs::symlink("/proc/self/ns/net", folder.path().join("there")).expect("a link");
    std::fs::write(folder.path().join("unmounted"), "").expect("writes");
    let has = |name: &str| has_namespace(&format!("{}/{name}", folder.path().display()));
    assert_eq!(
        ["there", "unmounted", "gone", "unseen/x"].map(has),
        [Some(true), Some(false), Some(false), None]
    );
    assert_eq!(["", "/proc/1/ns/net"].map(has_namespace), [None, None]);
}
