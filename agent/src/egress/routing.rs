//! The links, routes and policy routing rules for Egress traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use holdfast_api::v1;
use ipnet::IpNet;
use netlink_packet_route::link::LinkFlags;
use netlink_packet_route::route::RouteHeader;

use super::desired_state::{DesiredState, parse_vlan_id};
use super::faults::{Faults, Scope};
use super::options::{GatewayOptions, RouteClass};
use crate::netlink::ip::{Family, Networks};
use crate::netlink::network::{Link, Network};
use crate::netlink::route::Route;
use crate::netlink::routing::{MarkRule, add_route, remove_route};
use crate::netlink::socket::Netlink;
use crate::netlink::tunnel::{self, Tunnel};
use crate::netlink::{route_link, vlan};

/// The MTU of an uplink that is not known.
const ETH_DATA_LEN: u32 = 1500;
/// Linux turns IPv6 off on a link with a smaller MTU.
const IPV6_MIN_MTU: u32 = 1280;
/// The effect of a failure to remove a link, a route or a rule that nothing uses.
const LEFTOVER: &str = "cannot clean up";

/// The link and the route class of an egress IP.
#[derive(Clone, Copy)]
pub struct Exit {
    pub link: u32,
    pub route_class: RouteClass,
    /// Whether `link` is the route link. Then the traffic leaves by whichever uplink the Node's
    /// routes choose.
    pub is_routed: bool,
}

/// Why an egress IP has no [`Exit`].
#[derive(Debug, thiserror::Error)]
pub enum ExitError {
    #[error("the IP is no longer on any interface")]
    StaticIpRemoved,
    #[error("another program has added the IP to an interface of this Node")]
    ForeignAddress,
    #[error("{0}")]
    RouteLink(String),
    #[error("VLAN {id} has no link: {why}")]
    VlanLink { id: u16, why: String },
    #[error("no interface is in VLAN {id}")]
    VlanMissing { id: u16 },
    #[error("interface {name} does not exist")]
    InterfaceMissing { name: String },
    #[error(
        "no interface is on the subnet of {address}: set the pool's subnetInfo, select the Node by a BGPPolicy, or \
         set the agent's --egress-route-link or --egress-interface"
    )]
    SubnetMissing { address: IpAddr },
    #[error("the agent's --mark-mask has too few bits for another gateway")]
    MarksExhausted,
    #[error("cannot route through gateway {gateway}: {source}")]
    Route { gateway: IpAddr, source: io::Error },
}

impl ExitError {
    /// Whether the IP may work on another Node. Otherwise the cause is who has the IP.
    pub fn is_of_node(&self) -> bool {
        !matches!(self, ExitError::StaticIpRemoved | ExitError::ForeignAddress)
    }
}

pub struct Routing {
    /// `None` without a tunnel.
    pub tunnel_mtu: Option<u32>,
    /// The exit of each assigned address, or why it has none.
    pub exits: BTreeMap<IpAddr, Result<Exit, ExitError>>,
}

impl Routing {
    /// Reconciles the tunnel, routes and rules with the desired state. `advertised_on` names the
    /// route link, if the Node advertises addresses. An agent that does not forward removes the
    /// tunnel and the routes, and only finds the links of the addresses.
    pub fn reconcile(
        netlink: &Netlink,
        network: &mut Network,
        node: &str,
        options: &GatewayOptions,
        advertised_on: Option<&str>,
        desired: &DesiredState,
        faults: &mut Faults,
    ) -> io::Result<Routing> {
        let trunk = find_main_uplink(network, node, options, desired)
            .map(|uplink| vlan::find_trunk(network, uplink));
        let vlans = list_vlans(node, desired);
        for (id, error) in vlan::reconcile_links(netlink, network, trunk, &vlans)? {
            faults.record(Scope::Vlan(id), error);
        }

        if advertised_on.is_none() {
            faults.tolerate(LEFTOVER, route_link::remove(netlink, network));
        }
        let route_link = advertised_on.map(|name| {
            route_link::ensure_link(netlink, network, name).map_err(|error| error.to_string())
        });

        let mut tunnel = None;
        if options.forwards() {
            match open_tunnel(netlink, network, node, options, desired, faults) {
                Ok(opened) => tunnel = Some(opened),
                Err(error) => faults.record(Scope::Tunnel, error),
            }
        } else {
            // Its routes go with it.
            faults.tolerate(LEFTOVER, tunnel::remove(netlink, network));
            let link = network.link_named(tunnel::NAME);
            network.our_routes.retain(|route| Some(route.link) != link);
        }

        let mut tables = Tables {
            netlink,
            network,
            options,
            route_link,
            faults,
            present_rules: MarkRule::list(netlink)?,
            routes: Vec::new(),
            rules: Vec::new(),
        };
        if let Some((link, mtu)) = tunnel {
            tables.add_tunnel_routes(link, mtu);
        }
        let exits = desired
            .assignments
            .iter()
            .map(|(address, assignment)| (*address, tables.add_exit(*address, assignment)))
            .collect();
        tables.remove_unwanted();

        Ok(Routing {
            tunnel_mtu: tunnel.map(|(_, mtu)| mtu),
            exits,
        })
    }
}

