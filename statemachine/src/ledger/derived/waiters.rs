//! The wait queue: pending requests in order, and which of them to retry when an address is
//! released.
//!
//! A pending request needs a list of conditions to hold, each of which is cheap to test. It is
//! indexed under any one unmet condition, because it cannot proceed until that one holds. A
//! released address therefore wakes only the requests that it may help.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::shares::NamespaceUsage;
use super::spaces::Spaces;
use crate::object::{PoolId, ReservationId};
use crate::sets::{insert_into, remove_from};
use crate::{Name, Revision};

/// A pending request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::ledger) enum Waiter {
    Pool(PoolId),
    Reservation(ReservationId),
    /// An Egress, and the position of the item.
    Item(Name, u32),
}

/// A precondition of a pending reservation or Egress item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::ledger) enum Condition {
    /// It cannot be met until a spec changes.
    Never,
    /// One of these pools has `count` free addresses, contiguous if `in_one_run` is set, within the
    /// Namespace's quota.
    Room {
        pools: Vec<PoolId>,
        count: u128,
        in_one_run: bool,
        namespace: Option<Name>,
    },
    /// The Namespace's remaining quota of the pool is at least `count`.
    Share {
        pool: PoolId,
        namespace: Name,
        count: u128,
    },
    /// One of these pools has the address, and it is free.
    Address { pools: Vec<PoolId>, address: IpAddr },
}

impl Condition {
    pub(in crate::ledger) fn is_met(&self, spaces: &Spaces, shares: &NamespaceUsage) -> bool {
        match self {
            Condition::Never => false,
            Condition::Share {
                pool,
                namespace,
                count,
            } => shares.remaining_quota(pool, namespace) >= *count,
            Condition::Room {
                pools,
                count,
                in_one_run,
                namespace,
            } => {
                let room = |pool: &PoolId| {
                    spaces.free_space(pool).map_or(0, |space| {
                        if *in_one_run {
                            space.largest_free_run()
                        } else {
                            space.free()
                        }
                    })
                };
                let is_open = |pool| {
                    namespace
                        .as_ref()
                        .is_none_or(|namespace| shares.remaining_quota(pool, namespace) >= *count)
                };
                pools
                    .iter()
                    .any(|pool| room(pool) >= *count && is_open(pool))
            }
            Condition::Address { pools, address } => pools.iter().any(|pool| {
                spaces
                    .free_space(pool)
                    .is_some_and(|space| space.is_free(*address))
            }),
        }
    }

    /// The events that may satisfy an unmet condition.
    pub(in crate::ledger) fn wake_triggers(
        &self,
        spaces: &Spaces,
        shares: &NamespaceUsage,
    ) -> Vec<Watch> {
        match self {
            Condition::Never => Vec::new(),
            Condition::Share {
                pool,
                namespace,
                count,
            } => {
                vec![Watch::Share(pool.clone(), namespace.clone(), *count)]
            }
            Condition::Room {
                pools,
                count,
                in_one_run,
                namespace,
            } => {
                let watch = |pool: &PoolId| match namespace {
                    Some(namespace) if shares.remaining_quota(pool, namespace) < *count => {
                        Watch::Share(pool.clone(), namespace.clone(), *count)
                    }
                    _ if *in_one_run => Watch::Run(pool.clone(), *count),
                    _ => Watch::Count(pool.clone(), *count),
                };
                pools.iter().map(watch).collect()
            }
            // If none of these pools has the address, one gets it only when its ranges change,
            // which requeues all its users anyway.
            Condition::Address { pools, address } => {
                let theirs = pools
                    .iter()
                    .any(|pool| spaces.is_in_effective_ranges(pool, *address));
                theirs
                    .then_some(Watch::Address(*address))
                    .into_iter()
                    .collect()
            }
        }
    }
}

/// An event that wakes a waiter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::ledger) enum Watch {
    /// A pool has this many free addresses.
    Count(PoolId, u128),
    /// A pool has a free run of this length.
    Run(PoolId, u128),
    /// An address is free.
    Address(IpAddr),
    /// A Namespace has this much quota left in a pool.
    Share(PoolId, Name, u128),
}

/// All waiters, by the revision of their first wait.
#[derive(Clone, Debug, Default)]
pub(in crate::ledger) struct Waiters {
    order: BTreeMap<Revision, Waiting>,
    /// The pools among them. Each released address asks for these, however many others wait.
    waiting_pools: BTreeMap<Revision, PoolId>,
    by_watch: BTreeMap<Watch, BTreeSet<Revision>>,
    /// The waiters to retry, because their needs may have changed.
    due: BTreeSet<Revision>,
    /// The pools and addresses with releases since the last complete retry pass.
    freed_in: BTreeSet<PoolId>,
    freed: BTreeSet<IpAddr>,
    /// The pools and Namespaces whose quota usage dropped.
    freed_shares: BTreeSet<(PoolId, Name)>,
    /// Whether to recheck the waiting pools.
    pools: bool,
    /// The waiters that the current command checked. A rollback requeues them.
    checked: Vec<Revision>,
}

