//! Maps the change of a row to updates of the indexes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::waiters::Waiter;
use super::{Deadline, Derive, Derived};
use crate::attachment::AttachmentId;
use crate::floating::FloatingRow;
use crate::holder::Holder;
use crate::object::{PoolId, PoolKind, ReservationId};
use crate::ports::PortsRow;
use crate::row::{
    AdoptionRow, AgentRow, AllocationOrder, AttachmentRow, ConfirmedRow, CoolingRow, DisplacedRow,
    EgressItemRow, EgressRest, EgressRow, EgressSpread, GrantRow, IdentityRow, LostRow, NodeRow,
    OrdinalRow, PlacementRow, PoolOptions, PoolRow, PoolUse, PoolUser, PoolWork, RememberedRow,
    ReservationRow, RetiredRow, RunningRow, SetAsideReason,
};
use crate::session::{ExclusionRow, Liveness, Session};
use crate::sets::{insert_into, remove_from};
use crate::settings::Settings;
use crate::time_note::build_doubt_key;
use crate::witness::Witnesses;
use crate::{Family, Name, Tables, pool_spec};

macro_rules! nothing_is_derived_from {
    ($($row:ident),*) => { $(
        impl Derive for $row {
            fn update_indexes(_: &mut Derived, _: &Tables, _: &Self::Key, _: Option<&Self>, _: Option<&Self>) {}
        }
    )* };
}

nothing_is_derived_from!(PoolUse, EgressRest, RunningRow, ConfirmedRow);

/// The old row with `false`, and then the new one with `true`.
fn list_changes<R>(old: Option<R>, new: Option<R>) -> impl Iterator<Item = (R, bool)> {
    old.zip(Some(false)).into_iter().chain(new.zip(Some(true)))
}

/// The labels of its Namespace decide whether a pool inherits its addresses: R29.17.
impl Derive for FloatingRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        uid: &Name,
        old: Option<&Self>,
        new: Option<&Self>,
    ) {
        if let Some(row) = old {
            remove_from(&mut derived.floating_pods_by_node, &row.node, uid);
        }
        if let Some(row) = new {
            insert_into(&mut derived.floating_pods_by_node, &row.node, uid.clone());
        }

        if old.map(|row| &row.namespace_labels) != new.map(|row| &row.namespace_labels) {
            derived.requeue_heirs(tables);
        }
    }
}

impl Derived {
    /// Has the waiting pools checked again, if there is anything to inherit: R29.16.
    pub(super) fn requeue_heirs(&mut self, tables: &Tables) {
        let mut retired = tables.retired().keys();
        if retired.any(|pool| pool.kind == PoolKind::ExternalIpPool) {
            self.waiters.on_pools_changed();
        }
    }
}

/// The order decides whether a waiter gets back an address that a Service names: R25.17.
impl Derive for AllocationOrder {
    fn update_indexes(
        derived: &mut Derived,
        _: &Tables,
        (): &(),
        _: Option<&Self>,
        _: Option<&Self>,
    ) {
        derived.waiters.requeue_all();
    }
}

impl Derive for PoolOptions {
    fn update_indexes(
        derived: &mut Derived,
        _: &Tables,
        _: &PoolId,
        _: Option<&Self>,
        _: Option<&Self>,
    ) {
        derived.waiters.requeue_all();
    }
}

impl Derive for Settings {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        (): &(),
        _: Option<&Settings>,
        _: Option<&Settings>,
    ) {
        let settings = tables.settings();
        let scheduler = &mut derived.scheduler;
        scheduler.set_default_capacity(settings.default_capacity);
        scheduler.set_unready_share(settings.unready_share);
        if scheduler.policy() != settings.policy {
            scheduler.set_policy(settings.policy);
            // The policy decides which Nodes count as live: R22.12.
            derived.sync_scheduler_nodes(tables);
        }
    }
}

