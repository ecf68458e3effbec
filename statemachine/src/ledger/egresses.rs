//! Egress commands and egress IP allocation (`spec/10-egress.md`). `nodes` assigns the IPs to
//! Nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use super::derived::waiters::Condition;
use super::rejections::{check_same_source, malformed, not_held_outcome};
use super::returning::Claimant;
use super::search::AllocationRequest;
use crate::Name;
use crate::change::{Event, MoveReason};
use crate::command::{Contiguity, DeleteEgress, EgressItem, PutEgress};
use crate::conflict::{Conflict, ConflictReason};
use crate::holder::Holder;
use crate::object::{ObjectId, PoolId, PoolKind, Source};
use crate::outcome::{Outcome, Rejection};
use crate::row::{CreationKey, EgressItemRow, EgressRest, EgressRow, EgressSpread};
use crate::stamp::Stamp;
use crate::waiting::Waiting;

/// The maximum number of IPs of one Egress.
const MAX_ITEMS: usize = 16;

/// Rejects a malformed or oversized Egress: R10.1.
fn check_egress(put: &PutEgress) -> Result<(), Rejection> {
    let items = &put.items;
    if items.is_empty() || items.len() > MAX_ITEMS {
        return Err(malformed(
            "spec.egressIPs",
            &items.len().to_string(),
            "1 to 16 addresses or pools",
        ));
    }
    if put.rest.len() > PutEgress::REST_MAX {
        let value = format!("{} bytes", put.rest.len());
        return Err(malformed(
            "spec",
            &value,
            "at most 16384 bytes, excluding addresses and pools",
        ));
    }

    let pools: Vec<&Name> = items.iter().filter_map(|item| item.pool.as_ref()).collect();
    if !pools.is_empty() && pools.len() < items.len() {
        return Err(malformed(
            "spec.externalIPPools",
            &pools.len().to_string(),
            "a pool for each address, or none",
        ));
    }
    if pools.iter().collect::<BTreeSet<_>>().len() < pools.len() {
        let listed: Vec<&str> = pools.iter().map(|name| &***name).collect();
        return Err(malformed(
            "spec.externalIPPools",
            &listed.join(","),
            "a list without duplicate pools",
        ));
    }

    let addresses: Vec<IpAddr> = items.iter().filter_map(|item| item.address).collect();
    if addresses.iter().collect::<BTreeSet<_>>().len() < addresses.len() {
        let listed: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
        return Err(malformed(
            "spec.egressIPs",
            &listed.join(","),
            "a list without duplicate addresses",
        ));
    }
    if pools.is_empty() && addresses.len() < items.len() {
        return Err(malformed(
            "spec.egressIPs",
            "",
            "an address for each item that has no pool",
        ));
    }
    Ok(())
}

pub(super) fn external_pool_id(name: &Name) -> PoolId {
    PoolId {
        kind: PoolKind::ExternalIpPool,
        name: name.clone(),
    }
}

/// The new row of an item, and whether it keeps its address: R10.5 to R10.11. The addresses in
/// `chosen` are named, but were not requested by a user: R16.27.
fn reconcile_item(
    old: Option<&EgressRow>,
    item: &EgressItem,
    chosen: &[IpAddr],
) -> (EgressItemRow, bool) {
    let was_chosen = item.pool.is_some()
        && item
            .address
            .is_some_and(|address| chosen.contains(&address));
    let (of_ledger, asked) = if was_chosen {
        (item.address, None)
    } else {
        (None, item.address)
    };
    let fresh = EgressItemRow {
        pool: item.pool.clone(),
        asked,
        chosen: of_ledger,
        waiting: None,
    };

    let before = old
        .into_iter()
        .flat_map(|row| &row.items)
        .find(|old| old.pool == item.pool && old.pool.is_some());
    match before {
        Some(before)
            if asked.is_none_or(|a| before.chosen == Some(a)) && before.asked.is_none() =>
        {
            (before.clone(), true)
        }
        Some(before) if before.asked.is_some() && before.asked == item.address => {
            (before.clone(), true)
        }
        // The spec no longer names the address, which is no reason to change it.
        Some(before)
            if item.address.is_none() && before.asked.is_some() && before.waiting.is_none() =>
        {
            (
                EgressItemRow {
                    asked: None,
                    chosen: before.asked,
                    ..before.clone()
                },
                true,
            )
        }
        // It keeps the revision of its first wait.
        Some(before) => (
            EgressItemRow {
                waiting: before.waiting.clone(),
                ..fresh
            },
            false,
        ),
        None => (fresh, false),
    }
}

