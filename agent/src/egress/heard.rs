//! Reads and adds the *heard* tuples: those that have no conntrack entry, although their server may
//! still send. The rules of `ruleset/heard.rs` keep new flows off them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_api::ports::{CELL_DEPTH, SHARED_UDP_BLOCK, TUPLE_LIFETIME, find_cell, is_in_block};

use super::commands::Commands;
use super::ruleset::{CROWDED, Command, HEARD, INET, LISTENING};
use crate::netlink::conntrack::{Connection, UDP};
use crate::netlink::ip::{Family, from_octets};
use crate::netlink::nft;
use crate::netlink::socket::Netlink;

/// A heard tuple as a connection without a client. With the source port 0, it stands for all tuples
/// of its two IPs.
pub fn build_tuple(source: SocketAddr, server: SocketAddr) -> Connection {
    let nobody = Family::from_address(source.ip()).default_route().addr();
    Connection {
        protocol: UDP,
        client: SocketAddr::new(nobody, 0),
        original_destination: server,
        source,
        server,
        timeout_seconds: 0,
        tcp_state: 0,
    }
}

pub fn is_tuple(connection: &Connection) -> bool {
    connection.client.ip().is_unspecified()
}

/// Makes the UDP flows among these connections heard. Call it before their entries are removed.
pub fn remember_flows<'a>(commands: &Commands, ended: impl IntoIterator<Item = &'a Connection>) {
    for flow in ended.into_iter().filter(|it| it.protocol == UDP) {
        commands.send(Command::Remember {
            source: flow.source,
            server: flow.server,
        });
    }
}

/// The heard tuples of all IPs.
pub fn list_tuples(netlink: &Netlink) -> io::Result<Vec<Connection>> {
    // A listing skips elements if earlier ones expire meanwhile, so two are joined.
    let mut tuples = BTreeSet::new();
    for _ in 0..2 {
        for key in nft::read_keys(netlink, INET, HEARD)? {
            tuples.extend(
                key.split_last_chunk()
                    .and_then(|(ips, ports)| parse_key(ips, *ports)),
            );
        }
        for ips in nft::read_keys(netlink, INET, CROWDED)? {
            tuples.extend(parse_key(&ips, [0; 8]));
        }
    }

    let tuples = tuples.into_iter();
    Ok(tuples
        .map(|(source, server)| build_tuple(source, server))
        .collect())
}

/// Returns the source and the server. Each port is padded to four bytes.
fn parse_key(ips: &[u8], ports: [u8; 8]) -> Option<(SocketAddr, SocketAddr)> {
    let (server, source) = ips.split_at(ips.len() / 2);
    let port_at = |at: usize| u16::from_be_bytes([ports[at], ports[at + 1]]);
    Some((
        SocketAddr::new(from_octets(source)?, port_at(4)),
        SocketAddr::new(from_octets(server)?, port_at(0)),
    ))
}

/// For how much longer the Node listens for each of these IPs. Call it after a listing, which is
/// complete only if the result is zero.
pub fn read_listening(
    netlink: &Netlink,
    addresses: impl Iterator<Item = IpAddr>,
) -> io::Result<BTreeMap<IpAddr, Duration>> {
    let carried = nft::read_keys(netlink, INET, "carried")?;
    let carried: BTreeSet<IpAddr> = carried.iter().filter_map(|key| from_octets(key)).collect();
    let listening = nft::read_expiries(netlink, INET, LISTENING)?;

    let find_time = |address| {
        // Without rules, the IP's entries are being removed.
        if !carried.contains(&address) {
            return TUPLE_LIFETIME;
        }
        listening.get(&address).copied().unwrap_or_default()
    };
    Ok(addresses
        .map(|address| (address, find_time(address)))
        .collect())
}

/// Returns `PortAudit.contested` for the UDP flows and the heard tuples of one IP. `blocks` has the
/// block of each of its Pods.
pub fn find_contested<'a>(
    flows: impl Iterator<Item = &'a Connection>,
    blocks: &BTreeMap<IpAddr, u32>,
) -> Vec<u8> {
    let mut bitmap = vec![0; (1 << CELL_DEPTH) / 8];
    for flow in flows {
        let port = flow.source.port();
        let own = blocks.get(&flow.client.ip());

        if port == 0 {
            bitmap.fill(u8::MAX);
        } else if !is_in_block(port, SHARED_UDP_BLOCK)
            && !own.is_some_and(|block| is_in_block(port, *block))
        {
            let cell = find_cell(port) as usize;
            bitmap[cell / 8] |= 1 << (cell % 8);
        }
    }

    let length = bitmap.iter().rposition(|byte| *byte != 0);
    bitmap.truncate(length.map_or(0, |last| last + 1));
    bitmap
}
