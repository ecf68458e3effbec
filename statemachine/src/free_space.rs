//! The free addresses of one pool, and the allocation search within it (R4.14).

mod pass;
mod reuse_last;
mod span;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::address::number;
use crate::command::Contiguity;
use crate::object::ReservationId;
use crate::run_set::RunSet;
use crate::{Millis, Range};
use span::Span;

pub use pass::{Own, Pass};
pub(crate) use reuse_last::Direction;

/// Consecutive addresses of one range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The first address.
    pub first: IpAddr,
    /// The number of addresses; at least 1.
    pub count: u32,
}

/// The state of one pool's addresses: held, cooling, or a reservation's headroom.
///
/// Headroom is specified by a block's last address, its owner and a count. It covers the addresses
/// after the block, up to the next held one. So no address is ever the headroom of two
/// reservations, whatever the order of updates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FreeSpace {
    /// The ranges, in allocation order.
    spans: Vec<Span>,
    /// Positions in `spans`, by ascending address.
    by_address: Vec<u32>,
    /// The addresses in cool-down, oldest first.
    cooling: BTreeSet<(Millis, IpAddr)>,
    /// The addresses that are neither held nor free: R4.22.
    closed: BTreeSet<IpAddr>,
    used: u128,
    total: u128,
    /// How many addresses are withheld and not held.
    idle: u128,
}

impl FreeSpace {
    /// The space of a pool with these usable ranges, which are disjoint. All addresses are free.
    pub fn new(ranges: &[Range]) -> FreeSpace {
        let spans: Vec<Span> = ranges.iter().map(|&range| Span::new(range)).collect();
        let mut by_address: Vec<u32> = (0..).take(spans.len()).collect();
        by_address.sort_by_key(|&place| spans[place as usize].range);
        let total = ranges
            .iter()
            .fold(0u128, |sum, range| sum.saturating_add(range.len()));
        FreeSpace {
            spans,
            by_address,
            cooling: BTreeSet::new(),
            closed: BTreeSet::new(),
            used: 0,
            total,
            idle: 0,
        }
    }

    /// Marks an address as held. Returns `false` if it already was, or is outside the pool.
    pub fn hold(&mut self, address: IpAddr) -> bool {
        let held = self
            .span_mut(address)
            .is_some_and(|span| span.hold(number(address)));
        self.used += u128::from(held);
        self.idle -= u128::from(held && self.is_withheld(address));
        held
    }

    /// Marks an address as free. Returns `false` if it already was, or is outside the pool.
    pub fn release(&mut self, address: IpAddr) -> bool {
        let released = self
            .span_mut(address)
            .is_some_and(|span| span.release(number(address)));
        self.used -= u128::from(released);
        self.idle += u128::from(released && self.is_withheld(address));
        released
    }

    /// Marks an address of the pool as cooling since a time, held or not.
    pub fn cool(&mut self, address: IpAddr, since: Millis) {
        if let Some(span) = self.span_mut(address) {
            span.start_cooling(number(address));
            self.cooling.insert((since, address));
        }
    }

    /// Ends the cool-down of an address that began at `since`.
    pub fn end_cooling(&mut self, address: IpAddr, since: Millis) {
        if let Some(span) = self.span_mut(address) {
            span.end_cooling(number(address));
            self.cooling.remove(&(since, address));
        }
    }

    /// Makes a free address unavailable to everyone. It counts as held until it is reopened.
    pub fn close(&mut self, address: IpAddr) {
        if self.hold(address) {
            self.closed.insert(address);
        }
    }

    /// Makes a closed address available again.
    pub fn reopen(&mut self, address: IpAddr) {
        if self.closed.remove(&address) {
            self.release(address);
        }
    }

    /// Replaces the set of leaving addresses: R3.23. Parts outside the pool's ranges are ignored.
    pub fn set_leaving(&mut self, leaving: &[Range]) {
        for span in &mut self.spans {
            let parts = leaving
                .iter()
                .filter_map(|range| span.range.intersection(*range));
            let parts: Vec<(u128, u128)> = parts
                .map(|part| (number(part.first()), number(part.last())))
                .collect();
            span.set_leaving(&parts);
        }
    }

