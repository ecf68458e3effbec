//! Finds another BGP daemon on this Node, by its sockets.
//!
//! A router treats a second connection from a Node as a restart of the first, and drops that
//! session and its routes.

use std::net::{IpAddr, SocketAddr};

use crate::netlink::ip::from_octets;

pub const PORT: u16 = 179;
const TCP_ESTABLISHED: &str = "01";
const TCP_LISTEN: &str = "0A";

/// Whether a socket is connected with this router, in either direction.
pub fn has_session(router: SocketAddr) -> bool {
    has_socket(TCP_ESTABLISHED, |local, remote| {
        remote == router || (remote.ip() == router.ip() && local.port() == PORT)
    })
}

pub fn has_listener() -> bool {
    has_socket(TCP_LISTEN, |local, _| local.port() == PORT)
}

/// This reads `/proc`, because socket diagnostics by netlink would need more kernel modules.
fn has_socket(state: &str, matches: impl Fn(SocketAddr, SocketAddr) -> bool) -> bool {
    let is_match = |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        let local = fields.next()?;
        let remote = fields.next()?;
        Some(fields.next()? == state && matches(parse_endpoint(local)?, parse_endpoint(remote)?))
    };
    let mut tables = ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .flat_map(std::fs::read_to_string);
    tables.any(|table| table.lines().any(|line| is_match(line) == Some(true)))
}

/// The address is printed as 32-bit words in the machine's byte order.
fn parse_endpoint(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let word = |at: usize| {
        u32::from_str_radix(address.get(at..at + 8)?, 16)
            .ok()
            .map(u32::to_ne_bytes)
    };
    let words: Vec<_> = (0..address.len())
        .step_by(8)
        .map(word)
        .collect::<Option<_>>()?;
    let address: IpAddr = from_octets(words.as_flattened())?;
    Some(SocketAddr::new(
        address.to_canonical(),
        u16::from_str_radix(port, 16).ok()?,
    ))
}
