//! Replicates the ledger: three or five replicas agree on one log, and each applies it to its own ledger.
//!
//! [`Node`] is the handle to a replica. openraft counts votes and replicates entries. What it lacks is here: group
//! commit, shared read indexes, pre-vote, a leader lease, leadership transfer, forwarding, formation, the replacement
//! of members, and the comparison of ledgers.
//!
//! This crate must never know about Kubernetes or about clients' gRPC.
//!
//! # Map
//! A file uses only files of its own layer or further down, and no two files use each other.
//!
//! | layer | file or folder | what it does |
//! |---|---|---|
//! | the replica | `node` | the handle |
//! | | `peer_service` | answers the other replicas |
//! | | `formation` | forms the group, once |
//! | | `restore` | makes a group of one replica out of what is left of another |
//! | | `wiring` | starts openraft and gives each part what it uses |
//! | | `replica`, `running` | the files of a replica; the parts that work within a group |
//! | its parts | `housekeeping` | periodic work |
//! | | `store_writer` | has the ledger's store write what was applied |
//! | | `rules` | puts newer rules in force |
//! | | `member_change/` | changes the members, transfers leadership, and notices a removal |
//! | | `proposal/` | gets commands into the log |
//! | | `read_index` | makes reads linearizable |
//! | | `election/`, `leader_lease` | who leads, and for how long that is certain |
//! | | `divergence/`, `survey`, `members` | compares ledgers; asks the members; lists them |
//! | openraft's interfaces | `peer/` | the network: messages to the other replicas |
//! | | `state_machine` | applies entries to the ledger |
//! | | `snapshot/` | snapshots, and the log that they replace |
//! | | `log/` | the vote and the entries on disk |
//! | the ground | `data_dir/`, `disk/` | small files; free space |
//! | | `applied`, `leader_clock`, `lifecycle`, `deadline` | |
//! | | `types`, `error`, `config`, `status` | |
//! | | `telemetry/` | metrics and traces |

mod applied;
mod config;
mod data_dir;
mod deadline;
mod disk;
mod divergence;
mod election;
mod error;
mod formation;
mod housekeeping;
mod leader_clock;
mod leader_lease;
mod lifecycle;
#[doc(hidden)]
pub mod log;
mod member_change;
mod members;
mod node;
mod peer;
mod peer_service;
mod proposal;
mod read_index;
mod replica;
mod restore;
mod rules;
mod running;
mod snapshot;
#[doc(hidden)]
pub mod state_machine;
mod status;
mod store_writer;
mod survey;
mod telemetry;
#[doc(hidden)]
pub mod types;
mod wiring;

pub use applied::applied_index;
#[doc(hidden)]
pub use config::LogWrites;
pub use config::{Limits, NodeConfig, SnapshotPolicy, Timings};
pub use disk::FreeSpace;
pub use error::{Error, MemberError, ProposeError, ReadError};
pub use holdfast_api::connection::{Connect, Connection};
pub use log::Segment;
pub use member_change::MemberChange;
pub use node::Node;
pub use peer_service::PeerService;
pub use proposal::Proposed;
pub use restore::{Remains, Summary};
pub use snapshot::Contents;
pub use status::{Build, HeldBack, MemberId, MemberStatus, Phase, Role, RulesStatus, Status};
pub use telemetry::{Metrics, Traces};
pub use types::{ClusterId, NodeId};
