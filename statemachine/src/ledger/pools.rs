//! Pool commands, and a pool's desired, effective and retired ranges. `spec/03-changing-pools.md`
//! specifies when new ranges take effect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use super::Ledger;
use super::rejections::{check_same_source, malformed, not_held_outcome};
use crate::change::Event;
use crate::command::{DeletePool, PutPool};
use crate::holder::Holder;
use crate::object::{ObjectId, PoolId, PoolKind, Source};
use crate::outcome::{Note, Outcome, Rejection};
use crate::row::{PoolExclusions, PoolOptions, PoolRow, PoolUse, PoolUser, PoolWork};
use crate::waiting::Waiting;
use crate::{Range, Revision, pool_spec};

/// Waiting pools that can take effect together, each with the revision of its first wait and its
/// desired ranges.
pub(super) type ReadyPools = Vec<(Revision, PoolId, Vec<Range>)>;

impl Ledger {
    /// Creates or updates a pool: R2.16, R3.1 to R3.9, R3.32.
    pub(super) fn put_pool(
        &mut self,
        source: &Source,
        put: &PutPool,
    ) -> Result<Outcome, Rejection> {
        let ranges = pool_spec::usable_in(self.mode(), put)?;
        if put.pool.name.is_empty() || put.pool.name.len() > 253 {
            return Err(malformed("metadata.name", &put.pool.name, "1 to 253 bytes"));
        }
        if let Some(old) = self.tables().pools().get(&put.pool).cloned() {
            check_same_source(put.pool.kind.name(), &put.pool.name, &old.source, source)?;
            if old.wanted.uid != put.uid {
                self.replace_pool(source, put, &old, &ranges);
            } else if old.wanted != *put {
                check_immutable_fields(&old.wanted, put)?;
                self.record_pool(source, put, old.ranges, old.waiting);
                self.activate_ranges_or_wait(&put.pool, ranges);
            }
        } else {
            self.record_pool(source, put, Vec::new(), None);
            self.activate_ranges_or_wait(&put.pool, ranges);
        }
        Ok(Outcome::default())
    }

    /// Records the desired spec. Everything but the ranges takes effect at once: R3.1, R3.2.
    pub(super) fn record_pool(
        &mut self,
        source: &Source,
        put: &PutPool,
        ranges: Vec<Range>,
        waiting: Option<(Revision, Waiting)>,
    ) {
        let stamp = self.emit(Event::Put(ObjectId::Pool(put.pool.clone())));
        let row = PoolRow {
            source: source.clone(),
            wanted: put.clone(),
            ranges,
            waiting,
            stamp,
        };
        self.put(put.pool.clone(), row);
        self.put(put.pool.clone(), PoolUse { stamp });
    }

    /// Activates the wanted ranges, or those that it can and records what the rest waits for: R3.3,
    /// R3.39.
    pub(super) fn activate_ranges_or_wait(&mut self, pool: &PoolId, ranges: Vec<Range>) {
        let Some(blocker) = self.find_range_blocker(pool, &ranges) else {
            return self.activate_ranges(&[(pool.clone(), ranges)]);
        };

        self.set_pool_waiting(pool, Some(blocker));
        if let Some(grown) = self.plan_growth(pool, &ranges) {
            let cool_down = self.tables().pools()[pool].wanted.cool_down;
            self.set_ranges(pool, &grown, cool_down);
        }
    }

    /// Activates the wanted ranges of these pools together. Each pool gives up addresses before any
    /// pool gets new ones, so that pools can swap their ranges: R3.13, R3.14, R3.20 to R3.22.
    pub(super) fn activate_ranges(&mut self, pools: &[(PoolId, Vec<Range>)]) {
        if let [_, _, ..] = pools {
            let mut left = false;
            for (pool, ranges) in pools {
                let Some(row) = self.tables().pools().get(pool) else {
                    continue;
                };
                let kept = intersect_ranges(&row.ranges, ranges);
                let cool_down = row.wanted.cool_down;
                left |= self.set_ranges(pool, &kept, cool_down);
            }
            if left {
                return;
            }
        }
        for (pool, ranges) in pools {
            self.set_pool_waiting(pool, None);
            let cool_down = self
                .tables()
                .pools()
                .get(pool)
                .map_or(0, |row| row.wanted.cool_down);
            self.set_ranges(pool, ranges, cool_down);
        }
    }

