//! The frames that announce an address.

use std::io;
use std::net::{IpAddr, Ipv6Addr};

use etherparse::{ArpHardwareId, ArpOperation, ArpPacket, EtherType, PacketBuilder, icmpv6};

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_NODES_MAC: [u8; 6] = [0x33, 0x33, 0, 0, 0, 1];
/// The flags of an advertisement that replaces what a neighbour remembers.
const OVERRIDE: [u8; 4] = [0x20, 0, 0, 0];
/// The type and length of the option that has the target's MAC address.
const TARGET_MAC: [u8; 2] = [2, 1];

/// An ARP announcement (RFC 5227, 2.3), or an unsolicited neighbour advertisement (RFC 4861, 7.2.6).
pub fn announcement(mac: [u8; 6], address: IpAddr) -> io::Result<Vec<u8>> {
    let mut frame = Vec::new();
    let written = match address {
        IpAddr::V4(address) => {
            let (ip, request) = (&address.octets(), ArpOperation::REQUEST);
            let arp = ArpPacket::new(ArpHardwareId::ETHERNET, EtherType::IPV4, request, &mac, ip, &[0; 6], ip);
            PacketBuilder::ethernet2(mac, [0xff; 6]).arp(arp.map_err(io::Error::other)?).write(&mut frame)
        }
        IpAddr::V6(address) => PacketBuilder::ethernet2(mac, ALL_NODES_MAC)
            .ipv6(address.octets(), ALL_NODES.octets(), 255)
            .icmpv6_raw(icmpv6::TYPE_NEIGHBOR_ADVERTISEMENT, 0, OVERRIDE)
            .write(&mut frame, &[&address.octets()[..], &TARGET_MAC, &mac].concat()),
    };
    written.map_err(io::Error::other)?;
    Ok(frame)
}
