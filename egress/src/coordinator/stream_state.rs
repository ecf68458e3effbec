//! What the coordinator keeps for each agent's open stream.

use std::time::Instant;

use ipnet::IpNet;

use crate::topology::SentTopology;

#[derive(Default)]
pub(super) struct Stream {
    pub(super) id: u64,
    pub(super) pod_uid: Option<String>,
    pub(super) stop: Option<Stop>,
    pub(super) topology: SentTopology,
    /// The digest of the agent's map of floating IPs, once it has all orders sent.
    pub(super) floating_digest: Option<u64>,
    /// The last values sent on this stream.
    pub(super) awaits_pods: Option<bool>,
    pub(super) peer_ranges: Option<Vec<IpNet>>,
    pub(super) pod_ranges: Option<Vec<IpNet>>,
    pub(super) is_delegated: bool,
}

/// An agent's stop that is not decided yet.
pub(super) struct Stop {
    pub(super) deadline: Instant,
    /// Whether a read of the agent's Pod has found it running.
    pub(super) is_pod_running: Option<bool>,
}
