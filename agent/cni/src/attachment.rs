//! The attachment (one Pod interface), and the protocol between the IPAM plugin and the agent.
//!
//! The plugin writes an [`Add`] to the agent's socket as one line of JSON, and reads a
//! `Result<Vec<Address>, Error>`. Unknown fields are ignored, so the two sides can be one version
//! apart.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::SystemTime;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::error::{Code, Error};

/// The longest message on the agent's socket, in bytes.
pub const MESSAGE_MAX: u64 = 64 << 10;

/// The ID of an attachment on a Node. Its string form is the name of the attachment's files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AttachmentId {
    container: String,
    interface: String,
}

impl AttachmentId {
    /// Validates both names as the CNI specification and Linux do, which also prevents path
    /// traversal.
    pub fn new(container: &str, interface: &str) -> Result<AttachmentId, Error> {
        let wrong = |name, value, allowed| {
            Err(Code::InvalidVariable.not_allowed(name, format!("{value:?}"), allowed))
        };
        let is_plain = container
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        if !is_plain || container.len() > 200 || !container.starts_with(char::is_alphanumeric) {
            return wrong(
                "CNI_CONTAINERID",
                container,
                "a letter or digit, followed by up to 199 letters, digits, '_', '.' or '-'",
            );
        }
        let is_odd = |c: char| c.is_whitespace() || c.is_control() || "/:".contains(c);
        if !(1..=15).contains(&interface.len()) || interface.contains(is_odd) {
            return wrong(
                "CNI_IFNAME",
                interface,
                "1 to 15 bytes without a space, a slash or a colon",
            );
        }
        Ok(AttachmentId {
            container: container.to_owned(),
            interface: interface.to_owned(),
        })
    }

    /// `CNI_CONTAINERID`.
    pub fn container(&self) -> &str {
        &self.container
    }

    /// `CNI_IFNAME`.
    pub fn interface(&self) -> &str {
        &self.interface
    }
}

impl fmt::Display for AttachmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.container, self.interface)
    }
}

impl From<AttachmentId> for String {
    fn from(id: AttachmentId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for AttachmentId {
    type Error = Error;

    fn try_from(text: String) -> Result<AttachmentId, Error> {
        let (container, interface) = text.split_once(':').unwrap_or((&text, ""));
        AttachmentId::new(container, interface)
    }
}

/// A Pod, as `CNI_ARGS` names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pod {
    /// `K8S_POD_NAMESPACE`.
    pub namespace: String,
    /// `K8S_POD_NAME`.
    pub name: String,
    /// `K8S_POD_UID`. It is empty if the runtime passes none, as cri-dockerd; a [`Record`] then has
    /// the controller's.
    pub uid: String,
}

impl fmt::Display for Pod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A CNI ADD request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Add {
    /// The attachment.
    pub id: AttachmentId,
    /// The attachment's Pod.
    pub pod: Pod,
    /// The name of the CNI network.
    pub network: String,
    /// `CNI_NETNS`. In a [`Record`] it is empty if the agent could not see the namespace.
    pub netns: String,
    /// The pools that the network names.
    pub pools: Vec<String>,
    /// The explicitly requested addresses.
    pub requested: Vec<IpAddr>,
}

impl Add {
    /// Whether both are for one interface of one Pod, so that they get the same addresses.
    pub fn is_like(&self, other: &Add) -> bool {
        (&self.pod, &self.network, &self.id.interface)
            == (&other.pod, &other.network, &other.id.interface)
    }
}

/// An item of `ips` in the specification's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// The address, with the length of its subnet's prefix.
    pub address: IpNet,
    /// The subnet's gateway.
    pub gateway: IpAddr,
}

/// Other hosts that have addresses of an attachment. `holdfast-announce` leaves this for the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    /// The attachment's ADD.
    pub add: Add,
    /// The MAC address that answered for each address.
    pub hosts: BTreeMap<IpAddr, String>,
}

/// An attachment in the agent's journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The ADD request.
    pub add: Add,
    /// The allocated addresses.
    pub addresses: Vec<Address>,
    /// The Node's boot ID at the time of the ADD.
    pub boot: String,
    /// The time at which the record was written.
    pub began: SystemTime,
    /// Whether the controller is known to have recorded it.
    pub recorded: bool,
    /// `CNI_NETNS`, if the agent could not see that namespace. The plugin may see it during a GC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unseen_netns: Option<String>,
    /// Whether the Pod is the target of a VM's live migration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_migration_target: bool,
}
