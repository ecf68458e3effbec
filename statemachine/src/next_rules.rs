//! Rules 3, as they could be: a command and a layout of a row, for the tests of upgrades.
//!
//! A build with the feature `next-rules` stands for the release after this one. No other build has any of this.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Name;
use crate::stamp::Stamp;

/// See [`Action::Remark`](crate::Action::Remark).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remark {
    /// The remark, which changes nothing.
    pub text: Name,
}

/// Version 2 of the layout of a pool's use: the stamp back to front.
pub(crate) fn serialize<S: Serializer>(stamp: &Stamp, serializer: S) -> Result<S::Ok, S::Error> {
    (stamp.at, stamp.index, stamp.revision).serialize(serializer)
}

/// See [`serialize`].
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Stamp, D::Error> {
    let (at, index, revision) = Deserialize::deserialize(deserializer)?;
    Ok(Stamp { revision, index, at })
}
