//! Retries pending requests after a change that may unblock them (`spec/08-waiting.md`).

use super::Ledger;
use super::derived::waiters::{Condition, Waiter};
use super::pools::ReadyPools;
use crate::Revision;
use crate::waiting::Waiting;

impl Ledger {
    /// Retries the first waiter that can proceed: R8.1, R8.5, R8.7. Returns whether there was one.
    pub(super) fn retry_next_waiter(&mut self) -> bool {
        let mut together = ReadyPools::new();
        if self.waiters().should_recheck_pools() {
            if let Some(inheritance) = self.find_inheritance() {
                self.inherit_addresses(&inheritance);
                return true;
            }

            let (found, kept_by) = self.evaluate_waiting_pools();
            if found.is_empty() {
                if let Some((pool, wanted)) = self.find_growing_pool() {
                    self.grow_pool(&pool, wanted);
                    return true;
                }
                if let Some((pool, kept)) = self.find_yielding_pool() {
                    self.shrink_pool(&pool, &kept);
                    return true;
                }
                self.state.waiters_mut().watch_pools(kept_by);
            }
            together = found;
        }
        let pools_since = together.first().map(|(since, ..)| *since);
        loop {
            let due = self
                .waiters()
                .first_due(self.spaces(), &self.derived().shares);
            match (due, pools_since) {
                (Some(since), pools) if pools.is_none_or(|pools| since < pools) => {
                    if self.retry_waiter(since) {
                        return true;
                    }
                }
                (_, Some(_)) => {
                    let pools = together
                        .into_iter()
                        .map(|(_, pool, ranges)| (pool, ranges))
                        .collect::<Vec<_>>();
                    self.activate_ranges(&pools);
                    return true;
                }
                (_, None) => {
                    self.state.waiters_mut().finish_retry_pass();
                    return false;
                }
            }
        }
    }

    /// Retries a reservation or an Egress item: R8.2. Returns whether it proceeded.
    fn retry_waiter(&mut self, since: Revision) -> bool {
        let Some(waiter) = self.waiters().get(since).cloned() else {
            return false;
        };
        if self.park_if_blocked(since, &waiter) {
            return false;
        }
        let spent = self.now.budget_used;
        match waiter {
            Waiter::Pool(_) => {}
            Waiter::Reservation(id) => {
                self.reconcile_reservation(&id, None);
            }
            Waiter::Item(egress, position) => {
                self.allocate_egress_item(&egress, position, None);
            }
        }
        // Every waiter that proceeds uses budget, which guarantees that the entry ends. One that
        // used none is parked until something else requeues it.
        let changed = self.now.budget_used > spent;
        debug_assert!(changed, "a waiter that can go on changes something");
        if !changed {
            self.state
                .waiters_mut()
                .checked(since, vec![Condition::Never], Vec::new());
        }
        changed
    }

    /// Returns whether a waiter is blocked. If so, it is not checked again until something changes.
    fn park_if_blocked(&mut self, since: Revision, waiter: &Waiter) -> bool {
        if self.is_only_deferred(waiter) {
            return false;
        }
        let conditions = match self.waiters().conditions(since) {
            Some(conditions) => conditions.to_vec(),
            None => self.waiter_conditions(waiter),
        };
        let unmet = conditions
            .iter()
            .find(|condition| !self.is_condition_met(condition))
            .cloned();
        if let Some(unmet) = &unmet {
            let watches = unmet.wake_triggers(self.spaces(), &self.derived().shares);
            self.state.waiters_mut().checked(since, conditions, watches);
        }
        unmet.is_some()
    }

    /// Checks a waiter that may have just become pending. The check costs no budget, so it is done
    /// along with the budgeted work that caused the wait, and not for all such waiters at the end
    /// of an entry.
    pub(super) fn recheck_waiter(&mut self, since: Revision) {
        if let Some(waiter) = self.waiters().get(since).cloned() {
            self.park_if_blocked(since, &waiter);
        }
    }

