//! Holding, freeing and the search for free addresses: `spec/04-holding.md`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_statemachine::address::offset;
use holdfast_statemachine::command::{Contiguity, ReservationId};
use holdfast_statemachine::outcome::{Note, PoolRoom};
use holdfast_statemachine::row::{
    CoolingRow, GrantRow, Holder, RememberedRow, SetAsideReason, Stamp,
};
use holdfast_statemachine::{Event, Family, Name, PoolId, PoolKind, Range};

use super::Model;
use super::order::succeeds;
use super::usable::{list, usable};
use holdfast_statemachine::change::MoveReason;

/// What a search looks for, and for whom.
pub struct Wanted<'a> {
    pub owner: &'a Holder,
    pub count: usize,
    pub headroom: usize,
    pub block_required: bool,
    pub goes_down: bool,
}

/// Whether an address that `former` held is open to `owner` while it cools: R4.4, R9.7.
pub fn same_owner(former: &Holder, owner: &Holder) -> bool {
    match (former, owner) {
        (Holder::Ordinal { id: a, .. }, Holder::Ordinal { id: b, .. }) => a == b,
        (Holder::Named { name: a, .. }, Holder::Named { name: b, .. })
        | (Holder::Egress { name: a }, Holder::Egress { name: b })
        | (Holder::Observed { owner: a }, Holder::Observed { owner: b }) => a == b,
        (Holder::Pod { pod: a, .. }, Holder::Pod { pod: b, .. }) => {
            (&a.namespace, &a.name) == (&b.namespace, &b.name)
        }
        _ => false,
    }
}

impl Model {
    /// Whether the pool is known and gives this address now: R3.19.
    pub(super) fn gives(&self, pool: &PoolId, address: IpAddr) -> bool {
        self.pools
            .get(pool)
            .is_some_and(|row| row.ranges.iter().any(|range| range.contains(address)))
    }

    /// How many addresses are held outside the ranges in effect of their pool: R3.26, R3.19.
    pub(super) fn retired_grants(&self, pool: &PoolId) -> usize {
        self.grants
            .iter()
            .filter(|(address, row)| row.pool == *pool && !self.gives(pool, **address))
            .count()
    }

    /// Allocates an address that has no holder, and ends its cool-down: R4.1, R4.7.
    pub(super) fn take(&mut self, address: IpAddr, pool: &PoolId, holder: &Holder) {
        self.take_as(address, pool, holder, None);
    }

    /// Allocates an address. An owner that returns to it may confirm it, and ends its memory:
    /// R25.19, R28.5.
    pub(super) fn take_as(
        &mut self,
        address: IpAddr,
        pool: &PoolId,
        holder: &Holder,
        identity: Option<&Name>,
    ) {
        assert!(!self.grants.contains_key(&address), "{address} is held");
        if self.has_used(address, holder, identity) {
            self.confirmed.insert(address);
        }
        if identity.is_some() || !matches!(holder, Holder::Pod { .. }) {
            self.remembered
                .retain(|other, row| *other != address || !succeeds(&row.owner, holder, identity));
        }
        self.uncool(address);
        let row = GrantRow {
            pool: pool.clone(),
            holder: holder.clone(),
            stamp: Stamp::default(),
        };
        self.grants.insert(address, row);
        self.emit(Event::Granted {
            address,
            pool: pool.clone(),
            holder: holder.clone(),
        });
    }

    pub(super) fn transfer(&mut self, address: IpAddr, to: &Holder) {
        self.identities.remove(&address);
        let row = self
            .grants
            .get_mut(&address)
            .expect("only what is held is transferred");
        let from = std::mem::replace(&mut row.holder, to.clone());
        let pool = row.pool.clone();
        self.emit(Event::Transferred {
            address,
            pool,
            from,
            to: to.clone(),
        });
    }

    /// Releases an address, which then cools, is kept, or is free: R4.2, R4.3, R4.5, R3.30, R4.21,
    /// R10.19, R19.9, R27.14.
    pub(super) fn free(&mut self, address: IpAddr) {
        let retention = self.plan_retention(address);
        self.free_at_once(address);
        if let Some(retention) = retention {
            self.cool_for(&retention, SetAsideReason::Retention);
        }
    }

