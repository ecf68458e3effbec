//! Incremental reconciliation of a reservation: the steps of R5.9, within the budget of one log
//! entry.
//!
//! An entry makes a bounded number of changes (R18.1). The remaining work is stored in the
//! reservation's row ([`Pending`], R18.14), and later entries resume it. `plan` and `retention`
//! decide what to allocate and release; this module applies those decisions.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use super::plan::Plan;
use super::retention::RetentionAction;
use crate::Family;
use crate::change::{Cause, Event};
use crate::command::Retention;
use crate::holder::Holder;
use crate::object::{PoolId, ReservationId};
use crate::row::{OrdinalRow, Pending, ReservationRow, Retained};
use crate::waiting::Waiting;

/// Reconciling this many ordinals, or planning this many replicas, costs as much as one change:
/// R18.3.
const ORDINALS_PER_BUDGET_UNIT: u64 = 64;

impl Ledger {
    /// Starts to grant the missing addresses and release the unneeded ones: R18.12. `left` is the
    /// retention for a previous StatefulSet's unwanted ordinals (R6.16). Returns `false` if no
    /// budget was left, so that nothing was done: R18.7.
    pub(super) fn reconcile_reservation(
        &mut self,
        id: &ReservationId,
        left: Option<Retention>,
    ) -> bool {
        self.begin_work(id, true, left)
    }

    /// Starts a reconcile that skips planning, and so allocates nothing: R18.13.
    pub(super) fn reconcile_releases_only(&mut self, id: &ReservationId) {
        self.begin_work(id, false, None);
    }

    /// Merges unfinished work with the new work: R18.15.
    fn begin_work(&mut self, id: &ReservationId, plan: bool, left: Option<Retention>) -> bool {
        let Some(row) = self.tables().reservations().get(id) else {
            return false;
        };
        let pending = match row.pending {
            Some(old) => Pending {
                plan: old.plan || plan,
                next: 0,
                left: old.left.or(left),
                ..old
            },
            None => Pending {
                since: self.now.revision,
                plan,
                next: 0,
                left,
            },
        };
        self.run_reservation_work(id, pending)
    }

    pub(super) fn continue_work(&mut self, id: &ReservationId) {
        if let Some(pending) = self
            .tables()
            .reservations()
            .get(id)
            .and_then(|row| row.pending)
        {
            self.run_reservation_work(id, pending);
        }
    }

    /// Runs a reconcile as far as the budget allows, and stores the rest: R18.16 to R18.23. Returns
    /// `false` if no budget was left.
    fn run_reservation_work(&mut self, id: &ReservationId, mut pending: Pending) -> bool {
        if !self.has_budget() {
            self.set_pending_work(id, Some(pending));
            return false;
        }

        let mut waiting = None;
        let spec = self
            .tables()
            .reservations()
            .get(id)
            .and_then(|row| row.spec.clone());
        if let Some(spec) = spec
            && pending.plan
        {
            let mut is_done = self.return_addresses_to_ordinals(id, &spec);
            if is_done {
                let budget = usize::try_from(self.budget_left()).unwrap_or(usize::MAX);
                let plan = self.plan_reservation(id, &spec, budget);
                waiting = Some(plan.waiting.clone());
                is_done = self.execute_plan(id, plan);
            }

            // Planning has a cost whether or not it completes: R18.3.
            self.now.budget_used += u64::from(spec.replicas) / ORDINALS_PER_BUDGET_UNIT;
            if !is_done {
                // The next entry plans again, for what is needed then: R18.18.
                self.set_pending_work(id, Some(pending));
                self.set_reservation_waiting(id, vec![Waiting::Queued]);
                return true;
            }
        }
        pending.plan = false;

        // Previous addresses are released before the first ordinal is evaluated: R18.21.
        if pending.next == 0 {
            self.release_superseded_addresses(id);
        }

        let rest = self.reconcile_ordinals(id, &pending);
        self.set_pending_work(id, rest);
        if let Some(waiting) = waiting {
            self.set_reservation_waiting(id, waiting);
        }
        if rest.is_none() {
            self.remove_reservation_if_empty(id);
        }
        true
    }

    fn set_pending_work(&mut self, id: &ReservationId, pending: Option<Pending>) {
        let row = self
            .tables()
            .reservations()
            .get(id)
            .filter(|row| row.pending != pending)
            .cloned();
        if let Some(row) = row {
            self.put(id.clone(), ReservationRow { pending, ..row });
        }
    }