/// Whether an Egress is recorded just as it is put: R10.3.
fn is_egress_unchanged(row: &EgressRow, rest: &Name, put: &PutEgress, chosen: &[IpAddr]) -> bool {
    let as_recorded = |(before, item): (&EgressItemRow, &EgressItem)| {
        let (after, kept) = reconcile_item(Some(row), item, chosen);
        (kept || before.pool.is_none()) && *before == after
    };
    row.plural == put.plural
        && *rest == put.rest
        && row.items.len() == put.items.len()
        && row.items.iter().zip(&put.items).all(as_recorded)
}

/// An item's row before allocation. An address that another allocator chose is not granted yet.
fn initial_item_row(item: &EgressItemRow, kept: bool) -> EgressItemRow {
    if kept || item.pool.is_none() {
        item.clone()
    } else {
        EgressItemRow {
            chosen: None,
            ..item.clone()
        }
    }
}

impl Ledger {
    /// Creates or updates an Egress, and records whether its IPs go to different zones: R10.12,
    /// R11.44.
    pub(super) fn put_egress(
        &mut self,
        source: &Source,
        put: &PutEgress,
        is_zonal: bool,
    ) -> Result<Outcome, Rejection> {
        let name = &put.name;
        let revision = self.now.revision;
        self.declare_egress(source, put, &[], self.has_budget())?;
        if self.tables().egress_spreads().contains_key(name) == is_zonal {
            return Ok(Outcome::default());
        }
        if is_zonal {
            self.put(name.clone(), EgressSpread::Zones);
        } else {
            self.remove::<EgressSpread>(name);
        }
        if let Some(row) = self
            .tables()
            .egresses()
            .get(name)
            .filter(|_| self.now.revision == revision)
            .cloned()
        {
            let stamp = self.emit(Event::Put(ObjectId::Egress(name.clone())));
            self.put(name.clone(), EgressRow { stamp, ..row });
        }
        Ok(Outcome::default())
    }

    /// Adopts an Egress: R16.26 to R16.30. Returns a conflict for each address that it cannot have.
    pub(super) fn adopt_egress(
        &mut self,
        source: &Source,
        put: &PutEgress,
        chosen: &[IpAddr],
    ) -> Vec<Conflict> {
        let conflict = |pool: &Name, address, why| {
            let claimed_by = Holder::Egress {
                name: put.name.clone(),
            };
            Conflict {
                address,
                pool: external_pool_id(pool),
                claimed_by,
                why,
            }
        };
        let named = put
            .items
            .iter()
            .filter_map(|item| Some((item.pool.as_ref()?, item.address?)));
        match self.declare_egress(source, put, chosen, true) {
            Ok(unmet) => {
                let reason = |address| {
                    unmet
                        .iter()
                        .find(|(unmet, _)| *unmet == address)
                        .map(|(_, why)| why.clone())
                };
                named
                    .filter_map(|(pool, address)| Some(conflict(pool, address, reason(address)?)))
                    .collect()
            }
            Err(refused) => {
                let why = ConflictReason::Refused {
                    code: refused.code().into(),
                };
                named
                    .map(|(pool, address)| conflict(pool, address, why.clone()))
                    .collect()
            }
        }
    }

    /// Declares an Egress: R10.2 to R10.4. Its IPs are allocated at once if `serve` is set, and
    /// otherwise in a later entry: R10.12. Returns the named addresses that it cannot have, and
    /// why.
    fn declare_egress(
        &mut self,
        source: &Source,
        put: &PutEgress,
        chosen: &[IpAddr],
        serve: bool,
    ) -> Result<Vec<(IpAddr, ConflictReason)>, Rejection> {
        check_egress(put)?;
        let mut old = self.tables().egresses().get(&put.name).cloned();
        if let Some(row) = &old {
            check_same_source("Egress", &put.name, &row.source, source)?;
            if row.uid != put.uid {
                self.remove_egress(&put.name);
                old = None;
            }
        }
        let rest = self.tables().egress_rest(&put.name);
        if old
            .as_ref()
            .is_some_and(|row| is_egress_unchanged(row, &rest, put, chosen))
        {
            return Ok(Vec::new());
        }
        let items: Vec<(EgressItemRow, bool)> = put
            .items
            .iter()
            .map(|item| reconcile_item(old.as_ref(), item, chosen))
            .collect();
        Ok(self.write_egress(source, put, old, &items, serve))
    }

