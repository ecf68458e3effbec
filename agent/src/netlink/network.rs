//! The Node's current links, addresses and routes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_route::RouteNetlinkMessage::{GetAddress, GetLink, GetRoute};
use netlink_packet_route::address::{AddressHeader, AddressMessage, AddressScope};
use netlink_packet_route::link::{LinkFlags, LinkHeader, LinkMessage};
use netlink_packet_route::route::{RouteHeader, RouteMessage};

use super::ip::{Mac, from_octets};
use super::next_hops::NextHops;
use super::route::{ListedRoute, PROTOCOL, Route, select_routes};
use super::socket::{Attributes, Netlink};

/// The metric that marks the agent's addresses too, because RHEL 9 ignores `IFA_PROTO`.
pub(super) const ADDRESS_METRIC: u32 = 760_076;

/// The link by which a Node reaches the Pods of Cilium.
pub const CILIUM_LINK: &str = "cilium_host";

const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_INFO_SLAVE_DATA: u16 = 5;
const IFLA_BRPORT_MODE: u16 = 4;
const IFLA_VLAN_ID: u16 = 1;
const IFLA_IFALIAS: u16 = 20;
const IFLA_GROUP: u16 = 27;
const IFLA_LINK_NETNSID: u16 = 37;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_CACHEINFO: u16 = 6;
const IFA_RT_PRIORITY: u16 = 9;
const IFA_PROTO: u16 = 11;

#[derive(Clone)]
pub struct Link {
    pub name: String,
    /// `bridge`, `veth` and so on. It is empty for hardware.
    pub kind: String,
    pub alias: String,
    pub mac: Option<Mac>,
    pub mtu: u32,
    /// The bridge of which it is a port.
    pub master: Option<u32>,
    /// Whether that bridge may send a frame back by this port.
    pub has_hairpin_mode: bool,
    pub flags: LinkFlags,
    pub vlan: Option<Vlan>,
    /// As in `ip link set LINK group`. A new link has 0.
    pub group: u32,
    /// The ID of the network namespace that has its peer, if that is another one.
    pub peer_namespace: Option<i32>,
}

impl Link {
    /// Whether it is one end of a pair, as a Pod's link is.
    pub fn is_pair(&self) -> bool {
        matches!(self.kind.as_str(), "veth" | "netkit")
    }

