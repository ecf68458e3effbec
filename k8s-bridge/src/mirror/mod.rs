//! Writes ledger state to Kubernetes objects: their status, and the allocated IPs in an Egress's
//! spec.
//!
//! | file | purpose |
//! |---|---|
//! | `affected` | maps ledger changes to objects |
//! | `feed` | watches the changes, queues those objects, and emits Events |
//! | `writers` | the worker pool; one worker per object at a time |
//! | `strategy` | the trait for each mode's write logic |
//! | `standalone` | the strategy of mode `standalone`, with `wanted_status` |
//! | `ipam_claim`, `cilium` | its steps for IPAMClaims and for Cilium's policies |
//! | `pass` | the steps that all strategies share, with `requests` |
//! | `object_state` | per-object state between passes |
//! | `write_conflict` | rate-limits overwriting another writer's changes |
//! | `status_pace` | delays large status writes |
//! | `spec_refusal` | why the API server rejected a spec update |
//! | `other_writer` | identifies another field manager |
//! | `reservations` | creates, updates and deletes Reservations |
//! | `records` | writes the annotation from which a restore learns an object's IPs |
//! | `renumbering` | finds the IPs that differ from those that their owner had |

mod affected;
mod cilium;
mod feed;
pub mod floating;
mod floating_hosting;
mod floating_patch;
mod ipam_claim;
mod object_state;
mod other_writer;
mod pass;
mod records;
mod renumbering;
mod requests;
mod reservations;
mod spec_refusal;
mod standalone;
mod status_pace;
mod strategy;
mod wanted_status;
mod write_conflict;
mod writers;

#[cfg(test)]
mod tests;

pub use feed::Feed;
pub use pass::{Context, Next, Pass};
pub use records::RecordWriter;
pub use requests::{Failure, put_status};
pub use reservations::Reservations;
pub(crate) use reservations::cluster_api as reservation_api;
pub use standalone::Standalone;
pub use strategy::Strategy;
pub use writers::Writers;
