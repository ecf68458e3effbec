//! Retries pending requests after a change that may unblock them (`spec/08-waiting.md`).

use super::Ledger;
use super::derived::waiters::{Condition, Waiter};
use super::pools::Together;
use crate::Revision;
use crate::waiting::Waiting;

impl Ledger {
    /// Retries the first waiter that can proceed: R8.1, R8.5, R8.7. Returns whether there was one.
    pub(super) fn wake_one(&mut self) -> bool {
        let mut together = Together::new();
        if self.waiters().pools_are_due() {
            let (found, kept_by) = self.judge_pools();
            if found.is_empty() {
                self.state.waiters_mut().watch_pools(kept_by);
            }
            together = found;
        }
        let pools_since = together.first().map(|(since, ..)| *since);
        loop {
            let due = self.waiters().first_due(self.spaces(), &self.derived().shares);
            match (due, pools_since) {
                (Some(since), pools) if pools.is_none_or(|pools| since < pools) => {
                    if self.go_on(since) {
                        return true;
                    }
                }
                (_, Some(_)) => {
                    let pools = together.into_iter().map(|(_, pool, ranges)| (pool, ranges)).collect::<Vec<_>>();
                    self.bring_into_force(&pools);
                    return true;
                }
                (_, None) => {
                    self.state.waiters_mut().all_looked_at();
                    return false;
                }
            }
        }
    }

    /// Retries a reservation or an Egress item: R8.2. Returns whether it proceeded.
    fn go_on(&mut self, since: Revision) -> bool {
        let Some(who) = self.waiters().get(since).cloned() else { return false };
        if self.must_wait(since, &who) {
            return false;
        }
        let spent = self.now.spent;
        match who {
            Waiter::Pool(_) => {}
            Waiter::Reservation(id) => {
                self.begin_with_planning(&id, None);
            }
            Waiter::Item(egress, position) => {
                self.serve_item(&egress, position, None);
            }
        }
        // Every waiter that proceeds uses budget, which guarantees that the entry ends. One that used none is parked
        // until something else requeues it.
        let changed = self.now.spent > spent;
        debug_assert!(changed, "a waiter that can go on changes something");
        if !changed {
            self.state.waiters_mut().looked_at(since, vec![Condition::Never], Vec::new());
        }
        changed
    }

    /// Returns whether a waiter is blocked. If so, it is not checked again until something changes.
    fn must_wait(&mut self, since: Revision, who: &Waiter) -> bool {
        if self.is_to_be_told(who) {
            return false;
        }
        let conditions = match self.waiters().conditions(since) {
            Some(conditions) => conditions.to_vec(),
            None => self.conditions(who),
        };
        let unmet = conditions.iter().find(|condition| !self.holds(condition)).cloned();
        if let Some(unmet) = &unmet {
            let watches = unmet.watches(self.spaces(), &self.derived().shares);
            self.state.waiters_mut().looked_at(since, conditions, watches);
        }
        unmet.is_some()
    }

    /// Checks a waiter that may have just become pending. The check costs no budget, so it is done along with the
    /// budgeted work that caused the wait, and not for all such waiters at the end of an entry.
    pub(super) fn look_at_waiter(&mut self, since: Revision) {
        if let Some(who) = self.waiters().get(since).cloned() {
            self.must_wait(since, &who);
        }
    }

    /// Whether a waiter only waits for a later entry, or for the end of an adoption: R8.6.
    fn is_to_be_told(&self, who: &Waiter) -> bool {
        let is_turn = |waiting: &Waiting| matches!(waiting, Waiting::NotAdopted | Waiting::Queued);
        match who {
            Waiter::Pool(_) => false,
            Waiter::Reservation(id) => {
                let waiting = self.tables().reservations().get(id).and_then(|row| row.waiting.as_ref());
                waiting.is_some_and(|(_, waiting)| waiting.iter().any(is_turn))
            }
            Waiter::Item(egress, position) => {
                let waiting = self.item(egress, *position).and_then(|item| item.waiting);
                waiting.is_some_and(|(_, waiting)| is_turn(&waiting))
            }
        }
    }

    fn holds(&self, condition: &Condition) -> bool {
        condition.holds(self.spaces(), &self.derived().shares)
    }

    fn conditions(&self, who: &Waiter) -> Vec<Condition> {
        match who {
            Waiter::Pool(_) => vec![Condition::Never],
            Waiter::Reservation(id) => self.conditions_of_reservation(id),
            Waiter::Item(egress, position) => self.conditions_of_item(egress, *position),
        }
    }

    /// R8.2, R8.3, R8.4
    fn can_go_on(&self, who: &Waiter) -> bool {
        self.is_to_be_told(who) || self.conditions(who).iter().all(|condition| self.holds(condition))
    }

    /// Whether an entry without commands would do anything, deadlines left aside.
    pub(super) fn has_work(&self) -> bool {
        let waits = |(_, who): (Revision, &Waiter)| self.can_go_on(who);
        !self.derived().pending.is_empty()
            || !self.derived().pool_works.is_empty()
            || (!self.adopting() && (self.waiters().all().any(waits) || !self.judge_pools().0.is_empty()))
    }

    /// Waiters that could be met. There are none between entries, unless the last entry left work.
    pub(super) fn unmet(&self) -> Vec<String> {
        if self.adopting() || self.unfinished {
            return Vec::new();
        }
        let can = self.waiters().all().filter(|(_, who)| self.can_go_on(who));
        let mut unmet: Vec<String> =
            can.map(|(since, who)| format!("{who:?}, waiting since revision {since}, can be satisfied")).collect();
        unmet.extend(
            self.judge_pools()
                .0
                .iter()
                .map(|(since, pool, _)| format!("{pool}, waiting since revision {since}, can take effect")),
        );
        unmet
    }

    /// The waiters whose cached conditions are out of date.
    pub(super) fn stale_conditions(&self) -> Vec<String> {
        let stale = |(since, who): &(Revision, &Waiter)| {
            let noted = self.waiters().conditions(*since);
            noted.is_some_and(|noted| *noted != *self.conditions(who))
        };
        self.waiters().all().filter(stale).map(|(since, who)| format!("{who:?}, waiting since {since}")).collect()
    }
}
