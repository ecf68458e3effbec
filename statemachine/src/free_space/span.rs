//! The free space of one pool range.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::pass::{Own, Pass};
use crate::Range;
use crate::address::number;
use crate::object::ReservationId;
use crate::run_set::RunSet;

/// One range of a pool: its free addresses, and for each pass of the search a *layer* of those that
/// the pass may take.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) range: Range,
    /// Neither held nor withheld.
    pub(super) free: RunSet,
    /// Never free, whether held or not: R25.2.
    pub(super) withheld: RunSet,
    /// The withheld addresses that are not held.
    pub(super) idle: RunSet,
    pub(super) cooling: RunSet,
    pub(super) leaving: RunSet,
    /// The ends of blocks that want headroom, by their last address.
    tails: BTreeMap<u128, Tail>,
    /// Addresses that are headroom.
    headroom: u128,
    /// `free` without `leaving`. It is built when the two first differ, and then kept, because
    /// building it copies `free`.
    non_leaving: Option<RunSet>,
    /// `non_leaving` without `cooling`. Built lazily, too.
    non_cooling: Option<RunSet>,
    /// `non_cooling` without headroom. Built lazily, too.
    clear: Option<RunSet>,
    /// One for each [`Tier`].
    memories: [Memory; 2],
}

/// The addresses that `reuse-last` prefers, the best first: R28.8.
#[derive(Clone, Copy, Debug)]
pub(super) enum Tier {
    /// Not remembered at all.
    Unused,
    /// Not remembered for a static owner.
    Fresh,
}

#[derive(Clone, Debug)]
struct Memory {
    /// The addresses that its tier leaves out, whether or not they are free now.
    remembered: RunSet,
    /// `clear` without those. Built lazily, too.
    fresh: Option<RunSet>,
}

impl Memory {
    fn insert_unremembered(&self, set: &mut RunSet, layer: &RunSet, first: u128, last: u128) {
        for (first, last) in layer.runs_within(first, last) {
            set.insert(first, last);
            for (first, last) in self.remembered.runs_within(first, last) {
                set.remove(first, last);
            }
        }
    }
}

/// The end of a block.
#[derive(Clone, Debug, PartialEq)]
struct Tail {
    owner: ReservationId,
    want: u32,
    /// The current length of its headroom.
    marked: u128,
}

/// Two spans are equal if their addresses are. Which layers were made already does not count.
impl PartialEq for Span {
    fn eq(&self, other: &Span) -> bool {
        let layers = |span: &Span| {
            Pass::ALL.map(|pass| span.allocatable_in_pass(pass).runs().collect::<Vec<_>>())
        };
        self.range == other.range
            && self.withheld.runs().eq(other.withheld.runs())
            && self.idle.runs().eq(other.idle.runs())
            && self.cooling.runs().eq(other.cooling.runs())
            && self.leaving.runs().eq(other.leaving.runs())
            && self.tails == other.tails
            && self.headroom == other.headroom
            && layers(self) == layers(other)
            && [Tier::Unused, Tier::Fresh].into_iter().all(|tier| {
                let [one, another] =
                    [self, other].map(|span| &span.memories[tier as usize].remembered);
                let [fresh, other_fresh] = [self, other]
                    .map(|span| span.fresh_for_owner(tier, Pass::Clear, Own::default()));
                one.runs().eq(another.runs()) && fresh.runs().eq(other_fresh.runs())
            })
    }
}

impl Span {
    pub(super) fn new(range: Range) -> Span {
        let mut free = RunSet::new();
        free.insert(number(range.first()), number(range.last()));
        Span {
            range,
            free,
            withheld: RunSet::new(),
            idle: RunSet::new(),
            cooling: RunSet::new(),
            leaving: RunSet::new(),
            tails: BTreeMap::new(),
            headroom: 0,
            non_leaving: None,
            non_cooling: None,
            clear: None,
            memories: std::array::from_fn(|_| Memory {
                remembered: RunSet::new(),
                fresh: None,
            }),
        }
    }

    pub(super) fn headroom(&self) -> u128 {
        self.headroom
    }

    pub(super) fn count_held_leaving(&self) -> u128 {
        let mut idle = RunSet::new();
        for (first, last) in self.leaving.runs() {
            insert_intersection(&mut idle, &self.idle, first, last);
        }
        self.leaving.count() - (self.free.count() - self.non_leaving().count()) - idle.count()
    }

