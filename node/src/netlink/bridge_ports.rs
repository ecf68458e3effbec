//! Finds the ports by which a Linux bridge leads to other machines.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::GetNeighbour;
use netlink_packet_route::neighbour::{NeighbourHeader, NeighbourMessage};

use super::ip::{Mac, from_octets};
use super::network::Network;
use super::socket::{Attributes, Netlink};

const NDA_DST: u16 = 1;
const NDA_LLADDR: u16 = 2;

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
