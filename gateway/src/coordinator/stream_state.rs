//! The coordinator's state for each agent's open stream.

use std::time::Instant;

use ipnet::IpNet;

use crate::lease::StopPlan;
use crate::topology::SentTopology;

#[derive(Default)]
pub(super) struct Stream {
    pub(super) id: u64,
    /// As in [`Hello`](crate::Hello).
    pub(super) has_version: bool,
    pub(super) pod_uid: Option<String>,
    pub(super) stop: Option<Stop>,
    pub(super) topology: SentTopology,
    /// The digest of the agent's map of floating IPs, once it has all orders sent.
    pub(super) floating_digest: Option<u64>,
    /// The last values sent on this stream.
    pub(super) awaits_pods: Option<bool>,
    pub(super) peer_ranges: Option<Vec<IpNet>>,
    pub(super) pod_ranges: Option<Vec<IpNet>>,
    pub(super) is_gateway_observer: Option<bool>,
    pub(super) is_delegated: bool,
}

/// The progress of the decision on an agent's stop.
#[derive(Clone, Copy)]
pub(super) enum Stop {
    /// Its Pod and its Node are being read, at most until this time.
    Reading(Instant),
    Read(Evidence),
    Decided(StopPlan),
}

/// The results of reading a stopping agent's Pod and Node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Evidence {
    /// Whether its Pod exists and is not being deleted. `None` if the read has failed.
    pub(super) is_pod_running: Option<bool>,
    pub(super) is_node_shutting_down: bool,
}