    /// Replaces a pool's effective ranges: R3.15 to R3.18. Addresses held outside them get
    /// `cool_down` on release. Returns whether there are any.
    pub(super) fn set_ranges(&mut self, pool: &PoolId, ranges: &[Range], cool_down: u64) -> bool {
        let Some(row) = self
            .tables()
            .pools()
            .get(pool)
            .filter(|row| row.ranges != ranges)
            .cloned()
        else {
            return false;
        };
        let gone: Vec<Range> = row
            .ranges
            .iter()
            .flat_map(|range| range.without_all(ranges))
            .collect();
        let left = self.is_any_held(pool, &gone);
        self.put(
            pool.clone(),
            PoolRow {
                ranges: ranges.to_vec(),
                ..row.clone()
            },
        );
        self.update_retired_ranges(pool, if left { &gone } else { &[] }, ranges, cool_down);
        self.clear_cooling_outside_pools(&row.ranges);
        if left {
            self.begin_pool_work(pool);
        }
        left
    }

    fn find_range_blocker(&self, pool: &PoolId, ranges: &[Range]) -> Option<Waiting> {
        self.find_pool_overlap(pool, ranges)
            .or_else(|| self.find_held_range_blocker(pool, ranges))
    }

    /// The first range that overlaps with another pool: R3.4, R3.5. O(ranges x log of all ranges).
    pub(super) fn find_pool_overlap(&self, pool: &PoolId, ranges: &[Range]) -> Option<Waiting> {
        let spaces = self.spaces();
        ranges.iter().find_map(|range| {
            let (with, theirs) = if let Some(with) = spaces
                .pools_overlapping(*range)
                .filter(|other| *other != pool)
                .min()
            {
                (with, &self.tables().pools().get(with)?.ranges)
            } else {
                let with = spaces
                    .retired_pools_overlapping(*range)
                    .filter(|other| *other != pool)
                    .min()?;
                (with, &self.tables().retired().get(with)?.ranges)
            };
            let common = theirs.iter().find_map(|other| range.intersection(*other))?;
            Some(Waiting::PoolOverlap {
                range: common,
                with: with.clone(),
            })
        })
    }

    /// The held addresses that block the change to these ranges: R3.6, R3.7.
    fn find_held_range_blocker(&self, pool: &PoolId, ranges: &[Range]) -> Option<Waiting> {
        let kept: BTreeSet<IpAddr> = self.held_addresses_outside(pool, ranges).collect();
        let address = *kept.first()?;
        let by = self.tables().grants().get(&address)?.holder;
        Some(Waiting::RangeStillHeld {
            address,
            by,
            held: kept.len() as u64,
        })
    }

    /// Like `find_held_range_blocker`, for queries of a waiting pool. It is cheaper, because an
    /// IPPool has the count already.
    fn describe_held_range_blocker(&self, pool: &PoolId, ranges: &[Range]) -> Option<Waiting> {
        if pool.kind == PoolKind::ExternalIpPool {
            return self.find_held_range_blocker(pool, ranges);
        }
        let address = self.held_addresses_outside(pool, ranges).next()?;
        let by = self.tables().grants().get(&address)?.holder;
        let held = self.spaces().free_space(pool)?.held_leaving();
        Some(Waiting::RangeStillHeld {
            address,
            by,
            held: u64::try_from(held).unwrap_or(u64::MAX),
        })
    }

