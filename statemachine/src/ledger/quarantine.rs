//! Keeps a freed floating IP in its Namespace while servers may still send to it, or trust it
//! (R29.22 to R29.24).

use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use super::returning::Claimant;
use crate::row::{CoolingRow, Holder, SetAsideReason};
use crate::set_aside::QUARANTINE_PERIOD;
use crate::{Name, PoolId, rules};

impl Ledger {
    /// Whether the addresses that this holder frees stay in its Namespace for a while.
    pub(super) fn needs_quarantine(&self, holder: &Holder) -> bool {
        rules::quarantines_floating_ips(self.now.rules) && holder.is_floating()
    }

    /// Whether an address is in quarantine, and was this Namespace's.
    pub(super) fn is_quarantined_for(&self, address: IpAddr, namespace: &Name) -> bool {
        let tables = self.tables();
        tables.reasons().get(&address) == Some(SetAsideReason::Quarantine)
            && tables
                .cooling()
                .get(&address)
                .is_some_and(|row| row.former.namespace() == Some(namespace))
    }

    /// The address that a floating owner gets from its own Namespace if it can have no other: the
    /// requested one, or else the one that was freed first.
    pub(super) fn find_quarantined_address(
        &self,
        claimant: Claimant<'_>,
        pools: &[PoolId],
        requested: Option<IpAddr>,
    ) -> Option<(PoolId, IpAddr)> {
        // Only floating IPs are quarantined, and only for a Namespace.
        if !claimant.holder.is_floating() {
            return None;
        }
        let tenant = claimant.tenant?;
        let owner = OwnerKey::from_holder(claimant.holder);

        let find_in = |pool: &PoolId| {
            let ranges = self.tables().pools().get(pool)?.ranges.iter();
            let cooling = ranges
                .flat_map(|range| self.tables().cooling().range(range.first()..=range.last()));
            let usable = cooling.filter(|(address, _)| {
                requested.is_none_or(|requested| requested == *address)
                    && self.is_quarantined_for(*address, tenant.namespace)
                    && self.why_request_is_withheld(*address, &owner).is_none()
            });
            let (address, _) = usable.min_by_key(|(address, row)| (row.since, *address))?;
            Some((pool.clone(), address))
        };

        // Such an address counts against the quota already.
        let mut open = pools
            .iter()
            .filter(|pool| self.find_tenant_denial(pool, tenant, 0).is_none());
        open.find_map(find_in)
    }

    /// Ends a cool-down at its deadline, unless another one follows it.
    pub(super) fn expire_cool_down(&mut self, address: IpAddr) {
        let row = self.tables().cooling().get(&address);
        let next = row.and_then(|row| self.find_next_cool_down(address, row));

        self.end_cool_down(address);
        if let Some((row, reason)) = next
            && !self.tables().cooling().contains_key(&address)
        {
            self.put_cooling(address, row, reason);
        }
    }

    /// A quarantine follows a shorter strict cool-down, and the rest of a longer one that is not
    /// strict follows a quarantine.
    fn find_next_cool_down(
        &self,
        address: IpAddr,
        row: CoolingRow,
    ) -> Option<(CoolingRow, SetAsideReason)> {
        if !self.needs_quarantine(&row.former) || !row.strict {
            return None;
        }

        let was_quarantine =
            self.tables().reasons().get(&address) == Some(SetAsideReason::Quarantine);
        let (duration, reason) = if was_quarantine {
            let pool = self.tables().pools().get(&row.pool)?;
            (pool.wanted.cool_down, SetAsideReason::CoolDown)
        } else {
            (QUARANTINE_PERIOD, SetAsideReason::Quarantine)
        };

        let until = Some(row.since.saturating_add(duration)).filter(|until| *until > self.now.time);
        let next = CoolingRow {
            until: Some(until?),
            strict: !was_quarantine,
            ..row
        };
        Some((next, reason))
    }
}
