//! Egress gateway configuration.

use std::time::Duration;

use holdfast_statemachine::session::Liveness;

/// The longest lease that a leader grants.
pub const LEASE_MAX: Duration = Duration::from_mins(10);

/// Lease and failure detection settings for agent sessions.
#[derive(Clone, Copy, Debug)]
pub struct GatewayOptions {
    /// The source of Node liveness.
    pub liveness: Liveness,
    /// The lease duration.
    pub lease: Duration,
    /// The longest lease that a restarting agent may leave to the next agent process.
    pub restart_lease: Duration,
    /// The minimum election timeout. A new leader counts every session as renewed this long after
    /// its election.
    pub election: Duration,
    /// If this percentage of the agents becomes unresponsive at once, their egress IPs do not fail
    /// over.
    pub vanish_share: usize,
}
