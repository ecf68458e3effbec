//! A mock cluster version 8 for the upgrade tests, with one new row layout.
//!
//! Its new command is `SetAside` with a new reason.
//!
//! A build with the `next-rules` feature stands in for the next release. No other build includes
//! this module.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::stamp::Stamp;

/// Version 2 of the layout of a pool's use: the stamp back to front.
pub(crate) fn serialize<S: Serializer>(stamp: &Stamp, serializer: S) -> Result<S::Ok, S::Error> {
    (stamp.at, stamp.index, stamp.revision).serialize(serializer)
}

/// See [`serialize`].
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Stamp, D::Error> {
    let (at, index, revision) = Deserialize::deserialize(deserializer)?;
    Ok(Stamp {
        revision,
        index,
        at,
    })
}
