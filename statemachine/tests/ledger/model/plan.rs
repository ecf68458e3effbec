//! The steps of the work on a reservation (R5.9): pages 5 and 6 of `spec/`.

use std::net::IpAddr;

use holdfast_statemachine::address::offset;
use holdfast_statemachine::command::{Contiguity, ObjectId, ReservationId, ReserveSpec, Retention};
use holdfast_statemachine::row::{Holder, Retained};
use holdfast_statemachine::{Event, Family, PoolId, Waiting};

use super::Model;
use super::reservation::rule;
use super::search::Wanted;

/// What was granted to a reservation, and what it waits for.
pub(super) struct Served {
    /// How many addresses the reservation needed and can have.
    count: usize,
    /// What is to be recorded. Nothing but `FixedAddressMissing` if the reservation can have all
    /// that it needs.
    pub waiting: Vec<Waiting>,
    /// Whether the budget was spent before the last grant.
    pub stopped: bool,
}

fn holder(id: &ReservationId, ordinal: u32, former: bool) -> Holder {
    Holder::Ordinal {
        id: id.clone(),
        ordinal,
        former,
    }
}

/// The fixed addresses of a family: R5.16.
fn fixed(spec: &ReserveSpec, family: Family) -> Vec<IpAddr> {
    spec.fixed
        .iter()
        .copied()
        .filter(|address| Family::of(*address) == family)
        .collect()
}

impl Model {
    /// What follows from a bind or an unbind: R7.4, R18.6.
    pub(super) fn work_on_ordinal(&mut self, id: &ReservationId, ordinal: u32) {
        self.free_former(id);
        let pending = self.reservations.get(id).and_then(|row| row.pending);
        let left = pending
            .filter(|pending| pending.next <= ordinal)
            .and_then(|pending| pending.left);
        self.look_at(id, ordinal, left);
        self.end_if_empty(id);
    }

    /// Whether a waiting reservation can be met now: R8.3.
    pub(super) fn can_be_met(&self, id: &ReservationId) -> bool {
        let mut trial = self.clone();
        while !trial.restore_former(id) {
            trial.spent = 0;
        }
        let served = trial.serve(id);
        let is_missing = |waiting: &Waiting| matches!(waiting, Waiting::FixedAddressMissing { .. });
        let waits_for_else = self.reservations[id]
            .waiting
            .iter()
            .any(|(_, waiting)| !waiting.iter().all(is_missing));
        served.waiting.iter().all(is_missing) && (waits_for_else || served.count > 0)
    }

    pub(super) fn spec(&self, id: &ReservationId) -> Option<ReserveSpec> {
        self.reservations[id].spec.clone()
    }

    /// Whether an address is valid for an ordinal, by the listed pools and the fixed addresses:
    /// R5.10.
    pub(super) fn is_right(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
        ordinal: u32,
        address: IpAddr,
    ) -> bool {
        let pool = &self.pool_of(address);
        let named = spec.pools_for(id).contains(pool);
        let fixed = fixed(spec, Family::of(address));
        let place = ordinal.wrapping_sub(spec.start) as usize;
        let as_fixed = fixed.is_empty()
            || !Model::is_wanted(Some(spec), ordinal)
            || fixed.get(place) == Some(&address);
        named && self.gives(pool, address) && as_fixed
    }

    /// R5.11 to R5.13. `false` if the budget was spent before the last exchange: R18.17.
    pub(super) fn restore_former(&mut self, id: &ReservationId) -> bool {
        let Some(spec) = self.spec(id) else {
            return true;
        };
        let mut is_first = true;
        for ordinal in self.known_ordinals(id) {
            for family in Family::ALL {
                let current = self.current(id, ordinal, family);
                let mut former = self.former(id, ordinal, family);

                // A valid address that is pinned is restored even if the current one is valid too:
                // R29.19.
                let pinned = self.pod_uses(id, ordinal, family).filter(|address| {
                    id.is_floating()
                        && self.clock.rules >= 6
                        && self.is_right(id, &spec, ordinal, *address)
                });
                if let Some(pinned) = pinned {
                    former.retain(|address| *address == pinned);
                } else if current.is_some_and(|address| self.is_right(id, &spec, ordinal, address))
                {
                    continue;
                }

                if let Some(right) = former
                    .into_iter()
                    .find(|address| self.is_right(id, &spec, ordinal, *address))
                {
                    if !is_first && self.is_spent() {
                        return false;
                    }
                    is_first = false;
                    if let Some(current) = current {
                        self.transfer(current, &holder(id, ordinal, true));
                    }
                    self.transfer(right, &holder(id, ordinal, false));
                }
            }
        }
        true
    }

