//! Commands and rows for node agents and attachments, the Pod interfaces that have addresses
//! (`spec/21-attachments.md`).

use std::collections::VecDeque;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::Name;
use crate::command::Labels;
use crate::holder::PodRef;
use crate::stamp::Stamp;

/// Names an interface of a Pod's sandbox.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AttachmentId {
    /// The Node.
    pub node: Name,
    /// `CNI_CONTAINERID`.
    pub container: Name,
    /// `CNI_IFNAME`.
    pub interface: Name,
}

impl AttachmentId {
    /// The hash under which an agent's row remembers a detached attachment.
    pub fn fingerprint(&self) -> u64 {
        xxh3_64_with_seed(
            self.container.as_bytes(),
            xxh3_64(self.interface.as_bytes()),
        )
    }
}

impl fmt::Display for AttachmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of container {} on Node {}",
            self.interface, self.container, self.node
        )
    }
}

/// See [`Action::PutAgent`](crate::Action::PutAgent).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutAgent {
    /// The Node.
    pub node: Name,
    /// A random id on the Node's disk.
    pub machine: Name,
    /// A random ID that changes when the Node reboots.
    pub boot: Name,
}

/// See [`Action::DeleteAgent`](crate::Action::DeleteAgent).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteAgent {
    /// The Node.
    pub node: Name,
    /// The agent's boot.
    pub boot: Name,
}

/// See [`Action::Attach`](crate::Action::Attach).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// The attachment.
    pub id: AttachmentId,
    /// The agent's boot.
    pub boot: Name,
    /// The Pod. Its `container_id` and `interface` are ignored.
    pub pod: PodRef,
    /// The name of the CNI network.
    pub network: Name,
    /// The path of the sandbox's network namespace, which the ledger keeps for the agent. May be
    /// empty.
    pub sandbox: Name,
    /// IPPools by name, in order of preference.
    pub pools: Vec<Name>,
    /// Explicitly requested addresses, at most one of each family.
    pub addresses: Vec<IpAddr>,
    /// The labels of the Pod's Namespace, for pools that select Namespaces: R20.3.
    pub namespace_labels: Labels,
}

/// See [`Action::AttachClaim`](crate::Action::AttachClaim).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachClaim {
    /// The interface, and the pools of its network.
    pub attach: Attach,
    /// The IPAMClaim, in the Pod's Namespace.
    pub claim: Name,
    /// The claim's UID.
    pub uid: Name,
    /// The UID of the other Pod of a live migration, which may keep the addresses: R26.6.
    pub migration_peer: Option<Name>,
}

/// See [`Action::Detach`](crate::Action::Detach).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detach {
    /// The attachment.
    pub id: AttachmentId,
    /// The agent's boot.
    pub boot: Name,
}

/// See [`Action::Decline`](crate::Action::Decline).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decline {
    /// The Node that probed.
    pub node: Name,
    /// The Pod that was about to start.
    pub pod: PodRef,
    /// The address.
    pub address: IpAddr,
    /// The MAC address that answered for it.
    pub mac: Name,
}

/// The agent of a Node: R21.2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentRow {
    /// See [`PutAgent::machine`].
    pub machine: Name,
    /// See [`PutAgent::boot`].
    pub boot: Name,
    /// The fingerprints of the last [`AgentRow::DETACHED_MAX`] attachments that it detached, the
    /// oldest first.
    pub detached: VecDeque<u64>,
    /// When it was accepted.
    pub stamp: Stamp,
}

impl AgentRow {
    /// The number of detached attachments to remember: R21.8. It is more than twice the Pods of a
    /// typical Node.
    pub const DETACHED_MAX: usize = 256;
}

/// An interface of a Pod's sandbox that has addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachmentRow {
    /// The Pod, without `container_id` and `interface`.
    pub pod: PodRef,
    /// The name of the CNI network.
    pub network: Name,
    /// The boot in which it began.
    pub boot: Name,
    /// See [`Attach::sandbox`].
    pub sandbox: Name,
    /// One of each family, IPv4 first. There is at least one.
    pub addresses: Vec<InterfaceAddress>,
    /// The stamp of its last `Attached`.
    pub stamp: Stamp,
}

impl AttachmentRow {
    /// The most attachments of one Node: R21.9.
    pub const PER_NODE_MAX: usize = 4_096;
}

/// An address with the subnet of its pool, which may be deleted before the attachment ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceAddress {
    /// The address.
    pub address: IpAddr,
    /// The length of the subnet's prefix, in bits.
    pub prefix_length: u32,
    /// The subnet's gateway, as the pool writes it.
    pub gateway: Name,
}