    /// The same without the retention of an identity.
    pub(super) fn free_at_once(&mut self, address: IpAddr) {
        self.unplace_floating(&[address]);
        let was_confirmed = self.confirmed.remove(&address);
        if let Some(owner) = self.static_owner(address) {
            self.remember(address, owner, was_confirmed);
        } else if self.clock.rules >= 7
            && self.reuses_last(&self.grants[&address].pool)
            && !self.is_remembered_for_owner(address)
        {
            // R28.11.
            self.remembered
                .insert(address, RememberedRow::without_owner(self.time()));
        }
        self.identities.remove(&address);

        self.unplace(address, MoveReason::AddressGone);
        let GrantRow { pool, holder, .. } = self
            .grants
            .remove(&address)
            .expect("only what is held is freed");
        let retired = !self.gives(&pool, address);
        let cool_down = if retired {
            self.retired.get(&pool).map(|row| row.cool_down)
        } else {
            self.pools.get(&pool).map(|row| row.wanted.cool_down)
        };
        let is_kept = self.lost.contains_key(&address) || self.is_attached(address);
        let is_egress_outside = retired && matches!(holder, Holder::Egress { .. });
        let cool_down = if is_egress_outside {
            self.returns_addresses().then_some(7 * 24 * 3_600_000)
        } else {
            cool_down
        };
        let is_strict = !retired && self.pools[&pool].wanted.strict && cool_down > Some(0);
        // R29.22.
        let is_quarantined = self.clock.rules >= 7 && holder.is_floating() && !is_strict;
        let cool_down = if is_quarantined {
            Some(120_000)
        } else {
            cool_down
        };
        let cooling_until = cool_down
            .filter(|d| !is_kept && *d > 0 && !matches!(holder, Holder::Observed { .. }))
            .map(|d| self.time().saturating_add(d));
        if is_kept || cooling_until.is_some() {
            let strict = !is_kept && (is_strict || is_quarantined);
            let since = self.time();
            let former = holder.clone();
            let pool = pool.clone();
            self.cool(
                address,
                CoolingRow {
                    since,
                    until: cooling_until,
                    strict,
                    former,
                    pool,
                },
                if is_egress_outside {
                    SetAsideReason::PoolChange
                } else if is_quarantined {
                    SetAsideReason::Quarantine
                } else {
                    SetAsideReason::CoolDown
                },
            );
        }
        if let Holder::Pod { pod, .. } = &holder {
            self.end_floating(&pod.uid);
        }
        self.emit(Event::Released {
            address,
            pool: pool.clone(),
            holder,
            cooling_until,
        });
        if retired && self.retired.contains_key(&pool) {
            let held = self.retired_grants(&pool);
            if held == 0 {
                let ranges = self.retired_ranges(&pool);
                self.retired.remove(&pool);
                self.drop_stray_cooling(&ranges);
            }
            self.emit(Event::Retired {
                pool,
                held: held as u64,
            });
        }
    }

    /// Ends the cool-downs in a pool's former ranges that no pool has now. Kept addresses stay
    /// kept: R4.8, R19.11.
    pub(super) fn drop_stray_cooling(&mut self, former: &[Range]) {
        if self.returns_addresses() {
            return;
        }

        let pools = self.pools.values().flat_map(|row| &row.ranges);
        let ranges: Vec<Range> = pools
            .chain(self.retired.values().flat_map(|row| &row.ranges))
            .copied()
            .collect();
        self.cooling.retain(|address, row| {
            let lies_in = |ranges: &[Range]| ranges.iter().any(|range| range.contains(*address));
            row.until.is_none() || lies_in(&ranges) || !lies_in(former)
        });
        self.reasons
            .retain(|address, _| self.cooling.contains_key(address));
    }

    /// Whether an address is held, closed or withheld, and so open to nobody: R4.22, R25.2.
    pub(super) fn is_taken(&self, address: &IpAddr) -> bool {
        self.grants.contains_key(address)
            || self.cooling.get(address).is_some_and(CoolingRow::is_closed)
            || self.withheld(*address).is_some()
    }

    /// Who keeps an owner from an address asked for by name: R4.16, R4.23, R4.24.
    pub(super) fn taken_by(&self, address: IpAddr, owner: &Holder) -> Option<Holder> {
        if let Some(row) = self.grants.get(&address) {
            return Some(row.holder.clone());
        }
        let former = self
            .cooling
            .get(&address)
            .filter(|row| row.is_closed())
            .map(|row| row.former.clone())?;
        let is_own = match owner {
            Holder::Ordinal { .. } => self.is_quarantined_for(address, owner),
            _ => same_owner(&former, owner),
        };
        (!is_own).then_some(former)
    }

    /// The closed addresses that an owner had, ascending.
    pub(super) fn closed_for(&self, owner: &Holder) -> Vec<(IpAddr, Holder)> {
        let own = self
            .cooling
            .iter()
            .filter(|(_, row)| row.is_closed() && same_owner(&row.former, owner));
        own.map(|(address, row)| (*address, row.former.clone()))
            .collect()
    }

    fn cools_for_others(&self, address: IpAddr, owner: &Holder) -> bool {
        self.cooling
            .get(&address)
            .is_some_and(|row| !same_owner(&row.former, owner))
    }

