//! The links, routes and policy routing rules for Egress traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_api::v1;
use ipnet::IpNet;
use netlink_packet_route::link::LinkFlags;
use netlink_packet_route::route::RouteHeader;

use super::desired_state::{DesiredState, parse_vlan_id};
use super::options::{GatewayOptions, RouteClass};
use crate::netlink::ip::{Family, Networks};
use crate::netlink::network::{Link, Network, Route};
use crate::netlink::routing::{MarkRule, add_route, remove_route, set_rules};
use crate::netlink::socket::Netlink;
use crate::netlink::tunnel::{self, Tunnel};
use crate::netlink::{route_link, vlan};

/// The MTU of an uplink that is not known.
const ETH_DATA_LEN: u32 = 1500;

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
    #[error(transparent)]
    RouteLink(Arc<io::Error>),
    #[error("VLAN {id} has no link: {source}")]
    VlanLink { id: u16, source: Arc<io::Error> },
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

pub struct Routing {
    /// The tunnel's MTU, or why it is missing. `None` if the agent does not forward.
    pub tunnel: Option<io::Result<u32>>,
    /// The exit of each assigned address, or why it has none.
    pub exits: BTreeMap<IpAddr, Result<Exit, ExitError>>,
    /// The error for each VLAN whose link cannot be set up.
    pub vlan_errors: BTreeMap<u16, Arc<io::Error>>,
}

impl Routing {
    /// Reconciles the tunnel, routes and rules with the desired state. A failure for one address
    /// affects only that one. `advertised_on` names the route link, if the Node advertises
    /// addresses. Without `forwards`, it removes the tunnel and the routes, and only finds the
    /// links of the addresses.
    pub fn reconcile(
        netlink: &Netlink,
        network: &mut Network,
        node: &str,
        options: &GatewayOptions,
        advertised_on: Option<&str>,
        orders: &DesiredState,
        forwards: bool,
    ) -> io::Result<Routing> {
        let assigned = orders
            .assignments
            .values()
            .filter_map(|assignment| parse_vlan_id(assignment.vlan));
        let vlans = orders
            .vlans
            .get(node)
            .into_iter()
            .flatten()
            .copied()
            .chain(assigned)
            .collect();
        let trunk = find_main_uplink(network, node, options, orders)
            .map(|uplink| vlan::find_trunk(network, uplink));
        let vlan_errors = vlan::reconcile_links(netlink, network, trunk, &vlans)?;
        let vlan_errors = vlan_errors
            .into_iter()
            .map(|(id, error)| (id, Arc::new(error)))
            .collect();

        if advertised_on.is_none() {
            route_link::remove(netlink, network)?;
        }
        let route_link = advertised_on
            .map(|name| route_link::ensure_link(netlink, network, name).map_err(Arc::new));

        let tunnel = if forwards {
            Some(
                desired_tunnel(network, node, options, orders)
                    .and_then(|tunnel| Ok((tunnel.reconcile(netlink, network)?, tunnel.mtu))),
            )
        } else {
            // Its routes go with it.
            tunnel::remove(netlink, network)?;
            let link = network.link_named(tunnel::NAME);
            network.our_routes.retain(|route| Some(route.link) != link);
            None
        };

        let mut tables = Tables {
            netlink,
            network,
            options,
            forwards,
            route_link,
            vlan_errors,
            routes: Vec::new(),
            rules: Vec::new(),
        };
        let tunnel = tunnel.map(|tunnel| {
            tunnel.and_then(|(link, mtu)| tables.add_tunnel_routes(link).map(|()| mtu))
        });
        let exits = orders
            .assignments
            .iter()
            .map(|(address, assignment)| (*address, tables.add_exit(*address, assignment)))
            .collect();

        set_rules(netlink, &tables.rules)?;
        let mut unwanted = network
            .our_routes
            .iter()
            .filter(|route| !tables.routes.contains(route));
        unwanted.try_for_each(|route| remove_route(netlink, route))?;

        Ok(Routing {
            tunnel,
            exits,
            vlan_errors: tables.vlan_errors,
        })
    }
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
    let default = network
        .main_routes
        .iter()
        .find(|route| route.destination.prefix_len() == 0);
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
        let outward = network
            .main_routes
            .iter()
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
    let why = || {
        format!(
            "the tunnel has no local endpoint: no interface has any of the Node's status.addresses {listed:?}"
        )
    };
    let (local, mtu) = found.ok_or_else(|| io::Error::other(why()))?;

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
    match (network.find_lan_address(address), &options.interface) {
        (Some(near), _) => Ok(near.link),
        (None, Some(name)) => network
            .link_named(name)
            .ok_or_else(|| ExitError::InterfaceMissing { name: name.clone() }),
        (None, None) => gateway
            .and_then(|gateway| network.route_to(gateway.addr()))
            .map(|route| route.link)
            .ok_or(ExitError::SubnetMissing { address }),
    }
}

pub fn check_vlan(
    errors: &BTreeMap<u16, Arc<io::Error>>,
    vlan: Option<u16>,
) -> Result<(), ExitError> {
    let failed = vlan.and_then(|id| errors.get_key_value(&id));
    failed.map_or(Ok(()), |(id, error)| {
        Err(ExitError::VlanLink {
            id: *id,
            source: error.clone(),
        })
    })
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
    forwards: bool,
    /// The route link of a Node that advertises addresses, or why it is missing.
    route_link: Option<Result<u32, Arc<io::Error>>>,
    vlan_errors: BTreeMap<u16, Arc<io::Error>>,
    routes: Vec<Route>,
    rules: Vec<MarkRule>,
}

impl Tables<'_> {
    fn add_tunnel_routes(&mut self, link: u32) -> io::Result<()> {
        let families = self
            .network
            .node_addresses()
            .map(|address| Family::from_address(address.network.addr()));
        for family in families.collect::<BTreeSet<_>>() {
            self.add_gateway_routes(RouteClass::TUNNEL, link, tunnel::next_hop(family).into())?;
        }
        Ok(())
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
        check_vlan(&self.vlan_errors, vlan)?;
        let link = choose_link(network, self.options, address, gateway, vlan)?;
        let Some(gateway) = gateway.filter(|_| self.forwards) else {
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
                self.rules.push(rule);
            }
        }
        Ok(())
    }
}
