//! A Raft replica, assembled from the other folders.
//!
//! | file | what it does |
//! |---|---|
//! | `running`, `replica` | the parts that run within a Raft cluster; the replica's files |
//! | `health` | the handle's methods for the replica's fitness |
//! | `housekeeping` | periodic work |
//! | `startup` | starts openraft, and gives each part what it uses |
//! | `restore` | makes a one-member cluster from a snapshot, an archive or a surviving replica |
//! | `migrate` | converts a data directory of format 0 |
//! | `bootstrap` | bootstraps the cluster, once |
//! | `obsolete_data` | sets aside the data of a removed member |
//! | `reachability` | finds the peers that a replica without a leader cannot reach |
//! | `peer_service` | the gRPC service for the other replicas |
//! | `handle` | [`Node`], the public API |
//! | `member_repair` | [`MemberRepair`], which replaces empty members |

pub(crate) mod bootstrap;
mod handle;
pub(crate) mod health;
mod housekeeping;
mod member_repair;
pub(crate) mod migrate;
mod obsolete_data;
pub(crate) mod peer_service;
mod reachability;
pub(crate) mod replica;
pub(crate) mod restore;
pub(crate) mod running;
mod startup;

pub use handle::Node;
pub use member_repair::MemberRepair;
