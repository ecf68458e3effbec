//! Moves a removed member's files into a subdirectory, so that a new replica starts in their place.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::marker::Marker;
use crate::error::Error;
use crate::time::leader_clock::wall_clock_ms;

/// The name prefix of the subdirectories with previous data.
pub(super) const SET_ASIDE_PREFIX: &str = "replaced-";

/// Returns the subdirectory. The caller holds the directory's lock, and [`Marker::Removed`] exists.
///
/// The marker moves last. So after a crash no replica starts on half of the files, and this can be
/// repeated.
pub(crate) fn set_aside_removed_data(data_dir: &Path) -> Result<PathBuf, Error> {
    let aside = data_dir.join(format!("{SET_ASIDE_PREFIX}{}", wall_clock_ms()));
    move_files(data_dir, &aside).map_err(Error::io("set aside", data_dir))?;
    Ok(aside)
}

fn move_files(from: &Path, to: &Path) -> io::Result<()> {
    let marker = Marker::Removed.file_name();
    let sync_both = || {
        [to, from]
            .into_iter()
            .try_for_each(|directory| File::open(directory)?.sync_all())
    };

    let entries = fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()?;
    fs::create_dir_all(to)?;
    for name in entries.iter().map(fs::DirEntry::file_name) {
        let text = name.to_string_lossy();
        if ![marker, "lock", "lost+found"].contains(&&*text) && !text.starts_with(SET_ASIDE_PREFIX)
        {
            fs::rename(from.join(&name), to.join(&name))?;
        }
    }
    sync_both()?;

    fs::rename(from.join(marker), to.join(marker))?;
    sync_both()
}
