//! The route link: the interface that holds the egress IPs which the Node advertises by BGP.
//!
//! If it is missing, the agent creates it as a veth pair that carries no traffic. Not every kernel
//! has dummy links, and a Linux bridge without ports may lose carrier, which would make a routing
//! daemon withdraw the routes.

use std::io;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage::{DelLink, NewLink, SetLink};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo,
};

use super::links::link_message;
use super::network::{Link, Network};
use super::socket::Netlink;

/// The other end of the agent's own pair. Its alias is the name of the route link. Deleting it
/// deletes both.
pub const PEER: &str = "holdfast-peer";

/// Makes sure that the link of this name exists, and returns its index. A link of another program
/// is left as it is. `network` is read again after a change.
pub fn ensure_link(netlink: &Netlink, network: &mut Network, name: &str) -> io::Result<u32> {
    if find_link(network, PEER)
        .is_some_and(|peer| peer.alias != name || find_link(network, name).is_none())
    {
        remove(netlink, network)?;
    }
    let is_up = |name: &str| {
        find_link(network, name).is_some_and(|link| link.flags.contains(LinkFlags::Up))
    };
    let is_missing = find_link(network, name).is_none();
    if is_missing {
        let peer = InfoData::Veth(InfoVeth::Peer(link_message(PEER, None)));
        let info =
            LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Veth), LinkInfo::Data(peer)]);
        let pair = NewLink(link_message(name, Some(info)));
        netlink.request(
            format!("creating the veth link {name}"),
            NLM_F_CREATE | NLM_F_EXCL,
            pair,
        )?;
    }
    if is_missing || (find_link(network, PEER).is_some() && !(is_up(name) && is_up(PEER))) {
        for mut end in [
            link_message(PEER, Some(LinkAttribute::IfAlias(name.to_owned()))),
            link_message(name, None),
        ] {
            let flags = LinkFlags::Up | LinkFlags::Noarp;
            end.header.flags = flags;
            end.header.change_mask = flags;
            netlink.request(format!("opening {name}"), 0, SetLink(end))?;
        }
        *network = Network::read(netlink)?;
    }
    network
        .link_named(name)
        .ok_or_else(|| io::Error::other(format!("{name} was removed")))
}

/// Removes the link if the agent has made it, and then reads `network` again.
pub fn remove(netlink: &Netlink, network: &mut Network) -> io::Result<()> {
    if find_link(network, PEER).is_some() {
        netlink.request(
            format!("removing {PEER}"),
            0,
            DelLink(link_message(PEER, None)),
        )?;
        *network = Network::read(netlink)?;
    }
    Ok(())
}

fn find_link<'a>(network: &'a Network, name: &str) -> Option<&'a Link> {
    network.links.values().find(|link| link.name == name)
}
