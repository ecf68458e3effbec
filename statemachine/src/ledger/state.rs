//! The rows and their indexes, with a single write path and rollback.
//!
//! Every write goes through [`State::put`] or [`State::remove`]. Both save the previous row, so
//! that a rejected command or a dry run can be rolled back, and both update [`Derived`]
//! immediately. Rebuilding a ledger from its rows makes the same calls, so the indexes are a pure
//! function of the rows.

use std::collections::BTreeSet;

use super::derived::superseded::Superseded;
use super::derived::waiters::Waiters;
use super::derived::{Derive, Derived};
use crate::kinds::{with_key, with_row};
use crate::scheduler::Scheduler;
use crate::{Key, Row, Tables};

/// The rows and their indexes.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    tables: Tables,
    derived: Derived,
    /// The undo log of the current command, oldest first.
    journal: Vec<(Key, Option<Row>)>,
    /// The keys of rows changed by the entry in progress.
    touched: BTreeSet<Key>,
    /// The touched keys that had no row before the entry.
    fresh: BTreeSet<Key>,
}

/// A point to which the current command can be rolled back.
#[derive(Clone, Copy, Debug)]
pub(super) struct Savepoint(usize);

impl State {
    pub(super) fn tables(&self) -> &Tables {
        &self.tables
    }

    pub(super) fn derived(&self) -> &Derived {
        &self.derived
    }

    /// The scheduler. It decides before the rows change, and is still notified of them afterwards.
    pub(super) fn scheduler_mut(&mut self) -> &mut Scheduler {
        &mut self.derived.scheduler
    }

    /// The retry hints, which never affect a result.
    pub(super) fn waiters_mut(&mut self) -> &mut Waiters {
        &mut self.derived.waiters
    }

    /// For the search hints, which never affect a result.
    pub(super) fn superseded_mut(&mut self) -> &mut Superseded {
        &mut self.derived.superseded
    }

    pub(super) fn put<R: Derive>(&mut self, mut key: R::Key, row: R) {
        let old = self.write_row(&mut key, row);
        self.push_undo(R::key(key), old.map(R::row));
    }

    /// Removes a row. Returns it as it was, if it was there.
    pub(super) fn remove<R: Derive>(&mut self, key: &R::Key) -> Option<R> {
        let old = self.delete_row::<R>(key)?;
        self.push_undo(R::key(key.clone()), Some(old.clone().row()));
        Some(old)
    }

    /// Writes a row without an undo record. The error is its key, if the row is of another kind.
    pub(super) fn restore_row(&mut self, mut key: Key, row: Row) -> Result<(), Key> {
        with_row!(
            (&mut key, row),
            |k, r| drop(self.write_row(k, r)),
            return Err(key)
        );
        Ok(())
    }

    pub(super) fn savepoint(&self) -> Savepoint {
        Savepoint(self.journal.len())
    }

    /// Rolls the rows and the indexes back to a savepoint.
    pub(super) fn roll_back(&mut self, to: Savepoint) {
        while self.journal.len() > to.0 {
            let Some((key, old)) = self.journal.pop() else {
                return;
            };
            match old {
                Some(row) => self
                    .restore_row(key, row)
                    .expect("a row is noted under its own key"),
                None => with_key!(key, |k, R| self.discard_row::<R>(&k)),
            }
        }
        self.derived.waiters.roll_back();
    }

    /// Ends the current command. It cannot be rolled back any more.
    pub(super) fn commit(&mut self) {
        for (key, old) in self.journal.drain(..) {
            if old.is_none() && !self.touched.contains(&key) {
                self.fresh.insert(key.clone());
            }
            self.touched.insert(key);
        }
        self.derived.waiters.commit();
    }

    /// The keys of the rows changed since the last call.
    pub(super) fn take_touched_keys(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.touched)
    }

    /// The keys of the rows created since the last call.
    pub(super) fn take_created_keys(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.fresh)
    }

    fn push_undo(&mut self, key: Key, old: Option<Row>) {
        self.journal.push((key, old));
    }

    fn write_row<R: Derive>(&mut self, key: &mut R::Key, mut row: R) -> Option<R> {
        row.intern_names(key, &self.tables);
        let old = R::set(&mut self.tables, key, Some(&row));
        R::update_indexes(
            &mut self.derived,
            &self.tables,
            key,
            old.as_ref(),
            Some(&row),
        );
        old
    }

    fn discard_row<R: Derive>(&mut self, key: &R::Key) {
        self.delete_row::<R>(key);
    }

    fn delete_row<R: Derive>(&mut self, key: &R::Key) -> Option<R> {
        let old = R::set(&mut self.tables, key, None)?;
        R::update_indexes(&mut self.derived, &self.tables, key, Some(&old), None);
        Some(old)
    }
}
