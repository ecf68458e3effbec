//! Duplicate address detection for a Pod's interface.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::ifaddrs::getifaddrs;
use nix::libc::ARPHRD_ETHER;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, bind, recv, setsockopt, socket,
    sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};

use crate::{Frame, Lan, frame};

/// As many probes as RFC 5227 sends, so that one lost frame hides no host.
const PROBES: u32 = 3;

/// The MAC address of the host that answered for each IP.
pub type Hosts = BTreeMap<IpAddr, [u8; 6]>;

/// Probes for addresses on an interface of this network namespace, and listens for `wait` in all,
/// or until each address is claimed. The socket is returned for the announcements, because closing
/// one takes milliseconds.
pub fn probe(interface: &str, addresses: &[IpAddr], wait: Duration) -> io::Result<(Lan, Hosts)> {
    let lan = Lan(socket(
        AddressFamily::Packet,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::EthAll,
    )?);
    let mut hosts = Hosts::new();
    let links = getifaddrs()?
        .filter_map(|it| Some((it.interface_name, *it.address?.as_link_addr()?)))
        .collect::<Vec<_>>();
    let link = links
        .iter()
        .find(|(name, link)| name == interface && link.hatype() == ARPHRD_ETHER);
    let Some((_, link)) = link else {
        return Ok((lan, hosts));
    };
    // The addresses are on the interface already, so the Pod's own kernel claims them on each
    // interface on this LAN.
    let is_own = |mac: [u8; 6]| links.iter().any(|(_, link)| link.addr() == Some(mac));
    // This address has no protocol, so the socket keeps its own.
    bind(lan.0.as_raw_fd(), link)?;
    // Long enough for any ARP packet or advertisement. Longer frames are cut off, and claim
    // nothing.
    let mut received = [0; 1_514];
    for _ in 0..PROBES {
        let unclaimed = addresses
            .iter()
            .filter(|address| !hosts.contains_key(address));
        lan.send(unclaimed.map(|address| (interface, frame::probe as Frame, *address)))?;
        let until = Instant::now() + wait / PROBES;
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            if addresses.iter().all(|address| hosts.contains_key(address)) {
                return Ok((lan, hosts));
            }
            // A timeout of zero would never end.
            let micros = i64::try_from(left.as_micros()).unwrap_or(i64::MAX).max(1);
            setsockopt(
                &lan.0,
                sockopt::ReceiveTimeout,
                &TimeVal::microseconds(micros),
            )?;
            let claim = match recv(lan.0.as_raw_fd(), &mut received, MsgFlags::empty()) {
                Ok(length) => frame::claim(&received[..length]),
                Err(Errno::EAGAIN | Errno::EINTR) => None,
                Err(error) => return Err(error.into()),
            };
            hosts.extend(
                claim.filter(|(address, mac)| addresses.contains(address) && !is_own(*mac)),
            );
        }
    }
    Ok((lan, hosts))
}