    /// Whether a waiter only waits for a later entry, or for the end of an adoption: R8.6.
    fn is_only_deferred(&self, waiter: &Waiter) -> bool {
        let is_turn = |waiting: &Waiting| matches!(waiting, Waiting::NotAdopted | Waiting::Queued);
        match waiter {
            Waiter::Pool(_) => false,
            Waiter::Reservation(id) => {
                let waiting = self
                    .tables()
                    .reservations()
                    .get(id)
                    .and_then(|row| row.waiting.as_ref());
                waiting.is_some_and(|(_, waiting)| waiting.iter().any(is_turn))
            }
            Waiter::Item(egress, position) => {
                let waiting = self
                    .egress_item(egress, *position)
                    .and_then(|item| item.waiting);
                waiting.is_some_and(|(_, waiting)| is_turn(&waiting))
            }
        }
    }

    fn is_condition_met(&self, condition: &Condition) -> bool {
        condition.is_met(self.spaces(), &self.derived().shares)
    }

    fn waiter_conditions(&self, waiter: &Waiter) -> Vec<Condition> {
        match waiter {
            Waiter::Pool(_) => vec![Condition::Never],
            Waiter::Reservation(id) => self.reservation_conditions(id),
            Waiter::Item(egress, position) => self.egress_item_conditions(egress, *position),
        }
    }

    /// Whether a waiter was only deferred, or all that it waits for holds now: R8.2, R8.3, R8.4.
    fn can_proceed(&self, waiter: &Waiter) -> bool {
        self.is_only_deferred(waiter)
            || self
                .waiter_conditions(waiter)
                .iter()
                .all(|condition| self.is_condition_met(condition))
    }

    /// Whether an entry without commands would do anything, deadlines left aside.
    pub(super) fn has_work(&self) -> bool {
        let waits = |(_, waiter): (Revision, &Waiter)| self.can_proceed(waiter);
        !self.derived().pending.is_empty()
            || !self.derived().pool_works.is_empty()
            || (!self.is_adopting()
                && (self.waiters().all().any(waits)
                    || self.find_inheritance().is_some()
                    || self.find_growing_pool().is_some()
                    || self.find_yielding_pool().is_some()
                    || !self.evaluate_waiting_pools().0.is_empty()))
    }

    /// Waiters that could be met. There are none between entries, unless the last entry left work.
    pub(super) fn list_satisfiable_waiters(&self) -> Vec<String> {
        if self.is_adopting() || self.has_unfinished_work {
            return Vec::new();
        }
        let can = self
            .waiters()
            .all()
            .filter(|(_, waiter)| self.can_proceed(waiter));
        let mut unmet: Vec<String> = can
            .map(|(since, waiter)| {
                format!("{waiter:?}, waiting since revision {since}, can be satisfied")
            })
            .collect();
        unmet.extend(
            self.evaluate_waiting_pools()
                .0
                .iter()
                .map(|(since, pool, _)| {
                    format!("{pool}, waiting since revision {since}, can take effect")
                }),
        );
        unmet.extend(
            self.find_inheritance()
                .map(|due| format!("{} can inherit a deleted pool", due.heir)),
        );
        unmet.extend(
            self.find_growing_pool()
                .or_else(|| self.find_yielding_pool())
                .map(|(pool, _)| format!("{pool} can add or give up a range")),
        );
        unmet
    }

    /// The waiters whose cached conditions are out of date.
    pub(super) fn list_stale_conditions(&self) -> Vec<String> {
        let stale = |(since, waiter): &(Revision, &Waiter)| {
            let noted = self.waiters().conditions(*since);
            noted.is_some_and(|noted| *noted != *self.waiter_conditions(waiter))
        };
        self.waiters()
            .all()
            .filter(stale)
            .map(|(since, waiter)| format!("{waiter:?}, waiting since {since}"))
            .collect()
    }
}
