//! A summary of a snapshot file's contents, for operators and the archive.

use std::path::Path;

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
        let info = read_verified(file, &file.display().to_string())?;
        let position = to_raft_meta(&info)?;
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
