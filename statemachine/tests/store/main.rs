//! Tests of the store's public API: data survives reopening, snapshots are consistent, and
//! corruption is detected.

#![allow(clippy::too_many_lines, reason = "a test reads best in one piece")]

mod compaction;
mod crash;
mod damage;
mod files;
mod fixture;
mod golden;
mod history;
mod ledger;
mod newer;
mod reopening;
mod sled_behaviour;
mod snapshots;
mod trail;
