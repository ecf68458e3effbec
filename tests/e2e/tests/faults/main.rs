//! Faults injected into real processes, files, disks and clocks.
//!
//! `HOLDFAST_SEED=n` repeats the random choices of a run that printed `n`. It does not repeat the
//! machine's timing.

#![allow(clippy::too_many_lines, reason = "a test reads best in one piece")]

mod address_model;
mod archive;
mod bad_input;
mod bounds;
mod catch_up;
mod clocks;
mod cluster_version;
mod compaction;
mod damage;
mod failed_writes;
mod fate;
mod fixtures;
mod formation;
mod hung_disk;
mod kill;
mod linearizability;
mod load;
mod logs;
mod lost_majority;
mod members;
mod memory;
mod operations;
mod ownership;
mod proxy;
mod reads;
mod rotation;
mod unreachable;
mod watches;
