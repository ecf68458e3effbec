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
//! | `sessions` | failure detection and assignment, without a clock or I/O |
//! | `routes` | which Node needs the route of which Pod |
//! | `status` | metrics and status |
//! | `leader` | the task that runs all of it during one Raft term |

mod leader;
mod lease;
mod options;
mod placements;
mod routes;
mod sessions;
mod status;

pub use leader::{Event, Responses, Term, record};
pub use options::{GatewayOptions, LEASE_MAX};
pub use status::Gateway;
