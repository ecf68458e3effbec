//! `Decline`: another host answered a probe for a Pod's address (R25.12 to R25.15), and
//! `Confirm`, which decides whether the Pod then waits (R25.18 to R25.20).

use std::net::IpAddr;

use super::Ledger;
use super::agents::check_field_lengths;
use super::rejections::check_at_most;
use crate::attachment::Decline;
use crate::change::Event;
use crate::holder::{Holder, PodRef};
use crate::outcome::{Outcome, Rejection};
use crate::row::{ConfirmedRow, CoolingRow, RememberedRow, SetAsideReason};
use crate::set_aside::ADDRESSES_MAX;
use crate::{Family, Millis, Name, Revision};

/// The cool-down of an address that another host answered for. A host that keeps it delays one Pod
/// a day.
const CONFLICT_COOL_DOWN: Millis = 24 * 60 * 60 * 1000;

impl Ledger {
    pub(super) fn handle_address_conflict(
        &mut self,
        decline: &Decline,
    ) -> Result<Outcome, Rejection> {
        let Decline {
            node,
            pod,
            address,
            mac,
        } = decline.clone();
        check_field_lengths(&[("node", &node), ("mac", &mac)])?;
        let holder = self
            .tables()
            .grants()
            .get(&address)
            .map(|grant| grant.holder);
        let pool = self
            .spaces()
            .pool_containing(address)
            .filter(|_| self.can_release_conflicting_address(&pod, address, holder.as_ref()));
        let Some(pool) = pool.cloned() else {
            self.emit(Event::Declined {
                address,
                pod,
                node,
                mac,
                cooling_until: None,
            });
            return Ok(Outcome::default());
        };

        // An owner that never used the address has no reason to come back to it. An earlier one has,
        // and may be the host that answered.
        let find_confirmed = |ledger: &Ledger| {
            ledger
                .tables()
                .remembered()
                .get(&address)
                .filter(|row| row.was_confirmed)
        };
        let earlier = find_confirmed(self);
        self.free_address(address);
        if let Some(row) = find_confirmed(self).or(earlier) {
            self.put(address, row);
        } else {
            self.remove::<RememberedRow>(&address);
        }

        let since = self.now.time;
        let until = Some(self.now.time.saturating_add(CONFLICT_COOL_DOWN));
        let former = Holder::Observed {
            owner: format!("host {mac}").into(),
        };
        // Not strictly: a router that answers every probe must not empty the pool.
        self.put_cooling(
            address,
            CoolingRow {
                since,
                until,
                strict: false,
                former,
                pool: pool.clone(),
            },
            SetAsideReason::Conflict,
        );
        let stamp = self.emit(Event::Declined {
            address,
            pod,
            node,
            mac,
            cooling_until: until,
        });
        self.stamp_pool_use(&pool, address, stamp);
        if let Some(Holder::Ordinal { id, .. }) = holder
            && self
                .tables()
                .reservations()
                .get(&id)
                .is_some_and(|row| row.spec.is_some())
        {
            self.reconcile_reservation(&id, None);
        }
        Ok(Outcome::default())
    }

    /// Whether a declined address is given up: R25.12. While the address may be in use, the answer
    /// may have come from an earlier sandbox or Pod.
    fn can_release_conflicting_address(
        &self,
        pod: &PodRef,
        address: IpAddr,
        holder: Option<&Holder>,
    ) -> bool {
        let may_go = match holder {
            None => !self
                .tables()
                .cooling()
                .get(&address)
                .is_some_and(|row| row.is_closed()),
            Some(Holder::Pod { pod: holder, .. }) => holder.uid == pod.uid,
            Some(Holder::Ordinal { id, ordinal, .. }) => {
                let spec = self
                    .tables()
                    .reservations()
                    .get(id)
                    .and_then(|row| row.spec.as_ref());
                let mut fixed = spec.into_iter().flat_map(|spec| &spec.fixed);
                self.bindings_of(&pod.uid)
                    .iter()
                    .any(|((of, n), _)| (of, n) == (id, ordinal))
                    && fixed.all(|fixed| Family::of(*fixed) != Family::of(address))
            }
            Some(_) => false,
        };
        may_go && !self.may_be_in_use(address) && !self.is_worth_waiting_for(address)
    }

    /// A firewall may trust an address that its owner has used, so only an operator gives it up:
    /// R25.20.
    fn is_worth_waiting_for(&self, address: IpAddr) -> bool {
        let tables = self.tables();
        let exclusions = self
            .pool_with(address)
            .and_then(|pool| tables.pool_exclusions().get(pool));
        let is_excluded =
            exclusions.is_some_and(|row| row.ranges.iter().any(|range| range.contains(address)));

        // The Decline may arrive after its owner was deleted.
        let is_confirmed = if tables.grants().contains_key(&address) {
            tables.confirmed().contains_key(&address)
        } else {
            tables
                .remembered()
                .get(&address)
                .is_some_and(|row| row.was_confirmed)
        };
        is_confirmed && !is_excluded
    }

    /// The revision of an address's grant, if a `Confirm` would mark it: R25.18.
    pub fn find_unconfirmed_grant(&self, address: IpAddr) -> Option<Revision> {
        let grant = self.tables().grants().get(&address)?;
        let is_due = !self.tables().confirmed().contains_key(&address)
            && self.find_static_owner(address, &grant.holder).is_some();
        is_due.then_some(grant.stamp.revision)
    }

    pub(super) fn confirm_addresses(
        &mut self,
        addresses: &[(IpAddr, Revision)],
    ) -> Result<Outcome, Rejection> {
        check_at_most("addresses", addresses.len(), ADDRESSES_MAX, "addresses")?;

        for &(address, revision) in addresses {
            if self.find_unconfirmed_grant(address) == Some(revision) {
                self.put(address, ConfirmedRow::default());
            }
        }
        Ok(Outcome::default())
    }

    /// Whether an owner has used the address that it is about to get back: R25.19.
    pub(super) fn was_used_by(
        &self,
        address: IpAddr,
        holder: &Holder,
        identity: Option<&Name>,
    ) -> bool {
        let tables = self.tables();
        let is_own = |owner: &Holder| owner.is_succeeded_by(holder, identity);
        let remembered = tables
            .remembered()
            .get(&address)
            .filter(|row| is_own(&row.owner));
        let reason = tables.reasons().get(&address).filter(|_| {
            tables
                .cooling()
                .get(&address)
                .is_some_and(|row| is_own(&row.former))
        });

        match reason {
            Some(SetAsideReason::Record | SetAsideReason::Restore | SetAsideReason::Import) => true,
            // A retention may outlast the memory.
            Some(SetAsideReason::Retention) => remembered.is_none_or(|row| row.was_confirmed),
            _ => remembered.is_some_and(|row| row.was_confirmed),
        }
    }
}
