//! The file `identity`: this replica's name and ID.

use std::path::Path;

use holdfast_statemachine::codec::Kind;
use serde::{Deserialize, Serialize};

use super::durable::{read_value, write_value};
use crate::error::Error;
use crate::types::NodeId;

const FILE: &str = "identity";

/// A replica's id and name, written at its first start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) node: NodeId,
    pub(crate) name: String,
}

impl Identity {
    pub(crate) fn new(name: &str) -> Identity {
        // 0 means "none" in messages.
        let node = std::iter::repeat_with(rand::random)
            .find(|node| *node != 0)
            .expect("random numbers are not all 0");
        Identity {
            node,
            name: name.to_owned(),
        }
    }

    /// Reads the identity from a data directory, or generates a new ID and writes it.
    pub(crate) fn load_or_create(dir: &Path, name: &str) -> Result<Identity, Error> {
        std::fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
        if let Some(identity) = Identity::load(dir)? {
            if identity.name != name {
                let path = dir.join(FILE);
                return Err(Error::OtherReplica {
                    path,
                    found: identity.name,
                    name: name.to_owned(),
                });
            }
            return Ok(identity);
        }
        let identity = Identity::new(name);
        identity.store(dir)?;
        Ok(identity)
    }

    /// Reads the identity from a data directory; `None` if no replica was ever started there.
    pub(crate) fn load(dir: &Path) -> Result<Option<Identity>, Error> {
        read_value(&dir.join(FILE), Kind::Identity)
    }

    /// Writes the identity to a data directory. It is on disk when this returns.
    pub(crate) fn store(&self, dir: &Path) -> Result<(), Error> {
        write_value(&dir.join(FILE), Kind::Identity, self)
    }
}
