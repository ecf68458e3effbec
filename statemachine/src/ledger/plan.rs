//! Plans the allocations of a reservation (R5.9). Read-only.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::{Holdings, OwnerKey};
use super::derived::runs::{Block, Runs};
use super::derived::waiters::Condition;
use super::search::AllocationRequest;
use super::tenants::Tenant;
use crate::Family;
use crate::address::offset;
use crate::command::{Contiguity, ReserveSpec};
use crate::holder::Holder;
use crate::object::{PoolId, ReservationId};
use crate::row::{CoolingRow, SetAsideReason};
use crate::waiting::Waiting;

/// The planned allocations of a reservation.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    /// Superseded addresses that become current again, by ordinal: R5.11. They supersede the
    /// current ones.
    pub(super) restored: Vec<(u32, IpAddr)>,
    /// New current addresses, by ordinal, which supersede the old ones. Limited to as many as the
    /// caller requested.
    pub(super) allocations: Vec<(u32, PoolId, IpAddr)>,
    /// The total number of new addresses needed.
    pub(super) needed_count: usize,
    /// The pending reasons that remain afterwards.
    pub(super) waiting: Vec<Waiting>,
}

/// The addresses of one family that a reservation lacks, and the pools that may provide them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Needed {
    /// The family.
    pub family: Family,
    /// The ordinals that need an address, ascending.
    pub ordinals: Vec<u32>,
    /// The pools of that family that the spec names, in order.
    pub pools: Vec<PoolId>,
    /// The fixed address of each of those ordinals; empty if the family has none.
    pub fixed: Vec<IpAddr>,
}

fn fixed_addresses(spec: &ReserveSpec, family: Family) -> Vec<IpAddr> {
    spec.fixed
        .iter()
        .copied()
        .filter(|address| Family::of(*address) == family)
        .collect()
}

/// One family of one reservation, while it is planned.
struct FamilyPlan<'a> {
    spec: &'a ReserveSpec,
    family: Family,
    pools: Vec<PoolId>,
    fixed: Vec<IpAddr>,
    /// The current addresses by ordinal, after superseded ones are restored.
    current: Cow<'a, Runs>,
    /// The reservation's addresses of this family, if they are one block and all valid.
    existing_block: Option<(PoolId, Block)>,
}

impl FamilyPlan<'_> {
    fn fixed_address_for(&self, ordinal: u32) -> Option<IpAddr> {
        let index = usize::try_from(ordinal.checked_sub(self.spec.start)?).ok()?;
        self.fixed.get(index).copied()
    }
}

impl Ledger {
    /// Computes the allocations and the pending reasons: R5.15, R5.19, R5.27. Returns at least the
    /// first `most` new addresses.
    pub(super) fn plan_reservation(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
        most: usize,
    ) -> Plan {
        let mut plan = Plan::default();
        if spec.pools.is_empty() {
            return plan;
        }

        let empty = Holdings::default();
        let holdings = self.holders().reservation_holdings(id).unwrap_or(&empty);
        let mut families = self.family_plans(id, holdings, spec, &mut plan);
        plan.restored
            .sort_by_key(|(ordinal, address)| (*ordinal, Family::of(*address)));

        // Allocation is all or nothing, so one unusable pool stops every family: R5.15.
        if let Some(waiting) = self.find_unusable_pools(id, spec) {
            plan.waiting.push(waiting);
            return plan;
        }

        let (served, missing) = Self::allocatable_ordinals(spec, &families);
        if let Some(pause) = self.find_pause(id, spec) {
            // A reservation that has all its addresses does not wait for the pause.
            let needs_address = families
                .iter()
                .any(|family| !self.ordinals_needing_address(family, &served).is_empty());
            if needs_address {
                plan.waiting.push(pause);
            }
            plan.waiting
                .extend(Self::find_fixed_address_without_pool(spec, &families));
            plan.waiting.extend(missing);
            return plan;
        }

        plan.allocations = self.return_closed_addresses_to_ordinals(id, &mut families, &served);
        plan.needed_count = plan.allocations.len();
        for family in &families {
            let needs = self.ordinals_needing_address(family, &served);
            match self.plan_allocations(id, family, &needs, most) {
                Ok(given) => {
                    plan.allocations.extend(given);
                    plan.needed_count += needs.len();
                }
                Err(waiting) => plan.waiting.extend(waiting),
            }
        }

        // By ordinal (R5.24), so that an entry that stops in between leaves at most one with one
        // family alone.
        plan.allocations
            .sort_by_key(|(ordinal, _, address)| (*ordinal, Family::of(*address)));

        plan.waiting
            .extend(Self::find_fixed_address_without_pool(spec, &families));
        // Allocation is all or nothing (R5.19). But an ordinal without a fixed address does not
        // keep the others from theirs, so that reason is added last: R5.17.
        if !plan.waiting.is_empty() {
            plan.allocations.clear();
            plan.needed_count = 0;
        }
        plan.waiting.extend(missing);
        plan
    }

