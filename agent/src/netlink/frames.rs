//! Ethernet frames of the agent's own protocol. They bypass IP, and so the Node's routing and
//! firewall.

use std::io;
use std::num::NonZeroU32;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::sys::socket::{LinkAddr, MsgFlags, bind, recv, send};
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, socket_with};

use super::ip::Mac;

/// IEEE 802's "local experimental" type.
pub const ETHER_TYPE: [u8; 2] = [0x88, 0xb5];
const ETH_HLEN: usize = 14;

/// A packet socket on a named link, which may be deleted and recreated.
pub struct FrameSocket {
    socket: OwnedFd,
    name: &'static str,
    link: Option<LinkAddr>,
}

impl FrameSocket {
    pub fn open(name: &'static str) -> io::Result<FrameSocket> {
        let protocol =
            NonZeroU32::new(u16::from_ne_bytes(ETHER_TYPE).into()).map(Protocol::from_raw);
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, protocol).map_err(
            |error| io::Error::other(format!("{error}: the agent needs the capability NET_RAW")),
        )?;
        Ok(FrameSocket {
            socket,
            name,
            link: None,
        })
    }

    /// Binds the socket to its link, unless it is bound. Nothing is received before.
    pub fn bind_to_link(&mut self) -> io::Result<LinkAddr> {
        if let Some(link) = self.link {
            return Ok(link);
        }
        let mut links = nix::ifaddrs::getifaddrs()?.filter(|it| it.interface_name == self.name);
        let link = links
            .find_map(|it| it.address?.as_link_addr().copied())
            .ok_or(Errno::ENODEV)?;
        bind(self.as_raw_fd(), &link)?;
        Ok(*self.link.insert(link))
    }

    /// A frame that nftables drops counts as sent.
    pub fn send(&mut self, to: Mac, payload: &[u8]) -> io::Result<()> {
        let frame = [
            &to[..],
            &self.bind_to_link()?.addr().unwrap_or_default(),
            &ETHER_TYPE,
            payload,
        ]
        .concat();
        match send(self.as_raw_fd(), &frame, MsgFlags::empty()) {
            Ok(_) | Err(Errno::ENOBUFS) => Ok(()),
            Err(error) => Err(self.handle_error(error)),
        }
    }

    /// The payload of the next frame. It is empty for one that may have come by another link.
    pub fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut frame = [0; 512];
        let length = recv(self.as_raw_fd(), &mut frame, MsgFlags::empty())
            .map_err(|error| self.handle_error(error))?;
        Ok(frame
            .get(ETH_HLEN..length)
            .filter(|_| self.link.is_some())
            .unwrap_or_default()
            .to_vec())
    }

    fn handle_error(&mut self, error: Errno) -> io::Error {
        self.link.take_if(|_| error != Errno::EAGAIN);
        error.into()
    }
}

impl AsRawFd for FrameSocket {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}