/// The VLANs of the pools that select a Node, and of its IPs.
fn list_vlans(node: &str, desired: &DesiredState) -> BTreeSet<u16> {
    let of_pools = desired.vlans.get(node).into_iter().flatten().copied();
    let assigned = desired
        .assignments
        .values()
        .filter_map(|assignment| parse_vlan_id(assignment.vlan));
    of_pools.chain(assigned).collect()
}

/// Returns the tunnel's link and its MTU.
fn open_tunnel(
    netlink: &Netlink,
    network: &mut Network,
    node: &str,
    options: &GatewayOptions,
    desired: &DesiredState,
    faults: &mut Faults,
) -> io::Result<(u32, u32)> {
    let tunnel = desired_tunnel(network, node, options, desired)?;
    let link = tunnel.reconcile(netlink, network)?;

    // The probes find out which paths that stops.
    faults.tolerate(
        "the tunnel may not reach every Node",
        tunnel.set_peers(netlink, link),
    );
    Ok((link, tunnel.mtu))
}

/// The message for a Node whose `status.addresses` has an IP of a pool.
pub fn describe_taken_address(address: IpAddr) -> String {
    format!(
        "the kubelet reports {address}, an IP of an ExternalIPPool, as the Node's own: start it \
         with --node-ip, or on Talos, end machine.kubelet.nodeIP.validSubnets and \
         cluster.etcd.advertisedSubnets with the pool's CIDRs as \"!CIDR\""
    )
}

/// With unnumbered uplinks, the Node's IP is on a loopback or dummy link.
fn is_virtual(link: &Link) -> bool {
    link.flags.contains(LinkFlags::Loopback) || link.kind == "dummy"
}

/// `--egress-interface`, or else the link with the Node's IP, or else that of its default route.
fn find_main_uplink(
    network: &Network,
    node: &str,
    options: &GatewayOptions,
    orders: &DesiredState,
) -> Option<u32> {
    if let Some(name) = &options.interface {
        return network.link_named(name);
    }
    let own = orders.nodes.get(node)?.iter().find_map(|ip| {
        network
            .node_addresses()
            .find(|address| address.network.addr() == *ip)
    })?;
    // A VPN's halves of the default route do not lead to the LAN.
    let defaults = network
        .main_routes
        .iter()
        .filter(|route| route.destination.prefix_len() == 0);
    let default = defaults.min_by_key(|route| route.is_backup);
    if is_virtual(network.links.get(&own.link)?) {
        default.map(|route| route.link)
    } else {
        Some(own.link)
    }
}

