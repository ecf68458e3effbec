//! The allocation search (R4.12 to R4.15, R3.24), and the notes it emits when it takes an address
//! from cool-down or headroom.

use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use crate::Family;
use crate::address::offset;
use crate::command::Contiguity;
use crate::free_space::{Direction, FreeSpace, Own, Pass, Run};
use crate::holder::Holder;
use crate::object::PoolId;
use crate::outcome::Note;
use crate::pool_spec;
use crate::row::CoolingRow;
#[cfg(feature = "next-rules")]
use crate::rules;
use crate::waiting::{PoolRoom, Waiting};

/// A request for addresses of one family.
#[derive(Clone, Debug)]
pub(super) struct AllocationRequest<'a> {
    pub(super) owner: &'a OwnerKey,
    /// Pools of one family, in order of preference.
    pub(super) pools: &'a [PoolId],
    pub(super) count: u32,
    pub(super) headroom: u32,
    pub(super) contiguity: Contiguity,
    /// Whether `reuse-last` searches downwards: R28.9.
    pub(super) is_top_down: bool,
}

impl Ledger {
    /// The addresses to grant, ascending, and their pool.
    pub(super) fn find_free_addresses(
        &self,
        request: &AllocationRequest<'_>,
    ) -> Option<(PoolId, Vec<IpAddr>)> {
        #[cfg(feature = "next-rules")]
        let last_first: Vec<PoolId> = request.pools.iter().rev().cloned().collect();
        #[cfg(feature = "next-rules")]
        let request = &match request.owner {
            OwnerKey::Named(_) if rules::last_pool_first(self.now.rules) => AllocationRequest {
                pools: &last_first,
                ..request.clone()
            },
            _ => request.clone(),
        };

        // Nobody else can get such an address, so it costs the pool nothing.
        let cooled = self.holders().cooling_addresses_of(request.owner);
        if let Some(found) = self.find_own_closed_address(request, &cooled) {
            return Some(found);
        }

        let headroom_of = match request.owner {
            OwnerKey::Reservation(id) => Some(id),
            _ => None,
        };
        let tails = headroom_of.map_or_default(|id| self.spaces().tails_of(id));
        let own = Own {
            headroom_of,
            tails: &tails,
            cooled: &cooled,
        };

        // Each pass covers all pools, so that a free address of a later pool is preferred to
        // another owner's headroom or cool-down in an earlier one.
        for pass in Pass::ALL {
            let headroom = if pass == Pass::Clear {
                request.headroom
            } else {
                0
            };
            for pool in request.pools {
                let Some(space) = self.spaces().free_space(pool) else {
                    continue;
                };
                let AllocationRequest {
                    count, contiguity, ..
                } = *request;
                let found = if self.reuses_last(pool) {
                    let direction = self.choose_direction(request, pool);
                    space.search_reusing_last(pass, count, headroom, contiguity, own, direction)
                } else {
                    space.search(pass, count, headroom, contiguity, own)
                };
                if let Some(runs) = found {
                    return Some((pool.clone(), expand_runs(&runs)));
                }
            }
        }
        None
    }

    fn choose_direction(&self, request: &AllocationRequest<'_>, pool: &PoolId) -> Direction {
        if !request.is_top_down {
            return Direction::Up;
        }

        let row = self.tables().pools().get(pool);
        let ceiling = row.and_then(|row| pool_spec::find_ceiling_below_routers(&row.wanted));
        Direction::Down {
            ceiling: ceiling.unwrap_or(u128::MAX),
        }
    }

    /// An address that is closed to all but this owner: R4.23. Those of a reservation belong to
    /// single ordinals (R5.30).
    fn find_own_closed_address(
        &self,
        request: &AllocationRequest<'_>,
        cooled: &[IpAddr],
    ) -> Option<(PoolId, Vec<IpAddr>)> {
        if request.count != 1 || matches!(request.owner, OwnerKey::Reservation(_)) {
            return None;
        }

        // A Pod could not start with an address that another attachment still has: R21.22.
        let is_pod = matches!(request.owner, OwnerKey::Pod(..));
        let is_blocked =
            |address: &IpAddr| is_pod && self.derived().attached_to(*address).next().is_some();
        request.pools.iter().find_map(|pool| {
            let space = self.spaces().free_space(pool)?;
            let address = cooled
                .iter()
                .find(|address| space.is_closed(**address) && !is_blocked(address))?;
            Some((pool.clone(), vec![*address]))
        })
    }

    /// The address's holder, or its previous holder if it is closed to this owner (R4.24).
    pub(super) fn blocking_holder(&self, address: IpAddr, owner: &OwnerKey) -> Option<Holder> {
        if let Some(grant) = self.tables().grants().get(&address) {
            return Some(grant.holder);
        }

        let row = self
            .tables()
            .cooling()
            .get(&address)
            .filter(CoolingRow::is_closed)?;
        let is_own = match owner {
            OwnerKey::Reservation(id) => self.is_quarantined_for(address, &id.namespace),
            _ => OwnerKey::from_holder(&row.former) == *owner,
        };
        // A closed address stays available to its previous holder.
        if is_own {
            return None;
        }
        Some(row.former)
    }

    /// Notes if an address that is about to be granted is cooling or in another's headroom: R4.17,
    /// R4.20.
    pub(super) fn record_allocation_notes(
        &mut self,
        owner: &OwnerKey,
        pool: &PoolId,
        address: IpAddr,
    ) {
        let Some(space) = self.spaces().free_space(pool) else {
            return;
        };

        let mut notes = Vec::new();
        if space.is_cooling(address)
            && let Some(row) = self.tables().cooling().get(&address)
            && OwnerKey::from_holder(&row.former) != *owner
        {
            notes.push(Note::WasCooling { former: row.former });
        }
        if let Some(of) = space.headroom_owner(address)
            && !matches!(owner, OwnerKey::Reservation(id) if id == of)
        {
            notes.push(Note::WasHeadroom { of: of.clone() });
        }
        self.address_notes
            .extend(notes.into_iter().map(|note| (owner.clone(), address, note)));
    }

    pub(super) fn find_pool_containing<'a>(
        &self,
        pools: &'a [PoolId],
        address: IpAddr,
    ) -> Option<&'a PoolId> {
        pools
            .iter()
            .find(|pool| self.is_in_effective_ranges(pool, address))
    }

    /// The family of a known pool: R3.10.
    pub(super) fn family_of(&self, pool: &PoolId) -> Option<Family> {
        let row = self.tables().pools().get(pool)?;
        match row.ranges.first() {
            Some(range) => Some(range.family()),
            None => crate::pool_spec::family(&row.wanted),
        }
    }

    pub(super) fn free_space_by_pool(&self, pools: &[PoolId], needed: u32) -> Vec<PoolRoom> {
        let room = |pool: &PoolId| {
            let space = self.spaces().free_space(pool);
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
    pub(super) fn no_room_reason(&self, family: Family, pools: &[PoolId], needed: u32) -> Waiting {
        let tried = self.free_space_by_pool(pools, needed);
        if tried.iter().any(|room| room.free >= room.needed) {
            Waiting::NoBlock { family, tried }
        } else {
            Waiting::Exhausted { family, tried }
        }
    }
}

fn expand_runs(runs: &[Run]) -> Vec<IpAddr> {
    let run = |run: &Run| {
        let first = run.first;
        (0..run.count).filter_map(move |n| offset(first, u128::from(n)))
    };
    runs.iter().flat_map(run).collect()
}
