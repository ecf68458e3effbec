//! The file `bootstrap-version`: the newest cluster version of the build with which this replica
//! bootstrapped its cluster. No older release has run there, so that version needs no rollback
//! window.

use std::path::Path;

use holdfast_statemachine::rules::{NEWEST, Rules};

use super::durable::replace_file;
use crate::error::Error;

const FILE: &str = "bootstrap-version";

pub(super) fn write_bootstrap_version(dir: &Path) -> Result<(), Error> {
    let path = dir.join(FILE);
    replace_file(&path, NEWEST.to_string().as_bytes()).map_err(Error::io("write", path))
}

/// Returns 0 without a readable file, which at worst delays the next cluster version.
pub(crate) fn read_bootstrap_version(dir: &Path) -> Rules {
    std::fs::read_to_string(dir.join(FILE))
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(0)
}
