//! The plan: how this Node handles each Pod's traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_api::v1;
use ipnet::IpNet;

use super::desired_state::DesiredState;
use super::floating::FloatingPlan;
use super::options::GatewayOptions;
use super::routing::{Exit, find_uplinks};
use crate::netlink::ip::{Family, Networks};
use crate::netlink::network::{Link, Network};
use crate::netlink::ranges::Ranges;

/// Link-local, multicast and broadcast destinations.
const NEVER_ROUTED: [&str; 4] = ["169.254.0.0/16", "224.0.0.0/3", "fe80::/10", "ff00::/8"];

/// Stands for the Egress in the path of a floating IP.
pub const FLOATING: &str = "(floating)";

/// The names of some links, by their index.
pub type Links<'a> = BTreeMap<u32, &'a str>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Bypass,
    Drop,
    /// Tunnel to the Egress Node.
    Tunnel,
    /// SNAT to this IP on this Node.
    Snat(IpAddr),
}

/// The handling of a Pod's traffic to a range of destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Path<'a> {
    pub verdict: Verdict,
    /// Empty if the leader sends no name.
    pub egress: &'a str,
    /// The egress IP, its Node, and whether that Node hosts it yet.
    pub source: Option<IpAddr>,
    pub egress_node: &'a str,
    pub is_realised: bool,
    pub ports: PortBlocks,
}

/// The source ports of a Pod. With the default, it keeps its own.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortBlocks {
    /// As in `PodRoute.port_block`.
    pub own: u32,
    pub udp: UdpPorts,
}

/// Which ports the Egress Node gives a Pod's UDP flows.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub enum UdpPorts {
    /// The Pod keeps the ports of all protocols.
    #[default]
    Kept,
    /// Its own block and then shared ports, even while the Node listens.
    Unguarded,
    /// This block has no other Pod's flows. With 0, none is known.
    Certified(u32),
}

impl PortBlocks {
    /// `epoch` is that of the egress IP's assignment to this Node. Another Node may have had the IP
    /// since the certificate of an earlier one.
    pub fn new(
        own: u32,
        shared: u32,
        certificate: Option<v1::PortCertificate>,
        epoch: Option<u64>,
    ) -> PortBlocks {
        let udp = match certificate {
            _ if shared == 0 => return PortBlocks::default(),
            None => UdpPorts::Unguarded,
            Some(certificate) if Some(certificate.epoch) == epoch => {
                UdpPorts::Certified(certificate.block)
            }
            Some(_) => UdpPorts::Certified(0),
        };
        PortBlocks { own, udp }
    }

    pub fn is_kept(self) -> bool {
        self.udp == UdpPorts::Kept
    }

    /// The block from which the Pod gets UDP ports while the Node listens. 0 is none.
    pub fn safe_block(self) -> u32 {
        match self.udp {
            UdpPorts::Certified(block) => block,
            UdpPorts::Kept | UdpPorts::Unguarded => self.own,
        }
    }

    /// Whether UDP uses the Pod's own block. Otherwise it prefers shared ports.
    pub fn has_udp_in_own(self) -> bool {
        self.own != 0 && self.safe_block() == self.own
    }
}

/// A Pod that has no room in its block for more connections to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FullBlock {
    pub pod: IpAddr,
    pub server: SocketAddr,
    pub is_privileged: bool,
}

#[derive(Clone)]
pub struct Pod<'a> {
    pub route: &'a v1::PodRoute,
    pub is_local: bool,
    /// The paths by destination, after DNAT.
    pub paths: Ranges<Path<'a>>,
}