    /// Plans and grants: R5.15 to R5.19, R5.27, R18.17.
    pub(super) fn serve(&mut self, id: &ReservationId) -> Served {
        let nothing = Served {
            count: 0,
            waiting: Vec::new(),
            stopped: false,
        };
        let Some(spec) = self.spec(id).filter(|spec| !spec.pools.is_empty()) else {
            return nothing;
        };
        let named: Vec<PoolId> = spec.pools_for(id);
        let unknown: Vec<PoolId> = named
            .iter()
            .filter(|pool| !self.pools.contains_key(*pool))
            .cloned()
            .collect();
        if !unknown.is_empty() {
            return Served {
                count: 0,
                waiting: vec![Waiting::UnknownPool { pools: unknown }],
                stopped: false,
            };
        }
        if let Some(barred) = self.not_floating(&named) {
            return Served {
                waiting: vec![Waiting::Barred(barred)],
                ..nothing
            };
        }
        if let Some(why) = self.overlap_of_heir(&named) {
            return Served {
                waiting: vec![why],
                ..nothing
            };
        }
        let families: Vec<Family> = Family::ALL
            .into_iter()
            .filter(|family| named.iter().any(|pool| self.family(pool) == *family))
            .collect();
        let wanted: Vec<u32> = (spec.start..spec.start + spec.replicas).collect();
        let mut served = wanted.len();
        let mut missing = Vec::new();
        for family in &families {
            let listed = fixed(&spec, *family).len();
            if listed > 0 && listed < wanted.len() {
                served = served.min(listed);
                let count = u32::try_from(wanted.len() - listed).expect("no more than replicas");
                missing.push(Waiting::FixedAddressMissing {
                    family: *family,
                    first_ordinal: wanted[listed],
                    count,
                });
            }
        }
        let mut plan = Vec::new();
        let mut waiting = Vec::new();
        let needed = |family: &Family| {
            wanted[..served]
                .iter()
                .any(|ordinal| self.needs(id, &spec, *ordinal, *family))
        };
        let pause = self.adopting().then_some(Waiting::NotAdopted);
        let pause = pause.or(self.awaiting_pool(&named).map(Waiting::Barred));
        if families.iter().any(needed) {
            waiting.extend(pause.clone());
        }
        for family in families.iter().copied().filter(|_| pause.is_none()) {
            let mut needs: Vec<u32> = wanted[..served]
                .iter()
                .copied()
                .filter(|o| self.needs(id, &spec, *o, family))
                .collect();
            let back = self.given_back(id, &spec, family, &needs);
            needs.retain(|ordinal| !back.iter().any(|(given, _)| given == ordinal));
            plan.extend(
                back.iter()
                    .map(|(ordinal, address)| (*ordinal, (self.pool_of(*address), *address))),
            );
            let pools: Vec<PoolId> = named
                .iter()
                .filter(|pool| self.family(pool) == family)
                .cloned()
                .collect();
            match self.find(id, &spec, family, &pools, (&needs, &back)) {
                Ok(found) => plan.extend(needs.into_iter().zip(found)),
                Err(why) => waiting.extend(why),
            }
        }
        if let Some(address) = spec
            .fixed
            .iter()
            .copied()
            .find(|address| !families.contains(&Family::of(*address)))
            && !wanted.is_empty()
        {
            waiting.push(Waiting::AddressOutside {
                address,
                pools: Vec::new(),
            });
        }
        let mut count = 0;
        let mut stopped = false;
        if waiting.is_empty() {
            count = plan.len();
            plan.sort_by_key(|(ordinal, _)| *ordinal);
            let within_budget = self.within_budget(id, &plan);
            stopped = within_budget < count;
            plan.truncate(within_budget);
            self.grant_plan(id, plan);
        }
        waiting.extend(missing);
        Served {
            count,
            waiting,
            stopped,
        }
    }

