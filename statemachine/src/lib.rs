//! The IPAM state machine, or ledger: IP allocations, and the assignment of egress IPs to Nodes.
//!
//! [`Ledger`] is a pure, synchronous, deterministic state machine. One function changes it,
//! [`Ledger::apply`]. It takes one [`Entry`] of a totally ordered log and returns an outcome for
//! each of its commands. [`Store`] keeps the ledger's rows in sled, in atomic batches of whole
//! entries.
//!
//! `statemachine/spec` specifies every command. Comments cite its rules by number, such as R4.3.
//!
//! This crate must never know about Raft, tokio, Kubernetes, a clock or randomness: two replicas
//! that apply the same entries must hold the same rows, byte for byte.
//!
//! Each module depends only on those before it:
//!
//! | modules | have |
//! |---|---|
//! | `address` | IP addresses, families and ranges |
//! | `owner_kind`, `object`, `holder` | the IDs of objects, and who can hold an IP |
//! | `mode`, `settings`, `stamp`, `address_user` | the cluster's settings, a row's last change, and objects that only name an IP |
//! | `tenant_denial`, `withheld`, `waiting` | why an IP is not allocated |
//! | `codec`, `conflict`, `pool_options` | the binary encoding, adoption's conflicts, and a pool's options |
//! | `command`, `selector_text`, `adopt`, `attachment`, `set_aside`, `floating`, `session`, `witness`, `remembered`, `entry` | the input: commands by subject, and the log entry that contains them |
//! | `stored_action` | the form in which the log stores a command |
//! | `outcome`, `change` | the output: each command's result, and the change feed |
//! | `row`, `layouts`, `packed`, `kinds` | the state: rows, their versioned encodings, and their tables |
//! | `free_space`, `scheduler` | the search for free IPs, and for an egress IP's Node |
//! | `ledger` | [`Ledger::apply`]. Start here: it has a map of the commands. |
//! | `dry_run`, `store` | a private copy of the ledger, and its rows and history in sled |
//!
//! Beside these, `pool_spec` validates a pool, `rules` has the cluster versions, `time_note` says
//! whether the ledger's time may lag, `keys` encodes sled's keys, `sets` is a multimap, and
//! `run_set` finds runs of free IPs.

pub mod address;
pub mod address_user;
pub mod adopt;
pub mod attachment;
pub mod change;
pub mod codec;
pub mod command;
mod conflict;
mod dry_run;
mod entry;
pub mod floating;
pub mod free_space;
mod holder;
mod keys;
mod kinds;
mod layouts;
pub mod ledger;
mod mode;
#[cfg(feature = "next-rules")]
mod next_rules;
mod object;
pub mod outcome;
pub mod owner_kind;
mod packed;
mod pool_options;
pub mod pool_spec;
pub mod ports;
pub mod remembered;
pub mod row;
pub mod rules;
mod run_set;
pub mod scheduler;
mod selector_text;
pub mod session;
pub mod set_aside;
mod sets;
mod settings;
mod stamp;
pub mod store;
mod stored_action;
mod tenant_denial;
mod time_note;
mod waiting;
mod withheld;
pub mod witness;

pub use address::{Family, Range};
pub use adopt::Adopt;
pub use change::{Cause, Change, Event};
pub use conflict::Conflict;
pub use dry_run::DryRun;
pub use entry::{Action, Command, Entry};
pub use kinds::{Key, Row, Tables};
pub use ledger::{Applied, Held, Ledger, TIME_STEP_MAX};
pub use mode::Mode;
pub use object::{PoolId, PoolKind, Source};
pub use outcome::{Outcome, Rejection};
pub use scheduler::Scheduler;
pub use selector_text::BadSelector;
pub use store::{Store, StoreError, snapshot};
pub use tenant_denial::Barred;
pub use time_note::TimeNote;
pub use waiting::Waiting;
pub use withheld::Withheld;

/// A name or ID: a reference-counted string, one word in size and cheap to clone.
pub type Name = arcstr::ArcStr;
/// Milliseconds since the Unix epoch, as stamped by the leader that proposed an entry.
pub type Millis = u64;
/// A position in the ledger's own history. Every change takes the next one; the first is 1.
pub type Revision = u64;
/// A cluster version: see [`rules`]. A new ledger is at 1.
pub type Rules = u32;
