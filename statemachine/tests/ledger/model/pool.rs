//! Pools, work on pools, and Observe: pages 3, 14 and 18 of `spec/`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::command::{
    DeletePool, ObjectId, Observe, Observed, PutPool, RangeSpec, ReservationId,
};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::row::{
    EgressRow, Holder, PoolRow, PoolUse, PoolUser, PoolWork, RetiredRow, Stamp,
};
use holdfast_statemachine::{
    Event, Family, Millis, Name, Outcome, PoolId, PoolKind, Range, Rejection, Revision, Source,
    Waiting,
};

use super::outcome::{not_held, other_source};
use super::search::ip_pool;
use super::usable::usable;
use super::{Model, Verdict};

/// The first address that a pool's spec names, as a range. It determines the family of the pool.
pub fn wanted_range(put: &PutPool) -> Range {
    let text = match &put.ranges[0] {
        RangeSpec::Cidr(text) => text.split('/').next().expect("split yields one"),
        RangeSpec::StartEnd(start, _) => start,
    };
    let address = text.parse().expect("checked when it was put");
    Range::new(address, address).expect("one address")
}

fn gateway(put: &PutPool) -> Option<IpAddr> {
    put.subnet
        .as_ref()
        .and_then(|subnet| subnet.gateway.parse().ok())
}

/// An IPPool's gateway and prefix length cannot change: R2.17.
fn immutable(old: &PutPool, new: &PutPool) -> Option<Rejection> {
    let held = old.subnet.as_ref()?;
    let asked = new.subnet.as_ref()?;
    let refuse = |field: &str, held: Name, asked: Name| {
        Some(Rejection::Immutable {
            pool: new.pool.clone(),
            field: field.into(),
            held,
            asked,
        })
    };
    if gateway(old) != gateway(new) {
        return refuse(
            "spec.subnetInfo.gateway",
            held.gateway.clone(),
            asked.gateway.clone(),
        );
    }
    if held.prefix_length != asked.prefix_length {
        let text = |n: u32| n.to_string().into();
        return refuse(
            "spec.subnetInfo.prefixLength",
            text(held.prefix_length),
            text(asked.prefix_length),
        );
    }
    None
}

/// What is left of these ranges without the others, in order.
pub(super) fn without(ranges: &[Range], others: &[Range]) -> Vec<Range> {
    let mut left = ranges.to_vec();
    for other in others {
        left = left
            .into_iter()
            .flat_map(|range| range.without(*other))
            .collect();
    }
    left
}

pub(super) fn contains(ranges: &[Range], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(address))
}

impl Model {
    /// Records a pool's spec at once. Its ranges take effect unless something blocks them: R3.1,
    /// R3.2.
    pub(super) fn put_pool(&mut self, source: &Source, put: &PutPool) -> Verdict {
        let ranges = usable(self.mode(), put)?;
        let id = &put.pool;
        let Some(old) = self.pools.get(id).cloned() else {
            self.declare_pool(source, put, Vec::new());
            self.try_or_wait(id, &ranges);
            return Ok(Outcome::default());
        };
        if old.source != *source {
            return Err(other_source(&ObjectId::Pool(id.clone()), &old.source));
        }
        if old.wanted.uid != put.uid {
            self.replace_pool(source, put, &ranges);
            return Ok(Outcome::default());
        }
        if id.kind == PoolKind::IpPool
            && let Some(rejection) = immutable(&old.wanted, put)
        {
            return Err(rejection);
        }
        if old.wanted != *put {
            let row = self.pools.get_mut(id).expect("it is there");
            row.wanted = put.clone();
            self.emit(Event::Put(ObjectId::Pool(id.clone())));
            self.try_or_wait(id, &ranges);
        }
        Ok(Outcome::default())
    }

    /// The note on how many addresses a retired pool of this name still has: R15.18.
    pub(super) fn note_retired(&self, id: &PoolId) -> Option<Note> {
        self.retired.contains_key(id).then(|| Note::Retired {
            held: self.retired_grants(id) as u64,
        })
    }

