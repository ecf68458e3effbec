//! Replicates the ledger with Raft: three or five replicas agree on one log, and each applies it to
//! its own ledger.
//!
//! [`Node`] is the handle to a replica. openraft counts votes and replicates entries. This crate
//! adds group commit, shared read indexes, pre-vote, a leader lease, leadership transfer,
//! forwarding, bootstrap, member replacement and divergence detection. `raft/REPLICATION.md`
//! describes the protocol, and `raft/FORMATS.md` the files and messages.
//!
//! This crate must never depend on Kubernetes or on the client gRPC API.
//!
//! # Map
//! Each folder uses only those below it.
//!
//! | folder | what it has |
//! |---|---|
//! | `node` | the replica: startup, bootstrap, restore, and the public handle |
//! | `membership` | member changes, leadership transfer, the cluster version |
//! | `request` | proposals, group commit, read indexes |
//! | `state_machine` | applies entries to the ledger |
//! | `divergence` | compares the replicas' ledgers |
//! | `election` | pre-vote and leadership |
//! | `network` | RPCs to the other replicas |
//! | `fitness` | whether a replica is fit to lead |
//! | `snapshot` | snapshots and log compaction |
//! | `log` | the vote and the entries on disk |
//! | `storage` | the data directory, and free disk space |
//! | `stored` | the layouts of votes, entries and memberships |
//! | `time` | deadlines, the leader lease, timestamps |
//! | `telemetry` | metrics and traces |

mod config;
mod divergence;
mod election;
mod error;
mod fitness;
mod lifecycle;
#[doc(hidden)]
pub mod log;
mod membership;
mod network;
mod node;
mod request;
mod snapshot;
#[doc(hidden)]
pub mod state_machine;
mod status;
mod storage;
mod stored;
mod telemetry;
mod time;
#[doc(hidden)]
pub mod types;

#[doc(hidden)]
pub use config::LogWrites;
pub use config::{Limits, NodeConfig, SnapshotPolicy, Timings};
pub use error::{Error, MemberError, ProposeError, ReadError};
pub use fitness::Fitness;
pub use holdfast_api::connection::{Connect, Connection};
pub use log::Segment;
pub use membership::{MemberChange, RepairRound};
pub use node::migrate::FirstFormat;
pub use node::peer_service::PeerService;
pub use node::restore::{Remains, Summary};
pub use node::{MemberRepair, Node};
pub use request::Proposed;
pub use snapshot::Contents;
pub use status::{Build, HeldBack, MemberId, MemberStatus, Phase, Role, RulesStatus, Status};
pub use storage::applied::applied_index;
pub use storage::data_dir::EphemeralStorage;
pub use storage::disk::FreeSpace;
pub use telemetry::{Metrics, Traces};
pub use types::{ClusterId, NodeId};
