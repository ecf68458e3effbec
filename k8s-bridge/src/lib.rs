//! Kubernetes objects in, ledger commands out; ledger state in, object status out.
//!
//! This crate must never know about Raft, or who leads. It sees replicas only by the trait in [`ledger`]. Each folder
//! uses only those above it:
//!
//! | folder | is |
//! |---|---|
//! | [`objects`] | the kinds that are read and written |
//! | [`reasons`] | the words by which programs recognise what people are told |
//! | [`crds`] | the definitions of the kinds that Holdfast writes |
//! | [`translate`] | object → command, pure |
//! | [`manifests`] | files of objects |
//! | [`status`] | ledger → object, pure |
//! | `requests` | deadlines, backoff and budgets of requests |
//! | `watch` | API server → cache and work queues |
//! | [`pods`] | what a Pod asks for when its Node starts it |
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
mod events;
mod failures;
mod feedback;
pub mod gateway;
#[cfg(test)]
mod in_memory;
pub mod key;
pub mod lane;
pub mod ledger;
pub mod manifests;
pub mod metrics;
mod mirror;
mod object_ref;
pub mod objects;
pub mod pods;
pub mod preflight;
mod problem;
pub mod reasons;
mod reconcile;
mod reminders;
pub mod report;
mod requests;
mod rest;
pub mod session;
mod spelling;
mod static_pod;
pub mod status;
mod term_ledger;
pub mod text;
pub mod tokens;
pub mod trace;
pub mod translate;
mod unlisted;
mod watch;

pub use problem::{FieldProblem, Place, Problem};
pub use requests::cause;