    /// Replaces the set of withheld addresses: R25.2. Parts outside the pool's ranges are ignored.
    /// Returns whether it changed.
    pub fn set_withheld(&mut self, withheld: &[Range]) -> bool {
        let mut is_changed = false;
        for span in &mut self.spans {
            let mut inside = RunSet::new();
            for part in withheld
                .iter()
                .filter_map(|range| span.range.intersection(*range))
            {
                inside.insert(number(part.first()), number(part.last()));
            }
            is_changed |= span.set_withheld(inside);
        }
        self.idle = self
            .spans
            .iter()
            .fold(0, |sum, span| sum.saturating_add(span.idle.count()));
        is_changed
    }

    /// Sets whether one address is withheld. Returns whether that changed.
    pub fn set_address_withheld(&mut self, address: IpAddr, is_withheld: bool) -> bool {
        let Some(span) = self.span_mut(address) else {
            return false;
        };
        let before = span.idle.count();
        let is_changed = span.set_address_withheld(number(address), is_withheld);
        let after = span.idle.count();
        self.idle = (self.idle - before).saturating_add(after);
        is_changed
    }

    /// Whether it is an address of the pool, and withheld.
    pub fn is_withheld(&self, address: IpAddr) -> bool {
        self.span(address)
            .is_some_and(|span| span.withheld.contains(number(address)))
    }