#[derive(Clone, Debug)]
struct Waiting {
    waiter: Waiter,
    /// Its conditions at the last check. `None` if it was never checked, or they may have changed.
    conditions: Option<Vec<Condition>>,
    watched: Vec<Watch>,
}

/// The waiters and their order follow from the rows. Everything else is only an optimization.
impl PartialEq for Waiters {
    fn eq(&self, other: &Waiters) -> bool {
        self.all().eq(other.all()) && self.waiting_pools == other.waiting_pools
    }
}

impl Waiters {
    /// All waiters, by their first wait.
    pub(in crate::ledger) fn all(&self) -> impl Iterator<Item = (Revision, &Waiter)> {
        self.order
            .iter()
            .map(|(since, waiting)| (*since, &waiting.waiter))
    }

    pub(in crate::ledger) fn get(&self, since: Revision) -> Option<&Waiter> {
        self.order.get(&since).map(|waiting| &waiting.waiter)
    }

    /// The waiting pools, by their first wait.
    pub(in crate::ledger) fn pools(&self) -> impl Iterator<Item = (Revision, &PoolId)> {
        self.waiting_pools
            .iter()
            .map(|(since, pool)| (*since, pool))
    }

    /// Adds, moves or removes a waiter.
    pub(super) fn update_waiter(
        &mut self,
        before: Option<Revision>,
        now: Option<Revision>,
        waiter: impl FnOnce() -> Waiter,
    ) {
        if before == now {
            return;
        }
        if let Some(since) = before {
            self.unwatch(since);
            self.order.remove(&since);
            self.waiting_pools.remove(&since);
            self.due.remove(&since);
        }
        if let Some(since) = now {
            let waiter = waiter();
            if let Waiter::Pool(pool) = &waiter {
                self.waiting_pools.insert(since, pool.clone());
            }
            self.order.insert(
                since,
                Waiting {
                    waiter,
                    conditions: None,
                    watched: Vec::new(),
                },
            );
            self.due.insert(since);
        }
    }

    pub(super) fn requeue(&mut self, since: Revision) {
        if let Some(waiting) = self.order.get_mut(&since) {
            waiting.conditions = None;
            self.due.insert(since);
        }
    }

    pub(super) fn requeue_all(&mut self) {
        for (since, waiting) in &mut self.order {
            waiting.conditions = None;
            self.due.insert(*since);
        }
        self.pools = true;
    }

    pub(super) fn freed(&mut self, pool: &PoolId, address: IpAddr) {
        if self.order.is_empty() {
            return;
        }
        if self.by_watch.contains_key(&Watch::Address(address)) {
            self.freed.insert(address);
        }
        if !self.freed_in.contains(pool) {
            self.freed_in.insert(pool.clone());
        }
    }

    pub(super) fn on_quota_freed(&mut self, pool: PoolId, namespace: Name) {
        if self.order.is_empty() {
            return;
        }
        let watches = |count| Watch::Share(pool.clone(), namespace.clone(), count);
        if self
            .by_watch
            .range(watches(0)..=watches(u128::MAX))
            .next()
            .is_some()
        {
            self.freed_shares.insert((pool, namespace));
        }
    }

    pub(super) fn on_pools_changed(&mut self) {
        self.pools = true;
    }

    /// An address that blocks a pool's range change was allocated. Other pools may no longer have
    /// to wait for that pool, unless another address already blocked it.
    pub(super) fn on_blocking_address_held(&mut self, since: Revision) {
        self.pools |= self
            .order
            .get(&since)
            .is_none_or(|waiting| waiting.watched.is_empty());
    }

    /// A held address no longer blocks a pool's range change.
    pub(super) fn on_address_stops_blocking(&mut self, address: IpAddr) {
        self.pools |= self.by_watch.contains_key(&Watch::Address(address));
    }

    pub(in crate::ledger) fn should_recheck_pools(&self) -> bool {
        let watched = |address: &IpAddr| {
            let waiter = self.by_watch.get(&Watch::Address(*address));
            waiter
                .into_iter()
                .flatten()
                .any(|since| matches!(self.get(*since), Some(Waiter::Pool(_))))
        };
        self.pools || self.freed.iter().any(watched)
    }

    /// Records a check of the waiting pools. Each watches the address that blocks it, if there is
    /// one.
    pub(in crate::ledger) fn watch_pools(&mut self, kept_by: Vec<(Revision, Option<IpAddr>)>) {
        for (since, address) in kept_by {
            self.checked.push(since);
            self.watch(since, address.map(Watch::Address).into_iter().collect());
        }
        self.pools = false;
    }

