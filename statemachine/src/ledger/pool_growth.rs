//! A waiting pool has the ranges that its spec adds, and gives up those that it has left to
//! another pool, so that its holders can move to either (R3.39 to R3.41).

use std::collections::BTreeSet;

use super::Ledger;
use super::pools::intersect_ranges;
use crate::{PoolId, Range, pool_spec, rules};

impl Ledger {
    /// The ranges that a waiting pool has with those that it can add. `None` if there are none.
    pub(super) fn plan_growth(&self, pool: &PoolId, wanted: &[Range]) -> Option<Vec<Range>> {
        if !rules::grows_waiting_pools(self.now.rules) {
            return None;
        }

        let in_effect = &self.tables().pools().get(pool)?.ranges;
        let family = in_effect.first()?.family();
        let is_added = |range: &Range| {
            range.family() == family
                && self.find_pool_overlap(pool, &[*range]).is_none()
                && !range.without_all(in_effect).is_empty()
        };
        let added: Vec<Range> = wanted.iter().copied().filter(is_added).collect();

        (!added.is_empty()).then(|| join_overlapping(&[&added[..], in_effect].concat()))
    }

    /// The first waiting pool that can add a range, with its wanted ranges: R3.40.
    pub(super) fn find_growing_pool(&self) -> Option<(PoolId, Vec<Range>)> {
        self.waiters().pools().find_map(|(_, pool)| {
            let wanted = self.list_wanted_ranges(pool)?;
            self.plan_growth(pool, &wanted)?;
            Some((pool.clone(), wanted))
        })
    }

    /// Puts a waiting pool again, because an overlap has ended: R3.40.
    pub(super) fn grow_pool(&mut self, pool: &PoolId, wanted: Vec<Range>) {
        let row = self.tables().pools()[pool].clone();
        self.record_pool(&row.source, &row.wanted, row.ranges, row.waiting);
        self.activate_ranges_or_wait(pool, wanted);
    }

    /// The first waiting pool that can give up a range for another one, with the ranges that it
    /// keeps: R3.41.
    pub(super) fn find_yielding_pool(&self) -> Option<(PoolId, Vec<Range>)> {
        if !rules::grows_waiting_pools(self.now.rules) {
            return None;
        }

        self.waiters().pools().find_map(|(_, pool)| {
            let wanted = self.list_wanted_ranges(pool)?;
            wanted.into_iter().find_map(|range| {
                let others: BTreeSet<_> = self.spaces().pools_overlapping(range).collect();
                let mut others = others.into_iter().filter(|other| *other != pool);
                others.find_map(|other| Some((other.clone(), self.plan_yield(other, range)?)))
            })
        })
    }

    /// What a pool keeps without a range, if it neither wants nor uses that.
    fn plan_yield(&self, pool: &PoolId, range: Range) -> Option<Vec<Range>> {
        let row = self.tables().pools().get(pool)?;
        row.waiting.as_ref()?;

        let given_up = intersect_ranges(&row.ranges, &[range]);
        let is_needed = !intersect_ranges(&given_up, &self.list_wanted_ranges(pool)?).is_empty()
            || self.is_any_held(pool, &given_up);
        let kept: Vec<Range> = row.ranges.iter().flat_map(|it| it.without(range)).collect();
        (!is_needed && !kept.is_empty()).then_some(kept)
    }

    /// Leaves a waiting pool only these ranges: R3.41.
    pub(super) fn shrink_pool(&mut self, pool: &PoolId, kept: &[Range]) {
        let row = self.tables().pools()[pool].clone();
        self.record_pool(&row.source, &row.wanted, row.ranges, row.waiting);
        self.set_ranges(pool, kept, row.wanted.cool_down);
    }

    fn list_wanted_ranges(&self, pool: &PoolId) -> Option<Vec<Range>> {
        let row = self.tables().pools().get(pool)?;
        pool_spec::usable_in(self.mode(), &row.wanted).ok()
    }
}

/// Replaces ranges that overlap by one, at the place of the first of them.
fn join_overlapping(ranges: &[Range]) -> Vec<Range> {
    let mut ascending: Vec<(usize, Range)> = ranges.iter().copied().enumerate().collect();
    ascending.sort_by_key(|(_, range)| range.first());

    let mut joined: Vec<(usize, Range)> = Vec::new();
    for (place, range) in ascending {
        if let Some((first_place, below)) = joined.last_mut()
            && range.first() <= below.last()
        {
            let last = below.last().max(range.last());
            *below = Range::new(below.first(), last).expect("they are of one family");
            *first_place = place.min(*first_place);
        } else {
            joined.push((place, range));
        }
    }

    joined.sort_by_key(|(place, _)| *place);
    joined.into_iter().map(|(_, range)| range).collect()
}
