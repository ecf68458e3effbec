//! The free space of one pool range.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::pass::{Own, Pass};
use crate::Range;
use crate::address::number;
use crate::object::StatefulSetId;
use crate::run_set::RunSet;

/// One range of a pool: its free addresses, and for each pass of the search a *layer* of those that the pass may take.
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
    /// `free` without `leaving`. It is built when the two first differ, and then kept, because building it copies
    /// `free`.
    staying: Option<RunSet>,
    /// `non_leaving` without `cooling`. Built lazily, too.
    warm: Option<RunSet>,
    /// `non_cooling` without headroom. Built lazily, too.
    clear: Option<RunSet>,
}

/// The end of a block.
#[derive(Clone, Debug, PartialEq)]
struct Tail {
    owner: StatefulSetId,
    want: u32,
    /// The current length of its headroom.
    marked: u128,
}

/// Two spans are equal if their addresses are. Which layers were made already does not count.
impl PartialEq for Span {
    fn eq(&self, other: &Span) -> bool {
        let layers = |span: &Span| Pass::ALL.map(|pass| span.layer(pass).runs().collect::<Vec<_>>());
        self.range == other.range
            && self.withheld.runs().eq(other.withheld.runs())
            && self.idle.runs().eq(other.idle.runs())
            && self.cooling.runs().eq(other.cooling.runs())
            && self.leaving.runs().eq(other.leaving.runs())
            && self.tails == other.tails
            && self.headroom == other.headroom
            && layers(self) == layers(other)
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
            staying: None,
            warm: None,
            clear: None,
        }
    }

    pub(super) fn headroom(&self) -> u128 {
        self.headroom
    }

    pub(super) fn held_leaving(&self) -> u128 {
        let mut idle = RunSet::new();
        for (first, last) in self.leaving.runs() {
            insert_common(&mut idle, &self.idle, first, last);
        }
        self.leaving.count() - (self.free.count() - self.staying().count()) - idle.count()
    }

    fn staying(&self) -> &RunSet {
        self.staying.as_ref().unwrap_or(&self.free)
    }

    fn warm(&self) -> &RunSet {
        self.warm.as_ref().unwrap_or_else(|| self.staying())
    }

    /// The addresses that a pass may take.
    pub(super) fn layer(&self, pass: Pass) -> &RunSet {
        match pass {
            Pass::Clear => self.clear.as_ref().unwrap_or_else(|| self.warm()),
            Pass::Headroom => self.warm(),
            Pass::Cooling => self.staying(),
            Pass::Leaving => &self.free,
        }
    }

    /// The addresses that a pass may take for an owner. The layer is only copied if the owner has extra ones in this
    /// range.
    pub(super) fn layer_for(&self, pass: Pass, own: Own<'_>) -> Cow<'_, RunSet> {
        let layer = self.layer(pass);
        if pass >= Pass::Cooling {
            return Cow::Borrowed(layer);
        }
        let own_headroom: Vec<(u128, u128)> = if pass == Pass::Clear {
            let inside = own.tails.iter().filter(|last| self.range.contains(**last));
            inside.filter_map(|last| self.headroom_behind(number(*last))).collect()
        } else {
            Vec::new()
        };
        let cooled: Vec<u128> = own
            .cooled
            .iter()
            .filter(|address| self.range.contains(**address))
            .map(|address| number(*address))
            .filter(|x| self.staying().contains(*x))
            .filter(|x| pass == Pass::Headroom || self.headroom_owner(*x).is_none_or(|of| own.headroom_of == Some(of)))
            .collect();
        if own_headroom.is_empty() && cooled.is_empty() {
            return Cow::Borrowed(layer);
        }
        let mut whole = layer.clone();
        for (first, last) in own_headroom {
            insert_common(&mut whole, self.warm(), first, last);
        }
        for x in cooled {
            whole.insert(x, x);
        }
        Cow::Owned(whole)
    }

    /// Returns `false` if the address was held already.
    pub(super) fn hold(&mut self, x: u128) -> bool {
        if !self.free.remove(x, x) && !self.idle.remove(x, x) {
            return false;
        }
        for layer in [&mut self.staying, &mut self.warm, &mut self.clear].into_iter().flatten() {
            layer.remove(x, x);
        }
        if let Some(last) = self.tail_before(x) {
            self.mark(last);
        }
        self.mark(x);
        true
    }

    /// Returns `false` if the address was free already.
    pub(super) fn release(&mut self, x: u128) -> bool {
        // There is no headroom after an address that is not held.
        self.unmark(x);
        if self.withheld.contains(x) {
            return self.idle.insert(x, x);
        }
        if !self.free.insert(x, x) {
            return false;
        }
        self.open(x);
        let run = self.free.run_at(x);
        if let Some(before) = run.and_then(|(first, _)| first.checked_sub(1)) {
            self.mark(before);
        }
        true
    }

    /// Puts a free address into the layers to which it belongs. It must not be marked as headroom yet.
    fn open(&mut self, x: u128) {
        if self.leaving.contains(x) {
            return;
        }
        if let Some(layer) = &mut self.staying {
            layer.insert(x, x);
        }
        if self.cooling.contains(x) {
            return;
        }
        if let Some(layer) = &mut self.warm {
            layer.insert(x, x);
        }
        if self.headroom_owner(x).is_none()
            && let Some(layer) = &mut self.clear
        {
            layer.insert(x, x);
        }
    }

    pub(super) fn cool(&mut self, x: u128) {
        self.cooling.insert(x, x);
        let below = self.staying.as_ref().unwrap_or(&self.free);
        self.warm.get_or_insert_with(|| below.clone()).remove(x, x);
        if let Some(layer) = &mut self.clear {
            layer.remove(x, x);
        }
    }

    pub(super) fn uncool(&mut self, x: u128) {
        if self.cooling.remove(x, x) && self.free.contains(x) {
            self.open(x);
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
        self.make_layers();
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
            insert_common(&mut self.idle, &self.free, first, last);
            self.free.remove(first, last);
        }
        self.withheld = withheld;
        // Headroom ends before the first address that is not free, so all of it is marked again.
        let tails: Vec<u128> = self.tails.keys().copied().collect();
        for last in &tails {
            self.set_marked(*last, 0);
        }
        self.make_layers();
        for last in tails {
            self.mark(last);
        }
        true
    }

    /// Like `set_withheld` for one address, in logarithmic time.
    pub(super) fn set_address_withheld(&mut self, x: u128, is_withheld: bool) -> bool {
        let is_changed = if is_withheld { self.withheld.insert(x, x) } else { self.withheld.remove(x, x) };
        if is_withheld && self.free.contains(x) {
            self.hold(x);
            self.idle.insert(x, x);
        } else if !is_withheld && self.idle.remove(x, x) {
            self.release(x);
            self.mark(x);
        }
        is_changed
    }

    fn make_layers(&mut self) {
        let mut staying = self.free.clone();
        for (first, last) in self.leaving.runs() {
            staying.remove(first, last);
        }
        let mut warm = staying.clone();
        for (first, last) in self.cooling.runs() {
            warm.remove(first, last);
        }
        let mut clear = warm.clone();
        for (last, tail) in self.tails.iter().filter(|(_, tail)| tail.marked > 0) {
            clear.remove(last + 1, last + tail.marked);
        }
        (self.staying, self.warm, self.clear) = (Some(staying), Some(warm), Some(clear));
    }

    pub(super) fn set_tail(&mut self, last: u128, owner: &StatefulSetId, want: u32) {
        self.unmark(last);
        if want > 0 {
            self.tails.insert(last, Tail { owner: owner.clone(), want, marked: 0 });
            self.mark(last);
        } else {
            self.tails.remove(&last);
        }
    }

    pub(super) fn remove_tail(&mut self, last: u128) {
        self.unmark(last);
        self.tails.remove(&last);
    }

    pub(super) fn headroom_owner(&self, x: u128) -> Option<&StatefulSetId> {
        let tail = &self.tails[&self.tail_before(x)?];
        Some(&tail.owner)
    }

    /// The tail in whose headroom an address lies. Headroom never reaches beyond an address that is held.
    fn tail_before(&self, x: u128) -> Option<u128> {
        let mut before = self.tails.range(..x).rev();
        let (last, tail) = before.find(|(last, tail)| tail.marked > 0 || !self.free.contains(**last))?;
        (last + tail.marked >= x).then_some(*last)
    }

    pub(super) fn headroom_behind(&self, last: u128) -> Option<(u128, u128)> {
        let tail = self.tails.get(&last).filter(|tail| tail.marked > 0)?;
        Some((last + 1, last + tail.marked))
    }

    pub(super) fn is_open_behind(&self, last: u128, count: u128) -> bool {
        let own = self.tails.get(&last).map_or(0, |tail| tail.marked).min(count);
        let in_layer = |layer: &RunSet, from: u128, count: u128| {
            let to = from.checked_add(count);
            let run = from.checked_add(1).and_then(|next| layer.run_at(next));
            count == 0 || run.zip(to).is_some_and(|((_, end), to)| end >= to)
        };
        in_layer(self.warm(), last, own) && in_layer(self.layer(Pass::Clear), last + own, count - own)
    }

    /// Recomputes the headroom after a tail: the addresses wanted, up to the next held one.
    fn mark(&mut self, last: u128) {
        let Some(tail) = self.tails.get(&last) else { return };
        let (before, want) = (tail.marked, u128::from(tail.want));
        let free_behind = match last.checked_add(1).and_then(|next| self.free.run_at(next)) {
            Some((first, end)) if first == last + 1 => end - last,
            _ => 0,
        };
        let now = want.min(free_behind);
        if now > before {
            let below = self.warm.as_ref().or(self.staying.as_ref()).unwrap_or(&self.free);
            self.clear.get_or_insert_with(|| below.clone()).remove(last + before + 1, last + now);
        }
        self.set_marked(last, now);
        if now < before {
            self.give_back(last + now + 1, last + before);
        }
    }

    fn unmark(&mut self, last: u128) {
        let before = self.tails.get(&last).map_or(0, |tail| tail.marked);
        if before > 0 {
            self.set_marked(last, 0);
            self.give_back(last + 1, last + before);
        }
    }

    fn set_marked(&mut self, last: u128, marked: u128) {
        if let Some(tail) = self.tails.get_mut(&last) {
            self.headroom = self.headroom - tail.marked + marked;
            tail.marked = marked;
        }
    }

    fn give_back(&mut self, first: u128, last: u128) {
        if let Some(mut clear) = self.clear.take() {
            insert_common(&mut clear, self.warm(), first, last);
            self.clear = Some(clear);
        }
    }
}

/// Adds the members of `other` in `first..=last` to `set`.
fn insert_common(set: &mut RunSet, other: &RunSet, first: u128, last: u128) {
    let mut from = Some(first);
    while let Some((run_first, run_last)) = from.and_then(|from| other.run_from(from))
        && run_first <= last
    {
        set.insert(run_first.max(first), run_last.min(last));
        from = run_last.checked_add(1);
    }
}
