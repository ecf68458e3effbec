//! In-memory indexes. They are a pure function of the rows, and are never stored.
//!
//! Each index maintains its own invariant. [`Derive`] feeds it row changes one at a time, and is
//! the only place that maps rows to indexes. Nothing else writes to an index, with two exceptions:
//! the scheduler decides first and sees the resulting rows afterwards, and the retry hints in
//! [`waiters`] never affect a result.

pub(super) mod bindings;
pub(super) mod holders;
pub(super) mod lost;
pub(super) mod previous_owners;
pub(super) mod runs;
mod sets;
mod shares;
pub(super) mod spaces;
pub(super) mod waiters;
mod withheld;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use crate::address_user::AddressUser;
use crate::attachment::AttachmentId;
use crate::floating::FloatingRow;
use crate::holder::Holder;
use crate::kinds::Kind;
use crate::object::{PoolId, PoolKind, StatefulSetId};
use crate::packed::{PackedSet, pack_enum};
use crate::row::{
    AdoptionRow, AgentRow, AllocationOrder, AttachmentRow, ConfirmedRow, CoolingRow, EgressItemRow,
    EgressRest, EgressRow, EgressSpread, GrantRow, IdentityRow, LostRow, NodeRow, OrdinalRow,
    PlacementRow, PoolOptions, PoolRow, PoolUse, PoolUser, PoolWork, ReservationRow, RetiredRow,
    RunningRow,
};
use crate::scheduler::{AddressInput, NodeInput, Scheduler};
use crate::session::{ExclusionRow, Liveness, Session};
use crate::settings::Settings;
use crate::witness::Witnesses;
use crate::{Family, Millis, Name, Revision, Tables, pool_spec};

use bindings::Bindings;
use holders::Holders;
use lost::LostPods;
use previous_owners::{PreviousOwners, list_changes};
use sets::{insert_into, remove_from};
use shares::NamespaceUsage;
use spaces::{Spaces, Tail};
use waiters::{Waiter, Waiters};
use withheld::NodesByAddress;

/// All indexes.
#[derive(Clone, Debug, Default)]
pub(super) struct Derived {
    /// The free, cooling and headroom addresses of each pool, and the held ones of retired pools.
    pub(super) spaces: Spaces,
    pub(super) holders: Holders,
    pub(super) previous_owners: PreviousOwners,
    pub(super) bindings: Bindings,
    /// Each Namespace's usage of each pool.
    pub(super) shares: NamespaceUsage,
    /// The termination times of lost Pods.
    pub(super) lost: LostPods,
    /// The attachments of each address.
    pub(super) attached: BTreeSet<(IpAddr, AttachmentId)>,
    /// The Nodes that have each address.
    pub(super) nodes_by_address: NodesByAddress,
    /// The objects that name each address.
    pub(super) users_by_address: BTreeMap<IpAddr, BTreeSet<AddressUser>>,
    /// The addresses that Pods hold under each identity, by Namespace and name.
    pub(super) addresses_by_identity: BTreeMap<(Name, Name), BTreeSet<IpAddr>>,
    pub(super) deadlines: PackedSet<(Millis, Deadline)>,
    pub(super) pool_users: PoolUsers,
    /// Reservations with work that entries left to the next.
    pub(super) pending: BTreeSet<(Revision, StatefulSetId)>,
    /// Pools with work that entries left to the next.
    pub(super) pool_works: BTreeSet<(Revision, PoolId)>,
    /// The pending requests.
    pub(super) waiters: Waiters,
    /// Which Node hosts which egress IP.
    pub(super) scheduler: Scheduler,
}

/// A timer. Timers with the same deadline fire in this order: R1.9.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deadline {
    /// The retention of an ordinal.
    Retention(StatefulSetId, u32),
    /// The cooling of an address.
    CoolDown(IpAddr),
    /// The last lost Pod that may run with an address.
    LostPods(IpAddr),
    /// The first attachment of a Node without an agent.
    Attachments(Name),
    /// The memory of an address.
    Remembered(IpAddr),
    /// The mark of a displaced owner.
    Displaced(StatefulSetId),
}

pack_enum!(Deadline {
    0 => Retention(id: plain, ordinal: plain),
    1 => CoolDown(address: plain),
    2 => LostPods(address: plain),
    3 => Attachments(node: plain),
    4 => Remembered(address: plain),
    5 => Displaced(id: plain),
});

/// The objects that reference each pool.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PoolUsers(BTreeMap<PoolId, BTreeSet<PoolUser>>);

impl PoolUsers {
    /// Reservations by ID, and then Egresses by creation key.
    pub(super) fn users(&self, pool: &PoolId) -> impl Iterator<Item = &PoolUser> {
        self.0.get(pool).into_iter().flatten()
    }

    /// The first user of a pool from this bound on.
    pub(super) fn first_user_from(
        &self,
        pool: &PoolId,
        from: Bound<&PoolUser>,
    ) -> Option<PoolUser> {
        self.0
            .get(pool)?
            .range((from, Bound::Unbounded))
            .next()
            .cloned()
    }