fn desired_tunnel(
    network: &Network,
    node: &str,
    options: &GatewayOptions,
    orders: &DesiredState,
) -> io::Result<Tunnel> {
    let listed = orders.nodes.get(node).map_or(&[][..], Vec::as_slice);
    let found = listed.iter().find_map(|local| {
        let address = network
            .node_addresses()
            .find(|address| address.network.addr() == *local)?;
        let link = network.links.get(&address.link)?;
        let is_virtual = is_virtual(link);
        // A VPN's half of the default route does not lead to the other Nodes.
        let outward = network
            .used_routes()
            .filter(|route| is_virtual && route.destination.prefix_len() == 0);
        let least = outward
            .filter_map(|route| Some(network.links.get(&route.link)?.mtu))
            .min();
        Some((
            *local,
            least.unwrap_or(if is_virtual {
                link.mtu.min(ETH_DATA_LEN)
            } else {
                link.mtu
            }),
        ))
    });
    let Some((local, mtu)) = found else {
        let is_of_pool = |ip: &&IpAddr| orders.pools.iter().any(|pool| pool.contains(*ip));
        let why = match listed.iter().find(is_of_pool) {
            Some(taken) => describe_taken_address(*taken),
            None => format!("no interface has any of the Node's status.addresses {listed:?}"),
        };
        return Err(io::Error::other(format!(
            "the tunnel has no local endpoint: {why}"
        )));
    };

    let family = Family::from_address(local);
    let peers = orders
        .nodes
        .iter()
        .filter(|(name, _)| *name != node)
        .filter_map(|(name, addresses)| {
            Some((
                tunnel::mac_for_node(name),
                *addresses
                    .iter()
                    .find(|ip| Family::from_address(**ip) == family)?,
            ))
        });

    let vni = options.tunnel_vni;
    let port = options.tunnel_port;
    // VXLAN adds 50 bytes of headers over IPv4, and 70 over IPv6.
    let mtu = mtu.saturating_sub(family.pick(50, 70));
    Ok(Tunnel {
        vni,
        port,
        local,
        mac: tunnel::mac_for_node(node),
        mtu,
        peers: peers.collect(),
    })
}

/// Whether an address of a pool is routed, if the Node advertises addresses.
pub fn is_on_no_lan(network: &Network, address: IpAddr, gateway: Option<IpNet>) -> bool {
    gateway.is_none() && network.find_lan_address(address).is_none()
}

/// The link that an address of a pool belongs on, unless it is routed.
pub fn choose_link(
    network: &Network,
    options: &GatewayOptions,
    address: IpAddr,
    gateway: Option<IpNet>,
    vlan: Option<u16>,
) -> Result<u32, ExitError> {
    if let Some(id) = vlan {
        let is_on_subnet = |link: u32| {
            network
                .find_lan_address(address)
                .is_some_and(|own| own.link == link)
        };
        let best = vlan::find_links(network, id).min_by_key(|link| !is_on_subnet(*link));
        return best.ok_or(ExitError::VlanMissing { id });
    }

    let named = options.interface.as_ref();
    let named = named.and_then(|name| network.link_named(name));
    if let Some(link) = named.filter(|link| network.is_on_lan_of(*link, address)) {
        return Ok(link);
    }
    match (network.find_lan_address(address), &options.interface) {
        (Some(near), _) => Ok(near.link),
        (None, Some(name)) => {
            named.ok_or_else(|| ExitError::InterfaceMissing { name: name.clone() })
        }
        (None, None) => gateway
            .and_then(|gateway| network.route_to(gateway.addr()))
            .map(|route| route.link)
            .ok_or(ExitError::SubnetMissing { address }),
    }
}

pub fn check_vlan(faults: &Faults, vlan: Option<u16>) -> Result<(), ExitError> {
    if let Some(id) = vlan
        && let Some(why) = faults.find(Scope::Vlan(id))
    {
        let why = why.to_owned();
        return Err(ExitError::VlanLink { id, why });
    }
    Ok(())
}

/// Whether a route has destinations outside the cluster.
pub fn leaves_cluster(route: &Route, internal: &Networks) -> bool {
    let ends = [route.destination.network(), route.destination.broadcast()];
    route.destination.prefix_len() == 0 || !ends.into_iter().all(|end| internal.contains(end))
}

