//! Kubernetes objects in, ledger commands out; ledger state in, object status out.
//!
//! This crate must never know about Raft, or who leads. It sees replicas only by the trait in [`ledger`]. Each folder
//! uses only those above it:
//!
//! | folder | is |
//! |---|---|
//! | [`objects`] | the kinds that are read and written, their keys, and validation errors |
//! | `diagnostics` | condition and Event reasons, the status report, metrics, traces |
//! | [`ledger`] | the ledger's interface |
//! | [`crds`] | the definitions of the kinds that Holdfast writes |
//! | [`translate`] | object → command, pure |
//! | [`manifests`] | files of objects |
//! | [`status`] | ledger → object, pure |
//! | `requests` | deadlines, backoff and budgets of requests |
//! | `watch` | API server → cache and work queues |
//! | [`gateway`] | which Pods each Egress selects, and what agents have realised |
//! | `events` | Events about objects |
//! | `reconcile` | objects → ledger |
//! | `mirror` | ledger → objects |
//! | `antrea` | what mode `antrea` does otherwise |
//! | [`session`] | the bridge during one term, and over all terms |
//! | [`preflight`] | what must hold of a Kubernetes API before a group follows it |
//! | [`tokens`] | who a token names, for the replicas' own clients |

mod antrea;
pub mod crds;
mod diagnostics;
mod events;
pub mod gateway;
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