    /// The withheld addresses, held or not, ascending.
    pub fn withheld(&self) -> impl Iterator<Item = Range> + '_ {
        self.list_runs(|span| &span.withheld)
    }

    /// The withheld addresses that are not held, ascending.
    pub fn list_idle(&self) -> impl Iterator<Item = Range> + '_ {
        self.list_runs(|span| &span.idle)
    }

    fn list_runs(&self, select: fn(&Span) -> &RunSet) -> impl Iterator<Item = Range> + '_ {
        self.by_address
            .iter()
            .map(|&place| &self.spans[place as usize])
            .flat_map(move |span| {
                let family = span.range.family();
                select(span).runs().filter_map(move |(first, last)| {
                    Range::new(family.address(first)?, family.address(last)?)
                })
            })
    }

    /// Addresses that are withheld and not held.
    pub fn idle(&self) -> u128 {
        self.idle
    }

    /// Records that a block of `owner` ends at `last`, and wants `want` addresses of headroom after
    /// it.
    pub fn set_tail(&mut self, last: IpAddr, owner: &ReservationId, want: u32) {
        if let Some(span) = self.span_mut(last) {
            span.set_tail(number(last), owner, want);
        }
    }

    /// Removes the headroom of the block that ends at `last`.
    pub fn remove_tail(&mut self, last: IpAddr) {
        if let Some(span) = self.span_mut(last) {
            span.remove_headroom_tail(number(last));
        }
    }

    /// Whether it is an address of the pool, and held.
    pub fn is_held(&self, address: IpAddr) -> bool {
        let x = number(address);
        self.span(address)
            .is_some_and(|span| !span.free.contains(x) && !span.idle.contains(x))
    }

    /// Whether it is an address of the pool, and neither held nor withheld.
    pub fn is_free(&self, address: IpAddr) -> bool {
        self.span(address)
            .is_some_and(|span| span.free.contains(number(address)))
    }

    /// Whether it is closed.
    pub fn is_closed(&self, address: IpAddr) -> bool {
        self.closed.contains(&address)
    }

    /// Whether it is marked as cooling.
    pub fn is_cooling(&self, address: IpAddr) -> bool {
        self.span(address)
            .is_some_and(|span| span.cooling.contains(number(address)))
    }

    /// Whether it is leaving.
    pub fn is_leaving(&self, address: IpAddr) -> bool {
        self.span(address)
            .is_some_and(|span| span.leaving.contains(number(address)))
    }

    /// The reservation whose headroom contains the address, if any.
    pub fn headroom_owner(&self, address: IpAddr) -> Option<&ReservationId> {
        self.span(address)?.headroom_owner(number(address))
    }

    /// The headroom after the block that ends at `last`.
    pub fn headroom_behind(&self, last: IpAddr) -> Option<Range> {
        let span = self.span(last)?;
        let (first, last) = span.headroom_after(number(last))?;
        let family = span.range.family();
        Range::new(family.address(first)?, family.address(last)?)
    }

    /// Whether the block that ends at `last` can grow by `count` addresses. They must be free, in
    /// the same range, and neither leaving, nor cooling, nor another's headroom.
    pub fn is_open_behind(&self, last: IpAddr, count: u128) -> bool {
        self.span(last)
            .is_some_and(|span| span.is_available_after(number(last), count))
    }

    /// The range that the address lies in.
    pub fn range_of(&self, address: IpAddr) -> Option<Range> {
        self.span(address).map(|span| span.range)
    }

    /// The usable ranges, in allocation order.
    pub fn ranges(&self) -> impl Iterator<Item = Range> + '_ {
        self.spans.iter().map(|span| span.range)
    }

    /// Usable addresses, held or not, without [`idle`](FreeSpace::idle) ones. Saturates at
    /// `u128::MAX`: R3.38.
    pub fn total(&self) -> u128 {
        self.total - self.idle
    }

    /// Addresses held or closed.
    pub fn used(&self) -> u128 {
        self.used
    }

    /// Addresses closed.
    pub fn closed(&self) -> u128 {
        self.closed.len() as u128
    }

    /// Addresses neither held nor closed, cooling ones and headroom included.
    pub fn free(&self) -> u128 {
        self.total() - self.used
    }

    /// Addresses marked as cooling.
    pub fn cooling(&self) -> u128 {
        self.spans.iter().map(|span| span.cooling.count()).sum()
    }

    /// Addresses that are held and leaving.
    pub fn held_leaving(&self) -> u128 {
        let closed = self
            .closed
            .iter()
            .filter(|address| self.is_leaving(**address))
            .count();
        self.spans
            .iter()
            .map(Span::count_held_leaving)
            .sum::<u128>()
            - closed as u128
    }

    /// Addresses that are someone's headroom.
    pub fn headroom(&self) -> u128 {
        self.spans.iter().map(Span::headroom).sum()
    }

    /// The longest run of addresses not held, inside one range.
    pub fn largest_free_run(&self) -> u128 {
        self.largest_open_run(Pass::Leaving)
    }

    /// Addresses that this pass may take. Saturates at `u128::MAX`.
    pub fn open(&self, pass: Pass) -> u128 {
        self.spans.iter().fold(0u128, |sum, span| {
            sum.saturating_add(span.allocatable_in_pass(pass).count())
        })
    }

    /// The longest run of addresses that this pass may take, inside one range.
    pub fn largest_open_run(&self, pass: Pass) -> u128 {
        self.spans
            .iter()
            .map(|span| span.allocatable_in_pass(pass).longest())
            .max()
            .unwrap_or(0)
    }

    /// Finds `n` addresses in one pass, as R4.14 and R4.25 say, and changes nothing. The runs come
    /// in the order of the ranges, ascending in each.
    pub fn search(
        &self,
        pass: Pass,
        n: u32,
        headroom: u32,
        contiguity: Contiguity,
        own: Own<'_>,
    ) -> Option<Vec<Run>> {
        if n == 0 {
            return Some(Vec::new());
        }

        let layers: Vec<(&Span, Cow<'_, RunSet>)> = self
            .spans
            .iter()
            .map(|span| (span, span.allocatable_for_owner(pass, own)))
            .collect();

        // The longer an address has cooled, the less likely its previous holder still uses it.
        let takes_cooling = pass >= Pass::Cooling;
        if takes_cooling && n == 1 {
            return self.pick_longest_cooled(&layers, n);
        }

        // Headroom is optional, so only clear addresses are spent on it.
        if pass == Pass::Clear
            && headroom > 0
            && let Some(first) = find_lowest_block(&layers, u128::from(n) + u128::from(headroom))
        {
            return Some(vec![Run { first, count: n }]);
        }
        if let Some(first) = find_lowest_block(&layers, u128::from(n)) {
            return Some(vec![Run { first, count: n }]);
        }

        match contiguity {
            Contiguity::Required => None,
            Contiguity::Preferred if takes_cooling => self.pick_longest_cooled(&layers, n),
            Contiguity::Preferred => pick_lowest_addresses(&layers, n),
        }
    }

    /// Picks `n` scattered addresses: the lowest that are not cooling, then the longest cooled
    /// (R4.25).
    fn pick_longest_cooled(&self, layers: &[(&Span, Cow<'_, RunSet>)], n: u32) -> Option<Vec<Run>> {
        let wanted = usize::try_from(n).ok()?;
        let mut found: BTreeSet<(usize, IpAddr)> = BTreeSet::new();
        for (place, (span, layer)) in layers.iter().enumerate() {
            let mut not_cooling = RunSet::clone(layer);
            for (first, last) in span.cooling.runs() {
                not_cooling.remove(first, last);
            }
            let family = span.range.family();
            let addresses = not_cooling
                .runs()
                .flat_map(|(first, last)| first..=last)
                .filter_map(|x| family.address(x));
            found.extend(
                addresses
                    .take(wanted - found.len())
                    .map(|address| (place, address)),
            );
        }

        let cooled = self.cooling.iter().filter_map(|(_, address)| {
            let place = self.span_index(*address)?;
            let (_, layer) = &layers[place];
            if !layer.contains(number(*address)) {
                return None;
            }
            Some((place, *address))
        });
        found.extend(cooled.take(wanted - found.len()).collect::<Vec<_>>());
        if found.len() != wanted {
            return None;
        }

        let runs = found.into_iter().map(|(_, first)| Run { first, count: 1 });
        Some(runs.collect())
    }

    /// The position in `spans` of the range in which the address lies.
    fn span_index(&self, address: IpAddr) -> Option<usize> {
        let after = self
            .by_address
            .partition_point(|&place| self.spans[place as usize].range.first() <= address);
        let place = self.by_address[after.checked_sub(1)?] as usize;
        if !self.spans[place].range.contains(address) {
            return None;
        }
        Some(place)
    }

    fn span(&self, address: IpAddr) -> Option<&Span> {
        self.span_index(address).map(|place| &self.spans[place])
    }

    fn span_mut(&mut self, address: IpAddr) -> Option<&mut Span> {
        self.span_index(address).map(|place| &mut self.spans[place])
    }
}

fn find_lowest_block(layers: &[(&Span, Cow<'_, RunSet>)], n: u128) -> Option<IpAddr> {
    layers
        .iter()
        .find_map(|(span, layer)| span.range.family().address(layer.lowest_run(n, 0)?))
}

/// The `n` lowest addresses, in the order of the ranges.
fn pick_lowest_addresses(layers: &[(&Span, Cow<'_, RunSet>)], n: u32) -> Option<Vec<Run>> {
    let open = layers
        .iter()
        .fold(0u128, |sum, (_, layer)| sum.saturating_add(layer.count()));
    if open < u128::from(n) {
        return None;
    }

    let runs = layers.iter().flat_map(|(span, layer)| {
        let family = span.range.family();
        layer
            .runs()
            .filter_map(move |(first, last)| Some((family.address(first)?, last - first)))
    });

    let mut found = Vec::new();
    let mut missing = n;
    for (first, more) in runs {
        let count = u32::try_from(more.saturating_add(1))
            .unwrap_or(u32::MAX)
            .min(missing);
        found.push(Run { first, count });
        missing -= count;
        if missing == 0 {
            break;
        }
    }
    Some(found)
}
