//! The Pods that run on this Node, as far as the tables need to know them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_api::v1;

use super::tags::Tag;
use crate::netlink::ip::Networks;
use crate::netlink::network::Network;

#[derive(Clone, Default, PartialEq)]
pub struct LocalPods {
    pub by_ip: BTreeMap<IpAddr, LocalPod>,
    /// The sources that wait until their Pod is identified. Empty while nothing could select a Pod.
    pub closed_ranges: Networks,
}

#[derive(Clone, PartialEq)]
pub struct LocalPod {
    pub uid: String,
    /// `None` if the kernel can tell the Pod only by its IP.
    pub interface: Option<Interface>,
    /// The route that applies while the leader has none for this Pod and IP. It has no egress IP.
    /// Without it, the Pod waits.
    pub verdict: Option<v1::PodRoute>,
}

impl LocalPod {
    /// Whether nothing selects it.
    pub fn is_open(&self) -> bool {
        self.verdict
            .as_ref()
            .is_some_and(|route| !is_selected(route))
    }

    pub fn find_guard(&self) -> Option<Guard> {
        self.interface?.guard
    }
}

/// The link by which a Pod's packets must come.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Interface {
    pub tag: Tag,
    /// `None` if the packets to the Pod take a link that it shares with others, as with Cilium.
    pub guard: Option<Guard>,
}

/// The way by which packets reach a Pod and no other.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Guard {
    /// The link of the Pod's route.
    pub link: u32,
    /// The Pod's port, if that link is a bridge.
    pub port: Option<u32>,
}

impl Guard {
    /// `None` if other Pods may be behind the same interface.
    pub fn find(network: &Network, pod: IpAddr, interface: u32) -> Option<Guard> {
        let route = network
            .route_to(pod)
            .filter(|route| route.gateway.is_none())?;
        let link = network
            .links
            .get(&interface)
            .filter(|link| link.is_pair())?;

        let is_port =
            link.master == Some(route.link) && !network.outward_veths.contains(&interface);
        let has_host_route = route.link == interface && route.destination == pod.into();
        (is_port || has_host_route).then_some(Guard {
            link: route.link,
            port: is_port.then_some(interface),
        })
    }
}

/// Whether an Egress or a floating IP applies to any of a Pod's traffic.
pub fn is_selected(route: &v1::PodRoute) -> bool {
    let mut others = route.by_destination.iter();
    route.selected || others.any(|destination| !destination.egress.is_empty())
}

/// The result drops the traffic that would use an egress IP, and does not change in a failover.
pub fn strip_egress_ips(route: &v1::PodRoute) -> v1::PodRoute {
    let by_destination = route
        .by_destination
        .iter()
        .map(|destination| v1::DestinationRoute {
            destinations: destination.destinations.clone(),
            egress: destination.egress.clone(),
            ..v1::DestinationRoute::default()
        });

    v1::PodRoute {
        address: route.address.clone(),
        pod_uid: route.pod_uid.clone(),
        node: route.node.clone(),
        selected: route.selected,
        egress: route.egress.clone(),
        by_destination: by_destination.collect(),
        ..v1::PodRoute::default()
    }
}
