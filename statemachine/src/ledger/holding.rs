//! Allocation, transfer, release and cool-down of addresses, and retired pools
//! (`spec/04-holding.md`).

use std::net::IpAddr;

use super::Ledger;
use crate::change::Event;
use crate::holder::Holder;
use crate::object::PoolId;
use crate::row::{
    ConfirmedRow, CoolingRow, EgressRow, GrantRow, IdentityRow, PoolUse, RememberedRow, RetiredRow,
    SetAsideReason,
};
use crate::set_aside::{QUARANTINE_PERIOD, RETURN_PERIOD};
use crate::stamp::Stamp;
use crate::{Name, Range};

impl Ledger {
    /// Whether a grant of the address belongs to the pool, and not to its retired row: R3.19.
    pub(super) fn is_in_effective_ranges(&self, pool: &PoolId, address: IpAddr) -> bool {
        self.spaces().is_in_effective_ranges(pool, address)
    }

    /// Makes `holder` the only holder of an address, and ends its cool-down: R4.1, R4.7.
    pub(super) fn grant_address(
        &mut self,
        address: IpAddr,
        pool: &PoolId,
        holder: Holder,
    ) -> Stamp {
        self.grant_address_as(address, pool, holder, None)
    }

    /// The same for a holder that may be a Pod with this identity: R25.19, R28.5.
    pub(super) fn grant_address_as(
        &mut self,
        address: IpAddr,
        pool: &PoolId,
        holder: Holder,
        identity: Option<&Name>,
    ) -> Stamp {
        if self.was_used_by(address, &holder, identity) {
            self.put(address, ConfirmedRow::default());
        }

        // A Pod without an identity would leave no memory of its own.
        let is_static = identity.is_some() || !matches!(holder, Holder::Pod { .. });
        let remembered = self.tables().remembered().get(&address);
        if is_static && remembered.is_some_and(|row| row.owner.is_succeeded_by(&holder, identity)) {
            self.remove::<RememberedRow>(&address);
        }
        self.clear_cooling(address);

        let stamp = self.emit(Event::Granted {
            address,
            pool: pool.clone(),
            holder: holder.clone(),
        });
        if let Holder::Egress { name } = &holder {
            self.stamp_egress(name, stamp);
        }
        self.put(
            address,
            GrantRow {
                pool: pool.clone(),
                holder,
                stamp,
            },
        );
        self.stamp_pool_use(pool, address, stamp);
        stamp
    }

    pub(super) fn transfer_address(&mut self, address: IpAddr, to: Holder) {
        let Some(GrantRow {
            pool,
            holder: from,
            stamp: granted,
        }) = self.tables().grants().get(&address)
        else {
            return;
        };

        // A new epoch would interrupt a floating IP that stays with its Pod: R29.9.
        let keeps_stamp = from.is_floating() && self.pins_floating_ips();

        self.remove::<IdentityRow>(&address);
        let stamp = self.emit(Event::Transferred {
            address,
            pool: pool.clone(),
            from,
            to: to.clone(),
        });
        self.stamp_pool_use(&pool, address, stamp);
        self.put(
            address,
            GrantRow {
                pool,
                holder: to,
                stamp: if keeps_stamp { granted } else { stamp },
            },
        );
    }

    /// Frees an address, and sets it aside if its Pod has an identity: R27.13.
    pub(super) fn release_address(&mut self, address: IpAddr) {
        let retention = self.plan_pod_retention(address);
        self.free_address(address);
        if let Some(retention) = retention {
            self.record_set_aside(&retention, SetAsideReason::Retention);
        }
    }

