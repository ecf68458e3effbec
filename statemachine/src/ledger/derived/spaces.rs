//! Index of each pool's address ranges and free space.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::free_space::FreeSpace;
use crate::object::{PoolId, ReservationId};
use crate::row::CoolingRow;
use crate::row::RememberedRow;
use crate::sets::{insert_into, remove_from};
use crate::{Family, Range, Tables};

/// The free space of all pools. Effective and retired ranges never overlap, because overlapping
/// ones never take effect.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct Spaces {
    /// The space of each pool that has ranges in effect.
    pools: BTreeMap<PoolId, FreeSpace>,
    /// The ranges in effect of all pools.
    effective: RangeMap,
    /// The ranges of all retired pools.
    retired: RangeMap,
    /// Held addresses outside the ranges in effect of their pool. They belong to its retired row.
    retired_addresses: BTreeMap<PoolId, BTreeSet<IpAddr>>,
    /// The ends of blocks that want headroom after them, by reservation and family.
    tails: BTreeMap<(ReservationId, Family), Tail>,
}

/// The end of a block that wants headroom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tail {
    pub(super) pool: PoolId,
    pub(super) last: IpAddr,
    pub(super) want: u32,
}

impl Spaces {
    pub(in crate::ledger) fn free_space(&self, pool: &PoolId) -> Option<&FreeSpace> {
        self.pools.get(pool)
    }

    pub(in crate::ledger) fn free_space_containing(&self, address: IpAddr) -> Option<&FreeSpace> {
        self.pools.get(self.effective.pool_containing(address)?)
    }

    pub(in crate::ledger) fn pool_containing(&self, address: IpAddr) -> Option<&PoolId> {
        self.effective.pool_containing(address)
    }

    pub(in crate::ledger) fn is_in_effective_ranges(&self, pool: &PoolId, address: IpAddr) -> bool {
        self.pools
            .get(pool)
            .is_some_and(|space| space.range_of(address).is_some())
    }

    pub(in crate::ledger) fn is_in_any_pool(&self, address: IpAddr) -> bool {
        self.effective.pool_containing(address).is_some()
            || self.retired.pool_containing(address).is_some()
    }

