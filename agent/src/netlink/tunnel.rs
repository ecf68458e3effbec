//! The VXLAN link between Nodes. The destination MAC address selects the Node, and MAC learning is
//! off.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::{
    DelLink, DelNeighbour, GetNeighbour, NewLink, NewNeighbour, SetLink,
};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo,
};
use netlink_packet_route::neighbour::{
    NeighbourAttribute, NeighbourFlags, NeighbourHeader, NeighbourMessage, NeighbourState,
};

use super::ip::{Family, Mac, from_octets};
use super::links::{has_loose_rp_filter, link_message, loose_rp_filter};
use super::network::Network;
use super::routing::put_address;
use super::socket::{Attributes, Netlink};

pub const NAME: &str = "holdfast0";
/// `rp_filter` drops all packets that arrive on a link without an address.
const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 76, 1));
const NDA_DST: u16 = 1;
const NDA_LLADDR: u16 = 2;

/// The gateway of routes into the tunnel. No host has this IP: it only saves a neighbour entry for
/// each destination.
pub fn next_hop(family: Family) -> IpAddr {
    family.pick(
        Ipv4Addr::new(169, 254, 76, 2).into(),
        Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0x76, 2).into(),
    )
}

/// The MAC address of a Node's end. All releases must agree on it.
pub fn mac_for_node(node: &str) -> Mac {
    let [_, _, mut mac @ ..] = xxhash_rust::xxh3::xxh3_64(node.as_bytes()).to_be_bytes();
    // It is unicast, and locally administered.
    mac[0] = mac[0] & !1 | 2;
    mac
}

pub struct Tunnel {
    pub vni: u32,
    pub port: u16,
    pub local: IpAddr,
    pub mac: Mac,
    pub mtu: u32,
    pub peers: BTreeSet<(Mac, IpAddr)>,
}

impl Tunnel {
    /// Creates or updates the link, and returns its index. `network` is read again if the link is
    /// new.
    pub fn reconcile(&self, netlink: &Netlink, network: &mut Network) -> io::Result<u32> {
        // The kernel cannot change these settings, so the alias records them.
        let alias = format!("VNI {} on port {} of {}", self.vni, self.port, self.local);
        if !network
            .links
            .values()
            .any(|link| link.name == NAME && link.alias == alias && link.mac == Some(self.mac))
        {
            remove(netlink, network)?;
            self.create(netlink)?;
            netlink.request(
                format!("naming {NAME}"),
                0,
                SetLink(link_message(NAME, [LinkAttribute::IfAlias(alias)])),
            )?;
            *network = Network::read(netlink)?;
        }
        let index = network
            .link_named(NAME)
            .ok_or_else(|| io::Error::other(format!("{NAME} was removed")))?;
        let link = &network.links[&index];
        if link.mtu != self.mtu || !link.flags.contains(LinkFlags::Up) || !has_loose_rp_filter(NAME)
        {
            let mut message = link_message(NAME, [LinkAttribute::Mtu(self.mtu), loose_rp_filter()]);
            let flags = LinkFlags::Up | LinkFlags::Noarp;
            message.header.flags = flags;
            message.header.change_mask = flags;
            netlink.request(
                format!("opening {NAME} on UDP port {}", self.port),
                0,
                SetLink(message),
            )?;
        }
        if !network
            .addresses
            .iter()
            .any(|address| address.link == index && address.network.addr() == ADDRESS)
        {
            put_address(netlink, network, index, ADDRESS, u32::MAX)?;
        }
        Ok(index)
    }

    fn create(&self, netlink: &Netlink) -> io::Result<()> {
        let local = match self.local {
            IpAddr::V4(local) => InfoVxlan::Local(local),
            IpAddr::V6(local) => InfoVxlan::Local6(local),
        };
        let vxlan = vec![
            InfoVxlan::Id(self.vni),
            InfoVxlan::Port(self.port),
            InfoVxlan::Learning(false),
            local,
        ];
        let info = vec![
            LinkInfo::Kind(InfoKind::Vxlan),
            LinkInfo::Data(InfoData::Vxlan(vxlan)),
        ];
        let message = link_message(
            NAME,
            [
                LinkAttribute::Address(self.mac.into()),
                LinkAttribute::LinkInfo(info),
            ],
        );
        netlink.request(
            format!("creating the VXLAN link {NAME}"),
            NLM_F_CREATE | NLM_F_EXCL,
            NewLink(message),
        )
    }

    /// Returns the first error. The other peers are set all the same.
    pub fn set_peers(&self, netlink: &Netlink, link: u32) -> io::Result<()> {
        let mut all = NeighbourMessage::default();
        all.header.family = AddressFamily::Bridge;
        let present = netlink.dump(
            "listing the tunnel's peers",
            GetNeighbour(all.clone()),
            |payload| {
                NeighbourHeader::parse(payload)
                    .ok()
                    .filter(|header| header.ifindex == link)?;
                let attributes = Attributes(payload.get(12..)?);
                Some((
                    attributes.get_array(NDA_LLADDR)?,
                    from_octets(attributes.get(NDA_DST)?.0)?,
                ))
            },
        )?;
        let present = BTreeSet::from_iter(present);

        let message = |(mac, address): &(Mac, IpAddr)| {
            let mut message = all.clone();
            message.header.state = NeighbourState::Permanent;
            message.header.flags = NeighbourFlags::Own;
            message.header.ifindex = link;
            message
                .attributes
                .push(NeighbourAttribute::LinkLayerAddress(mac.to_vec()));
            message
                .attributes
                .push(NeighbourAttribute::Destination((*address).into()));
            message
        };

        let mut result = Ok(());
        for peer in present.difference(&self.peers) {
            let purpose = format!("removing the peer {} of the tunnel", peer.1);
            result = result.and(netlink.request(purpose, 0, DelNeighbour(message(peer))));
        }
        for peer in self.peers.difference(&present) {
            let purpose = format!("adding the peer {} to the tunnel", peer.1);
            let flags = NLM_F_CREATE | NLM_F_REPLACE;
            result = result.and(netlink.request(purpose, flags, NewNeighbour(message(peer))));
        }
        result
    }
}

pub fn remove(netlink: &Netlink, network: &Network) -> io::Result<()> {
    network.link_named(NAME).map_or(Ok(()), |_| {
        netlink.request(
            format!("removing {NAME}"),
            0,
            DelLink(link_message(NAME, [])),
        )
    })
}
