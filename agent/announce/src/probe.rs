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

use crate::suspects::{Evidence, Suspects};
use crate::{Frame, Lan, frame};

/// As many probes as RFC 5227 sends, so that one lost frame hides no host.
const PROBES: u32 = 3;

/// The MAC address of the host that answered for each IP.
pub type Hosts = BTreeMap<IpAddr, [u8; 6]>;

/// Probes for addresses on an interface of this network namespace, and listens for `wait` in all,
/// or until each address is claimed. An answer from a switch's cache makes that about twice as long.
/// The socket is returned for the announcements, because closing one takes milliseconds.
pub fn probe(interface: &str, addresses: &[IpAddr], wait: Duration) -> io::Result<(Lan, Hosts)> {
    let lan = Lan(socket(
        AddressFamily::Packet,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::EthAll,
    )?);
    let mut hosts = Hosts::new();
    let links = getifaddrs()?
        .filter_map(|entry| Some((entry.interface_name, *entry.address?.as_link_addr()?)))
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

    let mut open: BTreeMap<IpAddr, Detection> = addresses
        .iter()
        .map(|address| (*address, Detection::default()))
        .collect();
    while send_round(&lan, interface, &mut open)? {
        let until = Instant::now() + wait / PROBES;
        while let Some(left) = until
            .checked_duration_since(Instant::now())
            .filter(|_| !open.is_empty())
        {
            let Some((address, mac)) = receive_claim(&lan, left)?.filter(|(_, mac)| !is_own(*mac))
            else {
                continue;
            };
            let Some(detection) = open.get_mut(&address) else {
                continue;
            };

            match detection.suspects.handle_answer(mac) {
                Evidence::Cached => {}
                Evidence::Suspected => detection.probes_sent = 0,
                Evidence::Conflict => {
                    open.remove(&address);
                    hosts.insert(address, mac);
                }
            }
        }
    }
    Ok((lan, hosts))
}

#[derive(Default)]
struct Detection {
    suspects: Suspects,
    probes_sent: u32,
}

/// Sends the next frame for each address. Returns whether any needed one.
fn send_round(
    lan: &Lan,
    interface: &str,
    open: &mut BTreeMap<IpAddr, Detection>,
) -> io::Result<bool> {
    let mut requests = Vec::new();
    let mut probes = Vec::new();
    for (address, detection) in open {
        if let Some(host) = detection.suspects.next_request() {
            requests.push((interface, host, *address));
        } else if detection.probes_sent < PROBES {
            detection.probes_sent += 1;
            probes.push((interface, frame::probe as Frame, *address));
        }
    }
    if requests.is_empty() && probes.is_empty() {
        return Ok(false);
    }

    lan.send_unicast_probes(&requests)?;
    lan.send(probes).map(|()| true)
}

/// Waits for one frame.
fn receive_claim(lan: &Lan, timeout: Duration) -> io::Result<Option<(IpAddr, [u8; 6])>> {
    // A timeout of zero would never end.
    let micros = i64::try_from(timeout.as_micros())
        .unwrap_or(i64::MAX)
        .max(1);
    setsockopt(
        &lan.0,
        sockopt::ReceiveTimeout,
        &TimeVal::microseconds(micros),
    )?;

    // Long enough for any ARP packet or advertisement. Longer frames are cut off, and claim
    // nothing.
    let mut received = [0; 1_514];
    match recv(lan.0.as_raw_fd(), &mut received, MsgFlags::empty()) {
        Ok(length) => Ok(frame::claim(&received[..length])),
        Err(Errno::EAGAIN | Errno::EINTR) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