    /// The first reservation or Egress item to retry.
    pub(in crate::ledger) fn first_due(
        &self,
        spaces: &Spaces,
        shares: &NamespaceUsage,
    ) -> Option<Revision> {
        let first = |waiters: &BTreeSet<Revision>| {
            waiters
                .iter()
                .find(|since| !matches!(self.get(**since), Some(Waiter::Pool(_))))
                .copied()
        };
        let up_to = |least: Watch, most: Watch| {
            self.by_watch
                .range(least..=most)
                .filter_map(|(_, of)| first(of))
                .min()
        };

        let in_pools = self
            .freed_in
            .iter()
            .filter_map(|pool| spaces.free_space(pool).map(|space| (pool, space)));
        let in_pools = in_pools.flat_map(|(pool, space)| {
            let count = up_to(
                Watch::Count(pool.clone(), 0),
                Watch::Count(pool.clone(), space.free()),
            );
            let run = up_to(
                Watch::Run(pool.clone(), 0),
                Watch::Run(pool.clone(), space.largest_free_run()),
            );
            [count, run]
        });

        let free = |address: &&IpAddr| {
            let mut pools = self.freed_in.iter();
            pools.any(|pool| {
                spaces
                    .free_space(pool)
                    .is_some_and(|space| space.is_free(**address))
            })
        };
        let addresses = self
            .freed
            .iter()
            .filter(free)
            .map(|address| self.by_watch.get(&Watch::Address(*address)).and_then(first));

        let of_namespaces = self.freed_shares.iter().map(|(pool, namespace)| {
            let watches = |count| Watch::Share(pool.clone(), namespace.clone(), count);
            up_to(watches(0), watches(shares.remaining_quota(pool, namespace)))
        });

        in_pools
            .chain(addresses)
            .chain(of_namespaces)
            .chain([first(&self.due)])
            .flatten()
            .min()
    }

    pub(in crate::ledger) fn conditions(&self, since: Revision) -> Option<&[Condition]> {
        self.order.get(&since)?.conditions.as_deref()
    }

    /// Records that a waiter has an unmet condition, and the events that wake it.
    pub(in crate::ledger) fn checked(
        &mut self,
        since: Revision,
        conditions: Vec<Condition>,
        watches: Vec<Watch>,
    ) {
        self.watch(since, watches);
        self.checked.push(since);
        self.due.remove(&since);
        if let Some(waiting) = self.order.get_mut(&since) {
            waiting.conditions = Some(conditions);
        }
    }

    /// Keeps the results of the current command's checks.
    pub(in crate::ledger) fn commit(&mut self) {
        self.checked.clear();
    }

    /// Requeues the waiters that the current command checked, because the results may not hold for
    /// the restored rows.
    pub(in crate::ledger) fn roll_back(&mut self) {
        for since in std::mem::take(&mut self.checked) {
            self.requeue(since);
            self.pools = true;
        }
    }

    /// Ends a retry pass in which every waiter was found to be blocked.
    pub(in crate::ledger) fn finish_retry_pass(&mut self) {
        self.freed_in.clear();
        self.freed.clear();
        self.freed_shares.clear();
        // Only pools are left in `due`, and they are rechecked together.
        self.due.clear();
    }

    fn watch(&mut self, since: Revision, watches: Vec<Watch>) {
        self.unwatch(since);
        let Some(waiting) = self.order.get_mut(&since) else {
            return;
        };
        for watch in &watches {
            insert_into(&mut self.by_watch, watch, since);
        }
        waiting.watched = watches;
    }

    fn unwatch(&mut self, since: Revision) {
        let Some(waiting) = self.order.get_mut(&since) else {
            return;
        };
        for watch in std::mem::take(&mut waiting.watched) {
            remove_from(&mut self.by_watch, &watch, &since);
        }
    }
}

#[test]
fn only_a_pool_that_still_waits_is_listed_among_the_pools() {
    let pool = PoolId {
        kind: crate::PoolKind::IpPool,
        name: "pods".into(),
    };
    let mut waiters = Waiters::default();
    waiters.update_waiter(None, Some(1), || Waiter::Item("web".into(), 0));
    waiters.update_waiter(None, Some(2), || Waiter::Pool(pool.clone()));
    waiters.update_waiter(Some(2), Some(3), || Waiter::Pool(pool.clone()));
    assert_eq!(Vec::from_iter(waiters.pools()), [(3, &pool)]);

    waiters.update_waiter(Some(3), None, || Waiter::Pool(pool.clone()));
    assert_eq!((waiters.pools().count(), waiters.all().count()), (0, 1));
}
