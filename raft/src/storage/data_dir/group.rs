//! The file `group`: the Raft cluster that this replica belongs to.

use std::collections::BTreeMap;
use std::path::Path;

use holdfast_statemachine::codec::Kind;
use serde::{Deserialize, Serialize};

use super::bootstrap_version::write_bootstrap_version;
use super::durable::{read_value, write_value};
use crate::error::Error;
use crate::time::leader_clock::wall_clock_ms;
use crate::types::{ClusterId, Member, NodeId};

const FILE: &str = "group";
/// The low bits of an id are random. The others count milliseconds, and last until the year 2109.
const RANDOM_BITS: u32 = 22;

/// The cluster that a replica belongs to. This is on disk before the replica takes any part in the
/// cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterRecord {
    pub(crate) cluster: ClusterId,
    /// The initial voters. Empty on a replica that was added later.
    pub(crate) founders: BTreeMap<NodeId, Member>,
}

impl ClusterRecord {
    /// Generates an ID for a cluster with these initial voters.
    pub(crate) fn new(founders: BTreeMap<NodeId, Member>) -> ClusterRecord {
        let random = rand::random::<u64>() >> (u64::BITS - RANDOM_BITS);
        // 0 means "none" in messages.
        ClusterRecord {
            cluster: ClusterId((wall_clock_ms() << RANDOM_BITS) | random | 1),
            founders,
        }
    }

    /// Reads the cluster from a data directory; `None` if the replica never joined one.
    pub(crate) fn load(dir: &Path) -> Result<Option<ClusterRecord>, Error> {
        read_value(&dir.join(FILE), Kind::LogState)
    }

    /// How often [`ClusterRecord::store`] syncs: each file, and its directory.
    pub(crate) fn count_syncs(&self) -> usize {
        if self.founders.is_empty() { 2 } else { 4 }
    }

    /// Writes the cluster to a data directory. It is on disk when this returns.
    pub(crate) fn store(&self, dir: &Path) -> Result<(), Error> {
        if !self.founders.is_empty() {
            write_bootstrap_version(dir)?;
        }
        write_value(&dir.join(FILE), Kind::LogState, self)
    }
}
