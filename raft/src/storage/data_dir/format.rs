//! Recognises a data directory of format 0, which commit 19a7e00 wrote before the first release.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_statemachine::store::first_format;

use crate::error::Error;

/// Refuses a data directory of format 0, whose store and snapshots would be mistaken for corrupt.
/// This writes nothing.
pub(crate) fn ensure_not_first_format(data_dir: &Path) -> Result<(), Error> {
    let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|it| it == "snapshot");
    let has_snapshot = || {
        let files = list_dir_or_empty(&data_dir.join("snapshots"));
        files
            .into_iter()
            .filter(is_snapshot)
            .max()
            .is_some_and(|newest| first_format::is_snapshot(&newest))
    };
    // A store that cannot be read is an error of the start itself.
    if matches!(
        first_format::database(&data_dir.join("ledger")),
        Ok(Some(_))
    ) || has_snapshot()
    {
        return Err(Error::FirstFormat {
            path: data_dir.to_owned(),
        });
    }
    Ok(())
}

pub(crate) fn list_dir_or_empty(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect()
}