    /// How many grants the entry still makes: up to the one that spends the last of the budget
    /// (R18.17).
    fn within_budget(&self, id: &ReservationId, plan: &[(u32, (PoolId, IpAddr))]) -> usize {
        let mut left = u64::from(self.settings().entry_changes).saturating_sub(self.spent);
        let mut grants = 0;
        for (ordinal, (_, address)) in plan {
            if left == 0 {
                break;
            }
            let changes = if self.current(id, *ordinal, Family::of(*address)).is_some() {
                2
            } else {
                1
            };
            left = left.saturating_sub(changes);
            grants += 1;
        }
        grants
    }

    /// Allocates the planned addresses. Each replaced address becomes a previous one first: R4.20,
    /// R5.24, R5.25.
    fn grant_plan(&mut self, id: &ReservationId, plan: Vec<(u32, (PoolId, IpAddr))>) {
        let addresses: Vec<IpAddr> = plan.iter().map(|(_, (_, address))| *address).collect();
        self.judge(&addresses, &holder(id, 0, false));
        for (ordinal, (pool, address)) in plan {
            if let Some(current) = self.current(id, ordinal, Family::of(address)) {
                self.transfer(current, &holder(id, ordinal, true));
            }
            self.take(address, &pool, &holder(id, ordinal, false));
        }
    }

    /// Whether an ordinal's current address of a family is missing or invalid: R5.14.
    fn needs(&self, id: &ReservationId, spec: &ReserveSpec, ordinal: u32, family: Family) -> bool {
        !self
            .current(id, ordinal, family)
            .is_some_and(|address| self.is_right(id, spec, ordinal, address))
    }

    /// The closed addresses that ordinals in need get back: R5.30.
    fn given_back(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
        family: Family,
        needs: &[u32],
    ) -> Vec<(u32, IpAddr)> {
        let mut back: Vec<(u32, IpAddr)> = Vec::new();
        for (address, former) in self.closed_for(&holder(id, 0, false)) {
            let Holder::Ordinal { ordinal, .. } = former else {
                continue;
            };
            let given = self.pools.keys().any(|pool| self.gives(pool, address))
                && Family::of(address) == family;
            let is_first = !back.iter().any(|(other, _)| *other == ordinal);
            if given
                && is_first
                && needs.contains(&ordinal)
                && self.is_right(id, spec, ordinal, address)
            {
                back.push((ordinal, address));
            }
        }
        back
    }

    /// Finds the addresses that a family needs, or the reasons to wait: R5.22, R5.23, R5.26, R20.7,
    /// R20.8.
    fn find(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
        family: Family,
        pools: &[PoolId],
        (needs, back): (&[u32], &[(u32, IpAddr)]),
    ) -> Result<Vec<(PoolId, IpAddr)>, Vec<Waiting>> {
        if needs.is_empty() {
            return Ok(Vec::new());
        }
        let why_barred =
            |pool: &PoolId, count| self.barred(pool, &id.namespace, &spec.namespace_labels, count);
        let fixed = fixed(spec, family);
        if !fixed.is_empty() {
            let found = self
                .find_fixed(id, &fixed, pools, (spec.start, needs))
                .map_err(|why| vec![why])?;
            let given = |pool: &PoolId| found.iter().filter(|(of, _)| of == pool).count();
            let used = pools.iter().filter(|pool| given(pool) > 0);
            let barred: Vec<Waiting> = used
                .filter_map(|pool| why_barred(pool, given(pool)))
                .map(Waiting::Barred)
                .collect();
            return if barred.is_empty() {
                Ok(found)
            } else {
                Err(barred)
            };
        }
        let barred: Vec<Waiting> = pools
            .iter()
            .filter_map(|pool| why_barred(pool, needs.len()))
            .map(Waiting::Barred)
            .collect();
        let is_open = |pool: &&PoolId| why_barred(pool, needs.len()).is_none();
        let pools: Vec<PoolId> = pools.iter().filter(is_open).cloned().collect();
        let owner = holder(id, 0, false);
        let mut right = self.current_addresses(id, family);
        right.retain(|(ordinal, address)| self.is_right(id, spec, *ordinal, *address));
        right.extend(back);
        right.sort_unstable();
        if let Some(found) = self.find_behind(&right, needs, &owner)
            && pools.contains(&found[0].0)
        {
            return Ok(found);
        }
        let mut order = pools.clone();
        if let Some((_, address)) = right.last() {
            let own = self.pool_of(*address);
            if pools.contains(&own) {
                order.retain(|pool| *pool != own);
                order.insert(0, own);
            }
        }
        let wanted = Wanted {
            owner: &owner,
            goes_down: needs
                .iter()
                .any(|ordinal| self.goes_down(&holder(id, *ordinal, false), None, &pools)),
            count: needs.len(),
            headroom: spec.headroom as usize,
            block_required: spec.contiguity == Contiguity::Required,
        };
        self.search(&wanted, &order).ok_or_else(|| {
            let tried: Vec<_> = pools
                .iter()
                .map(|pool| self.room(pool, needs.len()))
                .collect();
            let mut waiting = Vec::new();
            if tried.iter().any(|room| room.free >= room.needed) {
                waiting.push(Waiting::NoBlock { family, tried });
            } else if !tried.is_empty() {
                waiting.push(Waiting::Exhausted { family, tried });
            }
            waiting.extend(barred);
            waiting
        })
    }

