//! The store's metadata record.

use serde::{Deserialize, Serialize};

use super::error::StoreError;
use crate::Revision;
use crate::rules::{self, Rules};

/// The store's metadata. It is written with every batch, so that opening the store can check that
/// nothing is missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// The position that the caller gave with the last entry. The store does not interpret it.
    /// `None` before the first one.
    pub position: Option<Vec<u8>>,
    /// The sum, modulo 2^128, of the XXH3-128 of key and value over all rows. The history does not
    /// count.
    pub digest: u128,
    /// The number of rows. The history does not count.
    pub rows: u64,
    /// Which changes are kept.
    pub history: Extent,
    /// The stored index covers the changes before this revision.
    pub indexed: Revision,
    /// The current cluster version. A build that does not know it reads none of the rows.
    pub rules: Rules,
}

impl Meta {
    pub(crate) fn empty() -> Meta {
        Meta {
            position: None,
            digest: 0,
            rows: 0,
            history: Extent { first: 1, next: 1 },
            indexed: 1,
            rules: 1,
        }
    }

    /// Refuses a cluster version that this build does not support.
    pub(crate) fn check_rules(&self) -> Result<(), StoreError> {
        if self.rules <= rules::NEWEST {
            return Ok(());
        }
        Err(StoreError::Rules {
            found: self.rules,
            known: rules::NEWEST,
        })
    }
}

/// The changes that the history keeps: all revisions in `first..next`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The oldest revision kept.
    pub first: Revision,
    /// One more than the latest revision kept. Equal to `first` if none is kept.
    pub next: Revision,
}

impl Extent {
    /// How many changes are kept.
    pub fn count(self) -> u64 {
        self.next - self.first
    }

    /// The latest revision kept, or 0.
    pub fn last(self) -> Revision {
        self.next - 1
    }
}