impl Derive for PoolRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        pool: &PoolId,
        old: Option<&PoolRow>,
        new: Option<&PoolRow>,
    ) {
        let before = old.map_or_default(|row| row.ranges.as_slice());
        let now = new.map_or_default(|row| row.ranges.as_slice());
        let have_ranges_changed = before != now;
        if have_ranges_changed {
            derived.spaces.set_ranges(tables, pool, before, now);
        }
        if let Some(row) = new {
            derived
                .spaces
                .set_leaving(pool, &leaving_ranges(tables, row));
            derived.update_withheld(tables, pool);
        }

        let former_tenants = old.map(|row| &row.wanted.tenants);
        let tenants = new.map(|row| &row.wanted.tenants);
        let have_tenants_changed = former_tenants != tenants;
        if have_tenants_changed {
            derived
                .shares
                .set_quota(pool, tenants.and_then(|tenants| tenants.quota));
        }

        for user in derived.pool_users.users(pool).cloned().collect::<Vec<_>>() {
            match user {
                PoolUser::Reservation(id) => {
                    if have_ranges_changed {
                        derived.update_headroom(tables, &id, &Family::ALL);
                    }
                    // The family of a pool without ranges in effect is that of its wanted ones.
                    if have_ranges_changed
                        || have_tenants_changed
                        || now.is_empty()
                        || old.is_none()
                    {
                        derived.requeue_reservation(tables, &id);
                    }
                }
                PoolUser::Egress(created) => derived.requeue_egress_items(tables, &created.name),
            }
        }

        if pool.kind == PoolKind::ExternalIpPool {
            match new.map(|row| &row.wanted.node_selector) {
                Some(selector) => derived.scheduler.put_pool(&pool.name, selector),
                None => derived.scheduler.remove_pool(&pool.name),
            }
        }

        let since = |row: Option<&PoolRow>| {
            row.and_then(|row| row.waiting.as_ref())
                .map(|(since, _)| *since)
        };
        derived
            .waiters
            .update_waiter(since(old), since(new), || Waiter::Pool(pool.clone()));
        derived.waiters.on_pools_changed();
    }
}

/// The addresses of a waiting pool that its wanted ranges do not have: R3.23.
fn leaving_ranges(tables: &Tables, row: &PoolRow) -> Vec<crate::Range> {
    let mode = tables
        .adoption()
        .map_or(crate::Mode::Standalone, |row| row.mode);
    let wanted = row
        .waiting
        .as_ref()
        .and_then(|_| pool_spec::usable_in(mode, &row.wanted).ok());
    let Some(wanted) = wanted else {
        return Vec::new();
    };
    row.ranges
        .iter()
        .flat_map(|range| range.without_all(&wanted))
        .collect()
}

impl Derive for RetiredRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        pool: &PoolId,
        old: Option<&RetiredRow>,
        new: Option<&RetiredRow>,
    ) {
        let ranges = |row: Option<&RetiredRow>| row.map_or_default(|row| row.ranges.clone());
        let before = ranges(old);
        let now = ranges(new);
        if before != now {
            derived.spaces.set_retired(pool, &before, &now);
            derived.waiters.on_pools_changed();
        }

        // A holder that no successor admits may have left.
        derived.requeue_heirs(tables);
    }
}

impl Derive for PoolWork {
    fn update_indexes(
        derived: &mut Derived,
        _: &Tables,
        pool: &PoolId,
        old: Option<&PoolWork>,
        new: Option<&PoolWork>,
    ) {
        if let Some(row) = old {
            derived.pool_works.remove(&(row.since, pool.clone()));
        }
        if let Some(row) = new {
            derived.pool_works.insert((row.since, pool.clone()));
        }
    }
}

/// The reservation whose ordinal holds a grant.
fn reservation_of(grant: &GrantRow) -> Option<&ReservationId> {
    match &grant.holder {
        Holder::Ordinal { id, .. } => Some(id),
        _ => None,
    }
}

impl Derive for GrantRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        address: &IpAddr,
        old: Option<&GrantRow>,
        new: Option<&GrantRow>,
    ) {
        derived.requeue_if_named(*address);

        derived.update_pool_space(
            tables,
            *address,
            old.map(|row| &row.pool),
            new.map(|row| &row.pool),
        );

        let share = |row: Option<&GrantRow>| {
            row.and_then(|row| Some((row.pool.clone(), row.holder.namespace()?.clone())))
        };
        derived.move_namespace_usage(share(old), share(new));

        if let Some(row) = old {
            derived.holders.remove(&row.holder, *address);
        }
        if let Some(row) = new {
            derived.holders.insert(&row.holder, *address);
        }
        for (row, is_added) in list_changes(old, new) {
            derived.superseded.index_grant(*address, row, is_added);
        }

        // Headroom is never stored, so it must follow the addresses that a reservation holds:
        // R4.11.
        let before = old.and_then(reservation_of);
        let now = new.and_then(reservation_of);
        let family = [Family::of(*address)];
        for id in before
            .into_iter()
            .chain(now.filter(|id| before != Some(*id)))
        {
            let Some(row) = tables.reservations().get(id) else {
                continue;
            };
            derived.update_headroom_from_row(tables, id, row, &family);
            derived.requeue_if_waiting(row);
        }

        if [old, new]
            .iter()
            .flatten()
            .any(|row| matches!(row.holder, Holder::Egress { .. }))
        {
            derived.sync_scheduler_address(tables, *address);
        }
    }
}