    /// Held addresses that lie in the ranges in effect of a pool and not in these. Those that the
    /// ledger chose for Egresses are left out.
    fn held_addresses_outside<'a>(
        &'a self,
        pool: &'a PoolId,
        ranges: &'a [Range],
    ) -> impl Iterator<Item = IpAddr> + 'a {
        let in_force = self
            .tables()
            .pools()
            .get(pool)
            .map_or_default(|row| row.ranges.as_slice());
        let dropped = in_force.iter().flat_map(|range| range.without_all(ranges));
        let held =
            dropped.flat_map(|range| self.tables().grants().range(range.first()..=range.last()));
        held.filter(|(_, grant)| grant.pool == *pool)
            .map(|(address, _)| address)
            .filter(|a| !self.is_auto_allocated_egress_ip(*a))
    }

    fn is_auto_allocated_egress_ip(&self, address: IpAddr) -> bool {
        let Some(Holder::Egress { name }) = self
            .tables()
            .grants()
            .get(&address)
            .map(|grant| grant.holder)
        else {
            return false;
        };
        let items = self
            .tables()
            .egresses()
            .get(&name)
            .map_or_default(|row| row.items.as_slice());
        items.iter().any(|item| item.chosen == Some(address))
    }

    /// The waiting pools that can take effect together: R3.11, R3.12. For each of the others, the
    /// address that blocks it, if any.
    pub(super) fn evaluate_waiting_pools(&self) -> (ReadyPools, Vec<(Revision, Option<IpAddr>)>) {
        let wanted = |(since, pool): (Revision, &PoolId)| {
            let row = self.tables().pools().get(pool)?;
            Some((
                since,
                pool.clone(),
                pool_spec::usable_in(self.mode(), &row.wanted).ok()?,
            ))
        };
        let mut together: ReadyPools = self.waiters().pools().filter_map(wanted).collect();

        let mut kept_by = Vec::new();
        let mut before = usize::MAX;
        while together.len() < before {
            before = together.len();
            let mut members: BTreeSet<PoolId> =
                together.iter().map(|(_, pool, _)| pool.clone()).collect();
            let mut claimed = BTreeMap::new();
            together.retain(|(since, pool, ranges)| {
                let kept = self.held_addresses_outside(pool, ranges).next();
                let others = |other: &PoolId| other != pool && !members.contains(other);
                let taken = ranges.iter().any(|range| {
                    self.spaces().pools_overlapping(*range).any(others)
                        || self
                            .spaces()
                            .retired_pools_overlapping(*range)
                            .any(|other| other != pool)
                        || overlaps_claimed(&claimed, *range)
                });
                let stays = kept.is_none() && !taken;
                if stays {
                    claimed.extend(ranges.iter().map(|range| (range.first(), *range)));
                } else {
                    members.remove(pool);
                    kept_by.push((*since, kept));
                }
                stays
            });
        }

        if together.is_empty() {
            // A pool may have been dropped because of a candidate before it that was dropped later.
            let wanted = self.waiters().pools().filter_map(wanted);
            let alone = |(_, pool, ranges): &(Revision, PoolId, Vec<Range>)| {
                self.find_range_blocker(pool, ranges).is_none()
            };
            together.extend(wanted.into_iter().find(alone));
        }
        (together, kept_by)
    }

    /// The current pending reason of a pool, if it is pending.
    pub fn pool_waiting(&self, pool: &PoolId) -> Option<Waiting> {
        let row = self.tables().pools().get(pool)?;
        let (_, recorded) = row.waiting.as_ref()?;
        let ranges = pool_spec::usable_in(self.mode(), &row.wanted).ok()?;
        let blocker = self
            .find_pool_overlap(pool, &ranges)
            .or_else(|| self.describe_held_range_blocker(pool, &ranges));
        Some(blocker.unwrap_or_else(|| recorded.clone()))
    }

    /// Records or clears the pending reason of a pool: R3.8, R3.9.
    fn set_pool_waiting(&mut self, pool: &PoolId, blocker: Option<Waiting>) {
        let Some(mut row) = self.tables().pools().get(pool).cloned() else {
            return;
        };
        let object = ObjectId::Pool(pool.clone());
        match (&row.waiting, blocker) {
            (None, None) => return,
            (Some((_, old)), Some(new)) if *old == new => return,
            (Some(_), None) => {
                row.stamp = self.emit(Event::Met { object, item: None });
                row.waiting = None;
            }
            (old, Some(new)) => {
                let since = old.as_ref().map(|(since, _)| *since);
                row.stamp = self.emit(Event::Waits {
                    object,
                    item: None,
                    waiting: vec![new.clone()],
                });
                row.waiting = Some((since.unwrap_or(row.stamp.revision), new));
            }
        }
        let stamp = row.stamp;
        self.put(pool.clone(), row);
        self.put(pool.clone(), PoolUse { stamp });
    }

    /// Deletes a pool, or retires it while any of its addresses is held: R3.25 to R3.29, R3.31.
    pub(super) fn delete_pool(
        &mut self,
        source: &Source,
        delete: &DeletePool,
    ) -> Result<Outcome, Rejection> {
        let Some(row) = self.tables().pools().get(&delete.pool) else {
            return Ok(not_held_outcome(None, None));
        };
        check_same_source(
            delete.pool.kind.name(),
            &delete.pool.name,
            &row.source,
            source,
        )?;
        if row.wanted.uid != delete.uid {
            return Ok(not_held_outcome(
                Some(row.wanted.uid.clone()),
                Some(row.stamp.revision),
            ));
        }
        self.emit(Event::Deleted(ObjectId::Pool(delete.pool.clone())));
        if let Some(row) = self.remove::<PoolRow>(&delete.pool) {
            self.remove::<PoolUse>(&delete.pool);
            self.remove::<PoolExclusions>(&delete.pool);
            self.remove::<PoolOptions>(&delete.pool);
            let held = self.is_any_held(&delete.pool, &row.ranges);
            self.update_retired_ranges(
                &delete.pool,
                if held { &row.ranges } else { &[] },
                &[],
                row.wanted.cool_down,
            );
            self.clear_cooling_outside_pools(&row.ranges);
        }
        self.begin_pool_work(&delete.pool);
        Ok(Outcome::default())
    }

    /// How many addresses a retired pool of this name still holds, if there is one: R15.18.
    pub(super) fn retired_pool_note(&self, pool: &PoolId) -> Option<Note> {
        let held = self.spaces().count_retired_addresses(pool);
        (held > 0).then_some(Note::Retired { held })
    }

    /// Whether the pool has any held address in these ranges.
    pub(super) fn is_any_held(&self, pool: &PoolId, ranges: &[Range]) -> bool {
        ranges.iter().any(|range| {
            let mut inside = self.tables().grants().range(range.first()..=range.last());
            inside.any(|(_, grant)| grant.pool == *pool)
        })
    }

    /// Adds the ranges `more` to the retired row of a pool, and takes those that are in effect out
    /// of it: R3.15, R3.16.
    pub(super) fn update_retired_ranges(
        &mut self,
        pool: &PoolId,
        more: &[Range],
        in_force: &[Range],
        cool_down: u64,
    ) {
        let old = self.tables().retired().get(pool).cloned();
        let before = old.as_ref().map_or_default(|row| row.ranges.as_slice());
        let mut ranges: Vec<Range> = before
            .iter()
            .flat_map(|range| range.without_all(in_force))
            .collect();
        ranges.extend_from_slice(more);
        if ranges != before {
            let cool_down = old
                .filter(|_| more.is_empty())
                .map_or(cool_down, |row| row.cool_down);
            self.put_retired_pool(pool, ranges, cool_down);
        }
    }

    /// Puts another object in the place of a pool with the same name: R3.32 to R3.36.
    fn replace_pool(&mut self, source: &Source, put: &PutPool, old: &PoolRow, ranges: &[Range]) {
        let pool = &put.pool;
        self.emit(Event::Deleted(ObjectId::Pool(pool.clone())));
        self.record_pool(source, put, old.ranges.clone(), None);
        if let Some(blocker) = self.find_pool_overlap(pool, ranges) {
            self.set_ranges(pool, &[], old.wanted.cool_down);
            self.set_pool_waiting(pool, Some(blocker));
        } else {
            self.set_ranges(pool, ranges, old.wanted.cool_down);
        }
        self.begin_pool_work(pool);
    }

    /// Starts a pool reconcile at the first object that refers to the pool, if any does: R18.26 to
    /// R18.28.
    fn begin_pool_work(&mut self, pool: &PoolId) {
        if let Some(next) = self
            .derived()
            .pool_users
            .first_user_from(pool, Bound::Unbounded)
        {
            let since = self
                .tables()
                .pool_works()
                .get(pool)
                .map_or(self.now.revision, |row| row.since);
            self.put(pool.clone(), PoolWork { since, next });
        }
    }

    /// The revisions at which a pool user's requests first became pending.
    fn wait_revisions_of(&self, user: &PoolUser) -> Vec<Revision> {
        match user {
            PoolUser::Reservation(id) => {
                let waiting = self
                    .tables()
                    .reservations()
                    .get(id)
                    .and_then(|row| row.waiting.as_ref());
                waiting.map(|(since, _)| *since).into_iter().collect()
            }
            PoolUser::Egress(created) => {
                let items = self
                    .tables()
                    .egresses()
                    .get(&created.name)
                    .into_iter()
                    .flat_map(|row| &row.items);
                items
                    .filter_map(|item| item.waiting.as_ref())
                    .map(|(since, _)| *since)
                    .collect()
            }
        }
    }

    /// Reconciles the users of a pool, as far as the budget allows: R18.26, R18.29.
    pub(super) fn continue_pool_work(&mut self, pool: &PoolId) {
        let Some(work) = self.tables().pool_works().get(pool).cloned() else {
            return;
        };
        let mut from = Bound::Included(work.next);
        while let Some(next) = self
            .derived()
            .pool_users
            .first_user_from(pool, from.as_ref())
        {
            if !self.has_budget() {
                self.put(
                    pool.clone(),
                    PoolWork {
                        since: work.since,
                        next,
                    },
                );
                return;
            }
            match &next {
                PoolUser::Reservation(id) => drop(self.reconcile_reservation(id, None)),
                PoolUser::Egress(created) => self.reconcile_egress_with_pool(&created.name, pool),
            }
            for since in self.wait_revisions_of(&next) {
                self.recheck_waiter(since);
            }
            self.now.budget_used += 1;
            from = Bound::Excluded(next);
        }
        self.remove::<PoolWork>(pool);
    }
}

