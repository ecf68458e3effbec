//! The Node `here`, in a cluster with the Node `there`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_api::v1;
use ipnet::IpNet;
use netlink_packet_route::link::LinkFlags;

use crate::egress::desired_state::DesiredState;
use crate::egress::identity::tags::Tag;
use crate::egress::identity::{Guard, Interface, LocalPod};
use crate::egress::options::{GatewayOptions, RouteClass};
use crate::egress::plan::Plan;
use crate::egress::routing::Exit;
use crate::netlink::network::{Address, Link, Network};
use crate::netlink::route::Route;

/// The index of the link to the LAN.
pub const UPLINK: u32 = 2;

pub fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

pub fn cidr(text: &str) -> IpNet {
    text.parse().expect("a CIDR")
}

pub struct Node {
    pub options: GatewayOptions,
    pub desired: DesiredState,
    pub network: Network,
    exits: BTreeMap<IpAddr, Exit>,
}

impl Node {
    /// A Node whose Pods are behind their own bridge, as with flannel.
    pub fn routed() -> Node {
        let mut node = Node::with_uplink("eth0", "");
        node.link(3, "cni0", "bridge", &["10.244.1.1/24", "fd44:1::1/64"]);
        node.desired
            .networks
            .extend([cidr("10.244.0.0/16"), cidr("fd44::/16")]);
        node
    }

    /// A Node whose Pods are bridged to the LAN.
    pub fn bridged() -> Node {
        let mut node = Node::with_uplink("pods", "bridge");
        node.port(10, "eth0", "", UPLINK);
        node.port(11, "veth1", "veth", UPLINK);
        node
    }

    fn with_uplink(name: &str, kind: &str) -> Node {
        let options = GatewayOptions {
            has_long_lease: true,
            has_long_restart_lease: false,
            is_cilium_mode: false,
            interface: None,
            route_link: None,
            except: Vec::new(),
            drops_unknown_pods: false,
            cni_results: PathBuf::new(),
            own_namespace: "holdfast".to_owned(),
            api_service: Some(ip("10.96.0.1")),
            keeps_without_quorum: false,
            asks_witnesses: true,
            keeps_source_ports: false,
            restart_lease: Duration::ZERO,
            tunnel_port: 8479,
            tunnel_vni: 7600,
            mark_mask: 0x7f,
            route_table: 7600,
            rule_priority: 76,
            hook_priority: -90,
        };
        let nodes = [
            ("here", ["10.88.1.1", "fd88::1:1"]),
            ("there", ["10.88.2.1", "fd88::2:1"]),
        ];
        let desired = DesiredState {
            nodes: nodes
                .map(|(name, addresses)| (name.to_owned(), addresses.map(ip).to_vec()))
                .into(),
            networks: vec![cidr("10.96.0.0/16")],
            pools: vec![cidr("10.88.200.0/24"), cidr("fd88::e:0/112")],
            ..DesiredState::default()
        };
        let default = Route {
            table: 254,
            destination: cidr("0.0.0.0/0"),
            gateway: Some(ip("10.88.0.1")),
            link: UPLINK,
            is_backup: false,
        };
        let network = Network {
            links: BTreeMap::new(),
            addresses: Vec::new(),
            main_routes: vec![default],
            our_routes: Vec::new(),
            outward_veths: BTreeSet::new(),
        };
        let mut node = Node {
            options,
            desired,
            network,
            exits: BTreeMap::new(),
        };
        node.link(UPLINK, name, kind, &["10.88.1.1/16", "fd88::1:1/64"]);
        node
    }

    /// Adds a link with addresses, and the routes to their subnets.
    pub fn link(&mut self, index: u32, name: &str, kind: &str, addresses: &[&str]) {
        let name = name.to_owned();
        let kind = kind.to_owned();
        let mac = Some([2, 0, 0, 0, 0, index.to_le_bytes()[0]]);
        let link = Link {
            name,
            kind,
            alias: String::new(),
            mac,
            mtu: 1500,
            has_hairpin_mode: false,
            master: None,
            vlan: None,
            group: 0,
            peer_namespace: Some(0),
            flags: LinkFlags::Up | LinkFlags::LowerUp,
        };
        self.network.links.insert(index, link);
        for network in addresses.iter().map(|it| cidr(it)) {
            self.network.addresses.push(Address {
                link: index,
                network,
                is_global: true,
                is_ours: false,
                seconds_left: 0,
            });
            self.network.main_routes.push(Route {
                table: 254,
                destination: network.trunc(),
                gateway: None,
                link: index,
                is_backup: false,
            });
        }
    }

