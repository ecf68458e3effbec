//! The Egress gateway: makes the traffic of selected Pods leave from their Egress address, on the Node that carries it.
//!
//! Each file uses only those above it:
//!
//! | file | does |
//! |---|---|
//! | `options`, `failpoints`, `state` | hold what is set, where tests stop the agent, and what others may read |
//! | `fence` | makes the kernel enforce the lease |
//! | `desired_state` | sums up what the leaders have said |
//! | `announce` | probes for an address, and announces it |
//! | `routing` | makes the tunnel, the routes and the rules |
//! | `plan` | says what becomes of each Pod's traffic |
//! | `ruleset` | says that in nftables |
//! | `connections` | says it in conntrack |
//! | `data_plane` | makes the kernel equal to the orders |
//! | `streams` | finds the leader |
//! | `session` | renews the lease, and obeys the leader |
//! | `threads`, `cleanup` | run all of it, and remove all of it |

mod announce;
mod cleanup;
mod connections;
mod data_plane;
mod desired_state;
mod failpoints;
mod fence;
mod options;
mod plan;
mod routing;
mod ruleset;
mod session;
mod state;
mod streams;
#[cfg(test)]
mod tests;
mod threads;

pub use cleanup::cleanup;
pub use options::GatewayOptions;
pub use state::State;
pub use threads::run;
