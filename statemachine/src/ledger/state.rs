//! The rows and what is derived from them, and the one way to change both.
//!
//! Whatever changes a row goes through [`State::put`] or [`State::remove`]. Both note the row as it was, so that a
//! command that is refused half-way, or was only tried, can be taken back. Both tell [`Derived`] of the difference at
//! once. A ledger that is rebuilt from its rows makes the same calls. So what is derived is a function of the rows,
//! however they came about.

use std::collections::{BTreeMap, BTreeSet};

use super::derived::waiters::Waiters;
use super::derived::{Derive, Derived};
use super::names::Names;
use crate::kinds::{Kind, with_key, with_row};
use crate::scheduler::Scheduler;
use crate::{Key, Row, Tables};

/// The rows and what is derived from them.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    tables: Tables,
    derived: Derived,
    names: Names,
    /// Rows as they were before each change of the command in progress, the oldest first.
    journal: Vec<(Key, Option<Row>)>,
    /// The keys of rows changed by the entry in progress.
    touched: BTreeSet<Key>,
}

/// A point to which the command in progress can be taken back.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark(usize);

impl State {
    pub(super) fn tables(&self) -> &Tables {
        &self.tables
    }

    pub(super) fn derived(&self) -> &Derived {
        &self.derived
    }

    /// The scheduler. It decides before the rows say so, and is told of the rows all the same.
    pub(super) fn scheduler_mut(&mut self) -> &mut Scheduler {
        &mut self.derived.scheduler
    }

    /// Notes about which waiters are worth trying. They decide nothing.
    pub(super) fn waiters_mut(&mut self) -> &mut Waiters {
        &mut self.derived.waiters
    }

    /// Puts a row.
    pub(super) fn put<R: Kind + Derive>(&mut self, mut key: R::Key, mut row: R) {
        row.intern(&mut key, &mut self.names);
        let old = self.set(&key, row);
        self.note(R::key(key), old.map(R::row));
    }

    /// Removes a row. Returns it as it was, if it was there.
    pub(super) fn remove<R: Kind + Derive>(&mut self, key: &R::Key) -> Option<R> {
        let old = self.unset::<R>(key)?;
        self.note(R::key(key.clone()), Some(old.clone().row()));
        Some(old)
    }

    /// Puts rows as they were stored. The error is the key of a row that is of another kind.
    pub(super) fn restore(&mut self, rows: &mut dyn Iterator<Item = (Key, Row)>) -> Result<(), Key> {
        let mut next = rows.next();
        while let Some((key, row)) = next {
            next = with_row!((key.clone(), row), |k, r| self.restore_kind(k, r, rows), return Err(key));
        }
        Ok(())
    }

    /// Puts a row, and those of its kind that follow it. Returns the first one that is of another kind.
    fn restore_kind<R: Kind + Derive>(
        &mut self,
        key: R::Key,
        row: R,
        rows: &mut dyn Iterator<Item = (Key, Row)>,
    ) -> Option<(Key, Row)> {
        let mut other = None;
        let following = rows.map_while(|(key, row)| R::of(key, row).map_err(|next| other = Some(next)).ok());
        let interned = std::iter::once((key, row)).chain(following).map(|(mut key, mut row)| {
            row.intern(&mut key, &mut self.names);
            (key, row)
        });
        // A map that is made at once has full nodes. Ascending inserts would leave them half empty.
        let table: BTreeMap<R::Key, R> = interned.collect();
        if R::table(&self.tables).is_empty() {
            *R::table_mut(&mut self.tables) = table;
            for (key, row) in R::table(&self.tables) {
                R::derive(&mut self.derived, &self.tables, key, None, Some(row));
            }
        } else {
            for (key, row) in table {
                self.set(&key, row);
            }
        }
        other
    }

    /// Where the command in progress stands.
    pub(super) fn mark(&self) -> Mark {
        Mark(self.journal.len())
    }

    /// Takes back all that was changed since a mark, in the rows and in what is derived from them.
    pub(super) fn take_back(&mut self, to: Mark) {
        while self.journal.len() > to.0 {
            let Some((key, old)) = self.journal.pop() else { return };
            match old {
                Some(row) => {
                    with_row!((key, row), |k, r| drop(self.set(&k, r)), unreachable!("a row under its own key"));
                }
                None => with_key!(key, |k, R| self.forget::<R>(&k)),
            }
        }
        self.derived.waiters.take_back();
    }

    /// Ends the command in progress. It cannot be taken back any more.
    pub(super) fn commit(&mut self) {
        for (key, _) in self.journal.drain(..) {
            self.touched.insert(key);
        }
        self.derived.waiters.commit();
    }

    /// The keys of the rows changed since the last call.
    pub(super) fn take_touched(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.touched)
    }

    fn note(&mut self, key: Key, old: Option<Row>) {
        self.journal.push((key, old));
    }

    fn set<R: Kind + Derive>(&mut self, key: &R::Key, row: R) -> Option<R> {
        let old = R::table_mut(&mut self.tables).insert(key.clone(), row);
        let new = R::table(&self.tables).get(key);
        R::derive(&mut self.derived, &self.tables, key, old.as_ref(), new);
        old
    }

    fn forget<R: Kind + Derive>(&mut self, key: &R::Key) {
        self.unset::<R>(key);
    }

    fn unset<R: Kind + Derive>(&mut self, key: &R::Key) -> Option<R> {
        let old = R::table_mut(&mut self.tables).remove(key)?;
        R::derive(&mut self.derived, &self.tables, key, Some(&old), None);
        Some(old)
    }
}
