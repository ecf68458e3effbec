//! Ledger snapshots and log compaction.
//!
//! | file | what it does |
//! |---|---|
//! | `directory` | the snapshot files of a replica |
//! | `contents` | a summary of a snapshot file |
//! | `builder` | takes a snapshot without blocking the application of entries |
//! | `transfers` | snapshot transfers in progress |
//! | `schedule` | when a snapshot is taken, and how far the log is purged |

mod builder;
mod contents;
mod directory;
mod schedule;
mod transfers;

pub(crate) use builder::SnapshotBuilder;
pub use contents::Contents;
pub(crate) use directory::{
    SnapshotDir, name_snapshot, set_aside_if_broken, to_raft_meta, verify_snapshot,
};
pub(crate) use schedule::{ScheduleInputs, SnapshotSchedule};
pub(crate) use transfers::SnapshotTransfers;
