//! Queries: pool usage, reservation contents, and the reasons for a pending request or a placement.

use std::net::IpAddr;

use super::{Ledger, Needed};
use crate::object::{PoolId, ReservationId};
use crate::scheduler::Explanation;
use crate::waiting::PoolRoom;
use crate::{Family, Millis, Name, Range};

/// How many addresses of a pool are used: R3.37. `total` is `used + free`, and `closed` ones are
/// used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Usable addresses in the effective ranges.
    pub total: u128,
    /// Addresses that are held or closed.
    pub used: u128,
    /// Closed addresses, which only their previous holders may get for now (R4.22).
    pub closed: u128,
    /// Addresses that are neither held nor closed.
    pub free: u128,
    /// Free addresses in cool-down.
    pub cooling: u128,
    /// Free addresses that are the headroom of a reservation.
    pub headroom: u128,
    /// The length of the longest run of free addresses in one range.
    pub largest_free_run: u128,
    /// Addresses outside the ranges in effect that are still held. They are not in `used`.
    pub retired: u64,
}

/// An address that a reservation holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    /// The ordinal.
    pub ordinal: u32,
    /// The address.
    pub address: IpAddr,
    /// Its pool.
    pub pool: PoolId,
    /// Whether the address is superseded: R5.1.
    pub former: bool,
}

impl Ledger {
    /// How much of a pool is used. `None` if there is no such pool, and nothing is held of a
    /// deleted one.
    pub fn usage(&self, pool: &PoolId) -> Option<Usage> {
        let retired = self.spaces().count_retired_addresses(pool);
        let Some(space) = self.spaces().free_space(pool) else {
            let there = self.tables().pools().contains_key(pool) || retired > 0;
            return there.then_some(Usage {
                retired,
                ..Usage::default()
            });
        };
        Some(Usage {
            total: space.total(),
            used: space.used(),
            closed: space.closed(),
            free: space.free(),
            cooling: space.cooling(),
            headroom: space.headroom(),
            largest_free_run: space.largest_free_run(),
            retired,
        })
    }

    /// The pool whose effective ranges contain the address.
    pub fn pool_with(&self, address: IpAddr) -> Option<&PoolId> {
        self.spaces().pool_containing(address)
    }

    /// The time at which the last lost Pod of an address counts as terminated, given the Nodes'
    /// current state (R19.6). It is 0 if it already does, and `None` if there is no such Pod.
    pub fn lost_until(&self, address: IpAddr) -> Option<Millis> {
        self.derived().lost.deadline(address)
    }

    /// A reservation's addresses, sorted by ordinal and address.
    pub fn holdings(&self, id: &ReservationId) -> Vec<Holding> {
        self.holdings_from(id, 0, usize::MAX)
    }

    /// The addresses of at most `most` ordinals from `first` on.
    pub fn holdings_from(&self, id: &ReservationId, first: u32, most: usize) -> Vec<Holding> {
        let Some(held) = self.holders().reservation_holdings(id) else {
            return Vec::new();
        };
        let mut holdings = Vec::new();
        for ordinal in held.ordinals_from(first, most) {
            for address in held.ordinal_addresses(ordinal) {
                let Some(grant) = self.tables().grants().get(&address) else {
                    continue;
                };
                let current = held.current(Family::of(address)).get(ordinal);
                let former = current != Some(address);
                holdings.push(Holding {
                    ordinal,
                    address,
                    pool: grant.pool,
                    former,
                });
            }
        }
        holdings
    }

    /// The headroom of a reservation, IPv4 first.
    pub fn headroom(&self, id: &ReservationId) -> Vec<Range> {
        Family::ALL
            .iter()
            .filter_map(|family| self.spaces().headroom(id, *family))
            .collect()
    }

    /// The addresses that a reservation lacks, by family.
    pub fn missing(&self, id: &ReservationId) -> Vec<Needed> {
        let spec = self
            .tables()
            .reservations()
            .get(id)
            .and_then(|row| row.spec.as_ref());
        spec.map_or_default(|spec| self.list_needed_addresses(id, spec))
    }

    /// The free space of each of these pools, for a request of `needed` addresses.
    pub fn room(&self, pools: &[PoolId], needed: u32) -> Vec<PoolRoom> {
        self.free_space_by_pool(pools, needed)
    }

    /// Where an egress IP is, and why not on other Nodes: R11.4. `None` if no Egress holds it.
    pub fn explain_address(&self, address: IpAddr) -> Option<Explanation> {
        self.scheduler().explain(address)
    }

    /// How many Nodes fail which test for an egress IP without a Node. It reads no Node.
    pub fn count_nodes_for(&self, address: IpAddr) -> Explanation {
        self.scheduler().count_nodes(address).unwrap_or_default()
    }

    /// The egress IPs that a Node hosts, ascending.
    pub fn egress_ips_on(&self, node: &Name) -> Vec<IpAddr> {
        let mut carried = self.scheduler().addresses_on(node);
        carried.sort_unstable();
        carried
    }

    /// How many egress IPs a Node hosts, and its capacity. `None` if the Node is not declared.
    pub fn load(&self, node: &Name) -> Option<(u32, u32)> {
        self.scheduler()
            .capacity(node)
            .map(|capacity| (self.scheduler().load(node), capacity))
    }
}