    /// Replaces a user's pool references.
    fn update_user<'a>(
        &mut self,
        kind: PoolKind,
        before: Option<(PoolUser, impl Iterator<Item = &'a Name>)>,
        now: Option<(PoolUser, impl Iterator<Item = &'a Name>)>,
    ) {
        let id = |name: &Name| PoolId {
            kind,
            name: name.clone(),
        };
        if let Some((user, pools)) = before {
            pools.for_each(|pool| remove_from(&mut self.0, &id(pool), &user));
        }
        if let Some((user, pools)) = now {
            pools.for_each(|pool| insert_into(&mut self.0, &id(pool), user.clone()));
        }
    }
}

/// A row type that may feed indexes.
pub(super) trait Derive: Kind {
    /// Handles a row's change from `old` to `new`. The tables already have the new one.
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        key: &Self::Key,
        old: Option<&Self>,
        new: Option<&Self>,
    );

    /// Saves memory for an unpacked row that is about to be put, by reusing equal names of other
    /// rows.
    fn intern_names(&mut self, _key: &mut Self::Key, _: &Tables) {}
}

macro_rules! nothing_is_derived_from {
    ($($row:ident),*) => { $(
        impl Derive for $row {
            fn update_indexes(_: &mut Derived, _: &Tables, _: &Self::Key, _: Option<&Self>, _: Option<&Self>) {}
        }
    )* };
}