    /// Deletes the grant of an address, which then cools, is kept, or is free: R4.2 to R4.5, R4.21,
    /// R19.9, R27.14.
    pub(super) fn free_address(&mut self, address: IpAddr) {
        let Some(GrantRow { pool, holder, .. }) = self.tables().grants().get(&address) else {
            return;
        };
        if holder.is_floating() {
            self.emit_floating_ends(&[address]);
        }

        let is_usable = self.is_in_effective_ranges(&pool, address);
        let retired = self
            .tables()
            .retired()
            .get(&pool)
            .filter(|row| row.ranges.iter().any(|range| range.contains(address)));
        let is_retired = !is_usable && retired.is_some();

        let cool_down = match (&holder, is_usable) {
            // The Egress gets its IP back if its pool is deleted and recreated: R27.14.
            (Holder::Egress { .. }, false) if self.returns_addresses() => RETURN_PERIOD,
            // Another allocator decides when an observed address is reused: R4.5.
            (Holder::Observed { .. }, _) | (Holder::Egress { .. }, false) => 0,
            (_, true) => self
                .tables()
                .pools()
                .get(&pool)
                .map_or(0, |row| row.wanted.cool_down),
            (_, false) => retired.map_or(0, |row| row.cool_down),
        };

        // Servers remember a floating IP's UDP streams, so it must not change its tenant at once.
        // A strict cool-down takes precedence: R29.22.
        let is_strict = cool_down > 0
            && is_usable
            && self
                .tables()
                .pools()
                .get(&pool)
                .is_some_and(|row| row.wanted.strict);
        let is_quarantined = !is_strict && self.needs_quarantine(&holder);
        let cool_down = if is_quarantined {
            QUARANTINE_PERIOD
        } else {
            cool_down
        };

        // A Pod may still run with the address, so no deadline may open it to other owners: R19.9.
        let is_kept = self.may_be_in_use(address);
        let since = self.now.time;
        let until = if is_kept || cool_down == 0 {
            None
        } else {
            Some(since.saturating_add(cool_down))
        };
        let strict = until.is_some() && (is_strict || is_quarantined);

        let stamp = self.emit(Event::Released {
            address,
            pool: pool.clone(),
            holder: holder.clone(),
            cooling_until: until,
        });
        self.stamp_pool_use(&pool, address, stamp);
        if let Holder::Egress { name } = &holder {
            self.stamp_egress(name, stamp);
        }

        // A firewall may still trust the address, and a static owner may be back soon: R28.4.
        let was_confirmed = self.remove::<ConfirmedRow>(&address).is_some();
        if let Some(owner) = self.find_static_owner(address, &holder) {
            self.remember_address(address, owner, was_confirmed);
        } else {
            self.remember_use(address, &pool);
        }

        self.remove::<GrantRow>(&address);
        if let Holder::Pod { pod, .. } = &holder {
            self.end_floating_if_unused(&pod.uid);
        }
        self.remove::<IdentityRow>(&address);

        if is_kept || until.is_some() {
            let reason = match holder {
                Holder::Egress { .. } if !is_usable => SetAsideReason::PoolChange,
                _ if is_quarantined => SetAsideReason::Quarantine,
                _ => SetAsideReason::CoolDown,
            };
            let row = CoolingRow {
                since,
                until,
                strict,
                former: holder,
                pool: pool.clone(),
            };
            self.put_cooling(address, row, reason);
        }

        if is_retired {
            self.shrink_retired_pool(&pool);
        }
    }

    /// An address of a retired pool was freed: R15.2.
    fn shrink_retired_pool(&mut self, pool: &PoolId) {
        let held = self.spaces().count_retired_addresses(pool);
        if held == 0 {
            self.remove_retired_pool(pool);
        } else if let Some(row) = self.tables().retired().get(pool).cloned() {
            let stamp = self.emit(Event::Retired {
                pool: pool.clone(),
                held,
            });
            self.put(pool.clone(), RetiredRow { stamp, ..row });
        }
    }

    /// Removes a retired pool that has no allocated address left: R3.30.
    fn remove_retired_pool(&mut self, pool: &PoolId) {
        if let Some(row) = self.remove::<RetiredRow>(pool) {
            self.emit(Event::Retired {
                pool: pool.clone(),
                held: 0,
            });
            self.clear_cooling_outside_pools(&row.ranges);
        }
    }

