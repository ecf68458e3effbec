//! Links whose peer is in another network namespace.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use netlink_packet_route::RouteNetlinkMessage::{GetNsId, SetLink};
use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use netlink_packet_route::nsid::{NsidAttribute, NsidMessage};

use super::socket::{Attributes, Netlink, Requests};

const NETNSA_NSID: u16 = 1;

/// The ID by which the links know the network namespace at this path. `None` if none leads there.
/// The kernel assigns it when the links are listed.
pub fn read_namespace_id(netlink: &Netlink, path: &Path) -> io::Result<Option<i32>> {
    let namespace = File::open(path)?;
    let mut message = NsidMessage::default();
    message.attributes = vec![NsidAttribute::Fd(namespace.as_raw_fd().cast_unsigned())];

    let mut requests = Requests::default();
    requests.push("reading the ID of a namespace", 0, GetNsId(message));

    let mut id = None;
    netlink.send(&requests, |payload| {
        let attributes = Attributes(payload.get(4..).unwrap_or_default());
        id = attributes.get_array(NETNSA_NSID).map(i32::from_ne_bytes);
    })?;
    Ok(id.filter(|id| *id >= 0))
}

/// `ip link set LINK group GROUP`.
pub fn set_group(netlink: &Netlink, link: u32, group: u32) -> io::Result<()> {
    let mut message = LinkMessage::default();
    message.header.index = link;
    message.attributes = vec![LinkAttribute::Group(group)];
    netlink.request("setting the group of a link", 0, SetLink(message))
}
