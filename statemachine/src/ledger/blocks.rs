//! Groups a reservation's addresses into contiguous blocks for display.

use super::views::Holding;
use crate::address::{self, Family, Range};
use crate::object::PoolId;

/// Consecutive addresses of consecutive ordinals, all of one pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The addresses.
    pub range: Range,
    /// Their pool.
    pub pool: PoolId,
    /// The ordinal that holds the first address.
    pub first_ordinal: u32,
    /// The number of addresses.
    pub count: u32,
}

impl Block {
    /// `None` if the holding does not continue the block.
    fn try_extend(&self, holding: &Holding) -> Option<Block> {
        let is_next = self.pool == holding.pool
            && self.first_ordinal.checked_add(self.count) == Some(holding.ordinal)
            && address::offset(self.range.last(), 1) == Some(holding.address);
        if !is_next {
            return None;
        }

        Some(Block {
            range: Range::new(self.range.first(), holding.address)?,
            count: self.count + 1,
            ..self.clone()
        })
    }
}

/// The blocks of these current addresses, by first ordinal, and IPv4 before IPv6. Superseded
/// addresses are left out.
///
/// The holdings are by ordinal, as [`Ledger::holdings`](super::Ledger::holdings) returns them.
pub fn blocks(holdings: &[Holding]) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    for family in Family::ALL {
        let of_family = blocks.len();
        for holding in holdings
            .iter()
            .filter(|holding| !holding.former && Family::of(holding.address) == family)
        {
            if let Some(latest) = blocks[of_family..].last_mut()
                && let Some(extended) = latest.try_extend(holding)
            {
                *latest = extended;
                continue;
            }

            let range =
                Range::new(holding.address, holding.address).expect("an address is a range of one");
            blocks.push(Block {
                range,
                pool: holding.pool.clone(),
                first_ordinal: holding.ordinal,
                count: 1,
            });
        }
    }

    blocks.sort_by_key(|block| (block.first_ordinal, block.range.family()));
    blocks
}
