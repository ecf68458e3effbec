//! The last log entry that the ledger has applied.

use std::time::Instant;

use holdfast_statemachine::codec::{CodecError, Kind};
use holdfast_statemachine::rules::Rules;
use holdfast_statemachine::store::Meta;
use holdfast_statemachine::{Millis, Revision};

use crate::error::Error;
use crate::stored::Stored;
use crate::time::deadline::millis;
use crate::time::leader_clock::{CLOCK_JUMP_MAX, follow_wall_clock, wall_clock_ms};
use crate::types::{LogId, StoredMembership};

/// The position in the log that the ledger's store keeps with each entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// The last entry applied.
    pub(crate) applied: Option<LogId>,
    /// The membership in effect there.
    pub(crate) membership: StoredMembership,
}

impl Stored for Position {
    type Layout = (
        <Option<LogId> as Stored>::Layout,
        <StoredMembership as Stored>::Layout,
    );

    fn to_layout(&self) -> Self::Layout {
        (self.applied.to_layout(), self.membership.to_layout())
    }

    fn from_layout((applied, membership): Self::Layout) -> Position {
        Position {
            applied: Stored::from_layout(applied),
            membership: Stored::from_layout(membership),
        }
    }
}

impl Position {
    /// An empty store has no bytes, and its position is the default one.
    pub(crate) fn decode(bytes: Option<&[u8]>) -> Result<Position, Error> {
        let Some(bytes) = bytes else {
            return Ok(Position::default());
        };
        Position::decode_as(Kind::Position, bytes).map_err(|error| match error {
            newer if newer.is_newer() => Error::NewerFormat {
                place: "the ledger's applied position".to_owned(),
                source: newer,
            },
            error => Error::Store(error.to_string()),
        })
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, CodecError> {
        self.encode_as(Kind::Position)
    }
}

/// The log index at which a store's record was written. The digest and the history in that record
/// are those of this index.
pub fn applied_index(meta: &Meta) -> Option<u64> {
    Position::decode(meta.position.as_deref())
        .ok()?
        .applied
        .map(|id| id.index)
}

/// The ledger's progress through the log, as published to waiters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Applied {
    /// The last entry applied.
    pub(crate) log_id: Option<LogId>,
    /// The ledger's revision there.
    pub(crate) revision: Revision,
    /// The cluster version in effect there.
    pub(crate) rules: Rules,
    /// The ledger's time there, and when the entry was applied here. `None` until an entry was
    /// applied since the start.
    pub(crate) time: Option<(Millis, Instant)>,
    /// As `time`, for the last entry with a leader's timestamp. Other entries say nothing about
    /// clocks.
    pub(crate) stamped: Option<(Millis, Instant)>,
    /// As `stamped`, for the last entry that was applied right after its commit. The age of a
    /// replayed entry would pass for clock skew.
    pub(crate) clock_sample: Option<(Millis, Instant)>,
}

impl Applied {
    /// The approximate timestamp of the next entry, if the other clocks agree with this one.
    pub(crate) fn now(&self) -> Millis {
        follow_wall_clock(wall_clock_ms(), self.ledger_now(), CLOCK_JUMP_MAX)
    }

    /// The ledger's time, advanced by the monotonic clock since its last entry. 0 without one.
    pub(crate) fn ledger_now(&self) -> Millis {
        let advance =
            |(time, since): (Millis, Instant)| time.saturating_add(millis(since.elapsed()));
        self.time
            .into_iter()
            .chain(self.stamped)
            .map(advance)
            .max()
            .unwrap_or(0)
    }

    pub(crate) fn index(&self) -> Option<u64> {
        self.log_id.map(|id| id.index)
    }
}
