//! A Raft replica, assembled from the other folders.
//!
//! | file | what it does |
//! |---|---|
//! | `running`, `replica` | the parts that run within a Raft cluster; the replica's files |
//! | `housekeeping` | periodic work |
//! | `startup` | starts openraft, and gives each part what it uses |
//! | `restore` | makes a one-member cluster from a snapshot, an archive or a surviving replica |
//! | `migrate` | converts a data directory of format 0 |
//! | `bootstrap` | bootstraps the cluster, once |
//! | `peer_service` | the gRPC service for the other replicas |
//! | `handle` | [`Node`], the public API |

pub(crate) mod bootstrap;
mod handle;
pub(crate) mod housekeeping;
pub(crate) mod migrate;
pub(crate) mod peer_service;
pub(crate) mod replica;
pub(crate) mod restore;
pub(crate) mod running;
pub(crate) mod startup;

pub use handle::Node;
