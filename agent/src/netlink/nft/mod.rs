//! nftables over netlink. The constants are from Linux's
//! `include/uapi/linux/netfilter/nf_tables.h`.
//!
//! A [`Table`] is the desired state, [`KernelTable`] is the kernel's, and a [`Transaction`]
//! reconciles them atomically.

mod encoding;
#[cfg(test)]
mod listing;
mod present;
mod rule;
mod table;
mod transaction;

pub use present::{
    Count, KernelTable, has_reverse_path_filter, is_parsable, list_flowtable_links,
    look_up_elements, read_counters, read_expiries, read_flows, read_keys,
};
pub use rule::{Carrier, Field, Rule};
pub use table::{Hook, SetKind, Table, TableId, Value};
pub use transaction::Transaction;