/// The links that lead to other machines. A veth, or a bridge of them, leads to Pods unless
/// something shows otherwise.
pub fn find_uplinks(
    network: &Network,
    internal: &Networks,
    known_uplinks: impl IntoIterator<Item = u32>,
) -> BTreeSet<u32> {
    let outward = network
        .links
        .iter()
        .filter(|(_, link)| !matches!(&*link.kind, "bridge" | "veth" | "dummy"));
    let outward: BTreeSet<_> = outward
        .flat_map(|(index, link)| link.master.into_iter().chain([*index]))
        .collect();
    let numbered = network
        .node_addresses()
        .map(|address| address.link)
        .filter(|link| outward.contains(link));

    // An unnumbered link has only its routes to show. A host route without a gateway may be that of
    // an unknown Pod.
    let shows_uplink = |Route {
                            destination,
                            gateway,
                            link,
                            ..
                        }: &Route| match gateway {
        _ if destination.prefix_len() == 0 => true,
        Some(_) => {
            outward.contains(link)
                || network
                    .links
                    .get(link)
                    .is_some_and(|device| device.kind == "veth")
        }
        None => outward.contains(link) && destination.prefix_len() < destination.max_prefix_len(),
    };
    let routed = network
        .main_routes
        .iter()
        .filter(|route| shows_uplink(route) && leaves_cluster(route, internal));

    let all = numbered
        .chain(routed.map(|route| route.link))
        .chain(network.agent_addresses().map(|address| address.link))
        .chain(known_uplinks);
    all.filter(|index| {
        network
            .links
            .get(index)
            .is_some_and(|link| !link.flags.contains(LinkFlags::Loopback))
    })
    .collect()
}

/// The desired routes and rules, as they are accumulated.
struct Tables<'a> {
    netlink: &'a Netlink,
    network: &'a Network,
    options: &'a GatewayOptions,
    /// The route link of a Node that advertises addresses, or why it is missing.
    route_link: Option<Result<u32, String>>,
    faults: &'a mut Faults,
    present_rules: Vec<MarkRule>,
    routes: Vec<Route>,
    rules: Vec<MarkRule>,
}

