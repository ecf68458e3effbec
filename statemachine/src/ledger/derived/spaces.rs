//! Index of each pool's address ranges and free space.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::sets::{insert_into, remove_from};
use crate::free_space::FreeSpace;
use crate::object::{PoolId, StatefulSetId};
use crate::row::CoolingRow;
use crate::{Family, Range, Tables};

/// The free space of all pools. Effective and retired ranges never overlap, because overlapping ones never take effect.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct Spaces {
    /// The space of each pool that has ranges in effect.
    pools: BTreeMap<PoolId, FreeSpace>,
    /// The ranges in effect of all pools.
    in_force: RangeMap,
    /// The ranges of all retired pools.
    retired: RangeMap,
    /// Held addresses outside the ranges in effect of their pool. They belong to its retired row.
    strays: BTreeMap<PoolId, BTreeSet<IpAddr>>,
    /// The ends of blocks that want headroom after them, by reservation and family.
    tails: BTreeMap<(StatefulSetId, Family), Tail>,
}

/// The end of a block that wants headroom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tail {
    pub(super) pool: PoolId,
    pub(super) last: IpAddr,
    pub(super) want: u32,
}

impl Spaces {
    pub(in crate::ledger) fn pool(&self, pool: &PoolId) -> Option<&FreeSpace> {
        self.pools.get(pool)
    }

    pub(in crate::ledger) fn pool_at(&self, address: IpAddr) -> Option<&FreeSpace> {
        self.pools.get(self.in_force.at(address)?)
    }

    pub(in crate::ledger) fn pool_with(&self, address: IpAddr) -> Option<&PoolId> {
        self.in_force.at(address)
    }

    pub(in crate::ledger) fn is_live(&self, pool: &PoolId, address: IpAddr) -> bool {
        self.pools.get(pool).is_some_and(|space| space.range_of(address).is_some())
    }

    pub(in crate::ledger) fn is_anywhere(&self, address: IpAddr) -> bool {
        self.in_force.at(address).is_some() || self.retired.at(address).is_some()
    }

    /// The held addresses of the retired row of this name, ascending.
    pub(in crate::ledger) fn strays(&self, pool: &PoolId) -> impl Iterator<Item = IpAddr> + '_ {
        self.strays.get(pool).into_iter().flatten().copied()
    }

    pub(in crate::ledger) fn strays_len(&self, pool: &PoolId) -> u64 {
        self.strays.get(pool).map_or(0, |held| held.len() as u64)
    }

    /// The pools with held addresses outside their ranges in effect.
    pub(in crate::ledger) fn pools_with_strays(&self) -> impl Iterator<Item = &PoolId> {
        self.strays.keys()
    }

    pub(in crate::ledger) fn pools_in(&self, range: Range) -> impl Iterator<Item = &PoolId> {
        self.in_force.in_range(range)
    }

    pub(in crate::ledger) fn retired_in(&self, range: Range) -> impl Iterator<Item = &PoolId> {
        self.retired.in_range(range)
    }

    /// The headroom of a reservation in a family.
    pub(in crate::ledger) fn headroom(&self, id: &StatefulSetId, family: Family) -> Option<Range> {
        let tail = self.tails.get(&(id.clone(), family))?;
        self.pools.get(&tail.pool)?.headroom_behind(tail.last)
    }

    /// The last addresses of a reservation's blocks that want headroom after them.
    pub(in crate::ledger) fn tails_of(&self, id: &StatefulSetId) -> Vec<IpAddr> {
        let of = |family: &Family| self.tails.get(&(id.clone(), *family)).map(|tail| tail.last);
        Family::ALL.iter().filter_map(of).collect()
    }

    pub(super) fn hold(&mut self, pool: &PoolId, address: IpAddr) {
        match self.pools.get_mut(pool).filter(|space| space.range_of(address).is_some()) {
            Some(space) => drop(space.hold(address)),
            None => insert_into(&mut self.strays, pool, address),
        }
    }

    pub(super) fn release(&mut self, pool: &PoolId, address: IpAddr) {
        match self.pools.get_mut(pool).filter(|space| space.range_of(address).is_some()) {
            Some(space) => drop(space.release(address)),
            None => remove_from(&mut self.strays, pool, &address),
        }
    }

    pub(super) fn cool(&mut self, address: IpAddr, row: &CoolingRow) {
        let pool = self.in_force.at(address);
        pool.and_then(|pool| self.pools.get_mut(pool)).into_iter().for_each(|space| cool(space, address, row));
    }

    pub(super) fn uncool(&mut self, address: IpAddr, row: &CoolingRow) {
        let Some(space) = self.in_force.at(address).and_then(|pool| self.pools.get_mut(pool)) else { return };
        if row.is_closed() {
            space.reopen(address);
        } else {
            space.uncool(address, row.since);
        }
    }

    /// Moves or removes the headroom of a reservation's block.
    pub(super) fn set_tail(&mut self, id: &StatefulSetId, family: Family, tail: Option<Tail>) {
        let key = (id.clone(), family);
        let old = match (&tail, self.tails.get_mut(&key)) {
            (None, None) => return,
            (None, Some(_)) => self.tails.remove(&key),
            (Some(tail), Some(standing)) => Some(std::mem::replace(standing, tail.clone())),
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
        self.pools.get_mut(pool).is_some_and(|space| space.set_withheld(withheld))
    }

    /// Returns whether that changes anything.
    pub(super) fn set_address_withheld(&mut self, pool: &PoolId, address: IpAddr, is_withheld: bool) -> bool {
        self.pools.get_mut(pool).is_some_and(|space| space.set_address_withheld(address, is_withheld))
    }

    pub(super) fn set_retired(&mut self, pool: &PoolId, before: &[Range], now: &[Range]) {
        self.retired.replace(before, now, pool);
    }

    /// Rebuilds a pool's free space from its held and cooling addresses. The caller must set the tails of its blocks
    /// again.
    pub(super) fn set_ranges(&mut self, tables: &Tables, pool: &PoolId, before: &[Range], now: &[Range]) {
        self.in_force.replace(before, now, pool);
        let mut held: BTreeSet<IpAddr> = self.strays.remove(pool).unwrap_or_default();
        for range in before {
            let inside = tables.grants().range(range.first()..=range.last());
            held.extend(inside.filter(|(_, grant)| grant.pool == *pool).map(|(address, _)| address));
        }
        let mut space = FreeSpace::new(now);
        let strays: BTreeSet<IpAddr> =
            held.into_iter().filter(|address| space.range_of(*address).is_none() || !space.hold(*address)).collect();
        if !strays.is_empty() {
            self.strays.insert(pool.clone(), strays);
        }
        for range in now {
            for (address, row) in tables.cooling().range(range.first()..=range.last()) {
                cool(&mut space, address, &row);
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
fn cool(space: &mut FreeSpace, address: IpAddr, row: &CoolingRow) {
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
        if self.0.get(&range.first()).is_some_and(|(known, of)| *known == range && of == pool) {
            self.0.remove(&range.first());
        }
    }

    fn at(&self, address: IpAddr) -> Option<&PoolId> {
        let (_, (range, pool)) = self.0.range(..=address).next_back()?;
        range.contains(address).then_some(pool)
    }

    fn in_range(&self, range: Range) -> impl Iterator<Item = &PoolId> {
        let below = self.0.range(..=range.last()).rev();
        below.take_while(move |(_, (other, _))| other.intersection(range).is_some()).map(|(_, (_, pool))| pool)
    }
}
