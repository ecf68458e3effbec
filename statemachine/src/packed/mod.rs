//! Ordered maps and sets that keep their entries as bytes, for what the ledger has one of for each address.
//!
//! An entry takes a quarter of the memory that it takes in a `BTreeMap`. In return a reader gets copies and not
//! references. These bytes never leave the process, and nothing that the ledger decides depends on them.
//!
//! | file | has |
//! |---|---|
//! | `names` | the names that many entries of one map have in common |
//! | `pack` | how a value becomes bytes, and comes back |
//! | `rows` | that for the ledger's rows |
//! | `page` | a few entries that follow one another |
//! | `map` | the pages of a map, and the set |

mod map;
mod names;
mod pack;
mod page;
mod rows;
#[cfg(test)]
mod tests;

pub use map::PackedMap;
pub(crate) use map::PackedSet;
pub(crate) use pack::pack_enum;
pub use pack::{Pack, Packer, Unpacker};
