//! The file `former`: the members of the clusters from which this replica was restored.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_statemachine::codec::Kind;

use super::durable::{read_value, write_value};
use crate::error::Error;
use crate::types::NodeId;

const FILE: &str = "former";

/// The members of the clusters from which this replica was restored. A snapshot has their ids, but
/// not their cluster's.
#[derive(Debug)]
pub(crate) struct PreviousMembers(pub(crate) BTreeSet<NodeId>);

impl PreviousMembers {
    /// Empty if the replica was never restored.
    pub(crate) fn load(dir: &Path) -> Result<PreviousMembers, Error> {
        Ok(PreviousMembers(
            read_value(&dir.join(FILE), Kind::LogState)?.unwrap_or_default(),
        ))
    }

    /// The write is durable when this returns.
    pub(crate) fn store(&self, dir: &Path) -> Result<(), Error> {
        write_value(&dir.join(FILE), Kind::LogState, &self.0)
    }
}
