//! The inputs and outputs of the leader's engines.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_gateway_core::{IpStatuses, Notice, SpeakerConfig, Update};
use holdfast_k8s_selection::NodeSandboxes;
use holdfast_statemachine::attachment::PutAgent;
use holdfast_statemachine::{Action, Millis, Name};

/// A leader that lags by more than this counts as stalled.
pub const STALL_THRESHOLD: Duration = Duration::from_millis(250);

/// An agent has opened a stream.
pub struct Hello {
    /// The identity that the agent claims.
    pub agent: PutAgent,
    /// Whether the agent names its release.
    pub has_version: bool,
    /// The UID of the agent's Pod, if its token names one.
    pub pod_uid: Option<String>,
    /// The UID of the agent's Node, if its token names one.
    pub node_uid: Option<String>,
    /// False if the stream was opened while this replica was still waiting to become the leader.
    pub is_fresh: bool,
}

pub enum Input {
    Opened {
        stream: u64,
        hello: Hello,
    },
    /// `is_renewed`: the renewer may have granted the lease that this heartbeat names.
    Heartbeat {
        node: Name,
        stream: u64,
        report: Box<v1::NodeReport>,
        extension: Box<v1::ReportExtension>,
        is_renewed: bool,
    },
    Closed {
        node: Name,
        stream: u64,
    },
    Kubernetes(Update),
    Speaker(Name, Option<SpeakerConfig>),
    /// All Nodes whose CNI says that it is not ready.
    UnreadyNetworks(BTreeSet<Name>),
    ProposalEnded(Rows, Proposal),
    /// An entry has changed Nodes, pools, Egresses or placements.
    LedgerChanged,
}

/// The clocks and the leadership, sampled around one batch of inputs.
#[derive(Clone, Copy)]
pub struct Turn {
    /// Read *before* the batch was taken, so that every heartbeat from before this time is in it.
    pub now: Instant,
    /// Read *after* the batch, so that its leases were armed before any later leader's election.
    pub is_leader: bool,
    pub wall_clock: Millis,
    /// The longest time that heartbeats may have waited unread, or the requests for them unsent.
    pub lag: Duration,
}

pub enum Output {
    /// A Pod lies outside all exempt ranges, or none does any more.
    PodRangeWarning(Option<String>),
    /// Stream outputs pass through the renewer, in order.
    Stream(u64, StreamOutput),
    /// The runtime retries it until its outcome is certain. There is one at a time for each kind of
    /// rows.
    Propose(Rows, Box<Action>),
    /// The verdict on each IP.
    Status(IpStatuses),
    /// The sandboxes of a Node have changed.
    Sandboxes(Name, NodeSandboxes),
    Notice(Notice),
    /// The reason why no egress IP could fail over now.
    FailoverBlocker(Option<String>),
}

pub enum StreamOutput {
    Welcome(v1::Welcome),
    /// This also closes the stream.
    Refuse(String),
    Order(Box<v1::NodeOrder>, Box<v1::OrderExtension>),
    /// Lets the renewer answer the next heartbeat, if it comes before `until`. `number` is that of
    /// the last order.
    Delegate {
        until: Instant,
        number: u64,
    },
    RevokeDelegation,
    Close,
}

/// The rows that a command sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rows {
    Sessions,
    Witnesses,
    Exclusions,
    Ports,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Proposal {
    Committed,
    /// The disks are full, and no attempt has reached the log.
    Refused,
}
