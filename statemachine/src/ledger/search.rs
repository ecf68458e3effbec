//! The allocation search (R4.12 to R4.15, R3.24), and the notes it emits when it takes an address from cool-down or
//! headroom.

use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use crate::Family;
use crate::address::offset;
use crate::command::Contiguity;
use crate::free_space::{FreeSpace, Own, Pass, Run};
use crate::holder::Holder;
use crate::object::PoolId;
use crate::outcome::Note;
use crate::row::CoolingRow;
#[cfg(feature = "next-rules")]
use crate::rules;
use crate::waiting::{PoolRoom, Waiting};

/// A request for addresses of one family.
#[derive(Clone, Debug)]
pub(super) struct Ask<'a> {
    pub(super) owner: &'a OwnerKey,
    /// Pools of one family, in order of preference.
    pub(super) pools: &'a [PoolId],
    pub(super) count: u32,
    pub(super) headroom: u32,
    pub(super) contiguity: Contiguity,
}

impl Ledger {
    /// The addresses to grant, ascending, and their pool.
    pub(super) fn search(&self, ask: &Ask<'_>) -> Option<(PoolId, Vec<IpAddr>)> {
        #[cfg(feature = "next-rules")]
        let last_first: Vec<PoolId> = ask.pools.iter().rev().cloned().collect();
        #[cfg(feature = "next-rules")]
        let ask = &match ask.owner {
            OwnerKey::Named(_) if rules::last_pool_first(self.now.rules) => Ask { pools: &last_first, ..ask.clone() },
            _ => ask.clone(),
        };
        let cooled = self.holders().cooling_for(ask.owner);
        if let Some(found) = self.kept_for(ask, &cooled) {
            return Some(found);
        }
        let headroom_of = match ask.owner {
            OwnerKey::Reservation(id) => Some(id),
            _ => None,
        };
        let tails = headroom_of.map(|id| self.spaces().tails_of(id)).unwrap_or_default();
        let own = Own { headroom_of, tails: &tails, cooled: &cooled };
        for pass in Pass::ALL {
            let headroom = if pass == Pass::Clear { ask.headroom } else { 0 };
            for pool in ask.pools {
                let Some(space) = self.spaces().pool(pool) else { continue };
                if let Some(runs) = space.search(pass, ask.count, headroom, ask.contiguity, own) {
                    return Some((pool.clone(), addresses(&runs)));
                }
            }
        }
        None
    }

    /// An address that is closed to all but this owner: R4.23. Those of a reservation belong to single ordinals (R5.30).
    fn kept_for(&self, ask: &Ask<'_>, cooled: &[IpAddr]) -> Option<(PoolId, Vec<IpAddr>)> {
        if ask.count != 1 || matches!(ask.owner, OwnerKey::Reservation(_)) {
            return None;
        }
        // A Pod could not start with an address that another attachment still has: R21.22.
        let is_pod = matches!(ask.owner, OwnerKey::Pod(..));
        let is_blocked = |address: &IpAddr| is_pod && self.derived().attached_to(*address).next().is_some();
        ask.pools.iter().find_map(|pool| {
            let space = self.spaces().pool(pool)?;
            let address = cooled.iter().find(|address| space.is_closed(**address) && !is_blocked(address))?;
            Some((pool.clone(), vec![*address]))
        })
    }

    /// The address's holder, or its previous holder if it is closed to this owner (R4.24).
    pub(super) fn taken_by(&self, address: IpAddr, owner: &OwnerKey) -> Option<Holder> {
        if let Some(grant) = self.tables().grants().get(&address) {
            return Some(grant.holder);
        }
        let row = self.tables().cooling().get(&address).filter(CoolingRow::is_closed)?;
        let is_own = !matches!(owner, OwnerKey::Reservation(_)) && OwnerKey::of(&row.former) == *owner;
        (!is_own).then_some(row.former)
    }

    /// Notes if an address that is about to be granted is cooling or in another's headroom: R4.17, R4.20.
    pub(super) fn note(&mut self, owner: &OwnerKey, pool: &PoolId, address: IpAddr) {
        let Some(space) = self.spaces().pool(pool) else { return };
        let mut notes = Vec::new();
        if space.is_cooling(address)
            && let Some(row) = self.tables().cooling().get(&address)
            && OwnerKey::of(&row.former) != *owner
        {
            notes.push(Note::WasCooling { former: row.former });
        }
        if let Some(of) = space.headroom_owner(address)
            && !matches!(owner, OwnerKey::Reservation(id) if id == of)
        {
            notes.push(Note::WasHeadroom { of: of.clone() });
        }
        self.noted.extend(notes.into_iter().map(|note| (owner.clone(), address, note)));
    }

    pub(super) fn pool_giving<'a>(&self, pools: &'a [PoolId], address: IpAddr) -> Option<&'a PoolId> {
        pools.iter().find(|pool| self.is_live(pool, address))
    }

    /// The family of a known pool: R3.10.
    pub(super) fn family_of(&self, pool: &PoolId) -> Option<Family> {
        let row = self.tables().pools().get(pool)?;
        match row.ranges.first() {
            Some(range) => Some(range.family()),
            None => crate::pool_spec::family(&row.wanted),
        }
    }

    pub(super) fn rooms(&self, pools: &[PoolId], needed: u32) -> Vec<PoolRoom> {
        let room = |pool: &PoolId| {
            let space = self.spaces().pool(pool);
            PoolRoom {
                pool: pool.clone(),
                needed: u128::from(needed),
                free: space.map_or(0, FreeSpace::free),
                largest_free_run: space.map_or(0, FreeSpace::largest_free_run),
            }
        };
        pools.iter().map(room).collect()
    }

    /// Why a search found nothing: R5.26.
    pub(super) fn no_room(&self, family: Family, pools: &[PoolId], needed: u32) -> Waiting {
        let tried = self.rooms(pools, needed);
        if tried.iter().any(|room| room.free >= room.needed) {
            Waiting::NoBlock { family, tried }
        } else {
            Waiting::Exhausted { family, tried }
        }
    }
}

fn addresses(runs: &[Run]) -> Vec<IpAddr> {
    let run = |run: &Run| {
        let first = run.first;
        (0..run.count).filter_map(move |n| offset(first, u128::from(n)))
    };
    runs.iter().flat_map(run).collect()
}