    /// Creates a pool's row, and its `PoolUse` with it: R15.9.
    fn declare_pool(&mut self, source: &Source, put: &PutPool, ranges: Vec<Range>) {
        let row = PoolRow {
            source: source.clone(),
            wanted: put.clone(),
            ranges,
            waiting: None,
            stamp: Stamp::default(),
        };
        self.uses.insert(
            put.pool.clone(),
            PoolUse {
                stamp: Stamp::default(),
            },
        );
        self.pools.insert(put.pool.clone(), row);
        self.emit(Event::Put(ObjectId::Pool(put.pool.clone())));
    }

    /// Activates the ranges, or records what the pool waits for: R3.3, R3.8, R3.9.
    fn try_or_wait(&mut self, id: &PoolId, ranges: &[Range]) {
        let recorded = self.pools[id].waiting.clone();
        match self.obstacle(id, ranges) {
            None => self.come_into_force(std::slice::from_ref(id)),
            Some(waiting) if recorded.as_ref().map(|(_, w)| w) != Some(&waiting) => {
                let since = recorded.map_or(self.clock.revision + 1, |(since, _)| since);
                self.pools.get_mut(id).expect("it is there").waiting =
                    Some((since, waiting.clone()));
                self.emit(Event::Waits {
                    object: ObjectId::Pool(id.clone()),
                    item: None,
                    waiting: vec![waiting],
                });
            }
            Some(_) => {}
        }
        if let Some(grown) = self.grown(id) {
            self.set_ranges(id, &grown, 0);
        }
    }

    /// The ranges of a waiting pool with those that it can add, if there are any: R3.39.
    fn grown(&self, id: &PoolId) -> Option<Vec<Range>> {
        let row = &self.pools[id];
        let mut all = self.wanted_ranges(id);
        all.retain(|range| {
            row.ranges.iter().any(|it| it.family() == range.family())
                && self.overlap(id, &[*range]).is_none()
                && !without(&[*range], &row.ranges).is_empty()
        });
        if self.clock.rules < 7 || all.is_empty() {
            return None;
        }

        all.extend(&row.ranges);
        let find_pair = |all: &[Range]| {
            let mut pairs = (0..all.len()).flat_map(|j| (0..j).map(move |i| (i, j)));
            pairs.find(|(i, j)| all[*i].intersection(all[*j]).is_some())
        };
        while let Some((i, j)) = find_pair(&all) {
            let (one, other) = (all[i], all.remove(j));
            all[i] = Range::new(one.first().min(other.first()), one.last().max(other.last()))?;
        }
        Some(all)
    }

    /// Puts a waiting pool again if it can add a range, and no pool can take effect: R3.40.
    pub(super) fn grow(&mut self, id: &PoolId) -> bool {
        let grows =
            !self.adopting() && self.grown(id).is_some() && self.pools_that_can_be_met().is_empty();
        if grows {
            self.emit(Event::Put(ObjectId::Pool(id.clone())));
            self.try_or_wait(id, &self.wanted_ranges(id));
        }
        grows
    }

    /// Lets another waiting pool give up a range that this one wants, if no pool can take effect:
    /// R3.41.
    pub(super) fn make_room_for(&mut self, id: &PoolId) -> bool {
        if self.clock.rules < 7 || self.adopting() || !self.pools_that_can_be_met().is_empty() {
            return false;
        }

        for range in self.wanted_ranges(id) {
            for (other, row) in self.pools.clone() {
                let kept = without(&row.ranges, &[range]);
                let gone = without(&row.ranges, &kept);
                let is_held = self.grants.keys().any(|it| contains(&gone, *it));
                let is_left = without(&gone, &self.wanted_ranges(&other)) == gone;
                if other != *id && is_left && !is_held && !gone.is_empty() && !kept.is_empty() {
                    self.emit(Event::Put(ObjectId::Pool(other.clone())));
                    self.set_ranges(&other, &kept, 0);
                    return true;
                }
            }
        }
        false
    }

    pub(super) fn wanted_ranges(&self, id: &PoolId) -> Vec<Range> {
        usable(self.mode(), &self.pools[id].wanted).expect("checked when it was put")
    }

