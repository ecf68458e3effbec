//! The agent's own addresses, routes and rules.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::IpAddr;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage::{
    DelAddress, DelRoute, DelRule, GetRule, NewAddress, NewRoute, NewRule,
};
use netlink_packet_route::address::{
    AddressAttribute, AddressFlags, AddressMessage, AddressProtocol, AddressScope, CacheInfo,
};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteScope, RouteType};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleHeader, RuleMessage};

use super::ip::Family;
use super::network::{ADDRESS_METRIC, Network};
use super::route::{PROTOCOL, Route};
use super::socket::{Attributes, Netlink};

const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMARK: u16 = 10;
const FRA_TABLE: u16 = 15;
const FRA_FWMASK: u16 = 16;
const FRA_PROTOCOL: u16 = 21;

/// Adds or renews an address that the Node never chooses as its own source.
///
/// For IPv6 it is enough that the address is deprecated. IPv4 falls back to a link's first global
/// address, so ours must come after the Node's, or else have link scope. A smaller scope would not
/// do everywhere: such addresses are listed first, where the kubelet and Calico would take them for
/// the Node's.
pub fn put_address(
    netlink: &Netlink,
    network: &Network,
    link: u32,
    address: IpAddr,
    seconds: u32,
) -> io::Result<()> {
    let mut message = address_message(link, address);
    message.header.scope = match address {
        IpAddr::V4(four) if four.is_link_local() => AddressScope::Host,
        IpAddr::V4(_) if !links_with_node_ipv4(network).contains(&link) => AddressScope::Link,
        _ => AddressScope::Universe,
    };
    send_new_address(
        netlink,
        message,
        address,
        seconds,
        AddressFlags::Nodad | AddressFlags::Noprefixroute,
    )
}

/// The addresses, with their links, whose position or scope is no longer what [`put_address`] would
/// give them.
pub fn find_misplaced(network: &Network) -> BTreeSet<(IpAddr, u32)> {
    let numbered = links_with_node_ipv4(network);
    let mut passed = BTreeSet::new();
    let mut misplaced = BTreeSet::new();
    for address in network
        .addresses
        .iter()
        .filter(|address| address.network.addr().is_ipv4())
    {
        if !address.is_ours {
            passed.extend(address.is_global.then_some(address.link));
        } else if !passed.contains(&address.link)
            && (address.is_global || numbered.contains(&address.link))
        {
            misplaced.insert((address.network.addr(), address.link));
        }
    }
    misplaced
}

fn links_with_node_ipv4(network: &Network) -> BTreeSet<u32> {
    network
        .node_addresses()
        .filter(|address| address.network.addr().is_ipv4())
        .map(|address| address.link)
        .collect()
}

/// Adds or renews an address for a routing daemon, which may ignore one that asks for no prefix
/// route.
pub fn put_advertised_address(
    netlink: &Netlink,
    link: u32,
    address: IpAddr,
    seconds: u32,
) -> io::Result<()> {
    send_new_address(
        netlink,
        address_message(link, address),
        address,
        seconds,
        AddressFlags::Nodad,
    )
}

fn send_new_address(
    netlink: &Netlink,
    mut message: AddressMessage,
    address: IpAddr,
    seconds: u32,
    flags: AddressFlags,
) -> io::Result<()> {
    let mut lifetimes = CacheInfo::default();
    lifetimes.ifa_valid = seconds;
    message.attributes.extend([
        AddressAttribute::CacheInfo(lifetimes),
        AddressAttribute::Flags(flags),
        AddressAttribute::Protocol(AddressProtocol::Other(PROTOCOL)),
        AddressAttribute::RoutePriority(ADDRESS_METRIC),
    ]);
    netlink.request(
        format!("adding {address}"),
        NLM_F_CREATE | NLM_F_REPLACE,
        NewAddress(message),
    )
}

/// The address may have expired already, or gone with its link.
pub fn remove_address(netlink: &Netlink, link: u32, address: IpAddr) -> io::Result<()> {
    match netlink.request(
        format!("removing {address}"),
        0,
        DelAddress(address_message(link, address)),
    ) {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => Ok(()),
        Err(_) if Network::links(netlink).is_ok_and(|links| !links.contains_key(&link)) => Ok(()),
        result => result,
    }
}

