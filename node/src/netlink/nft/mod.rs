//! nftables. The numbers are those of Linux's `include/uapi/linux/netfilter/nf_tables.h`.
//!
//! A [`Table`] says what is wanted, [`Present`] what the kernel has, and a [`Transaction`] makes the two equal at once.

#[cfg(test)]
mod listing;
mod present;
mod rule;
mod table;
mod transaction;

pub use present::{Count, Present, counters, has_reverse_path_filter, look_up};
pub use rule::{Field, Rule};
pub use table::{Hook, SetKind, Table, TableId, Value};
pub use transaction::Transaction;