    /// Applies as much of a plan as the budget allows, but at least one step: R18.17. Returns
    /// whether it finished.
    fn execute_plan(&mut self, id: &ReservationId, plan: Plan) -> bool {
        for (nth, (ordinal, address)) in plan.restored.into_iter().enumerate() {
            if nth > 0 && !self.has_budget() {
                return false;
            }
            self.supersede_current_address(id, ordinal, Family::of(address));
            self.transfer_address(
                address,
                Holder::Ordinal {
                    id: id.clone(),
                    ordinal,
                    former: false,
                },
            );
        }

        if !plan.allocations.is_empty() && !self.has_budget() {
            return false;
        }
        let affordable = self.count_grants_within_budget(id, &plan.allocations);

        // The notes reflect the state before any address of the plan is allocated: R4.20.
        let owner = OwnerKey::Reservation(id.clone());
        for (_, pool, address) in &plan.allocations[..affordable] {
            self.record_allocation_notes(&owner, pool, *address);
        }

        // Demoting an address and allocating its replacement are one step: R18.17.
        for (ordinal, pool, address) in &plan.allocations[..affordable] {
            self.supersede_current_address(id, *ordinal, Family::of(*address));
            let holder = Holder::Ordinal {
                id: id.clone(),
                ordinal: *ordinal,
                former: false,
            };
            self.grant_address(*address, pool, holder);
        }
        affordable == plan.needed_count
    }

    /// Counts up to the grant that uses the last of the entry's budget.
    fn count_grants_within_budget(
        &self,
        id: &ReservationId,
        given: &[(u32, PoolId, IpAddr)],
    ) -> usize {
        let budget = self.entry_budget();
        let held = self.holders().reservation_holdings(id);

        let mut spent = self.now.budget_used;
        for (count, (ordinal, _, address)) in given.iter().enumerate() {
            if spent >= budget {
                return count;
            }
            // Demoting the ordinal's current address is a second change.
            let supersedes =
                held.is_some_and(|held| held.current(Family::of(*address)).get(*ordinal).is_some());
            spent += 1 + u64::from(supersedes);
        }
        given.len()
    }

    /// Reconciles the ordinals from `pending.next` on, in order and within the budget: R6.3,
    /// R18.22. Returns the remaining work.
    fn reconcile_ordinals(&mut self, id: &ReservationId, pending: &Pending) -> Option<Pending> {
        let most = usize::try_from(self.budget_left().saturating_mul(ORDINALS_PER_BUDGET_UNIT))
            .unwrap_or(usize::MAX);
        let mut looked_at = 0;
        // The budget cannot last for more than `most`. The one after those is where the next entry
        // begins.
        for ordinal in self.ordinals_from(id, pending.next, most.saturating_add(1)) {
            if !self.has_budget() {
                return Some(Pending {
                    next: ordinal,
                    ..*pending
                });
            }
            self.reconcile_ordinal(id, ordinal, pending.left);
            looked_at += 1;
            self.now.budget_used += u64::from(looked_at % ORDINALS_PER_BUDGET_UNIT == 0);
        }
        None
    }

    /// Applies [`Ledger::plan_retention`]. Setting `left` must not change the row's stamp:
    /// `address_used_by_pod` compares it with the revisions of grants to find the address that a
    /// Pod started with.
    fn reconcile_ordinal(&mut self, id: &ReservationId, ordinal: u32, leaves: Option<Retention>) {
        let Some(plan) = self.plan_retention(id, ordinal, leaves) else {
            return;
        };
        let key = (id.clone(), ordinal);
        if let Some(row) = self
            .tables()
            .ordinals()
            .get(&key)
            .filter(|row| row.left != plan.left)
        {
            self.now.budget_used += 1;
            self.put(
                key,
                OrdinalRow {
                    left: plan.left,
                    ..row
                },
            );
        }
        match plan.action {
            RetentionAction::Free => self.free_ordinal(id, ordinal),
            RetentionAction::Keep(retained) => self.set_retention(id, ordinal, retained),
        }
    }

    /// Makes the current address a previous one, which the ordinal still holds: R5.12, R5.25.
    pub(super) fn supersede_current_address(
        &mut self,
        id: &ReservationId,
        ordinal: u32,
        family: Family,
    ) {
        if let Some(address) = self.current_address(id, ordinal, family) {
            self.transfer_address(
                address,
                Holder::Ordinal {
                    id: id.clone(),
                    ordinal,
                    former: true,
                },
            );
        }
    }

    pub(super) fn current_address(
        &self,
        id: &ReservationId,
        ordinal: u32,
        family: Family,
    ) -> Option<IpAddr> {
        self.holders()
            .reservation_holdings(id)?
            .current(family)
            .get(ordinal)
    }

