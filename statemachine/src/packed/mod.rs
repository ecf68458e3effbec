//! Memory-efficient ordered maps and sets that store their entries serialized. They hold the
//! ledger's per-address data.
//!
//! An entry takes a quarter of the memory that it would in a `BTreeMap`, but reads return copies,
//! not references. The encoding never leaves the process, and no decision of the ledger depends on
//! it.
//!
//! | module | contents |
//! |---|---|
//! | `names` | string interning |
//! | `pack` | the encoding of values |
//! | `rows` | the encoding of the ledger's rows |
//! | `page` | a few consecutive entries |
//! | `map` | the map and the set |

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
