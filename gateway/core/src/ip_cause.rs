//! Why an IP does not work. Decisions use the variant, and only people the text.

use std::net::IpAddr;

use holdfast_statemachine::floating::Obstacle;
use holdfast_statemachine::{Name, PoolId};

/// Why an IP is not hosted, or passes no traffic.
///
/// The text is a clause that continues [`HostingState::explain`](crate::HostingState::explain), so *it* is
/// the IP, and *its agent* is that of the state's Node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe them")]
pub enum IpCause {
    // The ledger allows the IP no host.
    #[error("{0} is already allocated from a pool to another owner")]
    AllocatedToOther(IpAddr),
    #[error("Node {node} may not host IPs of {pool}: {obstacle}")]
    Obstacle {
        node: Name,
        pool: PoolId,
        obstacle: Obstacle,
    },

    // A static egress IP has no single Node.
    #[error("no Node has {0} on an interface")]
    OnNoInterface(IpAddr),
    #[error("Node {node} has {address}, but is drained")]
    OnDrainedNode { address: IpAddr, node: Name },
    #[error(
        "several Nodes have {address}: {one} and {other}: name one in the annotation \
         holdfast.dev/static-node"
    )]
    OnSeveralNodes {
        address: IpAddr,
        one: Name,
        other: Name,
    },
    #[error("holdfast.dev/static-node names Node {node}, which is drained or lacks {address}")]
    WrongStaticNode { address: IpAddr, node: Name },
    #[error("the leader has not listed the Egresses yet")]
    EgressesNotListed,

    // The Node's agent cannot take the IP.
    #[error("no agent there hosts egress IPs")]
    NoHostingAgent,
    #[error("no agent there can host it")]
    NoNextAgent,
    #[error("its agent is not ready")]
    AgentNotReady,
    #[error("its agent has not answered")]
    MoveUnanswered,
    #[error("the agent on Node {node} is unresponsive, and {remedy}")]
    AgentUnresponsive { node: Name, remedy: String },
    #[error(
        "{address} stays on Node {node}, because many agents became unresponsive at once: if the \
         Node has failed, run `holdfast drain {node}`"
    )]
    AgentVanished { address: IpAddr, node: Name },
    #[error("Node {node} cannot host {address}: {error}")]
    AgentFailed {
        address: IpAddr,
        node: Name,
        error: String,
    },

    // A floating IP has no other Node to go to, so these say what becomes of the Pod's traffic.
    #[error(
        "the agent on Node {0} runs with --egress-cilium or must be upgraded, so the Pod's \
         outbound traffic may leak under another source"
    )]
    AgentIgnoresFloatingIps(Name),
    #[error("the agent on Node {node} has withdrawn: {error}")]
    AgentWithdrawn { node: Name, error: String },
    #[error(
        "no agent is connected there: if the Node is up, a new Pod's outbound traffic may leak \
         once the Node has had no agent for five minutes"
    )]
    NoAgent,
    #[error(
        "no agent is connected there since the restore, so the Node may host it under a long lease"
    )]
    NoAgentSinceRestore,
    #[error(
        "no agent is connected on Node {node}: if the Node is up, the Pod that had {address} \
         keeps it until its long lease of {seconds} s expires"
    )]
    OnlyLongLease {
        address: IpAddr,
        node: Name,
        seconds: u64,
    },
    #[error(
        "Node {0} is not Ready, and its agent does not respond: once the Node is powered off, \
         delete the Pod by force, or give the Node the taint node.kubernetes.io/out-of-service"
    )]
    NodeDead(Name),

    // The IP may still have another host.
    #[error("Node {0} may still host it")]
    AwaitsRelease(Name),
    #[error("its agent has not released an earlier assignment of the IP")]
    AwaitsOwnRelease,
    #[error("Node {node} may still host it, until its long lease of {seconds} s expires")]
    LongLease { node: Name, seconds: u64 },
    #[error(
        "an earlier boot of Node {node} may still host it, until its long lease of {seconds} s \
         expires"
    )]
    LongLeaseOfEarlierBoot { node: Name, seconds: u64 },
    #[error("a lease from before the restore may still be valid, and {remedy}")]
    LeaseBeforeRestore { remedy: String },
    #[error(
        "no agent on Node {node} has reported since the restore, so a long lease of {seconds} s \
         may still be valid there"
    )]
    LongLeaseBeforeRestore { node: Name, seconds: u64 },

    // A floating IP is hosted, but not proven to work.
    #[error("its agent has not reported to the present leader")]
    NoReport,
    #[error("the pool's gateway does not answer it, and other Nodes have not reported yet")]
    AwaitsOtherProbes,
    #[error("the pool's gateway does not answer it, although it answers other Nodes")]
    GatewaySilent,

    // The IP is hosted, but passes no traffic.
    #[error("the Pod has no IP of that family")]
    NoPodIp,
    /// How the CNI hides the Pods' traffic from the agents, with the remedy.
    #[error("{0}")]
    CniBypass(String),
    /// What the agents have found wrong with the data plane, the network or the connections.
    #[error("{0}")]
    Fault(String),
    /// A fault that cuts the Pods of one Node off from the IP.
    #[error("on Node {node}, {fault}")]
    FaultOfPodNode { node: Name, fault: String },
}
