//! Keeps the source ports of ended UDP flows taken, so that late replies reach no other Pod.
//!
//! A *placeholder* is a conntrack entry with such a flow's source and server, and a client that does
//! not exist. NAT avoids its port, and the rules drop its replies. TCP needs none, because sequence
//! numbers tell its connections apart. No I/O.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use holdfast_api::gateway::{SHARED_BLOCK, SourcePorts};
use ipnet::IpNet;

use super::plan::{Plan, Verdict};
use crate::netlink::conntrack::{Connection, UDP};

/// The default of `nf_conntrack_udp_timeout_stream`. Each late reply begins it again.
const COOL_DOWN_SECONDS: u32 = 120;
/// The discard prefix of RFC 6666.
const DISCARD: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 0);
/// The networks of the placeholders' clients.
pub const CLIENTS: [IpNet; 2] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 8),
    IpNet::new_assert(IpAddr::V6(DISCARD), 64),
];

/// The original tuple must differ between egress IPs, too.
fn derive_client(source: SocketAddr) -> SocketAddr {
    let address = match source.ip() {
        IpAddr::V4(four) => IpAddr::V4(four & Ipv4Addr::new(0, 255, 255, 255)),
        IpAddr::V6(six) => IpAddr::V6(DISCARD | (six & Ipv6Addr::from_bits(u64::MAX.into()))),
    };
    SocketAddr::new(address, source.port())
}

pub fn build_placeholder(ended: &Connection) -> Option<Connection> {
    (ended.protocol == UDP).then(|| Connection {
        client: derive_client(ended.source),
        original_destination: ended.server,
        timeout_seconds: COOL_DOWN_SECONDS,
        ..*ended
    })
}

pub fn is_placeholder(connection: &Connection) -> bool {
    connection.client != connection.source && connection.client == derive_client(connection.source)
}

/// Limits the placeholders in the ranges to which NAT is confined, because it drops a connection for
/// which it finds no port. They get the eighth that a Pod's meter leaves of its block.
pub struct Budget {
    /// The ranges by egress IP and last port.
    ranges: BTreeMap<(IpAddr, u16), RangeInclusive<u16>>,
    /// The placeholders by range and server.
    counts: HashMap<((IpAddr, u16), SocketAddr), usize>,
}

impl Budget {
    pub fn from_plan(plan: &Plan) -> Budget {
        let paths = plan.local_pods().flat_map(|(_, pod)| pod.paths.values());
        let own = paths.filter_map(|path| match path.verdict {
            Verdict::Snat(source) => Some((source, path.ports.own)),
            _ => None,
        });
        let shared = plan
            .exits
            .keys()
            .flat_map(|source| [0, 1].map(|half| (*source, 2 * SHARED_BLOCK + half)));
        Budget::from_blocks(own.chain(shared))
    }

    fn from_blocks(blocks: impl IntoIterator<Item = (IpAddr, u32)>) -> Budget {
        let mut ranges = BTreeMap::new();
        for (source, block) in blocks {
            let parts = SourcePorts::of(block)
                .into_iter()
                .flat_map(|ports| [ports.privileged, ports.unprivileged]);
            ranges.extend(
                parts
                    .filter(|range| !range.is_empty())
                    .map(|range| ((source, *range.end()), range)),
            );
        }
        Budget {
            ranges,
            counts: HashMap::new(),
        }
    }

    /// Counts a placeholder, and returns whether there is room for it.
    pub fn admit(&mut self, placeholder: &Connection) -> bool {
        let source = placeholder.source;
        let mut following = self
            .ranges
            .range((source.ip(), source.port())..=(source.ip(), u16::MAX));
        let Some((key, range)) = following
            .next()
            .filter(|(_, range)| range.contains(&source.port()))
        else {
            return true;
        };

        let count = self.counts.entry((*key, placeholder.server)).or_default();
        *count += 1;
        8 * *count <= range.len()
    }
}

#[test]
fn placeholders_take_an_eighth_of_a_local_pods_block() {
    let address = IpAddr::from([192, 0, 2, 1]);
    let server = SocketAddr::from(([203, 0, 113, 1], 53));
    let mut budget = Budget::from_blocks([(address, 17)]);

    let admitted = [16, 17, 18].map(|block| {
        let flows = SourcePorts::of(block)
            .unwrap()
            .unprivileged
            .map(|port| Connection {
                protocol: UDP,
                client: SocketAddr::from(([10, 0, 0, 1], port)),
                original_destination: server,
                source: SocketAddr::new(address, port),
                server,
                timeout_seconds: 1,
                tcp_state: 0,
            });
        flows
            .filter_map(|flow| build_placeholder(&flow))
            .filter(|connection| is_placeholder(connection) && budget.admit(connection))
            .count()
    });
    assert_eq!(admitted, [4_032, 504, 4_032]);
}
