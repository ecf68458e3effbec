//! A leader's note on whether the ledger's time may lag (R1.17 to R1.20).
//!
//! The log stores a note as a command for term 0, which no entry has. Its row has a key that no
//! object can have.

use crate::command::RaiseRules;
use crate::object::ReservationId;
use crate::{Action, Command, Source};

/// What the voters' clocks say about the time of an entry, and of those after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeNote {
    /// The real time may be later.
    InDoubt,
    /// Most clocks are not ahead of it.
    Confirmed,
}

impl TimeNote {
    /// The only command of an entry with this note.
    pub fn to_command(self) -> Command {
        let to = match self {
            TimeNote::InDoubt => 0,
            TimeNote::Confirmed => 1,
        };
        Command {
            source: Source::Api,
            only_in_term: Some(0),
            action: Action::RaiseRules(RaiseRules { to }),
        }
    }

    /// The note that an entry with these commands is, if it is one.
    pub fn from_commands(commands: &[Command]) -> Option<TimeNote> {
        let mut notes = [TimeNote::InDoubt, TimeNote::Confirmed].into_iter();
        notes.find(|note| commands == [note.to_command()])
    }
}

/// The key of the `DisplacedRow` that says until when the time was not in doubt.
pub(crate) fn build_doubt_key() -> ReservationId {
    ReservationId::from_encoded("_", "time_in_doubt")
}