impl<'a> Pod<'a> {
    fn new(
        node: &str,
        address: IpAddr,
        route: &'a v1::PodRoute,
        options: &GatewayOptions,
        orders: &DesiredState,
        is_hosted_for: impl Fn(IpAddr, &str) -> bool,
    ) -> Pod<'a> {
        let verdict =
            |is_selected: bool, egress: &str, source: &str, egress_node: &str| match source
                .parse::<IpAddr>()
            {
                _ if !is_selected => Verdict::Bypass,
                Ok(_) if egress_node != node => Verdict::Tunnel,
                Ok(source) if is_hosted_for(source, egress) => Verdict::Snat(source),
                _ => Verdict::Drop,
            };
        let ports = |source: &str, own, shared, certificate: Option<v1::PortCertificate>| {
            if options.keeps_source_ports {
                return PortBlocks::default();
            }
            let assignment =
                certificate.and_then(|_| orders.assignments.get(&source.parse().ok()?));
            PortBlocks::new(own, shared, certificate, assignment.map(|it| it.epoch))
        };

        let rest = Path {
            verdict: verdict(
                route.selected,
                &route.egress,
                &route.source,
                &route.egress_node,
            ),
            egress: &route.egress,
            source: route.source.parse().ok(),
            egress_node: &route.egress_node,
            is_realised: route.realised,
            ports: ports(
                &route.source,
                route.port_block,
                route.shared_block,
                route.certificate,
            ),
        };

        let prefixes = route.by_destination.iter().flat_map(|destination| {
            let path = Path {
                verdict: verdict(
                    !destination.egress.is_empty(),
                    &destination.egress,
                    &destination.source,
                    &destination.egress_node,
                ),
                egress: &destination.egress,
                source: destination.source.parse().ok(),
                egress_node: &destination.egress_node,
                is_realised: destination.realised,
                ports: ports(
                    &destination.source,
                    destination.port_block,
                    destination.shared_block,
                    destination.certificate,
                ),
            };
            destination
                .destinations
                .iter()
                .filter_map(move |cidr| Some((cidr.parse::<IpNet>().ok()?, path)))
        });

        Pod {
            route,
            is_local: route.node == node,
            paths: Ranges::by_longest_prefix(Family::from_address(address), rest, prefixes),
        }
    }

    pub fn is_selected(&self) -> bool {
        self.paths
            .values()
            .any(|path| path.verdict != Verdict::Bypass)
    }

    /// The Nodes to which some of its traffic is tunnelled. They may repeat.
    pub fn egress_nodes(&self) -> impl Iterator<Item = &str> {
        self.paths
            .values()
            .filter(|path| path.verdict == Verdict::Tunnel)
            .map(|path| path.egress_node)
    }
}

#[derive(Clone)]
pub struct Plan<'a> {
    pub options: &'a GatewayOptions,
    pub orders: &'a DesiredState,
    pub network: &'a Network,
    /// The egress IPs that this Node uses for SNAT.
    pub exits: BTreeMap<IpAddr, Exit>,
    /// The IPs of static Egresses, which another program may give this Node at any time.
    pub static_ips: Vec<IpAddr>,
    /// `None` without a tunnel.
    pub tunnel_mtu: Option<u32>,
    pub pods: BTreeMap<IpAddr, Pod<'a>>,
    /// The destinations that bypass the gateway.
    pub internal: Networks,
    /// The LANs that bridged Pods reach directly.
    pub lans: Vec<IpNet>,
    pub uplinks: Links<'a>,
    /// The outward ports of the uplinks that are bridges.
    pub ports: Links<'a>,
    /// The Node's IPs that are on one of its links.
    pub own_ips: Vec<IpAddr>,
    pub full_blocks: BTreeSet<FullBlock>,
    /// The egress IPs whose timer the tables must start, as in `Continuity::pending_listening`.
    pub listening: BTreeMap<IpAddr, Duration>,
    pub floating: FloatingPlan,
    /// Whether the kernel has nftables for bridges.
    pub filters_bridges: bool,
}

impl<'a> Plan<'a> {
    pub fn new(
        node: &str,
        options: &'a GatewayOptions,
        orders: &'a DesiredState,
        network: &'a Network,
        exits: BTreeMap<IpAddr, Exit>,
    ) -> Plan<'a> {
        let is_hosted_for = |source, egress: &str| {
            exits.contains_key(&source) && !orders.is_reassigned(source, egress)
        };
        let pods = orders
            .list_routes()
            .map(|(address, route)| {
                (
                    address,
                    Pod::new(node, address, route, options, orders, is_hosted_for),
                )
            })
            .collect();

