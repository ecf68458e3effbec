//! The gateway's verdict on an IP. The status of Egresses and Cilium's policies read it. So does
//! the bridge's state of a Pod with floating IPs, which the readiness gate, its Events, the alert and
//! the CLI share.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_statemachine::{Millis, Name};

use crate::ip_cause::IpCause;
use crate::ip_owner::IpOwner;
use crate::traffic_fault::TrafficFault;

/// The verdicts on all IPs. Several Egresses may name one static IP.
pub type IpStatuses = BTreeMap<(IpOwner, IpAddr), IpStatus>;

/// The verdicts on the IPs of one owner.
pub type OwnerStatuses = BTreeMap<IpAddr, IpStatus>;

/// The verdict on one egress IP or floating IP, from the agents' reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IpStatus {
    /// Where the IP is hosted, or why it does not work.
    pub state: HostingState,
    /// The time of the last change, in milliseconds since the Unix epoch.
    pub since: Millis,
    /// The Pod to which the state of a floating IP applies. For any other, it proves nothing.
    pub pod: Option<TargetPod>,
    /// The faults that the agents have measured, the worst first.
    pub faults: Vec<(TrafficFault, String)>,
    /// For an IP without a Node: why the agents of its pool's Nodes have withdrawn.
    pub withdrawals: Vec<String>,
}

/// The Pod of a floating IP. A successor has the same name, and may have the same Node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetPod {
    /// The Pod's UID.
    pub uid: Name,
    /// Its IP of the floating IP's family.
    pub ip: Option<IpAddr>,
    /// Whether the Pod is older than this leader, which has no evidence yet, for it or against it.
    pub lacks_evidence: bool,
    /// Whether the IP is impaired, and the agent finds no interface with the Pod's IP. The state
    /// may name another cause, because it has only the first.
    pub lacks_interface: bool,
}

/// How far an IP has come on its way to a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostingState {
    /// The ledger has no Node for it, and explains why.
    Unplaced,
    /// No Node gets it for now. Most causes need an operator.
    Blocked(IpCause),
    /// It is placed on this Node, but not yet sent to its agent, or not yet proven to work.
    Waiting(Name, IpCause),
    /// It is assigned to this Node, which has not confirmed it.
    Configuring(Name),
    /// It is assigned to this Node, which has failed to host it, and keeps trying.
    Failed(Name, IpCause),
    /// This Node hosts it, and no fault is known.
    Hosted(Name),
    /// This Node hosts it, but traffic may not pass.
    Impaired(Name, IpCause),
}

impl HostingState {
    /// The Node to which its traffic is sent. That Node drops the traffic until it hosts the IP.
    pub fn node(&self) -> Option<&Name> {
        match self {
            HostingState::Waiting(node, _)
            | HostingState::Configuring(node)
            | HostingState::Failed(node, _)
            | HostingState::Hosted(node)
            | HostingState::Impaired(node, _) => Some(node),
            HostingState::Unplaced | HostingState::Blocked(_) => None,
        }
    }

    /// The Node that hosts it.
    pub fn host(&self) -> Option<&Name> {
        match self {
            HostingState::Hosted(node) | HostingState::Impaired(node, _) => Some(node),
            _ => None,
        }
    }

    /// Why the IP does not work, as a whole clause. It is empty for `Hosted` and `Unplaced`.
    pub fn explain(&self, address: IpAddr) -> String {
        match self {
            HostingState::Unplaced | HostingState::Hosted(_) => String::new(),
            HostingState::Waiting(node, cause) => {
                format!("{address} is assigned to Node {node}, but {cause}")
            }
            HostingState::Configuring(node) => format!("Node {node} is configuring {address}"),
            HostingState::Blocked(cause)
            | HostingState::Failed(_, cause)
            | HostingState::Impaired(_, cause) => cause.to_string(),
        }
    }
}
