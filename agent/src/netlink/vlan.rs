//! The tagged links of pools with `subnetInfo.vlan`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage::{DelLink, NewLink, SetLink};
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVlan, LinkAttribute, LinkFlags, LinkInfo,
};

use super::links::{has_loose_rp_filter, link_message, loose_rp_filter};
use super::network::{Link, Network, Vlan};
use super::socket::Netlink;

/// Calico's IP autodetection skips a name that begins with `veth`.
fn agent_link_name(id: u16) -> String {
    format!("veth-hf.{id}")
}

pub fn is_agent_link(link: &Link) -> bool {
    link.vlan
        .is_some_and(|vlan| link.name == agent_link_name(vlan.id))
}

/// The links in a VLAN. For a port of a bridge, that is the bridge.
pub fn find_links(network: &Network, id: u16) -> impl Iterator<Item = u32> {
    let tagged = network
        .links
        .iter()
        .filter(move |(_, link)| link.vlan.is_some_and(|vlan| vlan.id == id));
    tagged.map(|(index, link)| {
        link.master
            .filter(|master| {
                network
                    .links
                    .get(master)
                    .is_some_and(|device| device.kind == "bridge")
            })
            .unwrap_or(*index)
    })
}

/// The card or bond below an uplink. Tagging above a VLAN would tag twice, and above a bridge would
/// reach its Pods.
pub fn find_trunk(network: &Network, uplink: u32) -> u32 {
    let is_bridge = network
        .links
        .get(&uplink)
        .is_some_and(|link| link.kind == "bridge");
    let ports: Vec<_> = network
        .outward_ports(uplink)
        .filter(|(_, port)| is_bridge && port.kind != "tun")
        .collect();
    let link = if let [(only, _)] = ports[..] {
        only
    } else {
        uplink
    };
    network
        .links
        .get(&link)
        .and_then(|device| device.vlan)
        .map_or(link, |vlan| vlan.trunk)
}

/// Creates a link for each of these VLANs that has none of the administrator's, and removes the
/// agent's others. Returns the errors by VLAN.
pub fn reconcile_links(
    netlink: &Netlink,
    network: &mut Network,
    trunk: Option<u32>,
    wanted: &BTreeSet<u16>,
) -> io::Result<BTreeMap<u16, io::Error>> {
    let theirs = network
        .links
        .values()
        .filter(|link| !is_agent_link(link))
        .filter_map(|link| Some(link.vlan?.id));
    let needed = wanted - &theirs.collect();
    let changes = netlink.changes();

    let is_needed =
        |vlan: Vlan| needed.contains(&vlan.id) && trunk.is_none_or(|index| index == vlan.trunk);
    let (kept, unwanted): (Vec<_>, Vec<_>) = network
        .links
        .values()
        .filter(|link| is_agent_link(link))
        .partition(|link| link.vlan.is_some_and(is_needed));
    let mut errors = BTreeMap::new();
    for Link { name, vlan, .. } in unwanted {
        let removal = DelLink(link_message(name, []));
        if let Err(error) = netlink.request(format!("removing {name}"), 0, removal) {
            errors.extend(vlan.map(|vlan| (vlan.id, error)));
        }
    }

    let put = |id: u16| {
        let name = agent_link_name(id);
        match kept.iter().find(|link| link.name == name) {
            Some(link) if link.flags.contains(LinkFlags::Up) && has_loose_rp_filter(&name) => {
                return Ok(());
            }
            Some(_) => {}
            None => create_link(netlink, id, trunk)?,
        }
        // Replies come in here, although the Node's route to their source leads elsewhere.
        let mut message = link_message(&name, [loose_rp_filter()]);
        message.header.flags = LinkFlags::Up;
        message.header.change_mask = LinkFlags::Up;
        netlink.request(format!("opening {name}"), 0, SetLink(message))
    };
    errors.extend(needed.iter().filter_map(|id| Some((*id, put(*id).err()?))));

    if netlink.changes() != changes {
        *network = Network {
            outward_veths: network.outward_veths.clone(),
            ..Network::read(netlink)?
        };
    }
    Ok(errors)
}

fn create_link(netlink: &Netlink, id: u16, trunk: Option<u32>) -> io::Result<()> {
    let trunk = trunk
        .ok_or_else(|| io::Error::other("no interface to tag: name one in --egress-interface"))?;
    let info = vec![
        LinkInfo::Kind(InfoKind::Vlan),
        LinkInfo::Data(InfoData::Vlan(vec![InfoVlan::Id(id)])),
    ];
    let message = link_message(
        &agent_link_name(id),
        [LinkAttribute::Link(trunk), LinkAttribute::LinkInfo(info)],
    );
    match netlink.request(
        format!("creating {}", agent_link_name(id)),
        NLM_F_CREATE | NLM_F_EXCL,
        NewLink(message),
    ) {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            Err(io::Error::other(format!("{error}: run `modprobe 8021q`")))
        }
        result => result,
    }
}
