//! The controller side of the Egress gateway: it grants leases to the agents, and assigns egress
//! IPs to Nodes.
//!
//! Placements and sessions are in the Raft log. The IPs that each Node actually hosts are only in
//! the leader's memory, and agents report them again to each new leader. This crate does no
//! authentication: the server authenticates the agents' streams. `gateway/FENCING.md` explains why
//! two Nodes never host the same IP.
//!
//! It does not know the Kubernetes bridge. [`holdfast_gateway_core`] has the interface between the
//! two, and the verdict on an IP.
//!
//! Each module depends only on those above it:
//!
//! | module | contents |
//! |---|---|
//! | `options`, `placements` | configuration, and the view of the ledger |
//! | `floating_map` | the Pod of each floating IP, and what each agent lacks of that |
//! | `long_lease` | the floating IPs that a Node may host beyond its session |
//! | `lease` | the lease of one Node, and the IPs that it may host |
//! | `witnesses` | the agents that renew leases while there is no leader |
//! | `watchlist` | the agents that send fast heartbeats |
//! | `metrics`, `moves` | the metrics; planned moves, and the hand-over of connections |
//! | `sessions` | failure detection and assignment |
//! | `skew` | agents that are too old for this leader |
//! | `health`, `damping`, `failed_ips`, `exclusions` | Node faults that agents report, and the resulting pool exclusions |
//! | `readiness` | the proof that a floating IP works, on which its Pod's readiness gate opens |
//! | `sandboxes` | the Pods that each agent has found on its Node, and those that wait there |
//! | `topology` | topology distribution to Nodes |
//! | `certificates` | the UDP source ports that are safe after a failover |
//! | `ports`, `balancer` | the source ports and the egress IP of each Pod |
//! | `routed_pod`, `routes` | the route of each Pod, and its distribution to Nodes |
//! | `traffic` | where the connections of an egress IP stop |
//! | `messages` | the engines' inputs and outputs |
//! | `status`, `explain`, `explain_port` | the verdict on each IP, the egress path of one Pod, and the Pod of one port |
//! | `bgp` | the configuration and the sessions of the agents' BGP speakers |
//! | `coordinator`, `renewer` | the engines: assignment and failure detection, and lease renewal |
//! | `lag_monitor`, `gateway` | the lag of the agents' streams, and the state that outlives a term |
//! | `streams`, `recorder` | channels to the agents, and Raft proposals |
//! | `responder` | the order in which the agents get their responses |
//! | `term` | runs the engines for one Raft term |
//!
//! The modules up to the engines read no clock, do no I/O, and give the same outputs for the same
//! inputs and seed.

mod balancer;
mod bgp;
mod certificates;
#[doc(hidden)]
mod coordinator;
mod damping;
mod exclusions;
mod explain;
mod explain_port;
mod failed_ips;
mod floating_map;
mod gateway;
mod health;
mod lag_monitor;
mod lease;
mod long_lease;
#[doc(hidden)]
mod messages;
#[doc(hidden)]
mod metrics;
mod moves;
mod options;
#[doc(hidden)]
mod placements;
mod ports;
mod readiness;
mod recorder;
#[doc(hidden)]
mod renewer;
mod replica_nodes;
mod responder;
mod routed_pod;
mod routes;
mod sandboxes;
mod sessions;
mod skew;
mod status;
mod streams;
mod term;
mod topology;
mod traffic;
mod watchlist;
mod witnesses;

pub use coordinator::may_serve_agents;
pub use gateway::Gateway;
pub use messages::Hello;
pub use options::{GatewayOptions, LEASE_MAX, with_margin};
pub use recorder::record;
pub use streams::{Event, LeaderMessages};
pub use term::{Term, simulates_large_cluster};

/// The engines, for the simulation. This API is not stable.
#[doc(hidden)]
pub mod engine {
    pub use crate::coordinator::Coordinator;
    pub use crate::messages::{Input, Output, Proposal, Rows, StreamOutput, Turn};
    pub use crate::metrics::Metrics;
    pub use crate::placements::{NO_WITNESS_LABEL, Placements};
    pub use crate::renewer::Renewer;
}
