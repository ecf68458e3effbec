//! The Kubernetes bridge: reconciles Kubernetes objects into ledger commands, and ledger state into
//! object status.
//!
//! This crate must not depend on Raft. It reaches the replicas only through the trait in
//! [`ledger`]. Each folder uses only those above it:
//!
//! | folder | purpose |
//! |---|---|
//! | `diagnostics` | the status report, metrics, traces |
//! | [`ledger`] | the ledger's interface |
//! | `requests` | rate limits of API requests |
//! | `watch` | API server → cache and work queues |
//! | `events` | Kubernetes Events |
//! | [`gateway`] | the Pods of each Egress, BGPPolicies, and the state that agents report |
//! | `reconcile` | objects → ledger |
//! | `mirror` | ledger → objects |
//! | `antrea` | coexistence with Antrea's IPAM |
//! | [`pods`] | looks up the Pod of a CNI ADD |
//! | [`self_repair`] | gives a replica another volume after its Node was deleted |
//! | [`session`] | the bridge's lifecycle across Raft terms |

mod antrea;
mod diagnostics;
mod events;
pub mod gateway;
#[cfg(test)]
mod in_memory;
pub mod ledger;
mod mirror;
pub mod pods;
mod reconcile;
mod requests;
pub mod self_repair;
pub mod session;
mod watch;

pub use diagnostics::{metrics, report, trace};
