//! The cluster's topology: Node IPs, Pod and Service CIDRs, and the Nodes of static egress IPs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_k8s_selection::Reach;
use holdfast_statemachine::Name;
use ipnet::IpNet;

/// The cluster topology that is sent to every Node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The Nodes by name.
    pub nodes: BTreeMap<Name, ClusterNode>,
    /// The `podCIDRs` of all Nodes, the CNI's own ranges and the Service CIDRs, ascending.
    pub networks: Vec<IpNet>,
    /// The Service CIDRs, ascending.
    pub services: Vec<IpNet>,
    /// The value of `holdfast.dev/static-node` by Egress: the only Node that may host a static
    /// egress IP. Invalid Node names are kept, so that no Node matches.
    pub static_nodes: BTreeMap<Name, Name>,
    /// The Pods that the Egresses could select.
    pub reach: Reach,
}

/// One Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNode {
    /// Its `InternalIP` addresses, followed by its `ExternalIP` addresses.
    pub addresses: Vec<IpAddr>,
    /// Whether it is cordoned, or its kubelet reports a graceful shutdown.
    pub leaving: bool,
    /// Whether it is cordoned: `spec.unschedulable`.
    pub cordoned: bool,
    /// The Node addresses that Calico has detected, other than `addresses`.
    pub calico_addresses: Vec<IpAddr>,
}