    pub fn port(&mut self, index: u32, name: &str, kind: &str, bridge: u32) {
        self.link(index, name, kind, &[]);
        self.network
            .links
            .entry(index)
            .and_modify(|link| link.master = Some(bridge));
    }

    /// Lets traffic leave from an address. Epoch 0 is that of a static egress IP.
    pub fn host(&mut self, address: &str, epoch: u64) -> &mut v1::Assignment {
        self.exits.insert(
            ip(address),
            Exit {
                link: UPLINK,
                route_class: RouteClass::DIRECT,
                is_routed: false,
            },
        );
        let egress = format!("of {address}");
        let assignment = v1::Assignment {
            address: address.to_owned(),
            epoch,
            egress,
            ..v1::Assignment::default()
        };
        self.desired
            .assignments
            .entry(ip(address))
            .or_insert(assignment)
    }

    /// Adds a Pod on a Node. `egress` has the IP of the Egress that selects it, and that IP's Node.
    pub fn pod(&mut self, address: &str, node: &str, egress: Option<(&str, &str)>) {
        let (source, egress_node) = egress.unwrap_or_default();
        let assignment = source
            .parse()
            .ok()
            .and_then(|it| self.desired.assignments.get(&it));
        let route = v1::PodRoute {
            address: address.to_owned(),
            node: node.to_owned(),
            selected: egress.is_some(),
            egress: egress.map_or_default(|_| format!("of {source}")),
            source: source.to_owned(),
            port_block: if egress.is_some() { 9 } else { 0 },
            shared_block: if egress.is_some() { 6 } else { 0 },
            certificate: assignment.map(|it| v1::PortCertificate {
                block: 9,
                epoch: it.epoch,
            }),
            egress_node: egress_node.to_owned(),
            ..v1::PodRoute::default()
        };
        self.desired.routes.insert(ip(address), route);
    }

    /// Closes the Node, and lets it find each of its Pods on a port of this bridge.
    pub fn identify_pods(&mut self, bridge: u32) {
        let local = self
            .desired
            .routes
            .iter()
            .filter(|(_, route)| route.node == "here");
        for ((address, route), port) in local.zip(100..) {
            let guard = Some(Guard {
                link: bridge,
                port: Some(port),
            });
            let pod = LocalPod {
                uid: route.pod_uid.clone(),
                interface: Some(Interface {
                    tag: Tag(0x7600_0000 + port),
                    guard,
                }),
                verdict: None,
            };
            self.desired.pods.by_ip.insert(*address, pod);
        }
        self.desired.pods.closed_ranges = self.desired.networks.iter().copied().collect();
    }

    /// Gives a Pod another route for some destinations. `egress` is as in [`Node::pod`], and its IP
    /// is also its name.
    pub fn destinations(&mut self, pod: &str, cidrs: &[&str], egress: Option<(&str, &str)>) {
        let (source, egress_node) = egress.unwrap_or_default();
        let route = v1::DestinationRoute {
            destinations: cidrs.iter().map(ToString::to_string).collect(),
            egress: egress.map_or_default(|_| format!("of {source}")),
            source: source.to_owned(),
            egress_node: egress_node.to_owned(),
            realised: true,
            port_block: 8,
            shared_block: 6,
            certificate: None,
        };
        self.desired
            .routes
            .get_mut(&ip(pod))
            .expect("the Pod was added")
            .by_destination
            .push(route);
    }

    pub fn plan(&self) -> Plan<'_> {
        let exits = self.exits.clone();
        Plan {
            tunnel_mtu: Some(1450),
            ..Plan::new("here", &self.options, &self.desired, &self.network, exits)
        }
    }
}