    /// Each ordinal gets its fixed address, if that is free and usable in a listed pool: R5.20.
    fn find_fixed(
        &self,
        id: &ReservationId,
        fixed: &[IpAddr],
        pools: &[PoolId],
        (start, needs): (u32, &[u32]),
    ) -> Result<Vec<(PoolId, IpAddr)>, Waiting> {
        let mut found = Vec::new();
        for ordinal in needs {
            let address = fixed[(ordinal - start) as usize];
            let Some(pool) = pools.iter().find(|pool| self.gives(pool, address)) else {
                return Err(Waiting::AddressOutside {
                    address,
                    pools: pools.to_vec(),
                });
            };
            if let Some(by) = self.taken_by(address, &holder(id, *ordinal, false)) {
                return Err(Waiting::AddressHeld { address, by });
            }
            if let Some(why) = self.withheld_by_name(address, &holder(id, *ordinal, false)) {
                return Err(Waiting::AddressWithheld { address, why });
            }
            found.push((pool.clone(), address));
        }
        Ok(found)
    }

    /// Extends a block at its end, if the ordinals and the free addresses follow it without a gap:
    /// R5.21.
    fn find_behind(
        &self,
        right: &[(u32, IpAddr)],
        needs: &[u32],
        owner: &Holder,
    ) -> Option<Vec<(PoolId, IpAddr)>> {
        let (pool, range) = self.one_block(right)?;
        let (highest, last) = *right.last()?;
        let mut found = Vec::new();
        for (i, ordinal) in (1_u32..).zip(needs) {
            let address = offset(last, u128::from(i)).filter(|address| range.contains(*address))?;
            if u64::from(*ordinal) != u64::from(highest) + u64::from(i)
                || !self.open_to(address, owner)
            {
                return None;
            }
            found.push((pool.clone(), address));
        }
        Some(found)
    }

    /// Releases the previous addresses that no Pod needs, once the rollout is complete: R6.1, R6.2.
    pub(super) fn free_former(&mut self, id: &ReservationId) {
        let spec = self.spec(id);
        if spec.is_some_and(|spec| !spec.rolled_out && !spec.pools.is_empty()) {
            return;
        }
        let ordinals = self.known_ordinals(id);
        let mut in_use = Vec::new();
        for ordinal in &ordinals {
            for family in Family::ALL {
                let used = self
                    .pod_uses(id, *ordinal, family)
                    .filter(|address| self.is_former(*address));
                in_use.extend(used.map(|address| (family, self.grants[&address].pool.clone())));
            }
        }
        let mut gone: Vec<IpAddr> = Vec::new();
        for ordinal in ordinals {
            for family in Family::ALL {
                gone.extend(self.former(id, ordinal, family));
            }
        }
        gone.retain(|address| {
            !in_use.contains(&(Family::of(*address), self.grants[address].pool.clone()))
        });
        gone.sort_unstable();
        for address in gone {
            self.free(address);
        }
    }

