//! The controller side of the Egress gateway: it grants leases to the agents, and assigns Egress IPs to Nodes.
//!
//! Placements and sessions are in the Raft log. The IPs that each Node actually hosts are only in the leader's memory,
//! and agents report them again to each new leader. This crate does no authentication: the server authenticates the
//! agents' streams. `egress/FENCING.md` explains why two Nodes never host the same IP.
//!
//! Each module depends only on those above it:
//!
//! | module | contents |
//! |---|---|
//! | `options`, `placements` | configuration, and the view of the ledger |
//! | `lease` | the lease of one Node, and the IPs that it may host |
//! | `witnesses` | the agents that renew leases while there is no leader |
//! | `watchlist` | the agents that send fast heartbeats |
//! | `sessions` | failure detection and assignment |
//! | `features` | the pools that agents of an earlier release cannot serve |
//! | `health`, `exclusions` | Node faults that agents report, and the resulting pool exclusions |
//! | `topology` | topology distribution to Nodes |
//! | `ports`, `balancer` | the source ports and the egress IP of each Pod |
//! | `routed_pod`, `routes` | the route of each Pod, and its distribution to Nodes |
//! | `pulses` | whether the agents' streams are read in time |
//! | `status`, `explain` | metrics, status, and the egress path of one Pod |
//! | `bgp` | the configuration and the sessions of the agents' BGP speakers |
//! | `streams`, `recorder` | channels to the agents, and Raft proposals |
//! | `leader` | the event loop of one Raft term |
//!
//! The modules up to `routes` read no clock and do no I/O.

mod balancer;
mod bgp;
mod exclusions;
mod explain;
mod features;
mod health;
mod leader;
mod lease;
mod options;
mod placements;
mod ports;
mod pulses;
mod recorder;
mod routed_pod;
mod routes;
mod sessions;
mod status;
mod streams;
mod topology;
mod watchlist;
mod witnesses;

pub use leader::Term;
pub use options::{GatewayOptions, LEASE_MAX};
pub use recorder::record;
pub use status::Gateway;
pub use streams::{Event, Hello, Responses};
