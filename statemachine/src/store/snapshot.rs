//! Snapshot files: all rows and the history at one log entry. `raft/FORMATS.md` specifies every
//! byte.
//!
//! Every reader here also accepts a snapshot in an envelope.

pub use super::snapshot_file::{MAGIC, SYNC_BYTES, SnapshotInfo, info, verify, verify_checksums};