    /// Why the reservation gets no free address for now.
    fn find_pause(&self, id: &ReservationId, spec: &ReserveSpec) -> Option<Waiting> {
        if self.is_adopting() {
            return Some(Waiting::NotAdopted);
        }
        self.awaits_agents_since()?;
        self.find_awaiting_pool(&spec.pools_for(id))
            .map(Waiting::Barred)
    }

    /// The addresses that the reservation lacks, available or not.
    pub(super) fn list_needed_addresses(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
    ) -> Vec<Needed> {
        let empty = Holdings::default();
        let mut restored = Plan::default();
        let families = self.family_plans(
            id,
            self.holders().reservation_holdings(id).unwrap_or(&empty),
            spec,
            &mut restored,
        );
        let (served, _) = Self::allocatable_ordinals(spec, &families);

        let need = |family: FamilyPlan<'_>| {
            let ordinals = self.ordinals_needing_address(&family, &served);
            let fixed = ordinals
                .iter()
                .filter_map(|ordinal| family.fixed_address_for(*ordinal))
                .collect();
            Needed {
                family: family.family,
                ordinals,
                pools: family.pools,
                fixed,
            }
        };
        families
            .into_iter()
            .map(need)
            .filter(|needed| !needed.ordinals.is_empty())
            .collect()
    }

    /// One plan per family of the named pools. Valid superseded addresses replace invalid current
    /// ones, and are added to `plan.restored`: R5.11, R5.13.
    fn family_plans<'a>(
        &self,
        id: &ReservationId,
        holdings: &'a Holdings,
        spec: &'a ReserveSpec,
        plan: &mut Plan,
    ) -> Vec<FamilyPlan<'a>> {
        let mut families = Vec::new();
        for family in Family::ALL {
            let of_family = |pool: &PoolId| self.family_of(pool) == Some(family);
            let pools: Vec<PoolId> = spec.pools_for(id).into_iter().filter(of_family).collect();
            if pools.is_empty() {
                continue;
            }

            let fixed = fixed_addresses(spec, family);
            let existing = if fixed.is_empty() {
                self.find_existing_block(holdings, family, &pools)
            } else {
                None
            };
            let current = Cow::Borrowed(holdings.current(family));
            let mut part = FamilyPlan {
                spec,
                family,
                pools,
                fixed,
                current,
                existing_block: existing,
            };

            for (ordinal, addresses) in holdings.superseded(family) {
                // After an undo, the next Pod must get what the present one has: R29.19.
                let pinned = if id.is_floating() && self.pins_floating_ips() {
                    self.address_used_by_pod(id, *ordinal, family)
                } else {
                    None
                };
                let existing = part.current.get(*ordinal);

                let mut candidates = pinned.iter().chain(&existing).chain(addresses).copied();
                let best =
                    candidates.find(|address| self.is_valid_for_ordinal(&part, *ordinal, *address));
                if let Some(address) = best
                    && best != existing
                {
                    plan.restored.push((*ordinal, address));
                    part.current.to_mut().insert(*ordinal, address);
                }
            }
            families.push(part);
        }
        families
    }

    /// Returns closed addresses to the ordinals that held and need them: R5.30. They count as held
    /// from then on.
    fn return_closed_addresses_to_ordinals(
        &self,
        id: &ReservationId,
        families: &mut [FamilyPlan<'_>],
        served: &std::ops::Range<u32>,
    ) -> Vec<(u32, PoolId, IpAddr)> {
        let mut given = Vec::new();
        for address in self
            .holders()
            .cooling_addresses_of(&OwnerKey::Reservation(id.clone()))
        {
            let row = self
                .tables()
                .cooling()
                .get(&address)
                .filter(CoolingRow::is_closed);
            let Some(Holder::Ordinal { ordinal, .. }) = &row.map(|row| row.former) else {
                continue;
            };
            let Some(part) = families
                .iter_mut()
                .find(|part| part.family == Family::of(address))
            else {
                continue;
            };

            // An ordinal never trades a valid address for an earlier one.
            let existing = part.current.get(*ordinal);
            let needs_address = served.contains(ordinal)
                && existing.is_none_or(|held| !self.is_valid_for_ordinal(part, *ordinal, held));
            if !needs_address {
                continue;
            }

            if let Some(pool) = self.spaces().pool_containing(address)
                && self.is_valid_for_ordinal(part, *ordinal, address)
            {
                given.push((*ordinal, pool.clone(), address));
                part.current.to_mut().insert(*ordinal, address);
                part.existing_block = None;
            }
        }
        given
    }

    /// The pool of an address that is held or reclaimed.
    fn pool_of(&self, address: IpAddr) -> Option<PoolId> {
        let held = self.tables().grants().get(&address).map(|grant| grant.pool);
        held.or_else(|| self.spaces().pool_containing(address).cloned())
    }

    /// The reservation's addresses of a family, if they are one block (R4.9) of one of these pools.
    fn find_existing_block(
        &self,
        holdings: &Holdings,
        family: Family,
        pools: &[PoolId],
    ) -> Option<(PoolId, Block)> {
        // A superseded address may be restored, which would change the block.
        let block = holdings.single_block(family)?;
        if !holdings.superseded(family).is_empty() {
            return None;
        }

        let pool = &self.tables().grants().get(&block.first)?.pool;
        let range = self.spaces().free_space(pool)?.range_of(block.first)?;
        if !range.contains(block.last) || !pools.contains(pool) {
            return None;
        }
        Some((pool.clone(), block))
    }

    /// Whether an address is usable in a listed pool, and is the ordinal's fixed one if it needs
    /// that: R5.10.
    fn is_valid_for_ordinal(&self, part: &FamilyPlan<'_>, ordinal: u32, address: IpAddr) -> bool {
        let is_usable = self.pool_of(address).is_some_and(|pool| {
            part.pools.contains(&pool) && self.is_in_effective_ranges(&pool, address)
        });
        if !is_usable {
            return false;
        }

        // Fixed addresses map only to the desired ordinals.
        if part.fixed.is_empty() || !part.spec.wanted().contains(&ordinal) {
            return true;
        }
        part.fixed_address_for(ordinal) == Some(address)
    }

    /// The wanted ordinals that can get addresses, and the pending reasons of the others: R5.16,
    /// R5.17.
    fn allocatable_ordinals(
        spec: &ReserveSpec,
        families: &[FamilyPlan<'_>],
    ) -> (std::ops::Range<u32>, Vec<Waiting>) {
        let wanted = spec.wanted();
        let mut end = wanted.end;
        let mut missing = Vec::new();
        for part in families.iter().filter(|part| !part.fixed.is_empty()) {
            let listed = u32::try_from(part.fixed.len()).unwrap_or(u32::MAX);
            let first_ordinal = spec.start.saturating_add(listed);
            if first_ordinal < wanted.end {
                let count = wanted.end - first_ordinal;
                missing.push(Waiting::FixedAddressMissing {
                    family: part.family,
                    first_ordinal,
                    count,
                });
                end = end.min(first_ordinal);
            }
        }
        (wanted.start..end, missing)
    }

    /// The ordinals among `served` that need an address of the family: R5.14.
    fn ordinals_needing_address(
        &self,
        part: &FamilyPlan<'_>,
        served: &std::ops::Range<u32>,
    ) -> Vec<u32> {
        if let Some((_, block)) = &part.existing_block {
            let in_block = block.first_ordinal..=block.last_ordinal;
            return served
                .clone()
                .filter(|ordinal| !in_block.contains(ordinal))
                .collect();
        }

        let has_valid_address = |ordinal: &u32| {
            part.current
                .get(*ordinal)
                .is_some_and(|address| self.is_valid_for_ordinal(part, *ordinal, address))
        };
        served
            .clone()
            .filter(|ordinal| !has_valid_address(ordinal))
            .collect()
    }

    /// The first fixed address of a family of which no pool is named: R5.18.
    fn find_fixed_address_without_pool(
        spec: &ReserveSpec,
        families: &[FamilyPlan<'_>],
    ) -> Option<Waiting> {
        // No ordinal would get the address.
        if spec.replicas == 0 {
            return None;
        }

        let has_pool = |address: &&IpAddr| {
            families
                .iter()
                .any(|part| part.family == Family::of(**address))
        };
        let address = *spec.fixed.iter().find(|address| !has_pool(address))?;
        Some(Waiting::AddressOutside {
            address,
            pools: Vec::new(),
        })
    }

    /// Finds an address for each of these ordinals, or all pending reasons: R5.21 to R5.23, R20.7,
    /// R20.8.
    fn plan_allocations(
        &self,
        id: &ReservationId,
        part: &FamilyPlan<'_>,
        needs: &[u32],
        most: usize,
    ) -> Result<Vec<(u32, PoolId, IpAddr)>, Vec<Waiting>> {
        if needs.is_empty() {
            return Ok(Vec::new());
        }

        let tenant = Tenant {
            namespace: &id.namespace,
            labels: &part.spec.namespace_labels,
        };
        if !part.fixed.is_empty() {
            return self.plan_fixed_allocations(id, part, tenant, needs);
        }

        let count = u32::try_from(needs.len()).unwrap_or(u32::MAX);
        let (mut pools, barred) = self.partition_pools_by_access(&part.pools, tenant, count);

        // Growing the block keeps the reservation contiguous, so it precedes the search: R5.21.
        if let Some(given) = self.extend_existing_block(part, &pools, needs, most) {
            return Ok(given);
        }
        let valid: BTreeMap<u32, IpAddr> = part
            .current
            .iter_from(0)
            .filter(|(ordinal, address)| self.is_valid_for_ordinal(part, *ordinal, *address))
            .collect();
        if let Some(given) = self.extend_block_by_scan(id, part.spec, &pools, &valid, needs) {
            return Ok(given);
        }

        // The search starts in the pool of the highest ordinal, but a wait reports the pools in the
        // listed order: R5.23, R5.26.
        let named = pools.clone();
        if let Some((_, last)) = valid.last_key_value()
            && let Some(position) = pools
                .iter()
                .position(|pool| self.is_in_effective_ranges(pool, *last))
        {
            let pool = pools.remove(position);
            pools.insert(0, pool);
        }
        let request = AllocationRequest {
            owner: &OwnerKey::Reservation(id.clone()),
            pools: &pools,
            count,
            headroom: part.spec.headroom,
            contiguity: part.spec.contiguity,
            is_top_down: self.has_displaced_ordinal(id, needs, &pools),
        };
        if let Some((pool, addresses)) = self.find_free_addresses(&request) {
            return Ok(needs
                .iter()
                .zip(addresses)
                .map(|(ordinal, address)| (*ordinal, pool.clone(), address))
                .collect());
        }

        // If every pool is closed to the Namespace, room is not what it waits for.
        let mut waiting = Vec::new();
        if !named.is_empty() {
            waiting.push(self.no_room_reason(part.family, &named, count));
        }
        waiting.extend(barred.into_iter().map(Waiting::Barred));
        Err(waiting)
    }

    /// Gives each ordinal its fixed address, or returns why one must wait: R5.20, R20.9.
    fn plan_fixed_allocations(
        &self,
        id: &ReservationId,
        part: &FamilyPlan<'_>,
        tenant: Tenant<'_>,
        needs: &[u32],
    ) -> Result<Vec<(u32, PoolId, IpAddr)>, Vec<Waiting>> {
        let owner = OwnerKey::Reservation(id.clone());
        let mut given = Vec::new();
        for ordinal in needs {
            // Each has one: ordinals beyond the list are not served.
            let Some(address) = part.fixed_address_for(*ordinal) else {
                continue;
            };
            let Some(pool) = self.find_pool_containing(&part.pools, address) else {
                return Err(vec![Waiting::AddressOutside {
                    address,
                    pools: part.pools.clone(),
                }]);
            };
            if let Some(by) = self.blocking_holder(address, &owner) {
                return Err(vec![Waiting::AddressHeld { address, by }]);
            }
            if let Some(why) = self.why_request_is_withheld(address, &owner) {
                return Err(vec![Waiting::AddressWithheld { address, why }]);
            }
            given.push((*ordinal, pool.clone(), address));
        }

        // A quota must have room for all of a pool's addresses together: R20.9.
        let count_in = |pool: &PoolId| {
            u32::try_from(given.iter().filter(|(_, of, _)| of == pool).count()).unwrap_or(u32::MAX)
        };
        let counts = part
            .pools
            .iter()
            .map(|pool| (pool, count_in(pool)))
            .filter(|(_, count)| *count > 0);
        let barred =
            counts.filter_map(|(pool, count)| self.find_tenant_denial(pool, tenant, count));
        let barred: Vec<Waiting> = barred.map(Waiting::Barred).collect();
        if barred.is_empty() {
            Ok(given)
        } else {
            Err(barred)
        }
    }

    /// The first `most` addresses of `extend_block_by_scan`, without checking each one. `None` if
    /// this fast path does not apply.
    fn extend_existing_block(
        &self,
        part: &FamilyPlan<'_>,
        open: &[PoolId],
        needs: &[u32],
        most: usize,
    ) -> Option<Vec<(u32, PoolId, IpAddr)>> {
        let (pool, block) = part.existing_block.as_ref()?;
        if !open.contains(pool) {
            return None;
        }

        // A gap in the ordinals would end the block.
        let first = *needs.first()?;
        let last = *needs.last()?;
        let follows_block = Some(first) == block.last_ordinal.checked_add(1)
            && (last - first) as usize + 1 == needs.len();
        if !follows_block {
            return None;
        }

        let space = self.spaces().free_space(pool)?;
        if !space.is_open_behind(block.last, needs.len() as u128) {
            return None;
        }

        let address =
            |(ordinal, n): (&u32, u128)| Some((*ordinal, pool.clone(), offset(block.last, n)?));
        needs.iter().zip(1u128..).take(most).map(address).collect()
    }

    /// The addresses right after the block, one for each ordinal in `needs`, if its pool is in
    /// `open`: R5.21.
    fn extend_block_by_scan(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
        open: &[PoolId],
        valid: &BTreeMap<u32, IpAddr>,
        needs: &[u32],
    ) -> Option<Vec<(u32, PoolId, IpAddr)>> {
        let (first, last_ordinal, last) = as_contiguous_block(valid)?;

        // A gap in the ordinals would end the block.
        let follows_block = needs
            .iter()
            .zip(1u32..)
            .all(|(ordinal, n)| Some(*ordinal) == last_ordinal.checked_add(n));
        if !follows_block {
            return None;
        }

        let pool = self.pool_of(first)?;
        if !open.contains(&pool) {
            return None;
        }

        // A block never spans two ranges: R4.9.
        let range = self.spaces().free_space(&pool)?.range_of(first)?;
        if !range.contains(last) {
            return None;
        }

        let mut given = Vec::new();
        for (ordinal, n) in needs.iter().zip(1u128..) {
            let address = offset(last, n).filter(|address| range.contains(*address))?;
            if !self.can_grow_into(id, spec, address) {
                return None;
            }
            given.push((*ordinal, pool.clone(), address));
        }
        Some(given)
    }

    /// Whether a reservation's block may be extended to this address: R5.21.
    pub(super) fn can_grow_into(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
        address: IpAddr,
    ) -> bool {
        let Some(space) = self.spaces().free_space_containing(address) else {
            return false;
        };

        if !space.is_free(address) || space.is_leaving(address) {
            return false;
        }
        // Only the search may take what is kept for another owner, as its last resort.
        if space
            .headroom_owner(address)
            .is_some_and(|owner| owner != id)
        {
            return false;
        }
        if !space.is_cooling(address) || self.is_cooling_for_reservation(id, address) {
            return true;
        }

        // Another owner's record yields to a block that was meant to grow: R27.20.
        self.tables().reasons().get(&address) == Some(SetAsideReason::Record)
            && (spec.headroom > 0 || spec.contiguity == Contiguity::Required)
    }

    /// Whether the reservation is the previous holder of a cooling address: R4.4.
    fn is_cooling_for_reservation(&self, id: &ReservationId, address: IpAddr) -> bool {
        let former = self.tables().cooling().get(&address).map(|row| row.former);
        matches!(former, Some(Holder::Ordinal { id: other, .. }) if other == *id)
    }

    /// The preconditions of a pending reservation: R8.3. The number of free addresses is enough to
    /// decide them, because the last pass of a search takes any free address (R4.12).
    pub(super) fn reservation_conditions(&self, id: &ReservationId) -> Vec<Condition> {
        let row = self.tables().reservations().get(id);
        let Some((spec, (_, recorded))) =
            row.and_then(|row| row.spec.as_ref().zip(row.waiting.as_ref()))
        else {
            return vec![Condition::Never];
        };

        let empty = Holdings::default();
        let mut restored = Plan::default();
        let mut families = self.family_plans(
            id,
            self.holders().reservation_holdings(id).unwrap_or(&empty),
            spec,
            &mut restored,
        );

        // No freed address ends these waits.
        let unknown = spec.pools.is_empty() || self.find_unusable_pools(id, spec).is_some();
        let awaits_agents = matches!(self.find_pause(id, spec), Some(Waiting::Barred(_)));
        if unknown
            || awaits_agents
            || Self::find_fixed_address_without_pool(spec, &families).is_some()
        {
            return vec![Condition::Never];
        }

        let (served, _) = Self::allocatable_ordinals(spec, &families);
        let mut conditions = Vec::new();
        let mut needs_anything = !self
            .return_closed_addresses_to_ordinals(id, &mut families, &served)
            .is_empty();
        for part in &families {
            let needs = self.ordinals_needing_address(part, &served);
            needs_anything |= !needs.is_empty();
            if !part.fixed.is_empty() {
                let fixed = needs
                    .iter()
                    .filter_map(|ordinal| part.fixed_address_for(*ordinal));
                conditions.extend(self.fixed_address_conditions(
                    id,
                    part,
                    &fixed.collect::<Vec<_>>(),
                ));
            } else if !needs.is_empty() {
                let selected = part
                    .pools
                    .iter()
                    .filter(|pool| self.pool_selects_namespace(pool, &spec.namespace_labels));
                conditions.push(Condition::Room {
                    pools: selected.cloned().collect(),
                    count: needs.len() as u128,
                    in_one_run: spec.contiguity == Contiguity::Required,
                    namespace: Some(id.namespace.clone()),
                });
            }
        }

        let waits_for_more = recorded
            .iter()
            .any(|waiting| !matches!(waiting, Waiting::FixedAddressMissing { .. }));
        if !needs_anything && !waits_for_more {
            return vec![Condition::Never];
        }
        conditions
    }

    /// The preconditions for the fixed addresses of one family: each is free, and within the
    /// Namespace's quota.
    fn fixed_address_conditions(
        &self,
        id: &ReservationId,
        part: &FamilyPlan<'_>,
        fixed: &[IpAddr],
    ) -> Vec<Condition> {
        let mut counts: BTreeMap<&PoolId, u128> = BTreeMap::new();
        for pool in fixed
            .iter()
            .filter_map(|address| self.find_pool_containing(&part.pools, *address))
        {
            *counts.entry(pool).or_default() += 1;
        }

        let share = |(pool, count): (&PoolId, u128)| {
            let pool = pool.clone();
            let namespace = id.namespace.clone();
            let is_selected = self.pool_selects_namespace(&pool, &part.spec.namespace_labels);
            if is_selected {
                Condition::Share {
                    pool,
                    namespace,
                    count,
                }
            } else {
                Condition::Never
            }
        };

        let owner = OwnerKey::Reservation(id.clone());
        let address =
            |address: &IpAddr| self.requested_address_condition(&owner, &part.pools, *address);
        fixed
            .iter()
            .filter_map(address)
            .chain(counts.into_iter().map(share))
            .collect()
    }

    /// The current pending reasons of a reservation, which can differ from the recorded ones
    /// (R8.9). Empty if it is not pending.
    pub fn reservation_waiting(&self, id: &ReservationId) -> Vec<Waiting> {
        let Some(row) = self.tables().reservations().get(id) else {
            return Vec::new();
        };
        match (&row.spec, &row.waiting) {
            (_, None) => Vec::new(),
            (Some(spec), Some((_, recorded))) if !recorded.contains(&Waiting::Queued) => {
                let now = self.plan_reservation(id, spec, 0).waiting;
                if now.is_empty() {
                    recorded.clone()
                } else {
                    now
                }
            }
            (_, Some((_, recorded))) => recorded.clone(),
        }
    }
}

/// The first address, the last ordinal, and the last address, if these are consecutive addresses of
/// consecutive ordinals.
fn as_contiguous_block(current: &BTreeMap<u32, IpAddr>) -> Option<(IpAddr, u32, IpAddr)> {
    let (&first_ordinal, &first) = current.first_key_value()?;
    let (&last_ordinal, &last) = current.last_key_value()?;

    let has_all_ordinals = current.len() as u64 == u64::from(last_ordinal - first_ordinal) + 1;
    let is_consecutive = current.iter().all(|(ordinal, address)| {
        Some(*address) == offset(first, u128::from(ordinal - first_ordinal))
    });
    if !has_all_ordinals || !is_consecutive {
        return None;
    }
    Some((first, last_ordinal, last))
}