        let nodes = orders.nodes.values().flatten().copied().map(IpNet::from);
        let internal = [&orders.networks, &orders.pools, &options.except]
            .into_iter()
            .flatten()
            .copied()
            .chain(nodes);
        let internal: Networks = internal
            .chain(NEVER_ROUTED.map(|cidr| cidr.parse().expect("a CIDR")))
            .collect();

        let own = orders.nodes.get(node).map_or(&[][..], Vec::as_slice);
        let node_ip_links = network
            .node_addresses()
            .filter(|address| own.contains(&address.network.addr()))
            .map(|address| address.link);
        let uplinks = find_uplinks(
            network,
            &internal,
            node_ip_links.chain(exits.values().map(|exit| exit.link)),
        );

        let is_bridge = |link: &u32| uplinks.contains(link) && network.links[link].kind == "bridge";
        let lans = network
            .main_routes
            .iter()
            .filter(|route| route.gateway.is_none() && is_bridge(&route.link));
        let lans: Vec<_> = lans.map(|route| route.destination).collect();
        let ports = uplinks
            .iter()
            .filter(|link| is_bridge(link))
            .flat_map(|link| network.outward_ports(*link));
        let ports = ports
            .map(|(index, port)| (index, port.name.as_str()))
            .collect();

        let uplinks = uplinks
            .iter()
            .map(|link| (*link, network.links[link].name.as_str()))
            .collect();
        let own_ips = own
            .iter()
            .copied()
            .filter(|ip| {
                network
                    .node_addresses()
                    .any(|address| address.network.addr() == *ip)
            })
            .collect();

