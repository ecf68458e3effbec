//! The agent that runs on each Node. It gets Pods their addresses from the group, and carries Egress traffic.
//!
//! This crate must never know the ledger, Raft or the Kubernetes API. It sees the group by its gRPC contract, and the
//! container runtime through the plugin (`holdfast_cni`). Each file uses only those above it:
//!
//! | file | does |
//! |---|---|
//! | `files` | writes files whole |
//! | `host` | knows which machine and boot this is, and whether a sandbox still exists |
//! | `journal` | keeps the Node's attachments, and decides what may be answered without the group |
//! | `group` | asks the leader |
//! | `kernel` | speaks netlink |
//! | `gateway` | carries Egress addresses and their traffic |
//! | `health` | serves metrics and readiness |
//! | `install` | puts the plugins and networks on the Node, and takes them away |
//! | `adds` | answers the plugin |
//! | `session` | keeps the journal and the ledger equal |
//! | `agent` | runs all of it |

mod adds;
mod agent;
mod files;
mod gateway;
mod group;
mod health;
mod host;
mod install;
mod journal;
mod kernel;
mod session;

pub use agent::{Options, cleanup, run};
pub use gateway::GatewayOptions;
pub use group::Replicas;
pub use install::{Installation, Task};
