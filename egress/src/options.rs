//! What whoever starts a replica decides about the gateway.

use std::time::Duration;

use holdfast_statemachine::session::Liveness;

/// The longest lease that a leader grants.
pub const LEASE_MAX: Duration = Duration::from_mins(10);

/// How a leader treats the sessions of agents.
#[derive(Clone, Copy, Debug)]
pub struct GatewayOptions {
    /// What makes a Node live.
    pub liveness: Liveness,
    /// How long a lease lasts.
    pub lease: Duration,
    /// The longest lease that an agent may leave to its successor.
    pub restart_lease: Duration,
    /// The least election timeout. A new leader counts every session as renewed this long after its election.
    pub election: Duration,
    /// If this many percent of the agents fall silent at once, their placements stay.
    pub vanish_share: usize,
}
