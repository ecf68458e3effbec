//! The Raft log on disk: a replica's vote and entries, in raft-log's files.
//!
//! Raft's safety rests on this folder: whatever counts towards a quorum is synced. sled, which
//! stores the ledger, gives no such guarantee.
//!
//! | file | what it does |
//! |---|---|
//! | `unsynced` | the entries that are not on disk yet |
//! | `sync_times` | how long syncs take |
//! | `flushed` | the callback for synced records |
//! | `record` | how votes and entries are encoded |
//! | `check` | distinguishes a torn write from corruption, before raft-log opens the files |
//! | `store` | openraft's log storage |
//! | `segment` | log segments for the archive |

mod check;
mod flushed;
mod record;
mod segment;
mod store;
mod sync_times;
mod unsynced;

pub(crate) use record::{RecordKind, RecordPayload};
pub use segment::Segment;
pub use store::LogStore;
pub(crate) use sync_times::SyncTimes;