    /// The waiting pools that can come into force together, by first wait: R3.11, R3.12.
    pub(super) fn pools_that_can_be_met(&self) -> Vec<PoolId> {
        let mut waiting: Vec<(Revision, PoolId)> = self
            .pools
            .iter()
            .filter_map(|(id, row)| Some((row.waiting.as_ref()?.0, id.clone())))
            .collect();
        waiting.sort();
        let in_order: Vec<PoolId> = waiting.into_iter().map(|(_, id)| id).collect();
        let mut together = in_order.clone();
        loop {
            let before = together.len();
            for id in together.clone() {
                if self.is_kept_from(&id, &together) {
                    together.retain(|other| *other != id);
                }
            }
            if together.len() == before {
                break;
            }
        }
        if together.is_empty() {
            let alone = |id: &PoolId| self.obstacle(id, &self.wanted_ranges(id)).is_none();
            together.extend(in_order.into_iter().find(alone));
        }
        together
    }

    /// Whether a waiting pool cannot come into force together with these: R3.11.
    fn is_kept_from(&self, id: &PoolId, together: &[PoolId]) -> bool {
        let wanted = self.wanted_ranges(id);
        let meets = |ranges: &[Range]| {
            wanted.iter().any(|own| {
                ranges
                    .iter()
                    .any(|range| own.intersection(*range).is_some())
            })
        };
        let mut others = self
            .pools
            .iter()
            .filter(|(other, _)| *other != id && !together.contains(other));
        let mut retired = self.retired.iter().filter(|(other, _)| *other != id);
        let mut before = together.iter().take_while(|other| *other != id);
        self.still_held(id, &wanted).is_some()
            || others.any(|(_, row)| meets(&row.ranges))
            || retired.any(|(_, row)| meets(&row.ranges))
            || before.any(|other| meets(&self.wanted_ranges(other)))
    }

    /// Activates the wanted ranges of these pools: R3.13, R3.14, R3.20 to R3.22.
    pub(super) fn come_into_force(&mut self, together: &[PoolId]) {
        if together.len() > 1 {
            let mut left = false;
            for id in together {
                let former = self.pools[id].ranges.clone();
                let gone = without(&former, &self.wanted_ranges(id));
                left |= self.set_ranges(
                    id,
                    &without(&former, &gone),
                    self.pools[id].wanted.cool_down,
                );
            }
            if left {
                return;
            }
        }
        for id in together {
            if self
                .pools
                .get_mut(id)
                .expect("it is there")
                .waiting
                .take()
                .is_some()
            {
                self.emit(Event::Met {
                    object: ObjectId::Pool(id.clone()),
                    item: None,
                });
            }
            self.set_ranges(id, &self.wanted_ranges(id), self.pools[id].wanted.cool_down);
        }
    }

    /// Activates these ranges, and retires what is held outside: R3.15, R3.16, R3.18. Returns
    /// whether anything is.
    fn set_ranges(&mut self, id: &PoolId, ranges: &[Range], cool_down: Millis) -> bool {
        let former = std::mem::replace(
            &mut self.pools.get_mut(id).expect("it is there").ranges,
            ranges.to_vec(),
        );
        let gone = without(&former, ranges);
        let left = self
            .grants
            .iter()
            .any(|(address, row)| row.pool == *id && contains(&gone, *address));
        let old = self.retired_ranges(id);
        let mut new = without(&old, ranges);
        if left {
            new.extend(gone);
        }
        self.set_retired(id, &old, new, left.then_some(cool_down));
        self.drop_stray_cooling(&former);
        if left {
            self.begin_pool_work(id);
        }
        left
    }

    /// Why these ranges cannot come into force for a pool that keeps its UID.
    fn obstacle(&self, id: &PoolId, ranges: &[Range]) -> Option<Waiting> {
        self.overlap(id, ranges)
            .or_else(|| self.still_held(id, ranges))
    }