    /// Gives a retired row these ranges, or ends it if nothing of it is held.
    pub(super) fn put_retired_pool(&mut self, pool: &PoolId, ranges: Vec<Range>, cool_down: u64) {
        let held = self.spaces().count_retired_addresses(pool);
        if held == 0 {
            return self.remove_retired_pool(pool);
        }
        let stamp = self.emit(Event::Retired {
            pool: pool.clone(),
            held,
        });
        self.put(
            pool.clone(),
            RetiredRow {
                ranges,
                cool_down,
                stamp,
            },
        );
    }

    /// Ends the cooling of addresses in these ranges that no pool has any more: R4.8, R19.11,
    /// R27.14.
    pub(super) fn clear_cooling_outside_pools(&mut self, ranges: &[Range]) {
        // An owner gets its address back if the pool is recreated.
        if self.returns_addresses() {
            return;
        }

        for range in ranges {
            let cooling = self.tables().cooling().range(range.first()..=range.last());
            let timed = cooling
                .filter(|(_, row)| row.until.is_some())
                .map(|(address, _)| address);
            let outside: Vec<IpAddr> = timed
                .filter(|address| !self.spaces().is_in_any_pool(*address))
                .collect();
            for address in outside {
                self.clear_cooling(address);
            }
        }
    }

    /// Stores a cool-down, with its reason if it has an end and the cluster version allows: R27.16.
    pub(super) fn put_cooling(&mut self, address: IpAddr, row: CoolingRow, reason: SetAsideReason) {
        if self.remembers_owners() && row.until.is_some() {
            self.put(address, reason);
        } else {
            self.remove::<SetAsideReason>(&address);
        }
        self.put(address, row);
    }

    pub(super) fn clear_cooling(&mut self, address: IpAddr) {
        self.remove::<SetAsideReason>(&address);
        self.remove::<CoolingRow>(&address);
    }

    /// Frees an address whose cool-down has expired, unless a Pod may still run with it: R4.6,
    /// R27.8.
    pub(super) fn end_cool_down(&mut self, address: IpAddr) {
        let stamp = self.emit(Event::Cooled { address });
        let cooling = self.tables().cooling().get(&address);

        // Such an address was still its owner's, so the seven days begin only now: R28.4.
        if let Some(row) = &cooling
            && row.strict
            && let Some(SetAsideReason::Retention | SetAsideReason::Restore) =
                self.tables().reasons().get(&address)
        {
            let was_confirmed = self.was_used_by(address, &row.former, None);
            self.remember_address(address, row.former.clone(), was_confirmed);
        }

        match cooling {
            Some(row) if self.may_be_in_use(address) => {
                let row = CoolingRow {
                    until: None,
                    strict: false,
                    ..row
                };
                self.put_cooling(address, row, SetAsideReason::InUse);
            }
            _ => self.clear_cooling(address),
        }

        if let Some(pool) = self.spaces().pool_containing(address).cloned() {
            self.stamp_pool_use(&pool, address, stamp);
        }
    }

    /// Records that an address of a pool was granted, bound or released: R15.6, R15.9.
    pub(super) fn stamp_pool_use(&mut self, pool: &PoolId, address: IpAddr, stamp: Stamp) {
        if self.is_in_effective_ranges(pool, address) && self.tables().pools().contains_key(pool) {
            self.put(pool.clone(), PoolUse { stamp });
        }
    }

    /// Notes that an Egress, or an address or a placement of it, changed.
    pub(super) fn stamp_egress(&mut self, name: &Name, stamp: Stamp) {
        if let Some(row) = self.tables().egresses().get(name).cloned() {
            self.put(name.clone(), EgressRow { stamp, ..row });
        }
    }
}
