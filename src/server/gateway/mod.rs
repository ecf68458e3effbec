//! The leader's side of the Egress gateway. The log has decisions and sessions. What is realised is only in the leader's
//! memory, and agents tell it anew to each leader.
//!
//! Each file uses only those above it:
//!
//! | file | has |
//! |---|---|
//! | `options`, `decided` | what is set, and what the ledger says |
//! | `agent` | the lease of one Node, and what it may hold |
//! | `sessions` | who is lost, and who is told to carry what |
//! | `routes` | which Node hears of which Pod |
//! | `shown` | metrics and status |
//! | `term` | the task that runs all of it |
//! | `service` | the gRPC service |

mod agent;
mod decided;
mod options;
mod routes;
mod service;
mod sessions;
mod shown;
mod term;

pub use options::{GatewayOptions, LEASE_MAX};
pub use service::GatewayService;
pub use shown::Gateway;
