//! The sessions of egress gateway agents and the Node liveness derived from them
//! (`spec/22-sessions.md`), and the pools from which a Node is excluded
//! (`spec/23-witnesses-and-exclusions.md`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{Millis, Name};

/// See [`Action::PutSessions`](crate::Action::PutSessions).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutSessions {
    /// The new source of Node liveness.
    pub liveness: Liveness,
    /// At most [`PutSessions::MAX`] Nodes, each with its session. `None` ends a session. Those of
    /// other Nodes stay.
    pub sessions: Vec<(Name, Option<Session>)>,
}

impl PutSessions {
    /// How many sessions one command names at most. With [`Session::HOLDS_MAX`], this keeps it
    /// below 1 MiB.
    pub const MAX: usize = 32;
}

/// See [`Action::PutExclusions`](crate::Action::PutExclusions).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutExclusions {
    /// At most [`PutExclusions::MAX`] Nodes, each with the names of the ExternalIPPools for which
    /// it is not eligible. An empty set removes the Node's row. The rows of other Nodes stay.
    pub nodes: Vec<(Name, BTreeSet<Name>)>,
}

impl PutExclusions {
    /// How many Nodes one command names at most. With [`PutExclusions::POOLS_MAX`], this keeps it
    /// below 1 MiB.
    pub const MAX: usize = 32;
    /// How many pools one Node is excluded from at most.
    pub const POOLS_MAX: usize = 64;
}

/// The ExternalIPPools for which a Node is not eligible: R23.5.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExclusionRow {
    /// Their names. There is at least one.
    pub pools: BTreeSet<Name>,
}

/// The replicated state of an agent's lease, which every leader needs: R22.1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The boot of the Node in which the agent runs.
    pub boot: Name,
    /// The longest lease that may run on the Node, in milliseconds.
    pub lease: Millis,
    /// The agent's state.
    pub state: SessionState,
}

impl Session {
    /// How many addresses a restarting agent holds at most. Static ones come on top of the Node's
    /// capacity.
    pub const HOLDS_MAX: usize = 1024;
}

/// No Node's name has a slash.
pub(crate) const LONG_LEASE_SUFFIX: &str = "/floating";

/// The name under which [`PutSessions`] records the long lease of a Node's floating IPs: R22.13.
pub fn name_long_lease(node: &str) -> Name {
    format!("{node}{LONG_LEASE_SUFFIX}").into()
}

/// Whether [`name_long_lease`] may return this name, so that no Node must have it.
pub fn is_long_lease_name(name: &str) -> bool {
    name.ends_with(LONG_LEASE_SUFFIX)
}

/// The state of an agent with a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionState {
    /// It renews its lease.
    Active,
    /// It is to host no egress IPs, but its lease may still run.
    Withdrawn,
    /// It has stopped and left a long lease to its successor.
    Restarting {
        /// The addresses for which the Node answers meanwhile, at most [`Session::HOLDS_MAX`].
        holds: Vec<IpAddr>,
    },
    /// It became unreachable together with many others.
    Vanished,
}

impl SessionState {
    /// The name of the state, in lower case.
    pub fn name(&self) -> &'static str {
        match self {
            SessionState::Active => "active",
            SessionState::Withdrawn => "withdrawn",
            SessionState::Restarting { .. } => "restarting",
            SessionState::Vanished => "vanished",
        }
    }
}

/// The source of Node liveness: R22.3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Liveness {
    /// It is ready. This is the liveness without the egress gateway.
    #[default]
    Kubelet,
    /// It has an active session, whatever its kubelet says.
    Session,
    /// It has an active session and is ready.
    Both,
}

impl Liveness {
    /// Derives a Node's state from its readiness, its agent's session, or both: R22.8, R22.9.
    pub(crate) fn node_life(self, ready: bool, session: Option<&SessionState>) -> Life {
        let is_ready_enough = ready || self == Liveness::Session;
        match (self, session) {
            (Liveness::Kubelet, _) | (_, Some(SessionState::Active)) => {
                if is_ready_enough {
                    Life::Live
                } else {
                    Life::NotReady
                }
            }
            (_, Some(SessionState::Restarting { .. })) if is_ready_enough => Life::Away,
            // Only the kubelet still shows that the machine runs.
            (_, Some(SessionState::Vanished)) if ready => Life::Away,
            _ => Life::NoAgent,
        }
    }
}

/// The liveness of a Node. Only a live Node gets new egress IPs; the other states differ in whether
/// it keeps its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// It is live.
    Live,
    /// It is not ready. Its placements end unless most Nodes are not: R11.24.
    NotReady,
    /// Its agent is expected back, and its placements stay: R22.11.
    Away,
    /// It is without an agent, and its placements end: R22.10.
    NoAgent,
}
