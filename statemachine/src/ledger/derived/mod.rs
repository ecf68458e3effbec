//! In-memory indexes. They are a pure function of the rows, and are never stored.
//!
//! Each index maintains its own invariant. [`Derive`] feeds it row changes one at a time, and is
//! the only place that maps rows to indexes. Nothing else writes to an index, with two exceptions:
//! the scheduler decides first and sees the resulting rows afterwards, and the hints in
//! [`waiters`] and [`superseded`] never affect a result.

pub(super) mod bindings;
pub(super) mod holders;
pub(super) mod lost;
pub(super) mod previous_owners;
mod row_changes;
pub(super) mod runs;
mod shares;
pub(super) mod spaces;
pub(super) mod superseded;
pub(super) mod waiters;
mod withheld;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use crate::address_user::AddressUser;
use crate::attachment::AttachmentId;
use crate::holder::Holder;
use crate::kinds::Kind;
use crate::object::{PoolId, PoolKind, ReservationId};
use crate::packed::{PackedSet, pack_enum};
use crate::row::{EgressItemRow, PoolUser, ReservationRow};
use crate::scheduler::{AddressInput, NodeInput, Scheduler};
use crate::{Family, Millis, Name, Revision, Tables};

use crate::sets::{insert_into, remove_from};
use bindings::Bindings;
use holders::Holders;
use lost::LostPods;
use previous_owners::PreviousOwners;
use shares::NamespaceUsage;
use spaces::{Spaces, Tail};
use superseded::Superseded;
use waiters::Waiters;

/// All indexes.
#[derive(Clone, Debug, Default)]
pub(super) struct Derived {
    /// The free, cooling and headroom addresses of each pool, and the held ones of retired pools.
    pub(super) spaces: Spaces,
    pub(super) holders: Holders,
    pub(super) superseded: Superseded,
    pub(super) previous_owners: PreviousOwners,
    pub(super) bindings: Bindings,
    /// Each Namespace's usage of each pool.
    pub(super) shares: NamespaceUsage,
    /// The termination times of lost Pods.
    pub(super) lost: LostPods,
    /// The attachments of each address.
    pub(super) attached: BTreeSet<(IpAddr, AttachmentId)>,
    /// The Nodes that have each address.
    pub(super) nodes_by_address: BTreeMap<IpAddr, BTreeSet<Name>>,
    /// The objects that name each address.
    pub(super) users_by_address: BTreeMap<IpAddr, BTreeSet<AddressUser>>,
    /// The addresses that Pods hold under each identity, by Namespace and name.
    pub(super) addresses_by_identity: BTreeMap<(Name, Name), BTreeSet<IpAddr>>,
    /// The UIDs of the Pods with floating IPs on each Node.
    pub(super) floating_pods_by_node: BTreeMap<Name, BTreeSet<Name>>,
    pub(super) deadlines: PackedSet<(Millis, Deadline)>,
    pub(super) pool_users: PoolUsers,
    /// Reservations with work that entries left to the next.
    pub(super) pending: BTreeSet<(Revision, ReservationId)>,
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
    Retention(ReservationId, u32),
    /// The cooling of an address.
    CoolDown(IpAddr),
    /// The last lost Pod that may run with an address.
    LostPods(IpAddr),
    /// The first attachment of a Node without an agent.
    Attachments(Name),
    /// The memory of an address.
    Remembered(IpAddr),
    /// The mark of a displaced owner.
    Displaced(ReservationId),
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

            // Another waiting pool may want the range in which this was the last address: R3.41.
            let space = self.spaces.free_space(pool);
            if self.waiters.pools().nth(1).is_some()
                && space.is_some_and(|it| it.is_leaving(address))
            {
                self.waiters.on_pools_changed();
            }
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
    fn update_headroom(&mut self, tables: &Tables, id: &ReservationId, families: &[Family]) {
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
        id: &ReservationId,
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
        id: &ReservationId,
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
    fn requeue_reservation(&mut self, tables: &Tables, id: &ReservationId) {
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
