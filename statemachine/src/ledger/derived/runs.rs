//! The addresses of a reservation's ordinals in one IP family.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::address::offset;

/// Consecutive ordinals with consecutive addresses. The caller must check that these lie in one
/// range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) struct Block {
    pub(in crate::ledger) first: IpAddr,
    pub(in crate::ledger) last: IpAddr,
    pub(in crate::ledger) first_ordinal: u32,
    pub(in crate::ledger) last_ordinal: u32,
}

impl Block {
    /// The address of an ordinal of this block.
    fn address(self, ordinal: u32) -> IpAddr {
        offset(self.first, (ordinal - self.first_ordinal).into()).expect("the block has it")
    }

    fn is_continued_by(self, next: Block) -> bool {
        self.last_ordinal.checked_add(1) == Some(next.first_ordinal)
            && offset(self.last, 1) == Some(next.first)
    }
}

/// A map from ordinals to addresses that keeps them as blocks. A StatefulSet mostly has one.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct Runs {
    /// By first ordinal. No block continues another.
    blocks: BTreeMap<u32, Block>,
    len: u32,
}

impl Runs {
    pub(in crate::ledger) fn len(&self) -> u32 {
        self.len
    }

    pub(in crate::ledger) fn get(&self, ordinal: u32) -> Option<IpAddr> {
        Some(self.block_containing(ordinal)?.address(ordinal))
    }

    fn block_containing(&self, ordinal: u32) -> Option<Block> {
        let (_, block) = self.blocks.range(..=ordinal).next_back()?;
        (ordinal <= block.last_ordinal).then_some(*block)
    }

    /// The block of all addresses, if they are one.
    pub(in crate::ledger) fn single_block(&self) -> Option<Block> {
        self.blocks
            .values()
            .next()
            .copied()
            .filter(|_| self.blocks.len() == 1)
    }

    /// The ordinals from `first` on, ascending, with their addresses.
    pub(in crate::ledger) fn iter_from(
        &self,
        first: u32,
    ) -> impl Iterator<Item = (u32, IpAddr)> + '_ {
        let from = self
            .block_containing(first)
            .map_or(first, |block| block.first_ordinal);
        self.blocks.range(from..).flat_map(move |(_, block)| {
            (first.max(block.first_ordinal)..=block.last_ordinal)
                .map(|ordinal| (ordinal, block.address(ordinal)))
        })
    }

    /// Gives an ordinal an address, in place of the one that it had.
    pub(in crate::ledger) fn insert(&mut self, ordinal: u32, address: IpAddr) {
        self.remove(ordinal);
        let mut block = Block {
            first: address,
            last: address,
            first_ordinal: ordinal,
            last_ordinal: ordinal,
        };
        let around = [ordinal.checked_sub(1), ordinal.checked_add(1)]
            .map(|other| self.block_containing(other?));
        if let Some(before) = around[0].filter(|before| before.is_continued_by(block)) {
            block = Block {
                first: before.first,
                first_ordinal: before.first_ordinal,
                ..block
            };
        }
        if let Some(behind) = around[1].filter(|behind| block.is_continued_by(*behind)) {
            self.blocks.remove(&behind.first_ordinal);
            block = Block {
                last: behind.last,
                last_ordinal: behind.last_ordinal,
                ..block
            };
        }
        self.blocks.insert(block.first_ordinal, block);
        self.len += 1;
    }

    pub(super) fn remove(&mut self, ordinal: u32) {
        let Some(block) = self.block_containing(ordinal) else {
            return;
        };
        self.blocks.remove(&block.first_ordinal);
        if block.first_ordinal < ordinal {
            let last_ordinal = ordinal - 1;
            self.blocks.insert(
                block.first_ordinal,
                Block {
                    last: block.address(last_ordinal),
                    last_ordinal,
                    ..block
                },
            );
        }
        if ordinal < block.last_ordinal {
            let first_ordinal = ordinal + 1;
            self.blocks.insert(
                first_ordinal,
                Block {
                    first: block.address(first_ordinal),
                    first_ordinal,
                    ..block
                },
            );
        }
        self.len -= 1;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::address::number;

    proptest! {
        /// Ordinals and addresses are the lowest and the highest ones, where a block must not wrap
        /// around.
        #[test]
        fn runs_behave_like_a_map(steps in prop::collection::vec((-3..4i32, proptest::option::of(0..2i32)), 1..40)) {
            let mut runs = Runs::default();
            let mut map = BTreeMap::new();
            for (place, shift) in steps {
                let ordinal = place.cast_unsigned();
                if let Some(address) = shift.map(|shift| IpAddr::from((place + shift).to_be_bytes())) {
                    runs.insert(ordinal, address);
                    map.insert(ordinal, address);
                } else {
                    runs.remove(ordinal);
                    map.remove(&ordinal);
                }
                prop_assert_eq!((runs.len() as usize, runs.get(ordinal)), (map.len(), map.get(&ordinal).copied()));
                prop_assert!(runs.iter_from(ordinal).eq(map.clone().split_off(&ordinal)));
                let all: Vec<(u128, u128)> = map.iter().map(|(at, address)| ((*at).into(), number(*address))).collect();
                let breaks = all.windows(2).filter(|pair| (pair[0].0 + 1, pair[0].1 + 1) != pair[1]).count();
                prop_assert_eq!(runs.blocks.len(), breaks + usize::from(!all.is_empty()));
            }
        }
    }
}
