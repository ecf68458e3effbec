//! Builds the cluster's topology for the Egress gateway, from the objects that define it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_gateway_core::{Cluster, ClusterNode};
use holdfast_k8s_objects::Node;
use holdfast_k8s_selection::Reach;
use holdfast_statemachine::{Name, address};
use ipnet::IpNet;

/// The inputs of a [`Cluster`]. Most Node updates change nothing here.
#[derive(Debug, Default)]
pub struct ClusterParts {
    nodes: BTreeMap<Name, (ClusterNode, Vec<IpNet>)>,
    services: Vec<IpNet>,
    static_nodes: BTreeMap<Name, Name>,
    cni_ranges: BTreeSet<IpNet>,
    reach: Reach,
    has_changed: bool,
}

impl ClusterParts {
    /// Adds or updates a Node.
    pub fn put_node(&mut self, node: &Node) {
        let of_kind = |kind: &'static str| {
            node.status
                .addresses
                .iter()
                .filter(move |it| &*it.kind == kind)
        };
        let listed = of_kind("InternalIP").chain(of_kind("ExternalIP"));
        let addresses: Vec<_> = listed
            .filter_map(|it| address::parse(&it.address).ok())
            .collect();
        let networks: Vec<IpNet> = node
            .spec
            .pod_cidrs
            .iter()
            .filter_map(|cidr| cidr.parse().ok())
            .collect();
        let cordoned = node.spec.unschedulable;
        let detected = Node::CALICO_ADDRESSES
            .iter()
            .filter_map(|key| node.metadata.annotations.get(*key));
        let detected = detected.filter_map(|cidr| address::parse(cidr.split('/').next()?).ok());
        let calico_addresses = detected.filter(|it| !addresses.contains(it)).collect();
        let now = (
            ClusterNode {
                addresses,
                leaving: cordoned || node.is_shutting_down(),
                cordoned,
                calico_addresses,
            },
            networks,
        );
        self.has_changed |= self.nodes.get(&node.metadata.name) != Some(&now);
        self.nodes.insert(node.metadata.name.clone(), now);
    }

    /// Removes a Node.
    pub fn delete_node(&mut self, name: &Name) {
        self.has_changed |= self.nodes.remove(name).is_some();
    }

    /// Replaces the Service CIDRs.
    pub fn put_services(&mut self, networks: Vec<IpNet>) {
        self.has_changed |= self.services != networks;
        self.services = networks;
    }

    /// Whether a Node has an address in this range.
    pub fn has_node_in(&self, range: IpNet) -> bool {
        let mut addresses = self.nodes.values().flat_map(|(node, _)| &node.addresses);
        addresses.any(|address| range.contains(address))
    }

    /// Replaces the CNI's own Pod ranges.
    pub fn put_cni_ranges(&mut self, ranges: BTreeSet<IpNet>) {
        self.has_changed |= self.cni_ranges != ranges;
        self.cni_ranges = ranges;
    }

    /// Replaces the reach of the Egresses.
    pub fn put_reach(&mut self, reach: Reach) {
        self.has_changed |= self.reach != reach;
        self.reach = reach;
    }

    /// Sets or clears the value of an Egress's `holdfast.dev/static-node` annotation.
    pub fn put_static_node(&mut self, egress: &Name, node: Option<&Name>) {
        let before = match node {
            Some(node) => self.static_nodes.insert(egress.clone(), node.clone()),
            None => self.static_nodes.remove(egress),
        };
        self.has_changed |= before.as_ref() != node;
    }

    /// The cluster, if it has changed since the last call.
    pub fn take_change(&mut self) -> Option<Cluster> {
        std::mem::take(&mut self.has_changed).then(|| self.snapshot())
    }

    /// Builds the current [`Cluster`].
    pub fn snapshot(&self) -> Cluster {
        let of_pods = self.nodes.values().flat_map(|(_, networks)| networks);
        let networks: BTreeSet<IpNet> = of_pods
            .chain(&self.cni_ranges)
            .chain(&self.services)
            .map(IpNet::trunc)
            .collect();
        let nodes = self
            .nodes
            .iter()
            .map(|(name, (node, _))| (name.clone(), node.clone()))
            .collect();
        let services: BTreeSet<IpNet> = self.services.iter().map(IpNet::trunc).collect();
        Cluster {
            nodes,
            networks: networks.into_iter().collect(),
            services: services.into_iter().collect(),
            static_nodes: self.static_nodes.clone(),
            reach: self.reach.clone(),
        }
    }
}
