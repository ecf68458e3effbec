//! Messages and settings that the agent's own links have in common.

use netlink_packet_route::link::{AfSpecInet, AfSpecUnspec, LinkAttribute, LinkMessage};

use super::socket::{attribute, nested_attribute};

const IFLA_INET_CONF: u16 = 1;
const IPV4_DEVCONF_RP_FILTER: u16 = 8;
const LOOSE: u32 = 2;

pub fn link_message(
    name: &str,
    attributes: impl IntoIterator<Item = LinkAttribute>,
) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes = [LinkAttribute::IfName(name.to_owned())]
        .into_iter()
        .chain(attributes)
        .collect();
    message
}

/// Sets `rp_filter=2`. A container may read `/proc/sys`, but has to write by netlink.
pub fn loose_rp_filter() -> LinkAttribute {
    let loose = nested_attribute(
        IFLA_INET_CONF,
        &[attribute(IPV4_DEVCONF_RP_FILTER, LOOSE.to_ne_bytes())],
    );
    LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet(vec![AfSpecInet::Other(loose)])])
}

pub fn has_loose_rp_filter(name: &str) -> bool {
    let setting = std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"));
    setting.is_ok_and(|text| text.trim().parse() == Ok(LOOSE))
}