impl Tables<'_> {
    fn add_tunnel_routes(&mut self, link: u32, mtu: u32) {
        let families = self
            .network
            .node_addresses()
            .map(|address| Family::from_address(address.network.addr()));

        for family in families.collect::<BTreeSet<_>>() {
            let next_hop = tunnel::next_hop(family).into();
            if let Err(error) = self.add_gateway_routes(RouteClass::TUNNEL, link, next_hop) {
                let why = explain_tunnel_route_error(family, mtu, &error);
                self.faults.record(Scope::Family(family), why);
            }
        }
    }

    /// A route class is not used again while a route of it is left.
    fn remove_unwanted(&mut self) {
        for rule in &self.present_rules {
            if !self.rules.contains(rule) {
                self.faults.tolerate(LEFTOVER, rule.remove(self.netlink));
            }
        }
        for route in &self.network.our_routes {
            if !self.routes.contains(route) {
                self.faults
                    .tolerate(LEFTOVER, remove_route(self.netlink, route));
            }
        }
    }

    fn add_exit(
        &mut self,
        address: IpAddr,
        assignment: &v1::Assignment,
    ) -> Result<Exit, ExitError> {
        let network = self.network;
        let gateway = assignment.gateway.parse::<IpNet>().ok();
        match (
            network
                .node_addresses()
                .find(|own| own.network.addr() == address),
            assignment.epoch,
        ) {
            (Some(own), 0) => {
                return Ok(Exit {
                    link: own.link,
                    route_class: RouteClass::DIRECT,
                    is_routed: false,
                });
            }
            (None, 0) => return Err(ExitError::StaticIpRemoved),
            (Some(_), _) => return Err(ExitError::ForeignAddress),
            (None, _) => {}
        }

        if let Some(link) = self
            .route_link
            .clone()
            .filter(|_| is_on_no_lan(network, address, gateway))
        {
            return Ok(Exit {
                link: link.map_err(ExitError::RouteLink)?,
                route_class: RouteClass::DIRECT,
                is_routed: true,
            });
        }

        let vlan = parse_vlan_id(assignment.vlan);
        check_vlan(self.faults, vlan)?;
        let link = choose_link(network, self.options, address, gateway, vlan)?;
        let Some(gateway) = gateway.filter(|_| self.options.forwards()) else {
            return Ok(Exit {
                link,
                route_class: RouteClass::DIRECT,
                is_routed: false,
            });
        };

        let route_class = self
            .choose_route_class(link, gateway)
            .ok_or(ExitError::MarksExhausted)?;
        self.add_gateway_routes(route_class, link, gateway)
            .map_err(|source| ExitError::Route {
                gateway: gateway.addr(),
                source,
            })?;
        Ok(Exit {
            link,
            route_class,
            is_routed: false,
        })
    }

    /// The route class that already leads to this gateway, or else a free one.
    fn choose_route_class(&self, link: u32, gateway: IpNet) -> Option<RouteClass> {
        let known = || self.network.our_routes.iter().chain(&self.routes);
        let leads_there = |route_class: &RouteClass| {
            self.gateway_routes(*route_class, link, gateway)
                .iter()
                .all(|wanted| known().any(|route| route == wanted))
        };
        let is_free = |route_class: &RouteClass| {
            known().all(|route| route.table != self.options.table_for(*route_class))
        };
        self.options
            .spare_classes()
            .find(leads_there)
            .or_else(|| self.options.spare_classes().find(is_free))
    }

    fn gateway_routes(&self, route_class: RouteClass, link: u32, gateway: IpNet) -> [Route; 2] {
        let subnet = Route {
            table: self.options.table_for(route_class),
            destination: gateway.trunc(),
            gateway: None,
            link,
            is_backup: false,
        };
        [
            subnet,
            Route {
                destination: Family::from_address(gateway.addr()).default_route(),
                gateway: Some(gateway.addr()),
                ..subnet
            },
        ]
    }

    fn add_gateway_routes(
        &mut self,
        route_class: RouteClass,
        link: u32,
        gateway: IpNet,
    ) -> io::Result<()> {
        for route in self.gateway_routes(route_class, link, gateway) {
            if !self.routes.contains(&route) {
                if !self.network.our_routes.contains(&route) {
                    add_route(self.netlink, &route)?;
                }
                self.routes.push(route);
            }
        }
        let family = Family::from_address(gateway.addr());
        let options = self.options;
        let rule = |priority, from_link, table| MarkRule {
            family,
            priority,
            from_link,
            mark: options.mark_for(route_class),
            mask: options.mark_mask,
            table,
        };
        // The Node's own packets may have this mark from another program. And with src_valid_mark,
        // rp_filter looks up the reverse path as if the packet came in by its exit, with its mark.
        // Pods may really come in by a bridge.
        let exit = self
            .network
            .links
            .get(&link)
            .filter(|device| device.kind != "bridge")
            .map(|device| device.name.clone());
        let exceptions = ["lo".to_owned()].into_iter().chain(exit);
        let exceptions = exceptions.map(|link| {
            rule(
                options.rule_priority - 1,
                Some(link),
                RouteHeader::RT_TABLE_MAIN.into(),
            )
        });

        let forwarded = rule(options.rule_priority, None, options.table_for(route_class));
        let own = MarkRule {
            from_link: Some("lo".to_owned()),
            mark: options.own_mark_for(route_class),
            mask: u32::MAX,
            ..forwarded
        };
        for rule in exceptions.chain([forwarded, own]) {
            if !self.rules.contains(&rule) {
                if !self.present_rules.contains(&rule) {
                    rule.add(self.netlink)?;
                }
                self.rules.push(rule);
            }
        }
        Ok(())
    }
}

/// The kernel's error says neither why a link lacks IPv6, nor what to do.
fn explain_tunnel_route_error(family: Family, mtu: u32, error: &io::Error) -> String {
    let link = tunnel::NAME;
    match family {
        Family::V6 if mtu < IPV6_MIN_MTU => format!(
            "the tunnel's MTU of {mtu} is too small for IPv6: raise the MTU of the interface with \
             the Node's IP by {}",
            IPV6_MIN_MTU - mtu
        ),
        Family::V6 if error.kind() == io::ErrorKind::PermissionDenied => format!(
            "IPv6 is disabled on the tunnel: set net.ipv6.conf.default.disable_ipv6=0 and \
             net.ipv6.conf.{link}.disable_ipv6=0"
        ),
        _ => format!(
            "the tunnel has no {} route: {error}",
            family.pick("IPv4", "IPv6")
        ),
    }
}