    fn non_leaving(&self) -> &RunSet {
        self.non_leaving.as_ref().unwrap_or(&self.free)
    }

    fn non_cooling(&self) -> &RunSet {
        self.non_cooling
            .as_ref()
            .unwrap_or_else(|| self.non_leaving())
    }

    /// The addresses that a pass may take.
    pub(super) fn allocatable_in_pass(&self, pass: Pass) -> &RunSet {
        match pass {
            Pass::Clear => self.clear.as_ref().unwrap_or_else(|| self.non_cooling()),
            Pass::Headroom => self.non_cooling(),
            Pass::Cooling => self.non_leaving(),
            Pass::Leaving => &self.free,
        }
    }

    /// The addresses that a pass may take for an owner. The layer is only copied if the owner has
    /// extra ones in this range.
    pub(super) fn allocatable_for_owner(&self, pass: Pass, own: Own<'_>) -> Cow<'_, RunSet> {
        let layer = self.allocatable_in_pass(pass);
        if pass >= Pass::Cooling {
            return Cow::Borrowed(layer);
        }

        // The later passes have all headroom already, including the owner's.
        let own_headroom: Vec<(u128, u128)> = if pass == Pass::Clear {
            let inside = own.tails.iter().filter(|last| self.range.contains(**last));
            inside
                .filter_map(|last| self.headroom_after(number(*last)))
                .collect()
        } else {
            Vec::new()
        };

        // Its own cool-downs never hinder an owner, but another's headroom does in the first pass.
        let cooled: Vec<u128> = own
            .cooled
            .iter()
            .filter(|address| self.range.contains(**address))
            .map(|address| number(*address))
            .filter(|x| self.non_leaving().contains(*x))
            .filter(|x| {
                pass == Pass::Headroom
                    || self
                        .headroom_owner(*x)
                        .is_none_or(|of| own.headroom_of == Some(of))
            })
            .collect();
        if own_headroom.is_empty() && cooled.is_empty() {
            return Cow::Borrowed(layer);
        }

        let mut whole = layer.clone();
        for (first, last) in own_headroom {
            insert_intersection(&mut whole, self.non_cooling(), first, last);
        }
        for x in cooled {
            whole.insert(x, x);
        }
        Cow::Owned(whole)
    }

    /// The addresses that a pass may take for an owner, and that are neither remembered nor cooling.
    pub(super) fn fresh_for_owner(&self, tier: Tier, pass: Pass, own: Own<'_>) -> Cow<'_, RunSet> {
        let memory = &self.memories[tier as usize];
        let layer = self.allocatable_for_owner(pass, Own { cooled: &[], ..own });

        match (&memory.fresh, &layer) {
            (None, _) => layer,
            (Some(fresh), Cow::Borrowed(_)) if pass == Pass::Clear => Cow::Borrowed(fresh),
            (Some(_), _) => {
                let mut fresh = RunSet::new();
                memory.insert_unremembered(&mut fresh, &layer, 0, u128::MAX);
                Cow::Owned(fresh)
            }
        }
    }

    pub(super) fn set_remembered(&mut self, tier: Tier, x: u128, is_remembered: bool) {
        let at = tier as usize;
        if self.memories[at].remembered.contains(x) == is_remembered {
            return;
        }
        if self.memories[at].fresh.is_none() {
            self.memories[at].fresh = Some(self.allocatable_in_pass(Pass::Clear).clone());
        }

        if is_remembered {
            self.memories[at].remembered.insert(x, x);
        } else {
            self.memories[at].remembered.remove(x, x);
        }
        self.update_fresh(x, x);
    }

    pub(super) fn count_remembered(&self) -> u128 {
        let length = |(first, last): (u128, u128)| last - first + 1;
        let free = self.memories[Tier::Fresh as usize]
            .remembered
            .runs()
            .flat_map(|(first, last)| self.free.runs_within(first, last));
        free.map(|run| {
            length(run)
                - self
                    .cooling
                    .runs_within(run.0, run.1)
                    .map(length)
                    .sum::<u128>()
        })
        .sum()
    }

    /// Follows a change of `clear` or `remembered` within `first..=last`.
    fn update_fresh(&mut self, first: u128, last: u128) {
        for at in 0..self.memories.len() {
            if let Some(mut fresh) = self.memories[at].fresh.take() {
                fresh.remove(first, last);
                let clear = self.allocatable_in_pass(Pass::Clear);
                self.memories[at].insert_unremembered(&mut fresh, clear, first, last);
                self.memories[at].fresh = Some(fresh);
            }
        }
    }

    /// Returns `false` if the address was held already.
    pub(super) fn hold(&mut self, x: u128) -> bool {
        if !self.free.remove(x, x) && !self.idle.remove(x, x) {
            return false;
        }
        let fresh = self.memories.iter_mut().map(|memory| &mut memory.fresh);
        let layers = [
            &mut self.non_leaving,
            &mut self.non_cooling,
            &mut self.clear,
        ];
        for layer in layers.into_iter().chain(fresh).flatten() {
            layer.remove(x, x);
        }
        if let Some(last) = self.find_covering_tail(x) {
            self.update_headroom(last);
        }
        self.update_headroom(x);
        true
    }

    /// Returns `false` if the address was free already.
    pub(super) fn release(&mut self, x: u128) -> bool {
        // There is no headroom after an address that is not held.
        self.clear_headroom(x);
        if self.withheld.contains(x) {
            return self.idle.insert(x, x);
        }
        if !self.free.insert(x, x) {
            return false;
        }
        self.add_to_layers(x);
        let run = self.free.run_at(x);
        if let Some(before) = run.and_then(|(first, _)| first.checked_sub(1)) {
            self.update_headroom(before);
        }
        true
    }

    /// Puts a free address into the layers to which it belongs. It must not be marked as headroom
    /// yet.
    fn add_to_layers(&mut self, x: u128) {
        if self.leaving.contains(x) {
            return;
        }
        if let Some(layer) = &mut self.non_leaving {
            layer.insert(x, x);
        }
        if self.cooling.contains(x) {
            return;
        }
        if let Some(layer) = &mut self.non_cooling {
            layer.insert(x, x);
        }
        if self.headroom_owner(x).is_none()
            && let Some(layer) = &mut self.clear
        {
            layer.insert(x, x);
        }
        self.update_fresh(x, x);
    }

    pub(super) fn start_cooling(&mut self, x: u128) {
        self.cooling.insert(x, x);
        let below = self.non_leaving.as_ref().unwrap_or(&self.free);
        self.non_cooling
            .get_or_insert_with(|| below.clone())
            .remove(x, x);
        if let Some(layer) = &mut self.clear {
            layer.remove(x, x);
        }
        self.update_fresh(x, x);
    }

    pub(super) fn end_cooling(&mut self, x: u128) {
        if self.cooling.remove(x, x) && self.free.contains(x) {
            self.add_to_layers(x);
        }
    }

    pub(super) fn set_leaving(&mut self, parts: &[(u128, u128)]) {
        if parts.is_empty() && self.leaving.is_empty() {
            return;
        }
        self.leaving = RunSet::new();
        for (first, last) in parts {
            self.leaving.insert(*first, *last);
        }
        self.rebuild_layers();
    }

    /// Replaces the set of withheld addresses. Returns whether it changed.
    pub(super) fn set_withheld(&mut self, withheld: RunSet) -> bool {
        if withheld.runs().eq(self.withheld.runs()) {
            return false;
        }
        for (first, last) in std::mem::take(&mut self.idle).runs() {
            self.free.insert(first, last);
        }
        for (first, last) in withheld.runs() {
            insert_intersection(&mut self.idle, &self.free, first, last);
            self.free.remove(first, last);
        }
        self.withheld = withheld;
        // Headroom ends before the first address that is not free, so all of it is marked again.
        let tails: Vec<u128> = self.tails.keys().copied().collect();
        for last in &tails {
            self.set_headroom_len(*last, 0);
        }
        self.rebuild_layers();
        for last in tails {
            self.update_headroom(last);
        }
        true
    }

    /// Like `set_withheld` for one address, in logarithmic time.
    pub(super) fn set_address_withheld(&mut self, x: u128, is_withheld: bool) -> bool {
        let is_changed = if is_withheld {
            self.withheld.insert(x, x)
        } else {
            self.withheld.remove(x, x)
        };
        if is_withheld && self.free.contains(x) {
            self.hold(x);
            self.idle.insert(x, x);
        } else if !is_withheld && self.idle.remove(x, x) {
            self.release(x);
            self.update_headroom(x);
        }
        is_changed
    }

    fn rebuild_layers(&mut self) {
        let mut non_leaving = self.free.clone();
        for (first, last) in self.leaving.runs() {
            non_leaving.remove(first, last);
        }
        let mut non_cooling = non_leaving.clone();
        for (first, last) in self.cooling.runs() {
            non_cooling.remove(first, last);
        }
        let mut clear = non_cooling.clone();
        for (last, tail) in self.tails.iter().filter(|(_, tail)| tail.marked > 0) {
            clear.remove(last + 1, last + tail.marked);
        }
        self.non_leaving = Some(non_leaving);
        self.non_cooling = Some(non_cooling);
        self.clear = Some(clear);
        self.update_fresh(0, u128::MAX);
    }

    pub(super) fn set_tail(&mut self, last: u128, owner: &ReservationId, want: u32) {
        self.clear_headroom(last);
        if want > 0 {
            self.tails.insert(
                last,
                Tail {
                    owner: owner.clone(),
                    want,
                    marked: 0,
                },
            );
            self.update_headroom(last);
        } else {
            self.tails.remove(&last);
        }
    }

    pub(super) fn remove_headroom_tail(&mut self, last: u128) {
        self.clear_headroom(last);
        self.tails.remove(&last);
    }

    pub(super) fn headroom_owner(&self, x: u128) -> Option<&ReservationId> {
        let tail = &self.tails[&self.find_covering_tail(x)?];
        Some(&tail.owner)
    }

    /// The tail in whose headroom an address lies. Headroom never reaches beyond an address that is
    /// held.
    fn find_covering_tail(&self, x: u128) -> Option<u128> {
        let mut before = self.tails.range(..x).rev();
        let (last, tail) =
            before.find(|(last, tail)| tail.marked > 0 || !self.free.contains(**last))?;
        if last + tail.marked < x {
            return None;
        }
        Some(*last)
    }

    pub(super) fn headroom_after(&self, last: u128) -> Option<(u128, u128)> {
        let tail = self.tails.get(&last).filter(|tail| tail.marked > 0)?;
        Some((last + 1, last + tail.marked))
    }

    pub(super) fn is_available_after(&self, last: u128, count: u128) -> bool {
        let own = self
            .tails
            .get(&last)
            .map_or(0, |tail| tail.marked)
            .min(count);
        let in_layer = |layer: &RunSet, from: u128, count: u128| {
            let to = from.checked_add(count);
            let run = from.checked_add(1).and_then(|next| layer.run_at(next));
            count == 0 || run.zip(to).is_some_and(|((_, end), to)| end >= to)
        };
        in_layer(self.non_cooling(), last, own)
            && in_layer(
                self.allocatable_in_pass(Pass::Clear),
                last + own,
                count - own,
            )
    }

    /// Recomputes the headroom after a tail: the addresses wanted, up to the next held one.
    fn update_headroom(&mut self, last: u128) {
        let Some(tail) = self.tails.get(&last) else {
            return;
        };
        let before = tail.marked;
        let want = u128::from(tail.want);
        let free_behind = match last.checked_add(1).and_then(|next| self.free.run_at(next)) {
            Some((first, end)) if first == last + 1 => end - last,
            _ => 0,
        };
        let now = want.min(free_behind);
        if now > before {
            let below = self
                .non_cooling
                .as_ref()
                .or(self.non_leaving.as_ref())
                .unwrap_or(&self.free);
            self.clear
                .get_or_insert_with(|| below.clone())
                .remove(last + before + 1, last + now);
            self.update_fresh(last + before + 1, last + now);
        }
        self.set_headroom_len(last, now);
        if now < before {
            self.release_headroom(last + now + 1, last + before);
        }
    }

    fn clear_headroom(&mut self, last: u128) {
        let before = self.tails.get(&last).map_or(0, |tail| tail.marked);
        if before > 0 {
            self.set_headroom_len(last, 0);
            self.release_headroom(last + 1, last + before);
        }
    }

    fn set_headroom_len(&mut self, last: u128, marked: u128) {
        if let Some(tail) = self.tails.get_mut(&last) {
            self.headroom = self.headroom - tail.marked + marked;
            tail.marked = marked;
        }
    }

    fn release_headroom(&mut self, first: u128, last: u128) {
        if let Some(mut clear) = self.clear.take() {
            insert_intersection(&mut clear, self.non_cooling(), first, last);
            self.clear = Some(clear);
            self.update_fresh(first, last);
        }
    }
}

/// Adds the members of `other` in `first..=last` to `set`.
fn insert_intersection(set: &mut RunSet, other: &RunSet, first: u128, last: u128) {
    for (first, last) in other.runs_within(first, last) {
        set.insert(first, last);
    }
}
