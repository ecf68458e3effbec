//! A summary of a snapshot file's contents, for operators and the archive.

use std::path::Path;

use holdfast_statemachine::snapshot::{self, SnapshotInfo};
use holdfast_statemachine::{Revision, Rules};
use serde::Serialize;

use super::directory::{read_verified, to_raft_meta};
use crate::error::Error;

/// A summary of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Contents {
    /// The index of its last entry.
    pub index: u64,
    /// The ledger's revision at that entry.
    pub revision: Revision,
    /// The digest of the rows, in hexadecimal.
    pub digest: String,
    /// The number of rows.
    pub rows: u64,
    /// The number of changes in the history.
    pub changes: u64,
    /// The cluster version.
    pub rules: Rules,
    /// The names of the members, ascending.
    pub members: Vec<String>,
    /// The file's size.
    pub bytes: u64,
}

impl Contents {
    /// Reads and verifies a whole snapshot file.
    pub fn read(file: &Path) -> Result<Contents, Error> {
        Contents::summarize(file, &read_verified(file, &file.display().to_string())?)
    }

    /// Verifies only the checksums of a snapshot file, which may be from a later build. Returns
    /// `None` if this build cannot read its header either.
    pub fn read_any_version(file: &Path) -> Result<Option<Contents>, Error> {
        let info = snapshot::verify_checksums(file);
        let info =
            info.map_err(|error| Error::from_store_error(file.display().to_string(), error))?;

        match info
            .map(|info| Contents::summarize(file, &info))
            .transpose()
        {
            Err(error) if error.needs_newer_build() => Ok(None),
            summary => summary,
        }
    }

    fn summarize(file: &Path, info: &SnapshotInfo) -> Result<Contents, Error> {
        let position = to_raft_meta(info)?;
        let nodes = position.last_membership.membership().nodes();
        let mut members: Vec<String> = nodes.map(|(_, member)| member.name.clone()).collect();
        members.sort();
        Ok(Contents {
            index: position.last_log_id.map_or(0, |id| id.index),
            revision: info.revision,
            digest: format!("{:032x}", info.meta.digest),
            rows: info.meta.rows,
            changes: info.meta.history.count(),
            rules: info.meta.rules,
            members,
            bytes: file.metadata().map_err(Error::io("read", file))?.len(),
        })
    }
}