    /// The first overlap of these ranges with another pool, retired pools last: R3.4, R3.5, R3.28.
    fn overlap(&self, id: &PoolId, ranges: &[Range]) -> Option<Waiting> {
        for own in ranges {
            let pools = self.pools.iter().map(|(other, row)| (other, &row.ranges));
            let retired = self.retired.iter().map(|(other, row)| (other, &row.ranges));
            for (other, theirs) in pools.chain(retired).filter(|(other, _)| *other != id) {
                if let Some(range) = theirs.iter().find_map(|range| own.intersection(*range)) {
                    return Some(Waiting::PoolOverlap {
                        range,
                        with: other.clone(),
                    });
                }
            }
        }
        None
    }

    /// The held addresses that these ranges would leave out. Chosen egress IPs do not count: R3.6,
    /// R3.7.
    fn still_held(&self, id: &PoolId, ranges: &[Range]) -> Option<Waiting> {
        let held: Vec<IpAddr> = self
            .grants
            .iter()
            .filter(|(address, row)| {
                row.pool == *id && self.gives(id, **address) && !contains(ranges, **address)
            })
            .map(|(address, _)| *address)
            .filter(|address| !self.is_chosen(*address))
            .collect();
        let address = *held.first()?;
        let by = self.grants[&address].holder.clone();
        Some(Waiting::RangeStillHeld {
            address,
            by,
            held: held.len() as u64,
        })
    }

    pub(super) fn retired_ranges(&self, id: &PoolId) -> Vec<Range> {
        self.retired
            .get(id)
            .map_or_default(|row| row.ranges.clone())
    }

    /// Changes the ranges of a retired row, makes it or removes it: R3.17, R3.27, R15.2.
    /// `cool_down` is that of a pool whose addresses are added.
    pub(super) fn set_retired(
        &mut self,
        id: &PoolId,
        old: &[Range],
        new: Vec<Range>,
        cool_down: Option<Millis>,
    ) {
        let held = self.retired_grants(id);
        let new = if held == 0 { Vec::new() } else { new };
        if new == old {
            return;
        }
        let recorded = self.retired.remove(id).map(|row| row.cool_down);
        if held > 0 {
            let cool_down = cool_down.or(recorded).unwrap_or_default();
            self.retired.insert(
                id.clone(),
                RetiredRow {
                    ranges: new,
                    cool_down,
                    stamp: Stamp::default(),
                },
            );
        }
        self.drop_stray_cooling(old);
        self.emit(Event::Retired {
            pool: id.clone(),
            held: held as u64,
        });
    }

    /// Replaces a pool with one of a new UID. Addresses inside the new ranges keep their holders:
    /// R3.32 to R3.36.
    fn replace_pool(&mut self, source: &Source, put: &PutPool, ranges: &[Range]) {
        let id = &put.pool;
        let PoolRow {
            ranges: former,
            wanted,
            ..
        } = self.pools[id].clone();
        self.emit(Event::Deleted(ObjectId::Pool(id.clone())));
        self.declare_pool(source, put, former);
        if self.overlap(id, ranges).is_some() {
            self.set_ranges(id, &[], wanted.cool_down);
            self.try_or_wait(id, ranges);
        } else {
            self.set_ranges(id, ranges, wanted.cool_down);
        }
        self.begin_pool_work(id);
    }

    /// Deletes a pool, and retires it if it still has held addresses: R3.25, R3.26, R3.31.
    pub(super) fn delete_pool(&mut self, source: &Source, delete: &DeletePool) -> Verdict {
        let Some(row) = self.pools.get(&delete.pool) else {
            return Ok(not_held(None));
        };
        if row.source != *source {
            return Err(other_source(
                &ObjectId::Pool(delete.pool.clone()),
                &row.source,
            ));
        }
        if row.wanted.uid != delete.uid {
            return Ok(not_held(Some((row.wanted.uid.clone(), row.stamp.revision))));
        }
        let id = &delete.pool;
        self.emit(Event::Deleted(ObjectId::Pool(id.clone())));
        let row = self.pools.remove(id).expect("it is there");
        self.uses.remove(id);
        self.pool_exclusions.remove(id);
        self.pool_options.remove(id);
        let old = self.retired_ranges(id);
        let left = self
            .grants
            .iter()
            .any(|(address, grant)| grant.pool == *id && contains(&row.ranges, *address));
        let mut new = old.clone();
        if left {
            new.extend(&row.ranges);
        }
        self.set_retired(id, &old, new, left.then_some(row.wanted.cool_down));
        self.drop_stray_cooling(&row.ranges);
        self.begin_pool_work(id);
        Ok(Outcome::default())
    }

