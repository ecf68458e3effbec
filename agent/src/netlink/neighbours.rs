//! Listens for ARP and NDP packets in which a host on the LAN claims an address.

use std::io::{self, IoSliceMut};
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::thread;

use holdfast_announce::frame::{advertiser, arp_sender};
use nix::sys::socket::{ControlMessageOwned, LinkAddr, MsgFlags, recvmsg, setsockopt, sockopt};
use rustix::net::{AddressFamily, SocketFlags, SocketType, eth, ipproto, socket_with};

use super::ip::Mac;

const ARP_REPLY: [u8; 2] = [0, 2];
const SOLICITED_FLAG: u8 = 0x40;

/// A host's word that it has an address.
#[derive(Clone, Copy)]
pub struct AddressClaim {
    pub address: IpAddr,
    pub mac: Mac,
    pub addressee: Addressee,
    /// The index of the link on which it arrived.
    pub link: u32,
}

#[derive(Clone, Copy)]
pub enum Addressee {
    /// A request or an announcement.
    Everyone,
    /// An ARP reply. A bridge also passes up those for other hosts.
    Host(Mac),
    ThisNode,
}

fn receive_arp(socket: &OwnedFd, buffer: &mut [u8]) -> Option<AddressClaim> {
    let mut slices = [IoSliceMut::new(buffer)];
    let received =
        recvmsg::<LinkAddr>(socket.as_raw_fd(), &mut slices, None, MsgFlags::empty()).ok()?;
    let link = received.address?.ifindex().try_into().ok()?;

    let packet = received.iovs().next()?;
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
        link,
    })
}

fn receive_advertisement(socket: &OwnedFd, buffer: &mut [u8]) -> Option<AddressClaim> {
    let mut control = nix::cmsg_space!(nix::libc::in6_pktinfo);
    let mut slices = [IoSliceMut::new(buffer)];
    let received = recvmsg::<()>(
        socket.as_raw_fd(),
        &mut slices,
        Some(&mut control),
        MsgFlags::empty(),
    )
    .ok()?;
    let link = received.cmsgs().ok()?.find_map(|control| match control {
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(info.ipi6_ifindex),
        _ => None,
    })?;

    let message = received.iovs().next()?;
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
        link,
    })
}

/// Calls `on_claim` with the sender of each ARP packet and the target of each neighbour
/// advertisement, until it returns `false`.
pub fn listen(
    on_claim: &(impl Fn(AddressClaim) -> bool + Clone + Send + 'static),
) -> io::Result<()> {
    for (family, kind, protocol, receive) in [
        (
            AddressFamily::PACKET,
            SocketType::DGRAM,
            eth::ARP,
            receive_arp as fn(&OwnedFd, &mut [u8]) -> _,
        ),
        (
            AddressFamily::INET6,
            SocketType::RAW,
            ipproto::ICMPV6,
            receive_advertisement,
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
        if family == AddressFamily::INET6 {
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        }

        let on_claim = on_claim.clone();
        thread::Builder::new()
            .name("neighbours".to_owned())
            .spawn(move || {
                let mut packet = [0; 256];
                loop {
                    let claim = receive(&socket, &mut packet);
                    if claim.is_some_and(|claim| !on_claim(claim)) {
                        return;
                    }
                }
            })?;
    }
    Ok(())
}
