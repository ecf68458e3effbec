//! Listens for ARP and NDP packets in which a host on the LAN claims an address.

use std::io;
use std::net::IpAddr;
use std::thread;

use holdfast_announce::frame::{advertiser, arp_sender};
use rustix::net::{
    AddressFamily, RecvFlags, SocketFlags, SocketType, eth, ipproto, recv, socket_with,
};

use super::ip::Mac;

const ARP_REPLY: [u8; 2] = [0, 2];
const SOLICITED_FLAG: u8 = 0x40;

/// A host's word that it has an address.
#[derive(Clone, Copy)]
pub struct AddressClaim {
    pub address: IpAddr,
    pub mac: Mac,
    pub addressee: Addressee,
}

#[derive(Clone, Copy)]
pub enum Addressee {
    /// A request or an announcement.
    Everyone,
    /// An ARP reply. A bridge also passes up those for other hosts.
    Host(Mac),
    ThisNode,
}

fn parse_arp(packet: &[u8]) -> Option<AddressClaim> {
    let (address, mac) = arp_sender(packet)?;
    let addressee = if packet.get(6..8)? == ARP_REPLY {
        Addressee::Host(packet.get(18..24)?.try_into().ok()?)
    } else {
        Addressee::Everyone
    };
    Some(AddressClaim {
        address,
        mac,
        addressee,
    })
}

fn parse_advertisement(message: &[u8]) -> Option<AddressClaim> {
    let (address, mac) = advertiser(message)?;
    let addressee = if message.get(4)? & SOLICITED_FLAG == 0 {
        Addressee::Everyone
    } else {
        Addressee::ThisNode
    };
    Some(AddressClaim {
        address,
        mac,
        addressee,
    })
}

/// Calls `on_claim` with the sender of each ARP packet and the target of each neighbour
/// advertisement, until it returns `false`.
pub fn listen(
    on_claim: &(impl Fn(AddressClaim) -> bool + Clone + Send + 'static),
) -> io::Result<()> {
    for (family, kind, protocol, read) in [
        (
            AddressFamily::PACKET,
            SocketType::DGRAM,
            eth::ARP,
            parse_arp as fn(&[u8]) -> _,
        ),
        (
            AddressFamily::INET6,
            SocketType::RAW,
            ipproto::ICMPV6,
            parse_advertisement,
        ),
    ] {
        let socket = match socket_with(family, kind, SocketFlags::CLOEXEC, Some(protocol)) {
            Ok(socket) => socket,
            Err(rustix::io::Errno::AFNOSUPPORT) if family == AddressFamily::INET6 => continue,
            Err(error) => {
                return Err(io::Error::other(format!(
                    "{error}: the agent needs the capability NET_RAW"
                )));
            }
        };
        let on_claim = on_claim.clone();
        thread::Builder::new()
            .name("neighbours".to_owned())
            .spawn(move || {
                let mut packet = [0; 256];
                loop {
                    let claim = recv(&socket, &mut packet, RecvFlags::empty())
                        .ok()
                        .and_then(|(n, _)| read(&packet[..n]));
                    if claim.is_some_and(|claim| !on_claim(claim)) {
                        return;
                    }
                }
            })?;
    }
    Ok(())
}