    /// Reconciles an ordinal whose Pod was bound or unbound: R7.4, R18.6.
    pub(super) fn on_binding_changed(&mut self, id: &ReservationId, ordinal: u32) {
        self.release_superseded_addresses(id);
        let pending = self
            .tables()
            .reservations()
            .get(id)
            .and_then(|row| row.pending);
        let leaves = pending
            .filter(|pending| pending.next <= ordinal)
            .and_then(|pending| pending.left);
        self.reconcile_ordinal(id, ordinal, leaves);
        self.remove_reservation_if_empty(id);
    }

    fn ordinals_with_rows(&self, id: &ReservationId, first: u32) -> impl Iterator<Item = u32> {
        self.tables()
            .ordinals()
            .keys_in((id.clone(), first)..=(id.clone(), u32::MAX))
            .map(|(_, ordinal)| ordinal)
    }

    /// The ordinals from `first` on that have an address or a row, at most `most` of them.
    pub(super) fn ordinals_from(
        &self,
        id: &ReservationId,
        first: u32,
        most: usize,
    ) -> BTreeSet<u32> {
        let mut ordinals = self
            .holders()
            .reservation_holdings(id)
            .map_or_default(|held| held.ordinals_from(first, most));
        ordinals.extend(self.ordinals_with_rows(id, first).take(most));
        ordinals.into_iter().take(most).collect()
    }

    pub(super) fn has_ordinals(&self, id: &ReservationId) -> bool {
        !self.ordinals_from(id, 0, 1).is_empty()
    }

    /// Deletes a reservation without a spec once it has no addresses or ordinals: R6.14, R18.25.
    pub(super) fn remove_reservation_if_empty(&mut self, id: &ReservationId) {
        let ended = self
            .tables()
            .reservations()
            .get(id)
            .is_some_and(|row| row.spec.is_none());
        if ended
            && self.holders().reservation_holdings(id).is_none()
            && self.ordinals_with_rows(id, 0).next().is_none()
        {
            self.remove::<ReservationRow>(id);
        }
    }

    /// Releases the superseded addresses of each family and pool in which no Pod uses any: R6.1,
    /// R6.2.
    fn release_superseded_addresses(&mut self, id: &ReservationId) {
        let Some(row) = self.tables().reservations().get(id) else {
            return;
        };
        let rolls_out = row
            .spec
            .as_ref()
            .is_some_and(|spec| !spec.rolled_out && !spec.pools.is_empty());
        if rolls_out {
            return;
        }

        let is_used = |address| self.pod_using(address).is_some();
        let search = self.derived().superseded.search(id, is_used);
        self.state.superseded_mut().resume_after(id, &search);
        for address in search.unused {
            self.release_address(address);
        }
    }

    fn set_retention(&mut self, id: &ReservationId, ordinal: u32, retained: Option<Retained>) {
        let key = (id.clone(), ordinal);
        if let Some(row) = self
            .tables()
            .ordinals()
            .get(&key)
            .filter(|row| row.retained != retained)
        {
            let until = retained.map(|retained| retained.until);
            let stamp = self.emit(Event::Retained {
                id: id.clone(),
                ordinal,
                until,
            });
            self.put(
                key,
                OrdinalRow {
                    retained,
                    stamp,
                    ..row
                },
            );
        }
    }

    /// Releases an ordinal's current and previous addresses, and deletes its row: R6.10.
    pub(super) fn free_ordinal(&mut self, id: &ReservationId, ordinal: u32) {
        let addresses = self
            .holders()
            .reservation_holdings(id)
            .map_or_default(|held| held.ordinal_addresses(ordinal));
        for address in addresses {
            self.release_address(address);
        }
        if self.remove::<OrdinalRow>(&(id.clone(), ordinal)).is_some() {
            self.now.budget_used += 1;
        }
    }

    /// Releases an ordinal whose retention has expired, unless it is desired again: R6.11, R6.12.
    pub(super) fn end_retention(&mut self, id: &ReservationId, ordinal: u32) {
        self.now.cause = Cause::Deadline;
        let spec = self
            .tables()
            .reservations()
            .get(id)
            .and_then(|row| row.spec.as_ref());
        if spec.is_some_and(|spec| spec.wanted().contains(&ordinal)) {
            self.set_retention(id, ordinal, None);
        } else {
            self.free_ordinal(id, ordinal);
            self.remove_reservation_if_empty(id);
        }
    }
}
