//! Egress gateway configuration.

use std::time::Duration;

use holdfast_statemachine::Millis;
use holdfast_statemachine::session::Liveness;

/// The longest lease that a leader grants.
pub const LEASE_MAX: Duration = Duration::from_mins(10);

pub fn to_millis(duration: Duration) -> Millis {
    duration.as_millis().try_into().unwrap_or(Millis::MAX)
}

/// The lease duration plus the leader's safety margin, which covers 4 % of clock drift.
pub fn with_margin(lease: Duration) -> Duration {
    lease + (lease / 25).max((lease / 6).min(Duration::from_millis(500)))
}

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
