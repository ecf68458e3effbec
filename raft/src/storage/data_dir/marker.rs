//! Marker files that prevent a replica from restarting, and record why.

use std::io::{self, ErrorKind};
use std::path::Path;

use super::durable::{replace_file, sync_parent};
use crate::error::Error;

/// Why a replica must not start again. Its directory is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Marker {
    /// Its ledger differs from the cluster's.
    Diverged,
    /// It was removed from its cluster.
    Removed,
    /// A restored cluster has superseded its cluster.
    Superseded,
    /// A restore from a snapshot has begun here and has not ended.
    Restoring,
}

impl Marker {
    pub(super) fn file_name(self) -> &'static str {
        match self {
            Marker::Diverged => "diverged",
            Marker::Removed => "removed",
            Marker::Superseded => "superseded",
            Marker::Restoring => "restoring",
        }
    }

    /// Writes the marker with the reason. It is on disk when this returns.
    pub(crate) fn write(self, data_dir: &Path, what: &str) -> io::Result<()> {
        replace_file(&data_dir.join(self.file_name()), what.as_bytes())
    }

    /// Removes the marker, if there is one. It is gone from the disk when this returns.
    pub(crate) fn clear(self, data_dir: &Path) -> Result<(), Error> {
        let path = data_dir.join(self.file_name());
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::io("remove", path)(error))
            }
            _ => sync_parent(&path).map_err(Error::io("sync", data_dir)),
        }
    }

    /// Reads the reason; `None` if there is no such marker.
    pub(crate) fn read(self, data_dir: &Path) -> Result<Option<String>, Error> {
        let path = data_dir.join(self.file_name());
        match std::fs::read_to_string(&path) {
            Ok(what) => Ok(Some(what)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("read", path)(error)),
        }
    }
}

pub(crate) fn ensure_not_half_restored(data_dir: &Path) -> Result<(), Error> {
    match Marker::Restoring.read(data_dir)? {
        Some(_) => Err(Error::HalfRestored {
            path: data_dir.to_owned(),
        }),
        None => Ok(()),
    }
}