    /// The addresses in the headroom of reservations other than the owner's, and whose headroom it
    /// is: R4.11.
    pub(super) fn others_headroom(&self, owner: &Holder) -> BTreeMap<IpAddr, ReservationId> {
        let mut all = BTreeMap::new();
        for id in self.reservations.keys() {
            if !matches!(owner, Holder::Ordinal { id: own, .. } if own == id) {
                for family in Family::ALL {
                    all.extend(
                        self.headroom(id, family)
                            .into_iter()
                            .map(|address| (address, id.clone())),
                    );
                }
            }
        }
        all
    }

    /// The addresses that directly follow a reservation's block, as many as it may need: R4.10,
    /// R18.19.
    fn headroom(&self, id: &ReservationId, family: Family) -> Vec<IpAddr> {
        let Some(row) = self.reservations.get(id) else {
            return Vec::new();
        };
        let Some(spec) = &row.spec else {
            return Vec::new();
        };
        let current = self.current_addresses(id, family);
        let still_to_come = match row.pending {
            Some(pending) if pending.plan => (spec.replicas as usize).saturating_sub(current.len()),
            _ => 0,
        };
        let Some((pool, range)) = self.one_block(&current) else {
            return Vec::new();
        };
        if !spec.pools.contains(&pool.name) {
            return Vec::new();
        }
        let last = current.last().expect("a block has addresses").1;
        list(range)
            .filter(|address| *address > last)
            .take_while(|address| !self.is_taken(address))
            .take(spec.headroom as usize + still_to_come)
            .collect()
    }

    /// The pool and the range of these addresses, if they are one block: R4.9.
    pub(super) fn one_block(&self, held: &[(u32, IpAddr)]) -> Option<(PoolId, Range)> {
        let (_, first) = held.first()?;
        let pool = self.pool_of(*first);
        let range = *self
            .pools
            .get(&pool)?
            .ranges
            .iter()
            .find(|range| range.contains(*first))?;
        let follow = held.windows(2).all(|w| {
            u64::from(w[1].0) == u64::from(w[0].0) + 1 && offset(w[0].1, 1) == Some(w[1].1)
        });
        let inside = held
            .iter()
            .all(|(_, address)| range.contains(*address) && self.pool_of(*address) == pool);
        (follow && inside).then_some((pool, range))
    }

    /// The pool of an address that is held, or that is given back to its ordinal.
    pub(super) fn pool_of(&self, address: IpAddr) -> PoolId {
        let held = self.grants.get(&address).map(|row| row.pool.clone());
        held.unwrap_or_else(|| {
            self.pools
                .keys()
                .find(|id| self.gives(id, address))
                .expect("it is given back")
                .clone()
        })
    }

    /// For each waiting pool, its ranges in effect and the wanted ones: R3.23.
    pub(super) fn leaving(&self) -> Vec<(Vec<Range>, Vec<Range>)> {
        let waiting = self.pools.values().filter(|row| row.waiting.is_some());
        let wanted = |put| usable(self.mode(), put).expect("checked when it was put");
        waiting
            .map(|row| (row.ranges.clone(), wanted(&row.wanted)))
            .collect()
    }

    /// Whether a block may grow to an address: R5.21.
    pub(super) fn open_to(&self, address: IpAddr, owner: &Holder) -> bool {
        // A block grows into another owner's recorded address only if its spec requests headroom or
        // requires contiguity: R27.20.
        let Holder::Ordinal { id, .. } = owner else {
            unreachable!("only a reservation grows")
        };
        let is_promised = || {
            self.spec(id)
                .is_some_and(|spec| spec.headroom > 0 || spec.contiguity == Contiguity::Required)
        };

        !self.is_taken(&address)
            && !is_leaving(&self.leaving(), address)
            && (!self.cools_for_others(address, owner)
                || (self.is_recorded(address) && is_promised()))
            && !self.others_headroom(owner).contains_key(&address)
    }