    /// Everyone who names a pool, in order: R18.26.
    fn users_of(&self, id: &PoolId) -> BTreeSet<PoolUser> {
        let reservations = self.reservations.iter().filter(|(of, row)| {
            row.spec
                .as_ref()
                .is_some_and(|spec| spec.pools_for(of).contains(id))
        });
        let names = |row: &&EgressRow| {
            id.kind == PoolKind::ExternalIpPool
                && row
                    .items
                    .iter()
                    .any(|item| item.pool.as_ref() == Some(&id.name))
        };
        let egresses = self
            .egresses
            .values()
            .filter(names)
            .map(|row| PoolUser::Egress(row.created.clone()));
        reservations
            .map(|(id, _)| PoolUser::Reservation(id.clone()))
            .chain(egresses)
            .collect()
    }

    /// Starts a pool reconcile at the first object that refers to the pool: R18.27, R18.28.
    fn begin_pool_work(&mut self, id: &PoolId) {
        let since = self
            .pool_works
            .get(id)
            .map_or(self.clock.revision, |work| work.since);
        if let Some(next) = self.users_of(id).first().cloned() {
            self.pool_works.insert(id.clone(), PoolWork { since, next });
        }
    }

    /// Lets the next one look who names a pool: R18.26, R18.29.
    pub(super) fn continue_pool_work(&mut self, id: &PoolId) {
        let PoolWork { since, next } = self.pool_works.remove(id).expect("there is work to do");
        let Some(user) = self.users_of(id).range(next..).next().cloned() else {
            return;
        };
        match &user {
            PoolUser::Reservation(reservation) => self.begin_work(reservation, true, None),
            PoolUser::Egress(created) => self.look_at_items(&created.name, id),
        }
        self.spent += 1;
        let later = self.users_of(id).into_iter().find(|other| *other > user);
        if let Some(next) = later {
            self.pool_works.insert(id.clone(), PoolWork { since, next });
        }
    }

    /// Serves an Egress's items of a pool again, if their IP has left its ranges or the pool is
    /// gone: R10.15 to R10.17.
    fn look_at_items(&mut self, name: &Name, id: &PoolId) {
        let items = self.egresses[name].items.clone();
        for (i, item) in items
            .iter()
            .enumerate()
            .filter(|(_, item)| item.pool.as_ref() == Some(&id.name))
        {
            if let Some(address) = item.granted() {
                if self.gives(id, address) {
                    continue;
                }
                self.free(address);
                self.egresses.get_mut(name).expect("it is there").items[i].chosen = None;
                self.serve_item(name, i);
            } else if !self.pools.contains_key(id) {
                self.serve_item(name, i);
            }
        }
    }