    /// Writes a new or changed Egress: R10.9, R10.10, R10.21, R15.10.
    fn write_egress(
        &mut self,
        source: &Source,
        put: &PutEgress,
        old: Option<EgressRow>,
        items: &[(EgressItemRow, bool)],
        serve: bool,
    ) -> Vec<(IpAddr, ConflictReason)> {
        let stamp = self.emit(Event::Put(ObjectId::Egress(put.name.clone())));
        let created = match &old {
            Some(row) => row.created.clone(),
            None => self.creation_key(put, stamp),
        };

        let before = old.map_or_default(|row| row.items);
        for item in &before {
            let kept = items
                .iter()
                .any(|(after, kept)| *kept && after.pool == item.pool);
            if !kept && let Some(address) = item.granted() {
                self.release_egress_ip(address);
            }
        }

        // Releasing an address has stamped the previous row.
        let freed = self.tables().egresses().get(&put.name).map(|row| row.stamp);
        let row = EgressRow {
            source: source.clone(),
            uid: put.uid.clone(),
            created,
            plural: put.plural,
            items: items
                .iter()
                .map(|(item, kept)| initial_item_row(item, *kept))
                .collect(),
            stamp: freed
                .filter(|freed| freed.revision > stamp.revision)
                .unwrap_or(stamp),
        };
        self.put(put.name.clone(), row);
        if put.rest.is_empty() {
            self.remove::<EgressRest>(&put.name);
        } else {
            self.put(
                put.name.clone(),
                EgressRest {
                    text: put.rest.clone(),
                },
            );
        }

        let mut unmet = Vec::new();
        for (position, (item, kept)) in (0u32..).zip(items) {
            if item.pool.is_none() || (*kept && item.granted().is_some()) {
                continue;
            }
            if serve {
                let was_chosen = if *kept { None } else { item.chosen };
                let waiting = self.allocate_egress_item(&put.name, position, was_chosen);
                let why = waiting.as_ref().and_then(ConflictReason::from_waiting);
                unmet.extend(item.asked.or(was_chosen).zip(why));
            } else {
                self.set_egress_item_waiting(&put.name, position, Waiting::Queued);
            }
        }
        unmet
    }

    /// Orders Egresses by age. Without a creation time, the entry's time counts: R10.20.
    fn creation_key(&self, put: &PutEgress, stamp: Stamp) -> CreationKey {
        if let Some(seconds) = put.created {
            CreationKey {
                seconds,
                revision: 0,
                name: put.name.clone(),
            }
        } else {
            let seconds = i64::try_from(self.now.time / 1000).unwrap_or(i64::MAX);
            CreationKey {
                seconds,
                revision: stamp.revision,
                name: put.name.clone(),
            }
        }
    }

    /// Grants an item its address, or records and returns its pending reason: R10.13, R10.14.
    /// `was_chosen` is an address that another allocator chose for it.
    pub(super) fn allocate_egress_item(
        &mut self,
        name: &Name,
        position: u32,
        was_chosen: Option<IpAddr>,
    ) -> Option<Waiting> {
        let item = self.egress_item(name, position)?;
        match self.find_address_for_egress_item(name, &item, was_chosen) {
            Ok((pool, address)) => {
                self.record_allocation_notes(&OwnerKey::Egress(name.clone()), &pool, address);
                let stamp =
                    self.grant_address(address, &pool, Holder::Egress { name: name.clone() });
                let chosen = item.asked.is_none().then_some(address);
                let stamp = if item.waiting.is_some() {
                    let object = ObjectId::Egress(name.clone());
                    self.emit(Event::Met {
                        object,
                        item: Some(position),
                    })
                } else {
                    stamp
                };
                self.set_egress_item(
                    name,
                    position,
                    EgressItemRow {
                        chosen,
                        waiting: None,
                        ..item
                    },
                    stamp,
                );
                None
            }
            Err(waiting) => {
                let known = !matches!(waiting, Waiting::UnknownPool { .. });
                let recorded = if was_chosen.is_some() && known {
                    Waiting::NotAdopted
                } else {
                    waiting.clone()
                };
                self.set_egress_item_waiting(name, position, recorded);
                Some(waiting)
            }
        }
    }

