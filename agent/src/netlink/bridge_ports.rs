//! Finds the ports by which a Linux bridge leads to other machines.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};

use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::GetNeighbour;
use netlink_packet_route::neighbour::{NeighbourHeader, NeighbourMessage};
use tracing::debug;

use super::ip::{Mac, from_octets};
use super::network::Network;
use super::socket::{Attributes, Netlink};

const NDA_DST: u16 = 1;
const NDA_LLADDR: u16 = 2;
const DISCARD_PORT: u16 = 9;
/// The most neighbours that are resolved for one bridge in one pass.
const RESOLVED_MAX: usize = 4;

/// The veth ports behind which a bridge has learnt a next hop or one of these Nodes. On a Node that
/// is itself a container, nothing else distinguishes its uplink from the ports of Pods.
pub fn find_outward_veths(
    netlink: &Netlink,
    network: &Network,
    nodes: &BTreeSet<IpAddr>,
) -> io::Result<BTreeSet<u32>> {
    let bridge_of = |port: u32| {
        network
            .links
            .get(&port)
            .filter(|it| it.kind == "veth")?
            .master
    };
    let bridges: BTreeSet<u32> = network
        .links
        .keys()
        .filter_map(|port| bridge_of(*port))
        .collect();
    if bridges.is_empty() {
        return Ok(BTreeSet::new());
    }
    let next_hops: BTreeSet<IpAddr> = network
        .main_routes
        .iter()
        .filter_map(|route| route.gateway)
        .collect();
    let machines = dump_neighbours(netlink, AddressFamily::Unspec, |link, mac, attributes| {
        let address = from_octets(attributes.get(NDA_DST)?.0)?;
        (bridges.contains(&link) && (next_hops.contains(&address) || nodes.contains(&address)))
            .then_some((link, mac))
    })?;
    if machines.is_empty() {
        return Ok(BTreeSet::new());
    }
    dump_neighbours(netlink, AddressFamily::Bridge, |port, mac, _| {
        machines.contains(&(bridge_of(port)?, mac)).then_some(port)
    })
}

/// Has the kernel resolve some next hops and Nodes behind each bridge without a known uplink, so
/// that [`find_outward_veths`] does not depend on traffic. Returns whether there were any.
pub fn resolve_next_hops(network: &Network, nodes: &BTreeSet<IpAddr>) -> bool {
    let bridges = network.links.iter().filter(|(index, link)| {
        link.kind == "bridge" && network.outward_ports(**index).next().is_none()
    });

    let mut is_resolving = false;
    for (&bridge, _) in bridges {
        let routes = network
            .main_routes
            .iter()
            .filter(|route| route.link == bridge);
        let subnets = network
            .node_addresses()
            .filter(|own| own.link == bridge)
            .map(|own| own.network);
        let peers = subnets.flat_map(|own| {
            nodes
                .range(own.network()..=own.broadcast())
                .copied()
                .filter(move |node| *node != own.addr())
        });

        for address in routes
            .filter_map(|route| route.gateway)
            .chain(peers)
            .take(RESOLVED_MAX)
        {
            is_resolving = true;
            if let Err(error) = resolve_neighbour(bridge, address) {
                debug!(%error, %address, "failed to resolve a neighbour");
            }
        }
    }
    is_resolving
}

/// The neighbours of all bridges, by the bridge and their IP, each with the port that has it.
pub fn list_neighbour_ports(
    netlink: &Netlink,
    network: &Network,
) -> io::Result<BTreeMap<(u32, IpAddr), u32>> {
    let ports = dump_neighbours(netlink, AddressFamily::Bridge, |port, mac, _| {
        Some(((network.links.get(&port)?.master?, mac), port))
    })?;
    let ports: BTreeMap<_, _> = ports.into_iter().collect();

    let neighbours = dump_neighbours(netlink, AddressFamily::Unspec, |link, mac, attributes| {
        let address = from_octets(attributes.get(NDA_DST)?.0)?;
        Some(((link, address), *ports.get(&(link, mac))?))
    })?;
    Ok(neighbours.into_iter().collect())
}

/// Sends an empty datagram to the discard port. Netlink's `NTF_USE` would end a permanent entry.
pub fn resolve_neighbour(link: u32, address: IpAddr) -> io::Result<()> {
    let (own, peer): (IpAddr, SocketAddr) = match address {
        IpAddr::V4(four) => (Ipv4Addr::UNSPECIFIED.into(), (four, DISCARD_PORT).into()),
        IpAddr::V6(six) => (
            Ipv6Addr::UNSPECIFIED.into(),
            SocketAddrV6::new(six, DISCARD_PORT, 0, link).into(),
        ),
    };
    UdpSocket::bind((own, 0))?.send_to(&[], peer).map(drop)
}

/// Lists the neighbour caches, or the forwarding databases of bridges. `read` gets each entry's
/// link and MAC address.
fn dump_neighbours<T: Ord>(
    netlink: &Netlink,
    family: AddressFamily,
    read: impl Fn(u32, Mac, Attributes) -> Option<T>,
) -> io::Result<BTreeSet<T>> {
    let mut all = NeighbourMessage::default();
    all.header.family = family;
    let entries = netlink.dump("listing neighbours", GetNeighbour(all), |payload| {
        let header = NeighbourHeader::parse(payload).ok()?;
        let attributes = Attributes(payload.get(12..)?);
        read(
            header.ifindex,
            attributes.get_array(NDA_LLADDR)?,
            attributes,
        )
    });
    entries.map(BTreeSet::from_iter)
}
