//! Tickle ACKs, as CTDB sends them when an address fails over.
//!
//! TCP answers an out-of-window segment with an ACK (RFC 9293, 3.10.7.4). A segment with zero
//! sequence and acknowledgement numbers therefore makes a client send a packet, and has no other
//! effect.

use std::io;
use std::net::SocketAddr;

use etherparse::PacketBuilder;
use rustix::net::{
    AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sendto, socket_with,
};

use super::conntrack::Connection;
use super::ip::Family;

const HOP_LIMIT: u8 = 64;

/// Sends a tickle ACK to the client of each TCP connection, with its server as the source. Returns
/// the first error.
pub fn send_to_clients(connections: &[Connection]) -> io::Result<()> {
    let mut result = Ok(());
    for family in Family::BOTH {
        let mut of_family = connections
            .iter()
            .filter(|it| Family::from_address(it.client.ip()) == family)
            .peekable();
        if of_family.peek().is_none() {
            continue;
        }
        let domain = family.pick(AddressFamily::INET, AddressFamily::INET6);
        let socket = socket_with(
            domain,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            Some(ipproto::RAW),
        )?;
        for connection in of_family {
            let packet = build_tickle_ack(connection.original_destination, connection.client)?;
            let to = SocketAddr::new(connection.client.ip(), 0);
            result = result.and(sendto(&socket, &packet, SendFlags::DONTWAIT, &to).map(drop));
        }
    }
    Ok(result?)
}

fn build_tickle_ack(from: SocketAddr, to: SocketAddr) -> io::Result<Vec<u8>> {
    let ip = match (from, to) {
        (SocketAddr::V4(from), SocketAddr::V4(to)) => {
            PacketBuilder::ipv4(from.ip().octets(), to.ip().octets(), HOP_LIMIT)
        }
        (SocketAddr::V6(from), SocketAddr::V6(to)) => {
            PacketBuilder::ipv6(from.ip().octets(), to.ip().octets(), HOP_LIMIT)
        }
        _ => {
            return Err(io::Error::other(format!(
                "{from} and {to} are in different IP families"
            )));
        }
    };
    let mut packet = Vec::new();
    ip.tcp(from.port(), to.port(), 0, 0)
        .ack(0)
        .write(&mut packet, &[])
        .map_err(io::Error::other)?;
    Ok(packet)
}
