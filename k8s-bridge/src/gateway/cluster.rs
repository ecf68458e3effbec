//! Cluster topology for the Egress gateway: Node IPs, Pod and Service CIDRs, and the Nodes of static egress IPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_objects::Node;
use holdfast_statemachine::{Name, address};
use ipnet::IpNet;

/// A kubelet reports a graceful shutdown only by these words in its condition `Ready` (`ShutdownStatus` in
/// `pkg/kubelet/nodeshutdown` of Kubernetes 1.36).
const SHUTTING_DOWN: &str = "node is shutting down";

/// What is the same for all Nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The Nodes by name.
    pub nodes: BTreeMap<Name, ClusterNode>,
    /// The `podCIDRs` of all Nodes and the networks of Services, ascending.
    pub networks: Vec<IpNet>,
    /// The networks of Services alone, ascending.
    pub services: Vec<IpNet>,
    /// For each Egress with the annotation `holdfast.dev/static-node`, its value: the only Node that may host a static
    /// Egress IP. A value that is no Node name is here too, so that no Node matches.
    pub static_nodes: BTreeMap<Name, Name>,
}

/// One Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNode {
    /// Its addresses of the type `InternalIP`, and then those of the type `ExternalIP`.
    pub addresses: Vec<IpAddr>,
    /// Whether it is cordoned, or its kubelet says that it shuts down.
    pub leaving: bool,
    /// Whether it is cordoned: `spec.unschedulable`.
    pub cordoned: bool,
    /// The addresses that Calico takes for the Node's own, other than `addresses`.
    pub calico_addresses: Vec<IpAddr>,
}

/// What a [`Cluster`] is made of. Most versions of a Node change nothing here.
#[derive(Debug, Default)]
pub struct ClusterParts {
    nodes: BTreeMap<Name, (ClusterNode, Vec<IpNet>)>,
    services: Vec<IpNet>,
    static_nodes: BTreeMap<Name, Name>,
    has_changed: bool,
}

impl ClusterParts {
    /// Notes a version of a Node.
    pub fn put_node(&mut self, node: &Node) {
        let of_kind = |kind: &'static str| node.status.addresses.iter().filter(move |it| &*it.kind == kind);
        let listed = of_kind("InternalIP").chain(of_kind("ExternalIP"));
        let addresses: Vec<_> = listed.filter_map(|it| address::parse(&it.address).ok()).collect();
        let mut conditions = node.status.conditions.iter();
        let shuts_down = conditions.any(|it| &*it.kind == "Ready" && it.message.contains(SHUTTING_DOWN));
        let networks: Vec<IpNet> = node.spec.pod_cidrs.iter().filter_map(|cidr| cidr.parse().ok()).collect();
        let cordoned = node.spec.unschedulable;
        let detected = Node::CALICO_ADDRESSES.iter().filter_map(|key| node.metadata.annotations.get(*key));
        let detected = detected.filter_map(|cidr| address::parse(cidr.split('/').next()?).ok());
        let calico_addresses = detected.filter(|it| !addresses.contains(it)).collect();
        let now = (ClusterNode { addresses, leaving: cordoned || shuts_down, cordoned, calico_addresses }, networks);
        self.has_changed |= self.nodes.get(&node.metadata.name) != Some(&now);
        self.nodes.insert(node.metadata.name.clone(), now);
    }

    /// Notes that a Node is gone.
    pub fn delete_node(&mut self, name: &Name) {
        self.has_changed |= self.nodes.remove(name).is_some();
    }

    /// Replaces the networks of Services.
    pub fn put_services(&mut self, networks: Vec<IpNet>) {
        self.has_changed |= self.services != networks;
        self.services = networks;
    }

    /// Notes the value of an Egress's annotation `holdfast.dev/static-node`, or that there is none.
    pub fn put_static_node(&mut self, egress: &Name, node: Option<&Name>) {
        let before = match node {
            Some(node) => self.static_nodes.insert(egress.clone(), node.clone()),
            None => self.static_nodes.remove(egress),
        };
        self.has_changed |= before.as_ref() != node;
    }

    /// The cluster, if it has changed since the last call.
    pub fn take_change(&mut self) -> Option<Cluster> {
        std::mem::take(&mut self.has_changed).then(|| self.whole())
    }

    /// The cluster.
    pub fn whole(&self) -> Cluster {
        let of_pods = self.nodes.values().flat_map(|(_, networks)| networks);
        let networks: BTreeSet<IpNet> = of_pods.chain(&self.services).map(IpNet::trunc).collect();
        let nodes = self.nodes.iter().map(|(name, (node, _))| (name.clone(), node.clone())).collect();
        let services: BTreeSet<IpNet> = self.services.iter().map(IpNet::trunc).collect();
        Cluster {
            nodes,
            networks: networks.into_iter().collect(),
            services: services.into_iter().collect(),
            static_nodes: self.static_nodes.clone(),
        }
    }
}