    /// Whether hosts on it answer ARP and NDP. Those behind a VPN's link do not.
    pub fn has_neighbours(&self) -> bool {
        !self
            .flags
            .intersects(LinkFlags::Noarp | LinkFlags::Pointopoint | LinkFlags::Loopback)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Vlan {
    pub id: u16,
    /// The link that carries the tagged frames.
    pub trunk: u32,
}

#[derive(Clone, Copy)]
pub struct Address {
    pub link: u32,
    pub network: IpNet,
    pub is_global: bool,
    pub is_ours: bool,
    pub seconds_left: u32,
}

#[derive(Clone)]
pub struct Network {
    pub links: BTreeMap<u32, Link>,
    /// In the order in which the kernel tries them as a source.
    pub addresses: Vec<Address>,
    pub main_routes: Vec<Route>,
    pub our_routes: Vec<Route>,
    /// The veth ports of bridges that are known to lead to other machines. [`Network::read`] finds
    /// none.
    pub outward_veths: BTreeSet<u32>,
}

impl Network {
    pub fn read(netlink: &Netlink) -> io::Result<Network> {
        let links = Network::links(netlink)?;
        let addresses = netlink.dump(
            "listing addresses",
            GetAddress(AddressMessage::default()),
            parse_address,
        )?;
        let hops = NextHops::read(netlink);
        let routes = netlink.dump(
            "listing routes",
            GetRoute(RouteMessage::default()),
            |message| ListedRoute::parse(message, &hops),
        )?;
        let (main_routes, our_routes) = select_routes(routes)
            .partition(|route| route.table == u32::from(RouteHeader::RT_TABLE_MAIN));
        Ok(Network {
            links,
            addresses,
            main_routes,
            our_routes,
            outward_veths: BTreeSet::new(),
        })
    }

    /// The links alone, by their index.
    pub fn links(netlink: &Netlink) -> io::Result<BTreeMap<u32, Link>> {
        Ok(netlink
            .dump("listing links", GetLink(LinkMessage::default()), parse_link)?
            .into_iter()
            .collect())
    }

    pub fn link_named(&self, name: &str) -> Option<u32> {
        self.links
            .iter()
            .find(|(_, link)| link.name == name)
            .map(|(index, _)| *index)
    }

    /// Whether a link can send. A bridge keeps its carrier for its Pods' sake, so its other ports
    /// count.
    pub fn has_carrier(&self, index: u32) -> bool {
        let is_up = |link: &Link| link.flags.contains(LinkFlags::LowerUp);
        let ports = self
            .links
            .values()
            .filter(|port| port.master == Some(index) && !matches!(&*port.kind, "veth" | "tun"));
        self.links.get(&index).is_some_and(is_up)
            && (ports.clone().next().is_none() || ports.clone().any(is_up))
    }

    /// The ports of a bridge that do not lead to Pods.
    pub fn outward_ports(&self, bridge: u32) -> impl Iterator<Item = (u32, &Link)> {
        let ports = self
            .links
            .iter()
            .filter(move |(_, port)| port.master == Some(bridge))
            .map(|(index, port)| (*index, port));
        ports.filter(|(index, port)| port.kind != "veth" || self.outward_veths.contains(index))
    }

    /// The Node's addresses whose subnets contain `address`. A bridge with only containers or VMs,
    /// such as `docker0`, is no LAN.
    fn list_lan_addresses(&self, address: IpAddr) -> impl Iterator<Item = &Address> {
        let is_local_bridge = move |link: u32| {
            self.links
                .get(&link)
                .is_some_and(|device| device.kind == "bridge")
                && self.outward_ports(link).all(|(_, port)| port.kind == "tun")
                && self
                    .main_routes
                    .iter()
                    .all(|route| route.link != link || route.gateway.is_none())
        };

        self.node_addresses()
            .filter(move |own| own.network.contains(&address) && !is_local_bridge(own.link))
    }

    /// Whether one of a link's subnets contains `address`.
    pub fn is_on_lan_of(&self, link: u32, address: IpAddr) -> bool {
        self.list_lan_addresses(address).any(|own| own.link == link)
    }

    /// The Node's address whose subnet contains `address`. Of several, it is on a link with
    /// neighbours, then on the link that the kernel uses for `address`, and then the narrowest.
    pub fn find_lan_address(&self, address: IpAddr) -> Option<&Address> {
        let candidates: Vec<&Address> = self.list_lan_addresses(address).collect();
        if let [] | [_] = candidates[..] {
            return candidates.first().copied();
        }

        let routes = self.used_routes();
        let routes = routes.filter(|route| route.destination.contains(&address));
        let used = routes.min_by_key(|route| Reverse(route.destination.prefix_len()));
        candidates.into_iter().min_by_key(|own| {
            let is_lan = self.links.get(&own.link).is_some_and(Link::has_neighbours);
            let is_used = used.is_some_and(|route| route.link == own.link);
            Reverse((is_lan, is_used, own.network.prefix_len()))
        })
    }

    /// The egress IPs that the agent has put on links.
    pub fn agent_addresses(&self) -> impl Iterator<Item = &Address> {
        let is_of_tunnel = |address: &Address| matches!(address.network.addr(), IpAddr::V4(four) if four.is_link_local());
        self.addresses
            .iter()
            .filter(move |address| address.is_ours && !is_of_tunnel(address))
    }

    /// The global addresses that the agent did not add.
    pub fn node_addresses(&self) -> impl Iterator<Item = &Address> {
        self.addresses
            .iter()
            .filter(|address| address.is_global && !address.is_ours)
    }

    /// The routes of the main table that the kernel uses now.
    pub fn used_routes(&self) -> impl Iterator<Item = &Route> + Clone {
        self.main_routes.iter().filter(|route| !route.is_backup)
    }

    /// The most specific route of the main table.
    pub fn route_to(&self, address: IpAddr) -> Option<&Route> {
        let routes = self
            .main_routes
            .iter()
            .rev()
            .filter(|route| route.destination.contains(&address));
        routes.max_by_key(|route| route.destination.prefix_len())
    }
}

fn parse_link(payload: &[u8]) -> Option<(u32, Link)> {
    let header = LinkHeader::parse(payload).ok()?;
    let attributes = Attributes(payload.get(16..)?);
    let link = Link {
        name: attributes.get_string(IFLA_IFNAME)?,
        kind: attributes
            .get(IFLA_LINKINFO)
            .and_then(|info| info.get_string(IFLA_INFO_KIND))
            .unwrap_or_default(),
        alias: attributes.get_string(IFLA_IFALIAS).unwrap_or_default(),
        mac: attributes.get_array(IFLA_ADDRESS),
        mtu: u32::from_ne_bytes(attributes.get_array(IFLA_MTU)?),
        master: attributes.get_array(IFLA_MASTER).map(u32::from_ne_bytes),
        has_hairpin_mode: attributes
            .get(IFLA_LINKINFO)
            .and_then(|info| info.get(IFLA_INFO_SLAVE_DATA)?.get_array(IFLA_BRPORT_MODE))
            == Some([1]),
        flags: header.flags,
        vlan: parse_vlan(attributes),
        group: attributes
            .get_array(IFLA_GROUP)
            .map_or(0, u32::from_ne_bytes),
        peer_namespace: attributes
            .get_array(IFLA_LINK_NETNSID)
            .map(i32::from_ne_bytes),
    };
    Some((header.index, link))
}

fn parse_vlan(link: Attributes) -> Option<Vlan> {
    let info = link.get(IFLA_LINKINFO).filter(|info| {
        info.get_string(IFLA_INFO_KIND)
            .is_some_and(|kind| kind == "vlan")
    })?;
    let id = u16::from_ne_bytes(info.get(IFLA_INFO_DATA)?.get_array(IFLA_VLAN_ID)?);
    Some(Vlan {
        id,
        trunk: u32::from_ne_bytes(link.get_array(IFLA_LINK)?),
    })
}

fn parse_address(payload: &[u8]) -> Option<Address> {
    let header = AddressHeader::parse(payload).ok()?;
    let attributes = Attributes(payload.get(8..)?);
    let address = from_octets(attributes.get(IFA_LOCAL).or(attributes.get(IFA_ADDRESS))?.0)?;
    Some(Address {
        link: header.index,
        network: IpNet::new(address, header.prefix_len).ok()?,
        is_global: header.scope == AddressScope::Universe,
        is_ours: has_our_mark(attributes),
        seconds_left: u32::from_ne_bytes(
            *attributes.get(IFA_CACHEINFO)?.0.get(4..)?.first_chunk()?,
        ),
    })
}

/// Whether the agent has added this address. Agents before 0.3.0 set only the protocol.
pub(super) fn has_our_mark(address: Attributes) -> bool {
    address.get_array(IFA_PROTO) == Some([PROTOCOL])
        || address.get_array(IFA_RT_PRIORITY) == Some(ADDRESS_METRIC.to_ne_bytes())
}
