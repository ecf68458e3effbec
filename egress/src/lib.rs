//! The controller's side of the Egress gateway: it grants the agents' leases, and assigns Egress IPs to Nodes.
//!
//! The Raft log has placements and sessions. Which IPs the Nodes really host is only in the leader's memory, and agents
//! report it again to each new leader. This crate must never know who calls: the server authenticates the agents' streams.
//!
//! Each file uses only those above it:
//!
//! | file | has |
//! |---|---|
//! | `options`, `placements` | the configuration, and what the ledger has decided |
//! | `lease` | the lease of one Node, and the IPs that it may host |
//! | `witnesses` | the agents that renew leases while there is no leader |
//! | `sessions` | failure detection and assignment |
//! | `health`, `exclusions` | what agents have found wrong with their Nodes, and which pools they lose by it |
//! | `ports`, `routes` | the source ports of each Pod, and which Node needs the route of which Pod |
//! | `status`, `explain` | metrics, status, and the path of one Pod |
//! | `streams`, `recorder` | the ways to the agents, and to the Raft log |
//! | `leader` | the task that runs all of it during one Raft term |
//!
//! Up to `routes`, nothing reads a clock or does I/O.

mod exclusions;
mod explain;
mod health;
mod leader;
mod lease;
mod options;
mod placements;
mod ports;
mod recorder;
mod routes;
mod sessions;
mod status;
mod streams;
mod witnesses;

pub use leader::Term;
pub use options::{GatewayOptions, LEASE_MAX};
pub use recorder::record;
pub use status::Gateway;
pub use streams::{Event, Hello, Responses};
