//! The Egress gateway: routes the traffic of selected Pods to the Node that hosts their egress IP,
//! and SNATs it there.
//!
//! Each file uses only those above it:
//!
//! | file | does |
//! |---|---|
//! | `options`, `failpoints`, `state` | configuration, test hooks, and the state shared with the rest of the agent |
//! | `faults`, `closed_scopes` | confine each error to the scope that it harms |
//! | `fence` | makes the kernel enforce the lease |
//! | `heard` | the UDP tuples that have no conntrack entry, but may still get datagrams |
//! | `floating_peers` | knows which Pods reach each other from their floating IPs |
//! | `identity`, `waiting` | find the Pod behind each interface, and count those that wait for that |
//! | `continuity` | carries connections through a move, and decides for how long a host listens |
//! | `desired_state`, `backlog` | accumulate the leader's updates, and rate-limit Pod churn |
//! | `floating` | maps each floating IP to its Pod |
//! | `checkpoint` | keeps the Pods' verdicts through a reboot |
//! | `routing` | programs the tunnel, routes and policy routing rules |
//! | `lifetimes`, `peering`, `advertiser` | advertise routed addresses while they are leased |
//! | `announce`, `claims` | probe for an address, install it, and announce it |
//! | `plan`, `scopes` | decide how each Pod's traffic is handled, and which scope it belongs to |
//! | `probes`, `gateways`, `peers` | probe the reachability of gateways and Nodes |
//! | `floating_checks`, `checks` | find Node settings that would break floating IPs and Egress traffic |
//! | `ruleset`, `tables` | program the plan into nftables |
//! | `traffic` | measures where connections stop, and which source ports they use |
//! | `commands`, `moved_ips` | change the rules' sets without a transaction |
//! | `connections`, `hand_over` | reconcile conntrack, and transfer its entries between Nodes |
//! | `cold_start` | closes from the checkpoint, before there is a leader |
//! | `forwarder` | joins the parts that forward, which an agent that only hosts IPs lacks |
//! | `saved_routes` | keeps the routes for the next agent |
//! | `status` | holds the status that the data plane reports |
//! | `data_plane` | reconciles the kernel with the desired state |
//! | `streams`, `witness` | connect to the leader, and renew leases without one |
//! | `session`, `runtime` | the engine that renews the lease and applies the leader's orders, and its I/O |
//! | `threads`, `cleanup` | start the gateway, and remove its kernel state |
//! | `simulated` | runs the session without a kernel, for the simulation and benchmarks |

mod advertiser;
mod announce;
mod backlog;
mod checkpoint;
mod checks;
mod claims;
mod cleanup;
mod closed_scopes;
mod cold_start;
mod commands;
mod connections;
mod continuity;
mod data_plane;
mod desired_state;
mod failpoints;
mod faults;
mod fence;
mod floating;
mod floating_checks;
mod floating_peers;
mod forwarder;
mod gateways;
mod hand_over;
mod heard;
mod identity;
mod lifetimes;
mod moved_ips;
mod options;
mod peering;
mod peers;
mod plan;
mod probes;
mod routing;
mod ruleset;
mod runtime;
mod saved_routes;
mod scopes;
mod session;
pub mod simulated;
mod state;
mod status;
mod streams;
mod tables;
#[cfg(test)]
mod tests;
mod threads;
mod traffic;
mod waiting;
mod witness;

pub use cleanup::cleanup;
pub use cold_start::ColdStart;
pub use options::GatewayOptions;
pub use state::State;
pub use threads::run;
