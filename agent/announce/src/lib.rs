//! Gratuitous ARP, unsolicited neighbour advertisements and address probes, for Pod IPs and egress
//! IPs.

pub mod frame;
pub mod probe;
pub mod suspects;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::ifaddrs::getifaddrs;
use nix::libc::ARPHRD_ETHER;
use nix::sys::socket::{AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, sendto, socket};

/// A packet socket in the network namespace in which it was opened. Closing it takes the kernel
/// some milliseconds.
pub struct Lan(OwnedFd);

/// Makes a frame from an interface's MAC address, and an IP address.
pub type Frame = fn([u8; 6], IpAddr) -> io::Result<Vec<u8>>;

impl Lan {
    /// Opens the socket. Needs the capability `NET_RAW`.
    pub fn open() -> io::Result<Lan> {
        Ok(Lan(socket(
            AddressFamily::Packet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            None,
        )?))
    }

    /// Sends each frame on its interface, and returns the first error.
    pub fn send<'a>(
        &self,
        frames: impl IntoIterator<Item = (&'a str, Frame, IpAddr)>,
    ) -> io::Result<()> {
        self.send_built(
            frames
                .into_iter()
                .map(|(interface, frame, address)| (interface, move |mac| frame(mac, address))),
        )
    }

    /// Asks each host, by its MAC address, whether it has an address. Returns the first error.
    pub fn send_unicast_probes(&self, requests: &[(&str, [u8; 6], IpAddr)]) -> io::Result<()> {
        if requests.is_empty() {
            return Ok(());
        }
        let own = getifaddrs()?.filter_map(|entry| {
            Some((entry.interface_name, entry.address?.as_sockaddr_in6()?.ip()))
        });
        let link_locals: BTreeMap<_, _> = own
            .filter(|(_, address)| address.is_unicast_link_local())
            .collect();

        // IPv6 answers a probe by multicast, which such a switch may drop. It answers a solicitation
        // to its source, which may be missing or still tentative. So both are sent.
        let frames = requests.iter().flat_map(|&(interface, host, address)| {
            let link_local = link_locals
                .get(interface)
                .copied()
                .filter(|_| address.is_ipv6());
            [None]
                .into_iter()
                .chain(link_local.map(Some))
                .map(move |source| {
                    (interface, move |mac| {
                        frame::unicast_request(mac, source, host, address)
                    })
                })
        });
        self.send_built(frames)
    }

    /// Like [`Lan::send`], with a function that builds each frame from its interface's MAC address.
    pub fn send_built<'a, B>(
        &self,
        frames: impl IntoIterator<Item = (&'a str, B)>,
    ) -> io::Result<()>
    where
        B: FnOnce([u8; 6]) -> io::Result<Vec<u8>>,
    {
        let links = getifaddrs()?
            .filter_map(|entry| Some((entry.interface_name, *entry.address?.as_link_addr()?)));
        // Only Ethernet links have neighbour caches to update.
        let links: Vec<(String, LinkAddr)> = links
            .filter(|(_, link)| link.hatype() == ARPHRD_ETHER)
            .collect();
        let mut result = Ok(());
        for (interface, build) in frames {
            if let Some((_, link)) = links.iter().find(|(name, _)| name == interface)
                && let Some(mac) = link.addr()
            {
                result = result.and(
                    sendto(self.0.as_raw_fd(), &build(mac)?, link, MsgFlags::empty()).map(drop),
                );
            }
        }
        Ok(result?)
    }
}