impl Derive for CoolingRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        address: &IpAddr,
        old: Option<&CoolingRow>,
        new: Option<&CoolingRow>,
    ) {
        if let Some(row) = old {
            if let Some(until) = row.until {
                derived
                    .deadlines
                    .remove(&(until, Deadline::CoolDown(*address)));
            }
            derived.holders.end_cooling(&row.former, *address);
            derived.spaces.end_cooling(*address, row);
        }
        if let Some(row) = new {
            if let Some(until) = row.until {
                derived
                    .deadlines
                    .insert(&(until, Deadline::CoolDown(*address)));
            }
            derived.holders.start_cooling(&row.former, *address);
            derived.spaces.start_cooling(*address, row);
        }
        derived.requeue_if_named(*address);

        for (row, is_added) in list_changes(old, new) {
            derived.previous_owners.index_set_aside(
                *address,
                row,
                tables.reasons().get(address),
                is_added,
            );
        }

        let closed = [old, new].map(|row| row.filter(|row| row.is_closed()));
        for row in closed.iter().flatten() {
            // Any reservation of its Namespace may name an address in quarantine: R29.23.
            if row.former.is_floating() {
                derived.waiters.requeue_all();
            }

            // Others may get a reopened address, and the previous holder may get a closed one.
            match &row.former {
                Holder::Ordinal { id, .. } => derived.requeue_reservation(tables, id),
                Holder::Egress { name } => derived.requeue_egress_items(tables, name),
                Holder::Named { .. } | Holder::Pod { .. } | Holder::Observed { .. } => {}
            }
        }
        // Nobody else gets a closed address, so it counts against its previous holder's quota:
        // R20.4.
        let share = |row: Option<&CoolingRow>| {
            row.and_then(|row| Some((row.pool.clone(), row.former.namespace()?.clone())))
        };
        derived.move_namespace_usage(share(closed[0]), share(closed[1]));
        if closed[0].is_some()
            && let Some(pool) = derived.spaces.pool_containing(*address).cloned()
        {
            derived.waiters.freed(&pool, *address);
        }
    }
}

impl Derive for SetAsideReason {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        address: &IpAddr,
        old: Option<&Self>,
        new: Option<&Self>,
    ) {
        if let Some(row) = tables.cooling().get(address) {
            derived
                .previous_owners
                .index_set_aside(*address, &row, old.copied(), false);
            derived
                .previous_owners
                .index_set_aside(*address, &row, new.copied(), true);
        }
    }
}

impl Derive for RememberedRow {
    fn update_indexes(
        derived: &mut Derived,
        _: &Tables,
        address: &IpAddr,
        old: Option<&Self>,
        new: Option<&Self>,
    ) {
        for (row, is_added) in list_changes(old, new) {
            derived
                .previous_owners
                .index_remembered(*address, row, is_added);
            derived
                .deadlines
                .set(&(row.until(), Deadline::Remembered(*address)), is_added);
        }

        derived.spaces.set_remembered(*address, new);
        derived.requeue_if_named(*address);
    }
}

impl Derive for DisplacedRow {
    fn update_indexes(
        derived: &mut Derived,
        _: &Tables,
        id: &ReservationId,
        old: Option<&Self>,
        new: Option<&Self>,
    ) {
        // This row is no owner's, and does not expire: R1.19.
        if *id == build_doubt_key() {
            return;
        }

        for (row, is_added) in list_changes(old, new) {
            derived.previous_owners.index_displaced(id, is_added);
            derived
                .deadlines
                .set(&(row.until, Deadline::Displaced(id.clone())), is_added);
        }
    }
}

impl Derive for IdentityRow {
    fn update_indexes(
        derived: &mut Derived,
        _: &Tables,
        address: &IpAddr,
        old: Option<&Self>,
        new: Option<&Self>,
    ) {
        let key = |row: &IdentityRow| (row.namespace.clone(), row.identity.name.clone());
        if let Some(row) = old {
            remove_from(&mut derived.addresses_by_identity, &key(row), address);
        }
        if let Some(row) = new {
            insert_into(&mut derived.addresses_by_identity, &key(row), *address);
        }
    }
}