        Plan {
            options,
            orders,
            network,
            exits,
            static_ips: orders.static_ips.clone(),
            tunnel_mtu: None,
            pods,
            internal,
            lans,
            uplinks,
            ports,
            own_ips,
            full_blocks: BTreeSet::new(),
            listening: BTreeMap::new(),
            floating: FloatingPlan::default(),
            filters_bridges: true,
        }
    }

    /// Sends all traffic of this Node's Pods with floating IPs from those, whatever their Egresses say.
    pub fn apply_floating(&mut self) {
        let mut floating = FloatingPlan::new(self.orders);
        let ranges = &self.orders.peer_ranges;
        floating.peers.ranges = ranges.clone();
        floating.peers.hosted = self
            .leased_ips()
            .filter(|ip| ranges.contains(*ip))
            .collect();

        let local = self
            .orders
            .floating
            .iter()
            .filter(|(_, target)| !target.uid.is_empty());
        let by_pod: BTreeMap<_, _> = local
            .map(|(address, target)| ((target.uid.as_str(), address.is_ipv4()), *address))
            .collect();

        for (pod_ip, pod) in self.pods.iter_mut().filter(|(_, pod)| pod.is_local) {
            let route = pod.route;
            let Some(&address) = by_pod.get(&(route.pod_uid.as_str(), pod_ip.is_ipv4())) else {
                continue;
            };
            if ranges.contains(address) {
                floating.peers.pods.insert(*pod_ip, address);
            }

            let is_open =
                self.exits.contains_key(&address) && floating.local.get(&address) == Some(pod_ip);
            let path = Path {
                verdict: if is_open {
                    Verdict::Snat(address)
                } else {
                    Verdict::Drop
                },
                egress: FLOATING,
                source: Some(address),
                egress_node: &route.node,
                is_realised: is_open,
                ports: PortBlocks::default(),
            };
            pod.paths = Ranges::new(Family::from_address(address), path, []);
        }
        self.floating = floating;
    }

    /// The Pods whose ports this Node maps, by egress IP.
    pub fn list_mapped_pods(&self) -> BTreeMap<IpAddr, BTreeMap<IpAddr, PortBlocks>> {
        let mut by_ip = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (address, pod) in &self.pods {
            for path in pod.paths.values().filter(|path| !path.ports.is_kept()) {
                if let Verdict::Snat(source) = path.verdict {
                    by_ip
                        .entry(source)
                        .or_default()
                        .insert(*address, path.ports);
                }
            }
        }
        by_ip
    }

    /// The IPs in use that several Pods may share, which are all but the floating ones.
    pub fn egress_ips(&self) -> impl Iterator<Item = IpAddr> {
        let all = self.exits.keys().copied();
        all.filter(|address| !self.orders.floating.contains_key(address))
    }

    /// Changes when the Node gains or loses a link or an address that the tables name.
    pub fn digest_links(&self) -> u64 {
        let links = (
            &self.uplinks,
            &self.ports,
            &self.lans,
            &self.own_ips,
            &self.network.outward_veths,
        );
        BuildHasherDefault::<DefaultHasher>::new().hash_one(links)
    }

    /// The link of this index, if it is an uplink and a bridge.
    pub fn bridge_at(&self, index: u32) -> Option<&'a Link> {
        self.network
            .links
            .get(&index)
            .filter(|link| link.kind == "bridge" && self.uplinks.contains_key(&index))
    }

    /// The Node's first IP of each family.
    pub fn node_ips(&self) -> impl Iterator<Item = IpAddr> {
        Family::BOTH.into_iter().filter_map(|family| {
            self.own_ips
                .iter()
                .copied()
                .find(|ip| Family::from_address(*ip) == family)
        })
    }

    pub fn bridges(&self) -> impl Iterator<Item = &'a Link> {
        self.uplinks.keys().filter_map(|link| self.bridge_at(*link))
    }

    /// Whether this is a Pod of this Node that the Node only bridges to its LAN.
    pub fn is_bridged(&self, pod: IpAddr) -> bool {
        self.pods.get(&pod).is_some_and(|planned| planned.is_local)
            && self
                .network
                .route_to(pod)
                .is_some_and(|route| self.bridge_at(route.link).is_some())
    }

    /// The egress IPs in use that come from a pool.
    pub fn leased_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.exits
            .keys()
            .copied()
            .filter(|address| self.orders.assignments[address].epoch != 0)
    }

    /// The leased IPs, and any that are still on an interface.
    pub fn held_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.leased_ips().chain(
            self.network
                .agent_addresses()
                .map(|address| address.network.addr()),
        )
    }

    /// The addresses that need a lease. A pool that has addresses of Pods or Nodes by mistake must
    /// not cut these off.
    pub fn fenced_networks(&self) -> Networks {
        let DesiredState {
            pools,
            networks,
            nodes,
            ..
        } = self.orders;
        let is_apart = |pool: &IpNet| {
            !networks
                .iter()
                .any(|network| network.contains(pool) || pool.contains(network))
        };
        let of_nodes = self
            .network
            .node_addresses()
            .map(|address| address.network.addr())
            .chain(nodes.values().flatten().copied());
        let pools = of_nodes.fold(
            pools.iter().copied().filter(is_apart).collect(),
            Networks::without,
        );
        pools
            .cidrs()
            .chain(self.held_ips().map(IpNet::from))
            .collect()
    }

    pub fn local_pods(&self) -> impl Iterator<Item = (IpAddr, &Pod<'a>)> {
        self.pods
            .iter()
            .filter(|(_, pod)| pod.is_local)
            .map(|(address, pod)| (*address, pod))
    }

    /// The Pods of other Nodes that use this Node as their Egress Node.
    pub fn remote_pods(&self) -> impl Iterator<Item = (IpAddr, &Pod<'a>)> {
        let leaves_here = |pod: &Pod| {
            pod.paths
                .values()
                .any(|path| matches!(path.verdict, Verdict::Snat(_)))
        };
        self.pods
            .iter()
            .filter(move |(_, pod)| !pod.is_local && leaves_here(pod))
            .map(|(address, pod)| (*address, pod))
    }
}