    fn set_egress_item_waiting(&mut self, name: &Name, position: u32, waiting: Waiting) {
        let Some(mut item) = self.egress_item(name, position) else {
            return;
        };
        let previous = item.waiting.take();
        let mut stamp = self
            .tables()
            .egresses()
            .get(name)
            .map_or_default(|row| row.stamp);
        let since = previous.as_ref().map(|(since, _)| *since);
        if previous.is_none_or(|(_, old)| old != waiting) {
            let object = ObjectId::Egress(name.clone());
            stamp = self.emit(Event::Waits {
                object,
                item: Some(position),
                waiting: vec![waiting.clone()],
            });
        }
        let since = since.unwrap_or(stamp.revision);
        item.chosen = None;
        item.waiting = Some((since, waiting));
        self.set_egress_item(name, position, item, stamp);
    }

    fn find_address_for_egress_item(
        &self,
        name: &Name,
        item: &EgressItemRow,
        was_chosen: Option<IpAddr>,
    ) -> Result<(PoolId, IpAddr), Waiting> {
        let Some(first) = item.pool.as_ref().map(external_pool_id) else {
            return Err(Waiting::UnknownPool { pools: Vec::new() });
        };
        let pool = vec![first.clone()];
        if !self.tables().pools().contains_key(&first) {
            return Err(Waiting::UnknownPool { pools: pool });
        }

        let owner = OwnerKey::Egress(name.clone());
        if let Some(address) = item.asked.or(was_chosen) {
            if !self.is_in_effective_ranges(&first, address) {
                return Err(Waiting::AddressOutside {
                    address,
                    pools: pool,
                });
            }
            if let Some(by) = self.blocking_holder(address, &owner) {
                return Err(Waiting::AddressHeld { address, by });
            }
            if let Some(why) = self.why_request_is_withheld(address, &owner) {
                return Err(Waiting::AddressWithheld { address, why });
            }
            return Ok((first, address));
        }
        if self.is_adopting() {
            return Err(Waiting::NotAdopted);
        }

        let claimant = Claimant {
            holder: &Holder::Egress { name: name.clone() },
            tenant: None,
            identity: None,
        };
        if let Some(returning) = self.find_returning_address(claimant, &pool, None) {
            return Ok(returning);
        }

        let request = AllocationRequest {
            owner: &owner,
            pools: &pool,
            count: 1,
            headroom: 0,
            contiguity: Contiguity::Preferred,
            is_top_down: self.allocates_top_down(claimant, &pool),
        };
        if let Some((pool, addresses)) = self.find_free_addresses(&request) {
            let address = addresses.first().copied();
            address
                .map(|address| (pool.clone(), address))
                .ok_or(Waiting::UnknownPool { pools: vec![pool] })
        } else {
            let family = self.family_of(&first).unwrap_or(crate::Family::V4);
            Err(Waiting::Exhausted {
                family,
                tried: self.free_space_by_pool(&pool, 1),
            })
        }
    }

    /// The preconditions of a pending item.
    pub(super) fn egress_item_conditions(&self, name: &Name, position: u32) -> Vec<Condition> {
        let item = self.egress_item(name, position);
        let Some((pool, asked)) =
            item.and_then(|item| Some((external_pool_id(item.pool.as_ref()?), item.asked)))
        else {
            return vec![Condition::Never];
        };
        if !self.tables().pools().contains_key(&pool) {
            return vec![Condition::Never];
        }
        // The Egress can get its own closed address at once: R4.23, R4.24.
        let space = self.spaces().free_space(&pool);
        let mut kept = self
            .holders()
            .cooling_addresses_of(&OwnerKey::Egress(name.clone()))
            .into_iter();
        if kept.any(|own| {
            asked.is_none_or(|asked| asked == own)
                && space.is_some_and(|space| space.is_closed(own))
        }) {
            return Vec::new();
        }
        let pools = vec![pool];

        // So can one that a Service names: R27.1.
        let claimant = Claimant {
            holder: &Holder::Egress { name: name.clone() },
            tenant: None,
            identity: None,
        };
        if asked.is_none()
            && self
                .find_returning_address(claimant, &pools, None)
                .is_some_and(|(_, address)| self.withheld(address).is_some())
        {
            return Vec::new();
        }

        match asked {
            Some(address) => Vec::from_iter(self.requested_address_condition(
                &OwnerKey::Egress(name.clone()),
                &pools,
                address,
            )),
            None => vec![Condition::Room {
                pools,
                count: 1,
                in_one_run: false,
                namespace: None,
            }],
        }
    }

