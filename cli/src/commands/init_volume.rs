//! `holdfast init-volume`: the init container of replicas on local storage.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use clap::Args;

use super::restore::DataDir;
use crate::failure::Failure;

/// The bits that the kubelet requires on a volume with an `fsGroup`: setgid, and full access for
/// owner and group.
const MODE: u32 = 0o2770;

/// See `holdfast init-volume --help`.
#[derive(Args, Clone, Debug)]
pub struct InitVolumeArgs {
    /// The data directory, which must be empty or a replica's
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The ID of a group that the replica is in
    #[arg(long, value_name = "GID")]
    group: u32,
}

/// Runs the subcommand.
pub fn run(InitVolumeArgs { data_dir, group }: &InitVolumeArgs) -> Result<(), Failure> {
    let failed =
        |error: io::Error| Failure::Refused(format!("--data-dir {}: {error}", data_dir.display()));
    let found = data_dir.metadata().map_err(failed)?;
    if found.gid() == *group && found.mode() & MODE == MODE {
        return Ok(());
    }
    DataDir::require_empty_or_replica(data_dir)?;
    data_dir
        .canonicalize()
        .and_then(|root| grant_to_group(&root, *group))
        .map_err(failed)
}

/// Changes a directory after its entries, so that an interrupted run is repeated. Symlinks are not
/// followed.
fn grant_to_group(path: &Path, group: u32) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    if found.is_dir() {
        path.read_dir()?
            .try_for_each(|entry| grant_to_group(&entry?.path(), group))?;
    } else if !found.is_file() {
        return Ok(());
    }
    chown(path, None, Some(group))?;
    fs::set_permissions(
        path,
        Permissions::from_mode(if found.is_dir() { MODE } else { 0o660 }),
    )
}