    /// Records what another allocator holds, and releases what is gone from its list, within the
    /// budget: R14.9, R14.13 to R14.19.
    pub(super) fn observe(&mut self, observe: &Observe) -> Verdict {
        let id = ip_pool(&observe.pool);
        if !self.pools.contains_key(&id) && !self.retired.contains_key(&id) {
            return Err(Rejection::Unknown {
                kind: "IPPool".into(),
                name: observe.pool.clone(),
            });
        }
        let mut entries: BTreeMap<IpAddr, Observed> = BTreeMap::new();
        for entry in &observe.entries {
            entries
                .entry(entry.address)
                .or_insert_with(|| entry.clone());
        }
        let mut concerned = BTreeSet::new();
        let begun = self.clock.revision;
        let mut left = false;
        for entry in entries
            .values()
            .filter(|entry| self.gives(&id, entry.address))
            .cloned()
            .collect::<Vec<_>>()
        {
            let before = self.clone();
            let was_concerned = concerned.clone();
            self.observe_one(&id, &entry, &entries, &mut concerned);
            if self.clock.revision > before.clock.revision
                && before.is_spent()
                && before.clock.revision > begun
            {
                *self = before;
                concerned = was_concerned;
                left = true;
                break;
            }
        }
        let is_observed = |address: &IpAddr| {
            let row = self.grants.get(address).filter(|row| row.pool == id);
            row.is_some_and(|row| matches!(row.holder, Holder::Observed { .. }))
                && !entries.contains_key(address)
        };
        let gone: BTreeSet<IpAddr> = observe.gone.iter().copied().filter(is_observed).collect();
        for address in gone {
            left = left || self.is_spent() && self.clock.revision > begun;
            if !left {
                self.free(address);
            }
        }
        concerned.retain(|id| {
            self.reservations
                .get(id)
                .is_some_and(|row| row.spec.is_some())
        });
        for reservation in concerned {
            self.begin_work(&reservation, true, None);
        }
        let waiting = if left {
            vec![Waiting::Queued]
        } else {
            Vec::new()
        };
        Ok(Outcome {
            waiting,
            ..Outcome::default()
        })
    }

    /// Gives a reported address to its owner, unless its holder keeps it: R14.10 to R14.12, R14.20,
    /// R14.22.
    fn observe_one(
        &mut self,
        pool: &PoolId,
        entry: &Observed,
        entries: &BTreeMap<IpAddr, Observed>,
        concerned: &mut BTreeSet<ReservationId>,
    ) {
        let address = entry.address;
        let before = self.grants.get(&address).map(|row| row.holder.clone());
        let mut loser = None;
        match &before {
            Some(Holder::Ordinal { id, ordinal, .. }) => {
                if entry.ordinal == Some((id.clone(), *ordinal)) || self.is_bound(id, *ordinal) {
                    return;
                }
                loser = Some(id.clone());
            }
            None | Some(Holder::Observed { .. }) => {}
            Some(_) => return,
        }
        let mut to = Holder::Observed {
            owner: entry.owner.clone(),
        };
        if let Some((id, ordinal)) = entry.ordinal.clone()
            && self.is_reserved_for(pool, address, &id, ordinal, entries)
        {
            if let Some(current) = self.current(&id, ordinal, Family::of(address)) {
                self.transfer(
                    current,
                    &Holder::Ordinal {
                        id: id.clone(),
                        ordinal,
                        former: true,
                    },
                );
            }
            to = Holder::Ordinal {
                id: id.clone(),
                ordinal,
                former: false,
            };
            concerned.insert(id);
        }
        match before {
            None => self.take(address, pool, &to),
            Some(before) if before == to => {}
            Some(_) => {
                self.transfer(address, &to);
                concerned.extend(loser);
            }
        }
    }

    /// Whether an observed address becomes that of the ordinal: R14.21, R14.23.
    fn is_reserved_for(
        &self,
        pool: &PoolId,
        address: IpAddr,
        id: &ReservationId,
        ordinal: u32,
        entries: &BTreeMap<IpAddr, Observed>,
    ) -> bool {
        let Some(spec) = self.reservations.get(id).and_then(|row| row.spec.as_ref()) else {
            return false;
        };
        if !Model::is_wanted(Some(spec), ordinal) || !spec.pools.contains(&pool.name) {
            return false;
        }
        let family = Family::of(address);
        let fixed: Vec<&IpAddr> = spec
            .fixed
            .iter()
            .filter(|a| Family::of(**a) == family)
            .collect();
        if !fixed.is_empty() && fixed.get((ordinal - spec.start) as usize) != Some(&&address) {
            return false;
        }
        match self.current(id, ordinal, family) {
            None => true,
            Some(current) => {
                let named = entries
                    .get(&current)
                    .and_then(|entry| entry.ordinal.clone());
                self.grants[&current].pool == *pool && named != Some((id.clone(), ordinal))
            }
        }
    }
}
