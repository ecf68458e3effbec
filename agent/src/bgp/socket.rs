//! The TCP connection to a router, signed with TCP MD5 (RFC 2385).

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use nix::libc;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{Priority, SetStruct};
use rustix::net::{AddressFamily, sockopt};
use tokio::net::{TcpSocket, TcpStream};

use super::error::Error;
use super::peering::Peering;

/// Linux retransmits a SYN after 1 s. After that, a new connection is faster than the next
/// retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Ends a connection whose router sends KEEPALIVEs but does not read. That bounds the send buffer.
const SEND_TIMEOUT_MS: u32 = 10_000;

/// nftables recognises the speaker's connections by this `SO_PRIORITY`, to which no TOS maps.
pub const SOCKET_PRIORITY: i32 = 5;

/// The size of `struct tcp_md5sig`, and the offsets of `tcpm_keylen` and `tcpm_key`. It begins with
/// the peer's address.
const TCP_MD5SIG_SIZE: usize = 216;
const TCPM_KEYLEN: usize = 130;
const TCPM_KEY: usize = 136;

#[derive(Clone, Copy)]
struct TcpMd5Sig;

nix::setsockopt_impl!(
    TcpMd5Sig,
    libc::IPPROTO_TCP,
    libc::TCP_MD5SIG,
    [u8; TCP_MD5SIG_SIZE],
    SetStruct<'_, [u8; TCP_MD5SIG_SIZE]>
);

pub async fn connect(peering: &Peering) -> Result<TcpStream, Error> {
    let socket = open_socket(peering)?;
    if !peering.password.is_empty() {
        setsockopt(
            &socket,
            TcpMd5Sig,
            &tcp_md5sig(peering.address.ip(), &peering.password),
        )
        .map_err(Error::Md5)?;
    }
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(peering.address)).await;
    connected
        .map_err(|_| Error::NoAnswer)?
        .map_err(|error| match peering.ttl {
            Some(ttl) if ttl < u8::MAX && error.kind() == io::ErrorKind::HostUnreachable => {
                Error::Unreachable { ttl }
            }
            _ => error.into(),
        })
}

fn open_socket(peering: &Peering) -> io::Result<TcpSocket> {
    let socket = if peering.address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    match peering.ttl {
        Some(ttl) if peering.address.is_ipv4() => sockopt::set_ip_ttl(&socket, ttl.into())?,
        Some(ttl) => sockopt::set_ipv6_unicast_hops(&socket, Some(ttl))?,
        None => {}
    }
    sockopt::set_tcp_user_timeout(&socket, SEND_TIMEOUT_MS)?;
    setsockopt(&socket, Priority, &SOCKET_PRIORITY)?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

fn tcp_md5sig(peer: IpAddr, key: &[u8]) -> [u8; TCP_MD5SIG_SIZE] {
    let mut option = [0; TCP_MD5SIG_SIZE];
    let mut put =
        |offset: usize, bytes: &[u8]| option[offset..][..bytes.len()].copy_from_slice(bytes);
    // The offsets of `sin_addr` and `sin6_addr`.
    let (family, offset, address) = match peer {
        IpAddr::V4(four) => (AddressFamily::INET, 4, four.octets().to_vec()),
        IpAddr::V6(six) => (AddressFamily::INET6, 8, six.octets().to_vec()),
    };
    put(0, &family.as_raw().to_ne_bytes());
    put(offset, &address);
    put(
        TCPM_KEYLEN,
        &u16::try_from(key.len())
            .expect("a peering's password is short")
            .to_ne_bytes(),
    );
    put(TCPM_KEY, key);
    option
}
