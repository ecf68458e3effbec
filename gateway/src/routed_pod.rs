//! One Pod IP with the SNAT IP and Egress Node of each of its Egresses, and its conversion to and
//! from `PodRoute`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_api::ports::SHARED_UDP_BLOCK;
use holdfast_api::v1;
use holdfast_k8s_selection::PodAddress;
use holdfast_statemachine::Name;

use crate::balancer::{Balancer, Exit};
use crate::certificates::PodName;

pub struct RoutedPod {
    pub selection: PodAddress,
    /// One path for each Egress of the selection, sorted by name.
    pub paths: Vec<PodPath>,
    /// For each path, the Egress Node in the rules of the Pod's Node. Empty if that is not known.
    pub programmed: Vec<Option<Name>>,
}

/// A Pod's path through one Egress.
#[derive(Clone, PartialEq)]
pub struct PodPath {
    pub egress: Name,
    /// The egress IP that counts the Pod as a user. It is kept while the Egress has no other IP
    /// available.
    pub source: Option<IpAddr>,
    /// With `None`, the traffic is dropped.
    pub exit: Option<Exit>,
}

impl RoutedPod {
    /// Keeps the `previous` paths whose Egress still selects the Pod.
    pub fn new(selection: PodAddress, previous: Option<&RoutedPod>) -> RoutedPod {
        let others = selection
            .by_destination
            .iter()
            .filter_map(|(egress, _)| egress.as_ref());
        let egresses: BTreeSet<&Name> = others.chain(&selection.egress).collect();
        let new = |egress: &Name| PodPath {
            egress: egress.clone(),
            source: None,
            exit: None,
        };
        let paths: Vec<PodPath> = egresses
            .into_iter()
            .map(|it| {
                previous
                    .and_then(|previous| previous.find_path(it))
                    .cloned()
                    .unwrap_or_else(|| new(it))
            })
            .collect();

        let unchanged =
            previous.filter(|it| it.selection.node == selection.node && it.paths == paths);
        let programmed = unchanged.map_or_default(|it| it.programmed.clone());
        RoutedPod {
            selection,
            paths,
            programmed,
        }
    }

    pub fn name(&self) -> PodName {
        let name = self.selection.name.as_ref();
        PodName {
            uid: self.selection.uid.clone(),
            name: name.map(|(namespace, name)| format!("{namespace}/{name}")),
        }
    }

    pub fn record_programmed(&mut self) {
        self.programmed = self
            .paths
            .iter()
            .map(|path| Some(path.exit.as_ref()?.node.clone()))
            .collect();
    }

    pub fn find_path(&self, egress: &Name) -> Option<&PodPath> {
        find_egress_path(&self.paths, egress)
    }

    /// The egress IPs that count the Pod as a user.
    pub fn source_ips(&self) -> BTreeSet<IpAddr> {
        self.paths.iter().filter_map(|it| it.source).collect()
    }

    /// The Nodes that need its route: its own, and its Egress Nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Name> {
        self.paths
            .iter()
            .filter_map(|it| Some(&it.exit.as_ref()?.node))
            .chain([&self.selection.node])
    }

    /// The traffic for an exit that `is_open` refuses is dropped. The route has the certificates
    /// that its `receiver` needs.
    pub fn to_route(
        &self,
        address: IpAddr,
        balancer: &Balancer,
        receiver: Option<&Name>,
        is_open: impl Fn(&Exit) -> bool,
    ) -> v1::PodRoute {
        let way = |egress: Option<&Name>| {
            let mut way = v1::DestinationRoute::default();
            way.egress.extend(egress.map(Name::as_str));
            let exit = egress.and_then(|it| self.find_path(it)?.exit.as_ref());
            if let Some(exit) = exit.filter(|exit| is_open(exit)) {
                way.source = exit.address.to_string();
                way.egress_node = exit.node.to_string();
                way.realised = exit.is_hosted;
                if !exit.keeps_ports
                    && !balancer
                        .port_preserving_nodes
                        .contains(&self.selection.node)
                {
                    way.port_block = balancer.port_block(exit.address, address);
                    way.shared_block = SHARED_UDP_BLOCK;

                    let granted = balancer.certificates.find_granted(exit.address, address);
                    way.certificate =
                        granted
                            .filter(|_| receiver == Some(&exit.node))
                            .map(|block| v1::PortCertificate {
                                block,
                                epoch: exit.epoch,
                            });
                }
            }
            way
        };

        let by_destination =
            self.selection
                .by_destination
                .iter()
                .map(|(egress, cidrs)| v1::DestinationRoute {
                    destinations: cidrs.iter().map(ToString::to_string).collect(),
                    ..way(egress.as_ref())
                });
        let v1::DestinationRoute {
            egress,
            source,
            egress_node,
            realised,
            port_block,
            shared_block,
            certificate,
            ..
        } = way(self.selection.egress.as_ref());

        v1::PodRoute {
            address: address.to_string(),
            pod_uid: self.selection.uid.to_string(),
            node: self.selection.node.to_string(),
            selected: !egress.is_empty(),
            source,
            egress_node,
            realised,
            egress,
            port_block,
            shared_block,
            certificate,
            by_destination: by_destination.collect(),
            sandbox: self.selection.sandbox.to_string(),
            lacks_sandbox: self.selection.lacks_sandbox,
        }
    }
}

fn find_egress_path<'a>(paths: &'a [PodPath], egress: &Name) -> Option<&'a PodPath> {
    paths
        .binary_search_by(|it| it.egress.cmp(egress))
        .ok()
        .map(|at| &paths[at])
}

/// Reconstructs the selection from a previous leader's route.
pub fn parse_selection(route: &v1::PodRoute) -> PodAddress {
    let name = |egress: &str| (!egress.is_empty()).then(|| Name::from(egress));
    let by_destination = route.by_destination.iter().map(|it| {
        (
            name(&it.egress),
            it.destinations
                .iter()
                .filter_map(|cidr| cidr.parse().ok())
                .collect(),
        )
    });
    PodAddress {
        node: route.node.as_str().into(),
        uid: route.pod_uid.as_str().into(),
        egress: name(&route.egress),
        by_destination: by_destination.collect(),
        is_orphan: false,
        name: None,
        sandbox: route.sandbox.as_str().into(),
        lacks_sandbox: route.lacks_sandbox,
    }
}

/// Each Egress of a route that has a source, with that source and the port block.
pub fn parse_sources(route: &v1::PodRoute) -> impl Iterator<Item = (Name, IpAddr, u32)> {
    let others = route
        .by_destination
        .iter()
        .map(|it| (&it.egress, &it.source, it.port_block));
    let all = others.chain([(&route.egress, &route.source, route.port_block)]);
    all.filter_map(|(egress, source, block)| {
        Some((egress.as_str().into(), source.parse().ok()?, block))
    })
}
