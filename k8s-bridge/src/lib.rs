//! The Kubernetes bridge: reconciles Kubernetes objects into ledger commands, and ledger state into object status.
//!
//! This crate must not depend on Raft. It reaches the replicas only through the trait in [`ledger`]. Each folder uses
//! only those above it:
//!
//! | folder | purpose |
//! |---|---|
//! | [`objects`] | the Kubernetes types, their keys, and validation errors |
//! | `diagnostics` | condition and Event reasons, the status report, metrics, traces |
//! | [`ledger`] | the ledger's interface |
//! | [`crds`] | the CRDs |
//! | [`translate`] | object → command, pure |
//! | [`manifests`] | manifest parsing |
//! | [`status`] | ledger → object, pure |
//! | `requests` | timeouts, backoff and rate limits of API requests |
//! | `watch` | API server → cache and work queues |
//! | `events` | Kubernetes Events |
//! | [`gateway`] | Pod selection for Egresses, BGPPolicies, and the state that agents report |
//! | `reconcile` | objects → ledger |
//! | `mirror` | ledger → objects |
//! | `antrea` | coexistence with Antrea's IPAM |
//! | [`session`] | the bridge's lifecycle across Raft terms |
//! | [`preflight`] | checks that a cluster meets Holdfast's requirements |
//! | [`import`] | moves a network from whereabouts or host-local |
//! | [`tokens`] | ServiceAccount token authentication |

mod antrea;
pub mod crds;
mod diagnostics;
mod events;
pub mod gateway;
pub mod import;
#[cfg(test)]
mod in_memory;
pub mod ledger;
pub mod manifests;
mod mirror;
pub mod objects;
pub mod preflight;
mod reconcile;
mod requests;
pub mod session;
pub mod status;
pub mod tokens;
pub mod translate;
mod watch;

pub use diagnostics::{metrics, reasons, report, trace};
pub use objects::problem::{FieldProblem, Place, Problem};
pub use objects::{key, lane, text};
pub use requests::cause;
pub use watch::pods;