impl Derive for LostRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        address: &IpAddr,
        old: Option<&LostRow>,
        new: Option<&LostRow>,
    ) {
        derived.lost.update_row(*address, old, new);
        derived.update_lost_pod_deadline(tables, *address);
    }
}

impl Derive for AgentRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        node: &Name,
        _: Option<&AgentRow>,
        _: Option<&AgentRow>,
    ) {
        derived.update_attachment_deadline(tables, node);
    }
}

impl Derive for AttachmentRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        id: &AttachmentId,
        old: Option<&Self>,
        new: Option<&Self>,
    ) {
        for had in old.into_iter().flat_map(|row| &row.addresses) {
            derived.attached.remove(&(had.address, id.clone()));
        }
        for has in new.into_iter().flat_map(|row| &row.addresses) {
            derived.attached.insert((has.address, id.clone()));
        }
        derived.update_attachment_deadline(tables, &id.node);
    }

    fn intern_names(&mut self, id: &mut AttachmentId, tables: &Tables) {
        let node = id.node.clone();
        let Some((other, row)) = tables.attachments_on(&node).next() else {
            return;
        };
        let ours = [
            &mut id.node,
            &mut id.interface,
            &mut self.network,
            &mut self.boot,
            &mut self.pod.namespace,
        ];
        let ours = ours.into_iter().chain(
            self.addresses
                .iter_mut()
                .map(|address| &mut address.gateway),
        );
        let theirs = [
            &other.node,
            &other.interface,
            &row.network,
            &row.boot,
            &row.pod.namespace,
        ];
        let theirs = theirs
            .into_iter()
            .chain(row.addresses.iter().map(|address| &address.gateway));
        ours.zip(theirs)
            .filter(|(ours, theirs)| *ours == *theirs)
            .for_each(|(ours, theirs)| ours.clone_from(theirs));
    }
}

impl Derive for ReservationRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        id: &ReservationId,
        old: Option<&ReservationRow>,
        new: Option<&ReservationRow>,
    ) {
        let spec = |row: Option<&ReservationRow>| row.and_then(|row| row.spec.clone());
        let before = spec(old);
        let now = spec(new);
        if before != now {
            let user = || PoolUser::Reservation(id.clone());
            let before = before.as_ref().map(|spec| (user(), spec.pools.iter()));
            let now = now.as_ref().map(|spec| (user(), spec.pools.iter()));
            derived.pool_users.update_user(id.pool_kind(), before, now);
            derived.requeue_heirs(tables);
        }

        let is_to_plan = |row: Option<&ReservationRow>| {
            row.and_then(|row| row.pending)
                .is_some_and(|pending| pending.plan)
        };
        if before != now || is_to_plan(old) != is_to_plan(new) {
            derived.update_headroom(tables, id, &Family::ALL);
        }

        let pending = |row: Option<&ReservationRow>| {
            row.and_then(|row| row.pending).map(|pending| pending.since)
        };
        if let Some(since) = pending(old) {
            derived.pending.remove(&(since, id.clone()));
        }
        if let Some(since) = pending(new) {
            derived.pending.insert((since, id.clone()));
        }

        let since = |row: Option<&ReservationRow>| {
            row.and_then(|row| row.waiting.as_ref())
                .map(|(since, _)| *since)
        };
        derived
            .waiters
            .update_waiter(since(old), since(new), || Waiter::Reservation(id.clone()));
        derived.requeue_reservation(tables, id);
    }
}

impl Derive for OrdinalRow {
    fn update_indexes(
        derived: &mut Derived,
        _: &Tables,
        key: &(ReservationId, u32),
        old: Option<&OrdinalRow>,
        new: Option<&OrdinalRow>,
    ) {
        let deadline = |until| (until, Deadline::Retention(key.0.clone(), key.1));
        if let Some(row) = old {
            if let Some(retained) = row.retained {
                derived.deadlines.remove(&deadline(retained.until));
            }
            if let Some(bound) = &row.pod {
                derived.bindings.unbind(&bound.pod, key);
            }
        }
        if let Some(row) = new {
            if let Some(retained) = row.retained {
                derived.deadlines.insert(&deadline(retained.until));
            }
            if let Some(bound) = &row.pod {
                derived.bindings.bind(&bound.pod, key);
            }
        }
    }
}