    /// The current pending reason of an Egress's item, if it is pending.
    pub fn item_waiting(&self, name: &Name, position: u32) -> Option<Waiting> {
        let item = self.egress_item(name, position)?;
        let (_, recorded) = item.waiting.clone()?;
        if recorded == Waiting::Queued {
            return Some(recorded);
        }
        Some(
            self.find_address_for_egress_item(name, &item, None)
                .err()
                .unwrap_or(recorded),
        )
    }

    pub(super) fn egress_item(&self, name: &Name, position: u32) -> Option<EgressItemRow> {
        let row = self.tables().egresses().get(name)?;
        row.items.get(usize::try_from(position).ok()?).cloned()
    }

    fn set_egress_item(&mut self, name: &Name, position: u32, item: EgressItemRow, stamp: Stamp) {
        let Some(mut row) = self.tables().egresses().get(name).cloned() else {
            return;
        };
        if let Some(slot) = usize::try_from(position)
            .ok()
            .and_then(|at| row.items.get_mut(at))
        {
            *slot = item;
        }
        row.stamp = stamp;
        self.put(name.clone(), row);
    }

    /// Unassigns and releases an egress IP: R10.19.
    fn release_egress_ip(&mut self, address: IpAddr) {
        self.unplace(address, MoveReason::AddressGone);
        self.release_address(address);
    }

    /// Reconciles an Egress's items with a pool that changed or was deleted: R10.15 to R10.17.
    pub(super) fn reconcile_egress_with_pool(&mut self, name: &Name, pool: &PoolId) {
        let items = self
            .tables()
            .egresses()
            .get(name)
            .map_or_default(|row| row.items.clone());
        for (position, item) in (0u32..)
            .zip(items)
            .filter(|(_, item)| item.pool.as_ref() == Some(&pool.name))
        {
            match item.granted() {
                Some(address) if self.is_in_effective_ranges(pool, address) => continue,
                Some(address) => {
                    self.release_egress_ip(address);
                    self.clear_chosen_address(name, position);
                }
                None if self.tables().pools().contains_key(pool) => continue,
                None => {}
            }
            self.allocate_egress_item(name, position, None);
        }
    }

    fn clear_chosen_address(&mut self, name: &Name, position: u32) {
        if let Some(item) = self.egress_item(name, position) {
            let stamp = self
                .tables()
                .egresses()
                .get(name)
                .map_or_default(|row| row.stamp);
            self.set_egress_item(
                name,
                position,
                EgressItemRow {
                    chosen: None,
                    ..item
                },
                stamp,
            );
        }
    }

    /// Deletes the Egress with this UID, and releases its IPs: R10.18.
    pub(super) fn delete_egress(
        &mut self,
        source: &Source,
        delete: &DeleteEgress,
    ) -> Result<Outcome, Rejection> {
        let Some(row) = self.tables().egresses().get(&delete.name) else {
            return Ok(not_held_outcome(None, None));
        };
        check_same_source("Egress", &delete.name, &row.source, source)?;
        if row.uid != delete.uid {
            return Ok(not_held_outcome(
                Some(row.uid.clone()),
                Some(row.stamp.revision),
            ));
        }
        self.remove_egress(&delete.name);
        Ok(Outcome::default())
    }

    /// Deletes an Egress, and frees its addresses: R10.18, R15.3.
    pub(super) fn remove_egress(&mut self, name: &Name) {
        self.emit(Event::Deleted(ObjectId::Egress(name.clone())));
        let Some(row) = self.remove::<EgressRow>(name) else {
            return;
        };
        self.remove::<EgressRest>(name);
        self.remove::<EgressSpread>(name);
        for item in &row.items {
            if let Some(address) = item.granted() {
                self.release_egress_ip(address);
            }
        }
    }
}
