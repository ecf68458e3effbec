//! The search of a pool with the order `reuse-last` (R28.8, R28.9).

use std::borrow::Cow;
use std::net::IpAddr;

use super::span::Tier;
use super::{FreeSpace, Own, Pass, Run};
use crate::address::number;
use crate::command::Contiguity;
use crate::row::RememberedRow;
use crate::run_set::RunSet;

/// The end of a range at which a search begins.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    Up,
    /// The addresses above `ceiling` come last.
    Down {
        ceiling: u128,
    },
}

/// The addresses that a search may take, for each range.
type Layers<'a> = [Cow<'a, RunSet>];

impl FreeSpace {
    pub(crate) fn set_remembered(&mut self, address: IpAddr, row: Option<&RememberedRow>) {
        if let Some(span) = self.span_mut(address) {
            span.set_remembered(Tier::Unused, number(address), row.is_some());
            span.set_remembered(
                Tier::Fresh,
                number(address),
                row.is_some_and(RememberedRow::has_owner),
            );
        }
    }

    /// The remembered addresses that are free and not cooling.
    pub(crate) fn count_remembered(&self) -> u128 {
        self.spans.iter().map(super::Span::count_remembered).sum()
    }

    /// Like [`FreeSpace::search`], and successful whenever that is, but avoids remembered addresses.
    pub(crate) fn search_reusing_last(
        &self,
        pass: Pass,
        count: u32,
        headroom: u32,
        contiguity: Contiguity,
        own: Own<'_>,
        direction: Direction,
    ) -> Option<Vec<Run>> {
        // Cool-downs have an order of their own: R4.25.
        if pass >= Pass::Cooling || count == 0 {
            return self.search(pass, count, headroom, contiguity, own);
        }

        let find_block = |layers: &Layers<'_>| {
            let lengths = [u128::from(count) + u128::from(headroom), count.into()];
            let first = lengths
                .into_iter()
                .find_map(|length| self.find_block(layers, length, direction))?;
            Some(vec![Run { first, count }])
        };

        let mut tiers = Vec::new();
        for tier in [Some(Tier::Unused), Some(Tier::Fresh), None] {
            let layers = self.spans.iter().map(|span| match tier {
                Some(tier) => span.fresh_for_owner(tier, pass, own),
                None => span.allocatable_for_owner(pass, own),
            });
            let layers: Vec<_> = layers.collect();

            if let Some(block) = find_block(&layers) {
                return Some(block);
            }
            tiers.push(layers);
        }

        if contiguity == Contiguity::Preferred {
            self.pick_scattered(tiers, count, direction)
        } else {
            None
        }
    }

    fn find_block(
        &self,
        layers: &Layers<'_>,
        length: u128,
        direction: Direction,
    ) -> Option<IpAddr> {
        let find_in_ranges = |find: &dyn Fn(&RunSet) -> Option<u128>| {
            let mut found = self
                .ranges()
                .zip(layers)
                .filter_map(|(range, layer)| range.family().address(find(layer)?));
            match direction {
                Direction::Up => found.next(),
                Direction::Down { .. } => found.last(),
            }
        };
        match direction {
            Direction::Up => find_in_ranges(&|layer| layer.lowest_run(length, 0)),
            Direction::Down { ceiling } => [ceiling, u128::MAX]
                .into_iter()
                .find_map(|last| find_in_ranges(&|layer| layer.highest_run(length, last))),
        }
    }

    /// Picks one address after another, as searches for single addresses would.
    fn pick_scattered(
        &self,
        mut tiers: Vec<Vec<Cow<'_, RunSet>>>,
        count: u32,
        direction: Direction,
    ) -> Option<Vec<Run>> {
        let available = tiers
            .last()?
            .iter()
            .fold(0u128, |sum, layer| sum.saturating_add(layer.count()));
        if available < count.into() {
            return None;
        }

        let mut picked = Vec::new();
        for _ in 0..count {
            let address = tiers
                .iter()
                .find_map(|layers| self.find_block(layers, 1, direction))?;
            let place = self.span_index(address)?;
            for layers in &mut tiers {
                layers[place]
                    .to_mut()
                    .remove(number(address), number(address));
            }
            picked.push((place, address));
        }

        picked.sort_unstable();
        Some(
            picked
                .into_iter()
                .map(|(_, first)| Run { first, count: 1 })
                .collect(),
        )
    }
}