fn address_message(link: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    let family = Family::from_address(address);
    message.header.family = family.to_netlink();
    message.header.prefix_len = family.pick(32, 128);
    message.header.index = link;
    message.attributes.push(AddressAttribute::Local(address));
    message
}

pub fn add_route(netlink: &Netlink, route: &Route) -> io::Result<()> {
    let purpose = format!(
        "adding a route to {} in table {}",
        route.destination, route.table
    );
    netlink.request(purpose, NLM_F_CREATE, NewRoute(route_message(route)))
}

pub fn remove_route(netlink: &Netlink, route: &Route) -> io::Result<()> {
    let purpose = format!(
        "removing the route to {} in table {}",
        route.destination, route.table
    );
    netlink.request(purpose, 0, DelRoute(route_message(route)))
}

fn route_message(route: &Route) -> RouteMessage {
    let mut message = RouteMessage::default();
    let destination = route.destination.addr();
    message.header.address_family = Family::from_address(destination).to_netlink();
    message.header.destination_prefix_length = route.destination.prefix_len();
    message.header.protocol = PROTOCOL.into();
    message.header.kind = RouteType::Unicast;
    message.header.scope = if route.gateway.is_some() {
        RouteScope::Universe
    } else {
        RouteScope::Link
    };
    message.attributes = vec![
        RouteAttribute::Table(route.table),
        RouteAttribute::Oif(route.link),
    ];
    message
        .attributes
        .push(RouteAttribute::Destination(destination.into()));
    message.attributes.extend(
        route
            .gateway
            .map(|gateway| RouteAttribute::Gateway(gateway.into())),
    );
    message
}

/// `iif LINK fwmark MARK/MASK lookup TABLE`.
#[derive(Clone, PartialEq, Eq)]
pub struct MarkRule {
    pub family: Family,
    pub priority: u32,
    pub from_link: Option<String>,
    pub mark: u32,
    pub mask: u32,
    pub table: u32,
}

impl MarkRule {
    /// The agent's routing rules.
    pub fn list(netlink: &Netlink) -> io::Result<Vec<MarkRule>> {
        netlink.dump(
            "listing routing rules",
            GetRule(RuleMessage::default()),
            MarkRule::parse,
        )
    }

    pub fn add(&self, netlink: &Netlink) -> io::Result<()> {
        netlink.request(
            "adding a routing rule",
            NLM_F_CREATE,
            NewRule(self.to_message()),
        )
    }

    pub fn remove(&self, netlink: &Netlink) -> io::Result<()> {
        netlink.request("removing a routing rule", 0, DelRule(self.to_message()))
    }

    fn parse(payload: &[u8]) -> Option<MarkRule> {
        let header = RuleHeader::parse(payload).ok()?;
        let attributes = Attributes(payload.get(12..)?);
        let number = |kind| attributes.get_array(kind).map(u32::from_ne_bytes);
        Some(MarkRule {
            family: Family::from_netlink(header.family)
                .filter(|_| attributes.get_array(FRA_PROTOCOL) == Some([PROTOCOL]))?,
            priority: number(FRA_PRIORITY).unwrap_or(0),
            from_link: attributes.get_string(FRA_IIFNAME),
            mark: number(FRA_FWMARK)?,
            mask: number(FRA_FWMASK)?,
            table: number(FRA_TABLE)?,
        })
    }

    fn to_message(&self) -> RuleMessage {
        let mut message = RuleMessage::default();
        message.header.family = self.family.to_netlink();
        message.header.action = RuleAction::ToTable;
        message.attributes = vec![
            RuleAttribute::Priority(self.priority),
            RuleAttribute::FwMark(self.mark),
            RuleAttribute::FwMask(self.mask),
            RuleAttribute::Table(self.table),
            RuleAttribute::Protocol(PROTOCOL.into()),
        ];
        message
            .attributes
            .extend(self.from_link.clone().map(RuleAttribute::Iifname));
        message
    }
}
