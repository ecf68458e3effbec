//! `SetAside` and `ReleaseSetAside`: addresses that wait for an absent owner (R27.6 to R27.9).

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use super::rejections::{check_at_most, malformed, not_held_outcome};
use crate::command::ReservationId;
use crate::row::{CoolingRow, Holder};
use crate::set_aside::{ADDRESSES_MAX, SetAside, SetAsideReason};
use crate::{Event, Outcome, PoolId, Rejection};

impl Ledger {
    /// Sets addresses aside for their owners, and skips the items that are not
    /// admitted: R27.6 to R27.8.
    pub(super) fn set_addresses_aside(
        &mut self,
        items: &[SetAside],
        reason: SetAsideReason,
    ) -> Result<Outcome, Rejection> {
        check_at_most("addresses", items.len(), ADDRESSES_MAX, "addresses")?;
        if items.iter().any(|item| item.duration == 0) {
            return Err(malformed("duration", "0", "at least 1 ms"));
        }

        let mut reservations: BTreeSet<&ReservationId> = BTreeSet::new();
        for item in items {
            let admitted = match reason {
                SetAsideReason::Record => self.admit_record(item),
                _ => self.can_set_aside(item).then(|| item.clone()),
            };
            let Some(admitted) = admitted else { continue };

            match self
                .tables()
                .grants()
                .get(&item.address)
                .map(|grant| grant.holder)
            {
                Some(Holder::Egress { name }) => self.remove_egress(&name),
                Some(_) => self.free_address(item.address),
                None => {}
            }
            self.record_set_aside(&admitted, reason);

            for holder in item.from.iter().chain([&item.owner]) {
                if let Holder::Ordinal { id, .. } = holder {
                    reservations.insert(id);
                }
            }
        }

        for id in reservations {
            if self
                .tables()
                .reservations()
                .get(id)
                .is_some_and(|row| row.spec.is_some())
            {
                self.reconcile_reservation(id, None);
            } else {
                self.remove_reservation_if_empty(id);
            }
        }
        Ok(Outcome::default())
    }

    /// Whether a `SetAside` would act on this item, and not skip it: R27.6.
    pub fn can_set_aside(&self, item: &SetAside) -> bool {
        let holder = self
            .tables()
            .grants()
            .get(&item.address)
            .map(|grant| grant.holder);
        let holder = holder.or_else(|| Some(self.tables().cooling().get(&item.address)?.former));

        (holder.is_none() || holder == item.from)
            && (item.strict || !self.may_be_in_use(item.address))
    }

    /// The addresses whose previous holder has this owner's name, ascending.
    pub fn list_addresses_set_aside_for(&self, owner: &Holder) -> Vec<IpAddr> {
        self.holders()
            .cooling_addresses_of(&OwnerKey::from_holder(owner))
            .into_iter()
            .collect()
    }

    /// The number of a pool's addresses that are set aside for a reason.
    pub fn count_set_aside(&self, pool: &PoolId, reason: SetAsideReason) -> usize {
        self.derived()
            .previous_owners
            .reasons_per_pool
            .get(&(pool.clone(), reason))
    }

    /// Sets aside an address that nobody holds: R27.7.
    pub(super) fn record_set_aside(&mut self, item: &SetAside, reason: SetAsideReason) {
        let SetAside {
            address,
            pool,
            owner,
            duration,
            strict,
            ..
        } = item.clone();
        let since = self.now.time;
        let until = since.saturating_add(duration);

        let stamp = self.emit(Event::SetAside {
            address,
            pool: pool.clone(),
            owner: owner.clone(),
            until,
            strict,
        });
        self.put_cooling(
            address,
            CoolingRow {
                since,
                until: Some(until),
                strict,
                former: owner,
                pool,
            },
            reason,
        );
        if let Some(pool) = self.spaces().pool_containing(address).cloned() {
            self.stamp_pool_use(&pool, address, stamp);
        }
    }

    /// Ends cool-downs early. A kept address is skipped, because a Pod may still use it: R27.9.
    pub(super) fn release_set_aside(&mut self, addresses: &[IpAddr]) -> Result<Outcome, Rejection> {
        check_at_most("addresses", addresses.len(), ADDRESSES_MAX, "addresses")?;

        let before = self.now.revision;
        for address in addresses {
            if self
                .tables()
                .cooling()
                .get(address)
                .is_some_and(|row| row.until.is_some())
            {
                self.end_cool_down(*address);
            }
        }
        Ok(if self.now.revision == before {
            not_held_outcome(None, None)
        } else {
            Outcome::default()
        })
    }
}