    /// The held addresses of the retired row of this name, ascending.
    pub(in crate::ledger) fn retired_addresses(
        &self,
        pool: &PoolId,
    ) -> impl Iterator<Item = IpAddr> + '_ {
        self.retired_addresses
            .get(pool)
            .into_iter()
            .flatten()
            .copied()
    }

    pub(in crate::ledger) fn count_retired_addresses(&self, pool: &PoolId) -> u64 {
        self.retired_addresses
            .get(pool)
            .map_or(0, |held| held.len() as u64)
    }

    /// The pools with held addresses outside their ranges in effect.
    pub(in crate::ledger) fn pools_with_retired_addresses(&self) -> impl Iterator<Item = &PoolId> {
        self.retired_addresses.keys()
    }

    pub(in crate::ledger) fn pools_overlapping(
        &self,
        range: Range,
    ) -> impl Iterator<Item = &PoolId> {
        self.effective.pools_overlapping(range)
    }

    pub(in crate::ledger) fn retired_pools_overlapping(
        &self,
        range: Range,
    ) -> impl Iterator<Item = &PoolId> {
        self.retired.pools_overlapping(range)
    }

    /// The headroom of a reservation in a family.
    pub(in crate::ledger) fn headroom(&self, id: &ReservationId, family: Family) -> Option<Range> {
        let tail = self.tails.get(&(id.clone(), family))?;
        self.pools.get(&tail.pool)?.headroom_behind(tail.last)
    }

    /// The last addresses of a reservation's blocks that want headroom after them.
    pub(in crate::ledger) fn tails_of(&self, id: &ReservationId) -> Vec<IpAddr> {
        let of = |family: &Family| self.tails.get(&(id.clone(), *family)).map(|tail| tail.last);
        Family::ALL.iter().filter_map(of).collect()
    }

    pub(super) fn hold(&mut self, pool: &PoolId, address: IpAddr) {
        match self
            .pools
            .get_mut(pool)
            .filter(|space| space.range_of(address).is_some())
        {
            Some(space) => drop(space.hold(address)),
            None => insert_into(&mut self.retired_addresses, pool, address),
        }
    }

    pub(super) fn release(&mut self, pool: &PoolId, address: IpAddr) {
        match self
            .pools
            .get_mut(pool)
            .filter(|space| space.range_of(address).is_some())
        {
            Some(space) => drop(space.release(address)),
            None => remove_from(&mut self.retired_addresses, pool, &address),
        }
    }

    pub(super) fn start_cooling(&mut self, address: IpAddr, row: &CoolingRow) {
        let pool = self.effective.pool_containing(address);
        pool.and_then(|pool| self.pools.get_mut(pool))
            .into_iter()
            .for_each(|space| mark_cooling_or_closed(space, address, row));
    }

    pub(super) fn end_cooling(&mut self, address: IpAddr, row: &CoolingRow) {
        let Some(space) = self
            .effective
            .pool_containing(address)
            .and_then(|pool| self.pools.get_mut(pool))
        else {
            return;
        };
        if row.is_closed() {
            space.reopen(address);
        } else {
            space.end_cooling(address, row.since);
        }
    }

    pub(super) fn set_remembered(&mut self, address: IpAddr, row: Option<&RememberedRow>) {
        let pool = self.effective.pool_containing(address);
        if let Some(space) = pool.and_then(|pool| self.pools.get_mut(pool)) {
            space.set_remembered(address, row);
        }
    }

    /// Moves or removes the headroom of a reservation's block.
    pub(super) fn set_tail(&mut self, id: &ReservationId, family: Family, tail: Option<Tail>) {
        let key = (id.clone(), family);
        let old = match (&tail, self.tails.get_mut(&key)) {
            (None, None) => return,
            (None, Some(_)) => self.tails.remove(&key),
            (Some(tail), Some(previous)) => Some(std::mem::replace(previous, tail.clone())),
            (Some(tail), None) => self.tails.insert(key, tail.clone()),
        };
        if let Some(old) = old
            && let Some(space) = self.pools.get_mut(&old.pool)
            && tail.as_ref().is_none_or(|tail| tail.last != old.last)
        {
            space.remove_tail(old.last);
        }
        if let Some(tail) = tail
            && let Some(space) = self.pools.get_mut(&tail.pool)
        {
            space.set_tail(tail.last, id, tail.want);
        }
    }

    pub(super) fn set_leaving(&mut self, pool: &PoolId, leaving: &[Range]) {
        if let Some(space) = self.pools.get_mut(pool) {
            space.set_leaving(leaving);
        }
    }

    /// Returns whether that changes anything.
    pub(super) fn set_withheld(&mut self, pool: &PoolId, withheld: &[Range]) -> bool {
        self.pools
            .get_mut(pool)
            .is_some_and(|space| space.set_withheld(withheld))
    }

    /// Returns whether that changes anything.
    pub(super) fn set_address_withheld(
        &mut self,
        pool: &PoolId,
        address: IpAddr,
        is_withheld: bool,
    ) -> bool {
        self.pools
            .get_mut(pool)
            .is_some_and(|space| space.set_address_withheld(address, is_withheld))
    }

    pub(super) fn set_retired(&mut self, pool: &PoolId, before: &[Range], now: &[Range]) {
        self.retired.replace(before, now, pool);
    }

    /// Rebuilds a pool's free space from its held and cooling addresses. The caller must set the
    /// tails of its blocks again.
    pub(super) fn set_ranges(
        &mut self,
        tables: &Tables,
        pool: &PoolId,
        before: &[Range],
        now: &[Range],
    ) {
        self.effective.replace(before, now, pool);
        let mut held: BTreeSet<IpAddr> = self.retired_addresses.remove(pool).unwrap_or_default();
        for range in before {
            let inside = tables.grants().range(range.first()..=range.last());
            held.extend(
                inside
                    .filter(|(_, grant)| grant.pool == *pool)
                    .map(|(address, _)| address),
            );
        }
        let mut space = FreeSpace::new(now);
        let retired_addresses: BTreeSet<IpAddr> = held
            .into_iter()
            .filter(|address| space.range_of(*address).is_none() || !space.hold(*address))
            .collect();
        if !retired_addresses.is_empty() {
            self.retired_addresses
                .insert(pool.clone(), retired_addresses);
        }
        for range in now {
            for (address, row) in tables.cooling().range(range.first()..=range.last()) {
                mark_cooling_or_closed(&mut space, address, &row);
            }
            for (address, row) in tables.remembered().range(range.first()..=range.last()) {
                space.set_remembered(address, Some(&row));
            }
        }
        if now.is_empty() {
            self.pools.remove(pool);
        } else {
            self.pools.insert(pool.clone(), space);
        }
    }
}

/// Keeps a released address from others; a closed one from everyone (R4.22).
fn mark_cooling_or_closed(space: &mut FreeSpace, address: IpAddr, row: &CoolingRow) {
    if row.is_closed() {
        space.close(address);
    } else {
        space.cool(address, row.since);
    }
}

/// Disjoint ranges, each with its pool.
#[derive(Clone, Debug, Default, PartialEq)]
struct RangeMap(BTreeMap<IpAddr, (Range, PoolId)>);

impl RangeMap {
    fn replace(&mut self, before: &[Range], now: &[Range], pool: &PoolId) {
        for range in before {
            self.remove(*range, pool);
        }
        for range in now {
            self.insert(*range, pool);
        }
    }

    fn insert(&mut self, range: Range, pool: &PoolId) {
        self.0.insert(range.first(), (range, pool.clone()));
    }

    fn remove(&mut self, range: Range, pool: &PoolId) {
        if self
            .0
            .get(&range.first())
            .is_some_and(|(known, of)| *known == range && of == pool)
        {
            self.0.remove(&range.first());
        }
    }

    fn pool_containing(&self, address: IpAddr) -> Option<&PoolId> {
        let (_, (range, pool)) = self.0.range(..=address).next_back()?;
        range.contains(address).then_some(pool)
    }

    fn pools_overlapping(&self, range: Range) -> impl Iterator<Item = &PoolId> {
        let below = self.0.range(..=range.last()).rev();
        below
            .take_while(move |(_, (other, _))| other.intersection(range).is_some())
            .map(|(_, (_, pool))| pool)
    }
}
