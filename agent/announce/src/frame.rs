//! ARP and NDP frames that announce an address or probe for one.

use std::io;
use std::net::{IpAddr, Ipv6Addr};

use etherparse::{
    ArpHardwareId, ArpOperation, ArpPacket, ArpPacketSlice, EtherType, Ethernet2Slice, IpNumber,
    Ipv6Slice, PacketBuilder, icmpv6,
};

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const SOLICITED_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
/// The flags of an advertisement that overrides a neighbour cache entry.
const OVERRIDE: [u8; 4] = [0x20, 0, 0, 0];
/// The type and length of the option that has the target's MAC address.
const TARGET_MAC: [u8; 2] = [2, 1];
/// The same for the sender's.
const SOURCE_MAC: [u8; 2] = [1, 1];

/// An ARP announcement (RFC 5227, 2.3), or an unsolicited neighbour advertisement (RFC 4861,
/// 7.2.6).
pub fn announcement(mac: [u8; 6], address: IpAddr) -> io::Result<Vec<u8>> {
    match address {
        IpAddr::V4(address) => build_arp_request(mac, address.octets(), address.octets()),
        IpAddr::V6(address) => {
            let body = [&address.octets()[..], &TARGET_MAC, &mac].concat();
            build_icmpv6_multicast(
                mac,
                (address, ALL_NODES),
                (icmpv6::TYPE_NEIGHBOR_ADVERTISEMENT, OVERRIDE),
                &body,
            )
        }
    }
}

/// An ARP probe (RFC 5227, 2.1.1), or a solicitation that detects duplicates (RFC 4862, 5.4.2).
/// Neither claims anything.
pub fn probe(mac: [u8; 6], address: IpAddr) -> io::Result<Vec<u8>> {
    match address {
        IpAddr::V4(address) => build_arp_request(mac, [0; 4], address.octets()),
        IpAddr::V6(address) => {
            let ends = (Ipv6Addr::UNSPECIFIED, solicited_group(address));
            build_icmpv6_multicast(
                mac,
                ends,
                (icmpv6::TYPE_NEIGHBOR_SOLICITATION, [0; 4]),
                &address.octets(),
            )
        }
    }
}

/// An ordinary ARP request or neighbour solicitation from `source`, which must be of the target's
/// IP family.
pub fn solicitation(mac: [u8; 6], source: IpAddr, target: IpAddr) -> io::Result<Vec<u8>> {
    match (source, target) {
        (IpAddr::V4(source), IpAddr::V4(target)) => {
            build_arp_request(mac, source.octets(), target.octets())
        }
        (IpAddr::V6(source), IpAddr::V6(target)) => {
            let ends = (source, solicited_group(target));
            let body = [&target.octets()[..], &SOURCE_MAC, &mac].concat();
            build_icmpv6_multicast(
                mac,
                ends,
                (icmpv6::TYPE_NEIGHBOR_SOLICITATION, [0; 4]),
                &body,
            )
        }
        _ => Err(io::Error::other(
            "the source and the target are in different IP families",
        )),
    }
}

/// A solicitation from `source`, or else a probe, that only `host` gets (RFC 1122, 2.3.2.1, and RFC
/// 6085).
pub(crate) fn unicast_request(
    mac: [u8; 6],
    source: Option<Ipv6Addr>,
    host: [u8; 6],
    address: IpAddr,
) -> io::Result<Vec<u8>> {
    let mut frame = match source {
        Some(source) => solicitation(mac, source.into(), address)?,
        None => probe(mac, address)?,
    };
    frame[..host.len()].copy_from_slice(&host);
    Ok(frame)
}

fn solicited_group(address: Ipv6Addr) -> Ipv6Addr {
    SOLICITED_NODES | Ipv6Addr::from_bits(address.to_bits() & 0xff_ffff)
}

