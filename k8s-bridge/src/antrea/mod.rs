//! Mode `antrea`: coexistence with Antrea's IPAM.
//!
//! `IPPool.status.ipAddresses` has several writers: antrea-controller, Antrea's agents and
//! Holdfast. Holdfast adds and removes only its own entries, with optimistic concurrency
//! (`resourceVersion`), so it never overwrites another writer. Other writers' entries are recorded
//! in the ledger, which reallocates any reservation that they displace.
//!
//! | file | purpose |
//! |---|---|
//! | `entries` | parses the list |
//! | `holdings` | reads a pool's reservations from the ledger |
//! | `shared_list` | tracks which entries Holdfast owns |
//! | `merge` | adds and removes entries |
//! | `displaced_pods` | finds Pods that are bound to another owner's address |
//! | `pool_view` | compares one version of a pool with the ledger |
//! | `observe` | records other writers' entries in the ledger |
//! | `strategy` | writes the list, and warns about invalid entries |

mod displaced_pods;
mod entries;
mod holdings;
mod merge;
mod observe;
mod pool_view;
mod shared_list;
mod strategy;

pub use strategy::Antrea;
