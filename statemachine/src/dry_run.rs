//! Dry runs: entries are applied to a private copy of the ledger, as a leader would propose them.
//!
//! Nothing here knows a command or a row, so a dry run cannot have other rules than the real run.

use crate::{Applied, Command, Entry, Ledger, Millis};

/// A private copy of the ledger with its own log. Its clock does not advance.
#[derive(Debug)]
pub struct DryRun {
    ledger: Ledger,
    index: u64,
    now: Millis,
}

impl DryRun {
    /// Starts after the entry at `index`. `now` is the time that a leader would put on the next
    /// entry.
    pub fn new(ledger: Ledger, index: u64, now: Millis) -> DryRun {
        DryRun { ledger, index, now }
    }

    /// The copy as it is now.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Applies commands as one entry. It has no term, so a command with `only_in_term` is rejected.
    pub fn propose(&mut self, commands: Vec<Command>) -> Applied {
        self.index += 1;
        self.ledger.apply(&Entry {
            index: self.index,
            term: 0,
            proposed_at: self.now,
            commands,
        })
    }

    /// Applies an empty entry if a leader would: work is left, or a deadline has passed.
    pub fn resume(&mut self) -> Option<Applied> {
        let now = self.now.max(self.ledger.tables().clock().time);
        self.ledger
            .next_deadline()
            .is_some_and(|due| due <= now)
            .then(|| self.propose(Vec::new()))
    }
}
