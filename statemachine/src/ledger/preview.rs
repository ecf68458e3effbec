//! Previews a command's changes by applying it and rolling it back. Operators get a
//! [`DryRun`](crate::DryRun) on a copy.

use super::{DeferredWork, Ledger};
use crate::Change;
use crate::entry::Command;
use crate::outcome::Rejection;

impl Ledger {
    /// Returns the changes that a command would make as an entry of its own at the ledger's current
    /// time, including its side effects within that entry. Unfinished work of earlier entries and
    /// the command's term are ignored. The command is applied and rolled back, so the ledger is
    /// unchanged.
    pub fn preview(&mut self, command: &Command) -> Result<Vec<Change>, Rejection> {
        self.preview_entry(std::slice::from_ref(command))
    }

    /// Like [`Ledger::preview`], for the commands of one entry. It ends at the first rejection.
    pub fn preview_entry(&mut self, commands: &[Command]) -> Result<Vec<Change>, Rejection> {
        let unfinished = self.has_unfinished_work;
        let index = self.now.index;
        let mark = self.state.savepoint();
        self.begin_entry(index + 1, 0);
        self.deferred_work = DeferredWork {
            reservations: self
                .derived()
                .pending
                .iter()
                .map(|(_, id)| id.clone())
                .collect(),
            pools: self
                .derived()
                .pool_works
                .iter()
                .map(|(_, pool)| pool.clone())
                .collect(),
        };
        let outcome = commands.iter().try_for_each(|command| {
            let term = command.only_in_term.unwrap_or_default();
            self.apply_command(term, command).map(drop)
        });
        self.place_at_entry_end();
        let changes = std::mem::take(&mut self.changes);
        self.state.roll_back(mark);
        self.begin_entry(index, 0);
        self.address_notes.clear();
        self.deferred_work = DeferredWork::default();
        self.has_unfinished_work = unfinished;
        outcome.map(|()| changes)
    }
}
