//! Snapshots of the ledger, and the log that they replace.
//!
//! | file | what it does |
//! |---|---|
//! | `directory` | the snapshot files of a replica |
//! | `contents` | what a snapshot file has |
//! | `builder` | takes a snapshot while entries go on being applied |
//! | `transfers` | the snapshots that are on their way to other replicas |
//! | `schedule` | when a snapshot is taken, and how far the log is purged |

mod builder;
mod contents;
mod directory;
mod schedule;
mod transfers;

pub(crate) use builder::SnapshotBuilder;
pub use contents::Contents;
pub(crate) use directory::{SnapshotDir, meta_of, set_aside_if_broken, verify};
pub(crate) use schedule::{ScheduleInputs, SnapshotSchedule};
pub(crate) use transfers::Transfers;
