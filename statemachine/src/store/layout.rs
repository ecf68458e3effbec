//! The layout version of a database: how keys and values are arranged in sled.
//!
//! The version is the name of an empty file, `layout-N`, in the database's directory. It can be
//! read before sled opens anything, and a crash cannot tear it. A database without such a file has
//! layout 1.
//!
//! A layout change takes the next number and migrates older databases here. It must not rely on
//! their being quarantined as corrupt.

use std::fs::{self, File};
use std::path::Path;

use super::error::StoreError;

/// The layout that this build reads and writes: compressed chunks of rows.
const CURRENT: u32 = 1;
const PREFIX: &str = "layout-";

/// Refuses a database of a newer layout without touching it. Any other gets the file, unless it has
/// it.
pub(super) fn check_or_mark_version(database: &Path) -> Result<(), StoreError> {
    fs::create_dir_all(database).map_err(StoreError::io("create", database))?;
    let mut newest = None;
    for entry in fs::read_dir(database).map_err(StoreError::io("list", database))? {
        let name = entry.map_err(StoreError::io("list", database))?.file_name();
        newest = newest.max(
            name.to_str()
                .and_then(|name| name.strip_prefix(PREFIX)?.parse::<u32>().ok()),
        );
    }
    match newest {
        Some(found) if found > CURRENT => Err(StoreError::Layout {
            found,
            known: CURRENT,
        }),
        Some(_) => Ok(()),
        // A crash may lose this file, which then means the same.
        None => {
            let path = database.join(format!("{PREFIX}{CURRENT}"));
            File::create(&path)
                .map(drop)
                .map_err(StoreError::io("create", &path))
        }
    }
}