    /// Looks at one ordinal: R6.4 to R6.6, R6.8, R6.9, R6.16, R6.19 to R6.21, R6.27. `left` is the
    /// rule of a takeover.
    pub(super) fn look_at(&mut self, id: &ReservationId, ordinal: u32, left: Option<Retention>) {
        let row = self.reservations[id].clone();
        let wants_nothing = row.spec.as_ref().is_some_and(|spec| spec.pools.is_empty());
        let wanted = Model::is_wanted(row.spec.as_ref(), ordinal);
        let key = (id.clone(), ordinal);
        if let Some(found) = self.ordinals.get_mut(&key) {
            let mark = if wanted { None } else { found.left.or(left) };
            if found.left != mark {
                found.left = mark;
                self.spent += 1;
            }
        }
        let found = self.ordinals.get(&key);
        let left = found.and_then(|found| found.left);
        if wanted || self.is_bound(id, ordinal) {
            self.retain(id, ordinal, None);
        } else if found.is_none()
            || left.is_none() && (wants_nothing || self.would_change(id, ordinal))
        {
            self.free_ordinal(id, ordinal);
        } else {
            match left.unwrap_or(rule(self.mode(), &row)) {
                Retention::Release | Retention::After(0) => self.free_ordinal(id, ordinal),
                Retention::Retain => self.retain(id, ordinal, None),
                Retention::After(for_ms) => {
                    if self.ordinals[&key]
                        .retained
                        .is_none_or(|runs| runs.for_ms != for_ms)
                    {
                        let until = self.time().saturating_add(for_ms);
                        self.retain(id, ordinal, Some(Retained { until, for_ms }));
                    }
                }
            }
        }
    }

    /// Whether a rolled-out spec fixes another address for an ordinal than its current one: R6.27.
    fn would_change(&self, id: &ReservationId, ordinal: u32) -> bool {
        let Some(spec) = self
            .spec(id)
            .filter(|spec| spec.rolled_out && ordinal >= spec.start)
        else {
            return false;
        };
        let place = (ordinal - spec.start) as usize;
        let current = Family::ALL
            .into_iter()
            .filter_map(|family| self.current(id, ordinal, family));
        current.into_iter().any(|current| {
            let own = fixed(&spec, Family::of(current)).get(place).copied();
            own.is_some_and(|own| own != current)
        })
    }

    pub(super) fn retain(&mut self, id: &ReservationId, ordinal: u32, retained: Option<Retained>) {
        let Some(row) = self.ordinals.get_mut(&(id.clone(), ordinal)) else {
            return;
        };
        if row.retained != retained {
            row.retained = retained;
            self.emit(Event::Retained {
                id: id.clone(),
                ordinal,
                until: retained.map(|retained| retained.until),
            });
        }
    }

    /// Releases all addresses of an ordinal, and deletes its row: R6.10.
    pub(super) fn free_ordinal(&mut self, id: &ReservationId, ordinal: u32) {
        for address in self.addresses_of(id, ordinal) {
            self.free(address);
        }
        if self.ordinals.remove(&(id.clone(), ordinal)).is_some() {
            self.spent += 1;
        }
    }

    /// Records why a reservation waits, or that its wait has ended. It keeps the revision of its
    /// first wait: R5.28, R5.29, R8.9.
    pub(super) fn record_waiting(&mut self, id: &ReservationId, waiting: Vec<Waiting>) {
        let next = self.clock.revision + 1;
        let row = self.reservations.get_mut(id).expect("it is there");
        let object = ObjectId::Reservation(id.clone());
        let recorded = row.waiting.clone();
        if waiting.is_empty() {
            row.waiting = None;
            if recorded.is_some() {
                self.emit(Event::Met { object, item: None });
            }
        } else if recorded.as_ref().map(|(_, recorded)| recorded) != Some(&waiting) {
            row.waiting = Some((recorded.map_or(next, |(since, _)| since), waiting.clone()));
            self.emit(Event::Waits {
                object,
                item: None,
                waiting,
            });
        }
    }

    /// Deletes a reservation that has neither a spec nor ordinals, with its pending work: R6.14,
    /// R18.25.
    pub(super) fn end_if_empty(&mut self, id: &ReservationId) {
        let empty = self
            .reservations
            .get(id)
            .is_some_and(|row| row.spec.is_none());
        if empty && self.known_ordinals(id).is_empty() {
            self.reservations.remove(id);
        }
    }
}