/// The sender's IP and MAC address in an ARP packet.
pub fn arp_sender(packet: &[u8]) -> Option<(IpAddr, [u8; 6])> {
    let arp = ArpPacketSlice::from_slice(packet).ok()?;
    Some((
        <[u8; 4]>::try_from(arp.sender_protocol_addr()).ok()?.into(),
        arp.sender_hw_addr().try_into().ok()?,
    ))
}

/// The target IP and MAC address in a neighbour advertisement. `None` for other messages.
pub fn advertiser(message: &[u8]) -> Option<(IpAddr, [u8; 6])> {
    let ([icmpv6::TYPE_NEIGHBOR_ADVERTISEMENT, ..], body) = message.split_first_chunk::<8>()?
    else {
        return None;
    };
    let (target, options) = body.split_first_chunk::<16>()?;
    Some((
        (*target).into(),
        options
            .chunks(8)
            .find_map(|option| option.strip_prefix(&TARGET_MAC)?.try_into().ok())?,
    ))
}

/// The address that an Ethernet frame claims for its sender, and the sender's MAC address: RFC
/// 5227, 2.1.1, and RFC 4862, 5.4.4.
pub fn claim(frame: &[u8]) -> Option<(IpAddr, [u8; 6])> {
    let ethernet = Ethernet2Slice::from_slice_without_fcs(frame).ok()?;
    match ethernet.ether_type() {
        EtherType::ARP => arp_sender(ethernet.payload_slice()),
        EtherType::IPV6 => {
            let packet = Ipv6Slice::from_slice(ethernet.payload_slice()).ok()?;
            let message = Some(packet.payload())
                .filter(|payload| payload.ip_number == IpNumber::IPV6_ICMP)?
                .payload;
            let ([icmpv6::TYPE_NEIGHBOR_ADVERTISEMENT, ..], body) =
                message.split_first_chunk::<8>()?
            else {
                return None;
            };
            // The option with the MAC address may be missing.
            Some(((*body.first_chunk::<16>()?).into(), ethernet.source()))
        }
        _ => None,
    }
}

fn build_arp_request(mac: [u8; 6], sender: [u8; 4], target: [u8; 4]) -> io::Result<Vec<u8>> {
    let mut frame = Vec::new();
    let request = ArpOperation::REQUEST;
    let arp = ArpPacket::new(
        ArpHardwareId::ETHERNET,
        EtherType::IPV4,
        request,
        &mac,
        &sender,
        &[0; 6],
        &target,
    );
    let builder = PacketBuilder::ethernet2(mac, [0xff; 6]).arp(arp.map_err(io::Error::other)?);
    builder.write(&mut frame).map_err(io::Error::other)?;
    Ok(frame)
}

fn build_icmpv6_multicast(
    mac: [u8; 6],
    (from, to): (Ipv6Addr, Ipv6Addr),
    (kind, flags): (u8, [u8; 4]),
    body: &[u8],
) -> io::Result<Vec<u8>> {
    let mut frame = Vec::new();
    let mut group = [0x33; 6];
    group[2..].copy_from_slice(&to.octets()[12..]);
    let builder = PacketBuilder::ethernet2(mac, group)
        .ipv6(from.octets(), to.octets(), 255)
        .icmpv6_raw(kind, 0, flags);
    builder.write(&mut frame, body).map_err(io::Error::other)?;
    Ok(frame)
}

#[test]
fn an_announcement_claims_its_address_and_a_probe_does_not() -> io::Result<()> {
    let mac = [2, 0, 0, 0, 0, 1];
    for address in [
        IpAddr::from([10, 0, 0, 7]),
        Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 7).into(),
    ] {
        let frame = announcement(mac, address)?;
        assert_eq!(claim(&frame), Some((address, mac)));
        assert!((0..frame.len()).all(|cut| claim(&frame[..cut]).is_none()));
        assert!(claim(&probe(mac, address)?).is_none_or(|(claimed, _)| claimed.is_unspecified()));
    }
    Ok(())
}