pub(super) fn intersect_ranges(ranges: &[Range], others: &[Range]) -> Vec<Range> {
    ranges
        .iter()
        .flat_map(|range| others.iter().filter_map(|other| range.intersection(*other)))
        .collect()
}

/// Whether a range overlaps with any of these disjoint ones, which are listed by their first
/// address.
fn overlaps_claimed(claimed: &BTreeMap<IpAddr, Range>, range: Range) -> bool {
    let before = claimed.range(..=range.last()).next_back();
    before.is_some_and(|(_, other)| other.intersection(range).is_some())
}

/// Refuses another gateway or prefix length for an IPPool: R2.17.
fn check_immutable_fields(old: &PutPool, new: &PutPool) -> Result<(), Rejection> {
    let (PoolKind::IpPool, Some(old_subnet), Some(new_subnet)) =
        (new.pool.kind, &old.subnet, &new.subnet)
    else {
        return Ok(());
    };
    let refuse = |field: &str, held: String, asked: String| Rejection::Immutable {
        pool: new.pool.clone(),
        field: field.into(),
        held: held.into(),
        asked: asked.into(),
    };
    if pool_spec::gateway(old) != pool_spec::gateway(new) {
        let held = old_subnet.gateway.to_string();
        let asked = new_subnet.gateway.to_string();
        return Err(refuse("spec.subnetInfo.gateway", held, asked));
    }
    if old_subnet.prefix_length != new_subnet.prefix_length {
        let held = old_subnet.prefix_length.to_string();
        let asked = new_subnet.prefix_length.to_string();
        return Err(refuse("spec.subnetInfo.prefixLength", held, asked));
    }
    Ok(())
}
