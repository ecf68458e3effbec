//! Atomic, crash-safe file replacement.
//!
//! The temporary file has a fixed name, so the next write replaces what a crash has left. The
//! atomic-write-file crate takes a random name, and would leave another file with every crash.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use holdfast_statemachine::codec::{self, Kind};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

/// Replaces a file. After a crash it has either its previous bytes or these.
pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&new, path)?;
    sync_parent(path)
}

/// Syncs the directory that names a file. Without that, a loss of power may undo the file's
/// creation or renaming.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => File::open(parent)?.sync_all(),
        _ => File::open(".")?.sync_all(),
    }
}

/// The value in a file, or `None` if there is no such file.
pub(super) fn read_value<T: DeserializeOwned>(path: &Path, kind: Kind) -> Result<Option<T>, Error> {
    match std::fs::read(path) {
        Ok(bytes) => codec::decode(kind, &bytes).map(Some).map_err(|error| {
            if error.is_newer() {
                return Error::NewerFormat {
                    place: path.display().to_string(),
                    source: error,
                };
            }
            Error::Damaged {
                path: path.to_owned(),
                offset: 0,
                why: error.to_string(),
            }
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io("read", path)(error)),
    }
}

/// Replaces the value in a file. It is on disk when this returns.
pub(super) fn write_value<T: Serialize>(path: &Path, kind: Kind, value: &T) -> Result<(), Error> {
    let bytes = codec::encode(kind, value).map_err(|error| Error::Store(error.to_string()))?;
    replace_file(path, &bytes).map_err(Error::io("write", path))
}
