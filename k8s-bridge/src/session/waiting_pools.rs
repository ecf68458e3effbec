//! Pools of a restored ledger whose pending ranges contain claimed addresses.
//!
//! Such a claim shows that the range was in effect before the restore. It must take effect again
//! before adoption ends. Otherwise it would take effect later as an empty range, and its addresses
//! would be allocated twice.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::adopt::{AdoptItem, Mode};
use holdfast_statemachine::command::{DeletePool, PutPool, RangeSpec, Selector, Tenants};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Ledger, PoolId, PoolKind, Range, pool_spec};

use super::claims::{claimed_addresses, ranges_contain};

/// The ledger does not remember the UID of a deleted pool.
const PLACEHOLDER_UID: &str = "deleted";

/// The pools of a ledger, with the usable ranges that each wants.
pub struct WaitingPools<'a> {
    ledger: &'a Ledger,
    wanted: BTreeMap<PoolId, Vec<Range>>,
}

impl<'a> WaitingPools<'a> {
    pub fn new(ledger: &'a Ledger, mode: Mode) -> WaitingPools<'a> {
        let pools = ledger.tables().pools().iter();
        let wanted = pools.filter_map(|(id, row)| {
            Some((id.clone(), pool_spec::usable_in(mode, &row.wanted).ok()?))
        });
        WaitingPools {
            ledger,
            wanted: wanted.collect(),
        }
    }

    /// The pool updates that put the claimed ranges into effect, and the grants to revoke after
    /// them. `in_use` has the addresses of all Pods, and `gone` the deleted pools.
    pub fn plan_activation(
        &self,
        items: &[AdoptItem],
        mut in_use: BTreeSet<IpAddr>,
        gone: &BTreeSet<PoolId>,
    ) -> (Vec<Action>, Vec<(IpAddr, Holder)>) {
        let tables = self.ledger.tables();
        in_use.extend(
            items
                .iter()
                .flat_map(claimed_addresses)
                .map(|(_, address)| address),
        );

        let claimed = self.find_pending_pools(items);
        let needed: Vec<Range> = claimed
            .difference(gone)
            .flat_map(|pool| self.wanted(pool))
            .copied()
            .collect();
        let involved = self.add_overlapping_pools(claimed);

        let mut actions = Vec::new();
        for (pool, row) in tables
            .pools()
            .iter()
            .filter(|(pool, _)| involved.contains(*pool))
        {
            let leaving = row
                .ranges
                .iter()
                .flat_map(|range| range.without_all(self.wanted(pool)));
            let leaving: Vec<Range> = leaving
                .flat_map(|range| range.without_all(&needed))
                .collect();
            if gone.contains(pool) {
                actions.push(Action::DeletePool(DeletePool {
                    pool: pool.clone(),
                    uid: row.wanted.uid.clone(),
                }));
            } else if in_use
                .iter()
                .any(|address| ranges_contain(&leaving, *address))
            {
                // The pool was in the middle of a move, and had both ranges in effect.
                let ranges = self
                    .wanted(pool)
                    .iter()
                    .chain(&leaving)
                    .copied()
                    .map(to_range_spec)
                    .collect();
                actions.push(Action::from(PutPool {
                    ranges,
                    ..row.wanted.clone()
                }));
            }
        }

        let mut outdated = Vec::new();
        for (address, grant) in tables
            .grants()
            .iter()
            .filter(|(_, grant)| involved.contains(&grant.pool))
        {
            let is_leaving =
                gone.contains(&grant.pool) || !ranges_contain(self.wanted(&grant.pool), address);
            // An address in use in a needed range is adopted again, by the pool that then has the
            // range.
            if is_leaving && (!in_use.contains(&address) || ranges_contain(&needed, address)) {
                outdated.push((address, grant.holder));
            }
        }

        (actions, outdated)
    }

    /// The commands that take claimed ranges from deleted ExternalIPPools which still have holders
    /// elsewhere. The ledger does that by itself, but not during an adoption (R29.16, R8.8).
    ///
    /// Each pair creates such a pool with only its other ranges, and deletes it again (R3.16, R3.26).
    /// Call it after the outdated grants are revoked, and propose each pair as one entry.
    pub fn plan_inheritance(&self, items: &[AdoptItem]) -> Vec<[Action; 2]> {
        let tables = self.ledger.tables();
        let claimed = self.find_pending_pools(items);
        let needed: Vec<Range> = claimed
            .iter()
            .flat_map(|pool| self.wanted(pool))
            .copied()
            .collect();

        let deleted = tables.retired().iter().filter(|(pool, _)| {
            pool.kind == PoolKind::ExternalIpPool && !tables.pools().contains_key(*pool)
        });
        let mut pairs = Vec::new();
        for (pool, row) in deleted {
            let kept: Vec<Range> = row
                .ranges
                .iter()
                .flat_map(|range| range.without_all(&needed))
                .collect();
            if kept.is_empty() || kept == row.ranges {
                continue;
            }

            let put = PutPool {
                pool: pool.clone(),
                uid: PLACEHOLDER_UID.into(),
                ranges: kept.into_iter().map(to_range_spec).collect(),
                subnet: None,
                node_selector: Selector::default(),
                cool_down: row.cool_down,
                strict: false,
                tenants: Tenants::default(),
            };
            let delete = DeletePool {
                pool: pool.clone(),
                uid: PLACEHOLDER_UID.into(),
            };
            pairs.push([Action::from(put), Action::DeletePool(delete)]);
        }
        pairs
    }

    /// Why these claims cannot be adopted yet. An address that stays in another pool's ranges does
    /// not block adoption.
    pub fn find_blocker(&self, items: &[AdoptItem]) -> Option<String> {
        let pools = self.ledger.tables().pools();
        let stays = |address| {
            pools.iter().any(|(id, row)| {
                ranges_contain(&row.ranges, address) && ranges_contain(self.wanted(id), address)
            })
        };
        let (pool, address) = self
            .find_pending_addresses(items)
            .into_iter()
            .find(|(_, address)| !stays(*address))?;
        let waiting = self.ledger.pool_waiting(&pool)?;
        Some(format!(
            "{address} is in use but cannot be imported while the ranges of {pool} are pending: {waiting}; change or \
             delete the pool, or remove what blocks it"
        ))
    }

    /// The pools whose pending ranges contain claimed addresses.
    fn find_pending_pools(&self, items: &[AdoptItem]) -> BTreeSet<PoolId> {
        let pending = self.find_pending_addresses(items);
        pending.into_iter().map(|(pool, _)| pool).collect()
    }

    /// The claimed addresses in pending ranges.
    fn find_pending_addresses(&self, items: &[AdoptItem]) -> Vec<(PoolId, IpAddr)> {
        let pools = self.ledger.tables().pools();
        let is_awaited = |(pool, address): &(PoolId, IpAddr)| {
            ranges_contain(self.wanted(pool), *address)
                && pools
                    .get(pool)
                    .is_some_and(|row| !ranges_contain(&row.ranges, *address))
        };
        items
            .iter()
            .flat_map(claimed_addresses)
            .filter(is_awaited)
            .collect()
    }

    /// Adds, transitively, the pools whose ranges overlap the ranges that these pools request:
    /// R3.4.
    fn add_overlapping_pools(&self, mut pools: BTreeSet<PoolId>) -> BTreeSet<PoolId> {
        let tables = self.ledger.tables();
        let mut unvisited: Vec<PoolId> = pools.iter().cloned().collect();
        while let Some(pool) = unvisited.pop() {
            let is_wanted = |range: &Range| {
                self.wanted(&pool)
                    .iter()
                    .any(|it| it.intersection(*range).is_some())
            };
            let in_force = tables.pools().iter().map(|(id, row)| (id, &row.ranges));
            for (other, ranges) in
                in_force.chain(tables.retired().iter().map(|(id, row)| (id, &row.ranges)))
            {
                if ranges.iter().any(is_wanted) && pools.insert(other.clone()) {
                    unvisited.push(other.clone());
                }
            }
        }
        pools
    }

    fn wanted(&self, pool: &PoolId) -> &[Range] {
        self.wanted.get(pool).map_or(&[], Vec::as_slice)
    }
}

fn to_range_spec(range: Range) -> RangeSpec {
    RangeSpec::StartEnd(
        range.first().to_string().into(),
        range.last().to_string().into(),
    )
}
