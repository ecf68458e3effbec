//! The log on disk: a replica's vote and its entries, in raft-log's files.
//!
//! Raft's safety rests on this folder: what counts for a quorum is synced. sled, which holds the ledger, promises no such
//! thing.
//!
//! | file | what it does |
//! |---|---|
//! | `unsynced` | the entries that a leader replicates while it syncs them |
//! | `flushed` | whom raft-log's thread tells that records are on disk |
//! | `record` | how votes and entries are encoded |
//! | `check` | tells a write that a crash cut short from damage, before raft-log opens the files |
//! | `store` | the log as openraft uses it |
//! | `segment` | entries as an archive keeps them |

mod check;
mod flushed;
mod record;
mod segment;
mod store;
mod unsynced;

pub(crate) use record::{RecordKind, RecordPayload};
pub use segment::Segment;
pub use store::LogStore;
pub(crate) use unsynced::Unsynced;