nothing_is_derived_from!(PoolUse, EgressRest, RunningRow, ConfirmedRow, FloatingRow);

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
            // The policy decides whether a Node that is away counts as live: R22.12.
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
        let before = old.map(|row| row.ranges.as_slice()).unwrap_or_default();
        let now = new.map(|row| row.ranges.as_slice()).unwrap_or_default();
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
        _: &Tables,
        pool: &PoolId,
        old: Option<&RetiredRow>,
        new: Option<&RetiredRow>,
    ) {
        let ranges =
            |row: Option<&RetiredRow>| row.map(|row| row.ranges.clone()).unwrap_or_default();
        let before = ranges(old);
        let now = ranges(new);
        if before != now {
            derived.spaces.set_retired(pool, &before, &now);
            derived.waiters.on_pools_changed();
        }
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
fn reservation_of(grant: &GrantRow) -> Option<&StatefulSetId> {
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
        id: &StatefulSetId,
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
        key: &(StatefulSetId, u32),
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
        let items = |row: Option<&EgressRow>| row.map(|row| row.items.clone()).unwrap_or_default();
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

impl Derive for AdoptionRow {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        (): &(),
        old: Option<&AdoptionRow>,
        new: Option<&AdoptionRow>,
    ) {
        if old.map(|row| row.mode) != new.map(|row| row.mode) {
            derived.update_all_withheld(tables);
        }
        // No address is chosen while an adoption is in progress, so what waiters wait for may be
        // different now.
        if old.map(|row| row.complete) != new.map(|row| row.complete) {
            derived.waiters.requeue_all();
        }
    }
}

impl Derived {
    pub(super) fn attached_to(&self, address: IpAddr) -> impl Iterator<Item = &AttachmentId> {
        let from = self.attached.range((address, AttachmentId::default())..);
        from.take_while(move |(of, _)| *of == address)
            .map(|(_, id)| id)
    }

    /// Frees an address in the pool that it was granted from, and holds it in the pool that it is
    /// granted from now.
    fn update_pool_space(
        &mut self,
        tables: &Tables,
        address: IpAddr,
        before: Option<&PoolId>,
        now: Option<&PoolId>,
    ) {
        if before == now {
            return;
        }

        if let Some(pool) = before {
            self.spaces.release(pool, address);
            self.waiters.freed(pool, address);
        }

        let Some(pool) = now else { return };
        self.spaces.hold(pool, address);

        // A held leaving address blocks the pool's range change, so other pools may no longer have
        // to wait for it.
        if let Some((since, _)) = tables
            .pools()
            .get(pool)
            .and_then(|row| row.waiting.as_ref())
            && self
                .spaces
                .free_space(pool)
                .is_some_and(|space| space.is_leaving(address))
        {
            self.waiters.on_blocking_address_held(*since);
        }
    }

    /// Moves one address from one Namespace's usage of a pool to another's.
    fn move_namespace_usage(
        &mut self,
        before: Option<(PoolId, Name)>,
        now: Option<(PoolId, Name)>,
    ) {
        if before == now {
            return;
        }
        if let Some((pool, namespace)) = before {
            self.shares.remove(&pool, &namespace);
            self.waiters.on_quota_freed(pool, namespace);
        }
        if let Some((pool, namespace)) = now {
            self.shares.add(&pool, &namespace);
        }
    }

    /// The attachments of a Node without an agent must end, so they are due at time 0: R21.18.
    fn update_attachment_deadline(&mut self, tables: &Tables, node: &Name) {
        let deadline = (0, Deadline::Attachments(node.clone()));
        if !tables.agents().contains_key(node) && tables.attachments_on(node).next().is_some() {
            self.deadlines.insert(&deadline);
        } else {
            self.deadlines.remove(&deadline);
        }
    }

    fn update_lost_pod_deadline(&mut self, tables: &Tables, address: IpAddr) {
        let (before, now) = self.lost.refresh_deadline(tables, address);
        if before == now {
            return;
        }
        if let Some(end) = before {
            self.deadlines.remove(&(end, Deadline::LostPods(address)));
        }
        if let Some(end) = now {
            self.deadlines.insert(&(end, Deadline::LostPods(address)));
        }
    }

    /// Updates the headroom after a reservation's blocks.
    fn update_headroom(&mut self, tables: &Tables, id: &StatefulSetId, families: &[Family]) {
        match tables.reservations().get(id) {
            Some(row) => self.update_headroom_from_row(tables, id, row, families),
            None => families
                .iter()
                .for_each(|family| self.spaces.set_tail(id, *family, None)),
        }
    }

    fn update_headroom_from_row(
        &mut self,
        tables: &Tables,
        id: &StatefulSetId,
        row: &ReservationRow,
        families: &[Family],
    ) {
        for family in families {
            let tail = self.compute_headroom_tail(tables, id, row, *family);
            self.spaces.set_tail(id, *family, tail);
        }
    }

    /// Where a reservation's headroom begins in a family, and how much it wants: R4.10, R4.11,
    /// R18.19.
    fn compute_headroom_tail(
        &self,
        tables: &Tables,
        id: &StatefulSetId,
        row: &ReservationRow,
        family: Family,
    ) -> Option<Tail> {
        let spec = row.spec.as_ref()?;
        let is_to_plan = row.pending.is_some_and(|pending| pending.plan);
        if spec.headroom == 0 && !is_to_plan {
            return None;
        }
        let held = self.holders.reservation_holdings(id)?;
        let block = held.single_block(family)?;
        // Addresses that are still to be granted are kept free like headroom.
        let left = if is_to_plan {
            spec.replicas.saturating_sub(held.len(family))
        } else {
            0
        };
        let want = spec.headroom.saturating_add(left);
        let pool = &tables.grants().get(&block.first)?.pool;
        let in_one_range = self
            .spaces
            .free_space(pool)?
            .range_of(block.first)?
            .contains(block.last);
        (want > 0 && in_one_range && pool.kind == id.pool_kind() && spec.pools.contains(&pool.name))
            .then(|| Tail {
                pool: pool.clone(),
                last: block.last,
                want,
            })
    }

    fn sync_scheduler_node(&mut self, tables: &Tables, name: &Name) {
        let Some((row, life)) = tables.nodes().get(name).zip(tables.life(name)) else {
            return;
        };
        let excluded = tables.excluded(name).cloned().unwrap_or_default();
        let input = NodeInput {
            labels: row.labels.clone(),
            life,
            drained: row.drained,
            excluded,
            capacity: row.capacity,
        };
        self.scheduler.put_node(name, input);
    }

    fn sync_scheduler_nodes(&mut self, tables: &Tables) {
        for name in tables.nodes().keys() {
            self.sync_scheduler_node(tables, name);
        }
    }

    /// Notifies the scheduler of an address that an Egress holds, or no longer holds.
    fn sync_scheduler_address(&mut self, tables: &Tables, address: IpAddr) {
        let input = scheduler_input_for(tables, address);
        if self.scheduler.declared(address) == input {
            return;
        }
        match input {
            Some(input) => {
                let at = tables
                    .placements()
                    .get(&address)
                    .map(|row| (row.node.clone(), row.pinned));
                self.scheduler
                    .put_address(address, AddressInput { at, ..input });
            }
            None => drop(self.scheduler.remove_address(address)),
        }
    }

    /// Has a pending reservation retried, because its needs may have changed.
    fn requeue_reservation(&mut self, tables: &Tables, id: &StatefulSetId) {
        tables
            .reservations()
            .get(id)
            .into_iter()
            .for_each(|row| self.requeue_if_waiting(row));
    }

    fn requeue_if_waiting(&mut self, row: &ReservationRow) {
        if let Some((since, _)) = &row.waiting {
            self.waiters.requeue(*since);
        }
    }

    fn requeue_egress_items(&mut self, tables: &Tables, egress: &Name) {
        let items = tables
            .egresses()
            .get(egress)
            .into_iter()
            .flat_map(|row| &row.items);
        for (since, _) in items.filter_map(|item| item.waiting.as_ref()) {
            self.waiters.requeue(*since);
        }
    }
}

/// The scheduler's input for an address, without its placement. `None` unless an Egress holds it
/// for one of its items.
fn scheduler_input_for(tables: &Tables, address: IpAddr) -> Option<AddressInput> {
    let grant = tables.grants().get(&address)?;
    let Holder::Egress { name } = &grant.holder else {
        return None;
    };
    let row = tables.egresses().get(name)?;
    let has = |item: &EgressItemRow| {
        item.pool.as_ref() == Some(&grant.pool.name) && item.granted() == Some(address)
    };
    let (position, item) = (0u32..).zip(&row.items).find(|(_, item)| has(item))?;
    let order = (row.created.clone(), position);
    Some(AddressInput {
        egress: name.clone(),
        order,
        pool: item.pool.clone()?,
        at: None,
    })
}