    /// Finds addresses in up to four passes, of which each admits more: R4.12 to R4.15, R4.23,
    /// R4.25, R3.24, R18.20, R21.22.
    pub(super) fn search(
        &self,
        wanted: &Wanted<'_>,
        pools: &[PoolId],
    ) -> Option<Vec<(PoolId, IpAddr)>> {
        if wanted.count == 1 && !matches!(wanted.owner, Holder::Ordinal { .. }) {
            let mut own = self.closed_for(wanted.owner);
            if matches!(wanted.owner, Holder::Pod { .. }) {
                own.retain(|(address, _)| !self.is_attached(*address));
            }
            for pool in pools {
                if let Some((address, _)) =
                    own.iter().find(|(address, _)| self.gives(pool, *address))
                {
                    return Some(vec![(pool.clone(), *address)]);
                }
            }
        }
        let headroom = self.others_headroom(wanted.owner);
        let leaving = self.leaving();
        for pass in 1..=4 {
            let open = |address: &IpAddr| {
                !self.is_taken(address)
                    && (pass == 4 || !is_leaving(&leaving, *address))
                    && (pass >= 3 || !self.cools_for_others(*address, wanted.owner))
                    && (pass != 1 || !headroom.contains_key(address))
            };
            for pool in pools {
                let ranges = &self.pools[pool].ranges;
                let mut found = None;
                if pass == 1 && wanted.headroom > 0 {
                    found = lowest_block(ranges, wanted.count + wanted.headroom, open);
                }
                let one_that_cools = pass >= 3 && wanted.count == 1;
                if !one_that_cools {
                    found = found.or_else(|| lowest_block(ranges, wanted.count, open));
                }
                if found.is_none() && (one_that_cools || !wanted.block_required) {
                    let lowest: Vec<IpAddr> =
                        ranges.iter().flat_map(|r| list(*r)).filter(open).collect();
                    found = (lowest.len() >= wanted.count).then(|| match pass {
                        1 | 2 => lowest,
                        _ => self.longest_cooled(&lowest, wanted.count),
                    });
                }
                if pass <= 2 && self.reuses_last(pool) {
                    let preferred = self.search_reusing_last(wanted, pool, pass, &open);
                    assert_eq!(
                        preferred.is_some(),
                        found.is_some(),
                        "the order is only a preference"
                    );
                    found = preferred;
                }
                if let Some(addresses) = found {
                    return Some(
                        addresses
                            .into_iter()
                            .take(wanted.count)
                            .map(|a| (pool.clone(), a))
                            .collect(),
                    );
                }
            }
        }
        None
    }

    /// So many of these addresses, in their order: R4.25.
    fn longest_cooled(&self, open: &[IpAddr], count: usize) -> Vec<IpAddr> {
        let mut first = open.to_vec();
        first.sort_by_key(|address| self.cooling.get(address).map(|row| (row.since, *address)));
        first.truncate(count);
        open.iter()
            .copied()
            .filter(|address| first.contains(address))
            .collect()
    }

    /// How much room a pool has for `needed` addresses.
    pub(super) fn room(&self, pool: &PoolId, needed: usize) -> PoolRoom {
        let mut free = 0;
        let mut largest_free_run = 0;
        for range in &self.pools[pool].ranges {
            let mut run = 0;
            for address in list(*range) {
                run = if self.is_taken(&address) { 0 } else { run + 1 };
                free += u128::from(run > 0);
                largest_free_run = largest_free_run.max(run);
            }
        }
        PoolRoom {
            pool: pool.clone(),
            needed: needed as u128,
            free,
            largest_free_run,
        }
    }

    /// Notes what the addresses are that are about to be granted: R4.17, R4.20.
    pub(super) fn judge(&mut self, addresses: &[IpAddr], owner: &Holder) {
        let headroom = self.others_headroom(owner);
        for address in addresses {
            if self.cools_for_others(*address, owner) && !self.is_closed(*address) {
                let former = self.cooling[address].former.clone();
                self.noted
                    .push((owner.clone(), *address, Note::WasCooling { former }));
            }
            if let Some(of) = headroom.get(address) {
                self.noted.push((
                    owner.clone(),
                    *address,
                    Note::WasHeadroom { of: of.clone() },
                ));
            }
        }
    }

    /// The family of a known pool: R3.10.
    pub(super) fn family(&self, pool: &PoolId) -> Family {
        let row = &self.pools[pool];
        let first = row.ranges.first().copied();
        first
            .unwrap_or_else(|| super::pool::wanted_range(&row.wanted))
            .family()
    }
}

pub fn is_leaving(leaving: &[(Vec<Range>, Vec<Range>)], address: IpAddr) -> bool {
    let lies = |ranges: &[Range]| ranges.iter().any(|range| range.contains(address));
    leaving
        .iter()
        .any(|(in_force, wanted)| lies(in_force) && !lies(wanted))
}

/// The IPPool of this name: R5.4.
pub fn ip_pool(name: &holdfast_statemachine::Name) -> PoolId {
    PoolId {
        kind: PoolKind::IpPool,
        name: name.clone(),
    }
}

/// The lowest run of `count` open addresses in one range, ranges in order: R4.14.
fn lowest_block(
    ranges: &[Range],
    count: usize,
    open: impl Fn(&IpAddr) -> bool,
) -> Option<Vec<IpAddr>> {
    for range in ranges {
        let mut run = Vec::new();
        for address in list(*range) {
            if open(&address) {
                run.push(address);
                if run.len() == count {
                    return Some(run);
                }
            } else {
                run.clear();
            }
        }
    }
    None
}