impl Derive for EgressRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        name: &Name,
        old: Option<&EgressRow>,
        new: Option<&EgressRow>,
    ) {
        let items = |row: Option<&EgressRow>| row.map_or_default(|row| row.items.clone());
        let before = items(old);
        let now = items(new);
        let created =
            |row: Option<&EgressRow>| row.map(|row| PoolUser::Egress(row.created.clone()));
        if before != now || created(old) != created(new) {
            let before = created(old)
                .map(|user| (user, before.iter().filter_map(|item| item.pool.as_ref())));
            let now =
                created(new).map(|user| (user, now.iter().filter_map(|item| item.pool.as_ref())));
            derived
                .pool_users
                .update_user(PoolKind::ExternalIpPool, before, now);
        }

        let since = |item: &EgressItemRow| item.waiting.as_ref().map(|(since, _)| *since);
        for item in &before {
            derived
                .waiters
                .update_waiter(since(item), None, || Waiter::Item(name.clone(), 0));
        }
        for (position, item) in (0u32..).zip(&now) {
            derived
                .waiters
                .update_waiter(None, since(item), || Waiter::Item(name.clone(), position));
        }

        // A requested address blocks a pool's range change, but an automatically chosen one does
        // not.
        for address in now.iter().filter_map(|item| item.chosen) {
            if before.iter().any(|item| item.asked == Some(address)) {
                derived.waiters.on_address_stops_blocking(address);
            }
        }

        let named = before
            .iter()
            .chain(&now)
            .flat_map(|item| [item.asked, item.chosen])
            .flatten();
        for address in named.collect::<BTreeSet<IpAddr>>() {
            derived.sync_scheduler_address(tables, address);
        }
    }
}

impl Derive for EgressSpread {
    fn update_indexes(
        derived: &mut Derived,
        _: &Tables,
        egress: &Name,
        _: Option<&Self>,
        new: Option<&Self>,
    ) {
        derived.scheduler.set_zonal(egress, new.is_some());
    }
}

impl Derive for PlacementRow {
    fn update_indexes(
        derived: &mut Derived,
        _: &Tables,
        address: &IpAddr,
        _: Option<&PlacementRow>,
        new: Option<&PlacementRow>,
    ) {
        derived
            .scheduler
            .set_placement(*address, new.map(|row| (&row.node, row.pinned)));
    }
}

impl Derive for NodeRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        name: &Name,
        old: Option<&NodeRow>,
        new: Option<&NodeRow>,
    ) {
        for address in derived.lost.update_node(name, old, new) {
            derived.update_lost_pod_deadline(tables, address);
        }
        match new {
            Some(_) => derived.sync_scheduler_node(tables, name),
            None => derived.scheduler.remove_node(name),
        }
    }
}

impl Derive for Liveness {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        (): &(),
        _: Option<&Self>,
        _: Option<&Self>,
    ) {
        derived.sync_scheduler_nodes(tables);
    }
}

impl Derive for Session {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        node: &Name,
        _: Option<&Self>,
        _: Option<&Self>,
    ) {
        derived.sync_scheduler_node(tables, node);
    }
}

impl Derive for ExclusionRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        node: &Name,
        _: Option<&Self>,
        _: Option<&Self>,
    ) {
        derived.sync_scheduler_node(tables, node);
    }
}

impl Derive for Witnesses {
    fn update_indexes(_: &mut Derived, _: &Tables, (): &(), _: Option<&Self>, _: Option<&Self>) {}
}

impl Derive for PortsRow {
    fn update_indexes(_: &mut Derived, _: &Tables, _: &IpAddr, _: Option<&Self>, _: Option<&Self>) {
    }
}

impl Derive for AdoptionRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        (): &(),
        old: Option<&AdoptionRow>,
        new: Option<&AdoptionRow>,
    ) {
        if old.map(|row| row.mode) != new.map(|row| row.mode) {
            for (pool, row) in tables.pools() {
                derived
                    .spaces
                    .set_leaving(pool, &leaving_ranges(tables, row));
            }
            derived.update_all_withheld(tables);
        }
        // No address is chosen while an adoption is in progress, so what waiters wait for may be
        // different now.
        if old.map(|row| (row.complete, row.restored))
            != new.map(|row| (row.complete, row.restored))
        {
            derived.waiters.requeue_all();
        }
    }
}
