//! Listens for ARP and NDP packets in which a host on the LAN claims an address.

use std::io;
use std::net::IpAddr;
use std::thread;

use holdfast_announce::frame::{advertiser, arp_sender};
use rustix::net::{
    AddressFamily, RecvFlags, SocketFlags, SocketType, eth, ipproto, recv, socket_with,
};

use super::ip::Mac;

/// Calls `on_claim` with the sender of each ARP packet and the target of each neighbour
/// advertisement, until it returns `false`.
pub fn listen(
    on_claim: &(impl Fn(IpAddr, Mac) -> bool + Clone + Send + 'static),
) -> io::Result<()> {
    for (family, kind, protocol, read) in [
        (
            AddressFamily::PACKET,
            SocketType::DGRAM,
            eth::ARP,
            arp_sender as fn(&[u8]) -> _,
        ),
        (
            AddressFamily::INET6,
            SocketType::RAW,
            ipproto::ICMPV6,
            advertiser,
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
                    if claim.is_some_and(|(address, mac)| !on_claim(address, mac)) {
                        return;
                    }
                }
            })?;
    }
    Ok(())
}
