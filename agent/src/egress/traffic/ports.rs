//! Counts the source ports in use, from conntrack's entries. No I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use holdfast_api::ports::{SHARED_BLOCK, SHARED_UDP_BLOCK, SourcePorts};
use holdfast_api::v1::traffic_report::Exhaustion;

use crate::egress::plan::FullBlock;
use crate::egress::ruleset::could_burst_overflow_block;
use crate::netlink::conntrack::{Connection, TCP};
use crate::netlink::ranges::Ranges;

/// NAT tries only some ports of a range, and begins to fail at this percentage.
const USABLE_PERCENT: usize = 80;

/// `blocks` has the block of each local Pod, by destination.
pub fn find_full_blocks(
    connections: &[Connection],
    blocks: &BTreeMap<IpAddr, Ranges<u32>>,
) -> BTreeSet<FullBlock> {
    let mut used = HashMap::<_, usize>::new();
    for Connection {
        client,
        source,
        server,
        ..
    } in connections
    {
        let ports = blocks
            .get(&client.ip())
            .and_then(|it| SourcePorts::of(*it.value_at(server.ip())));
        if let Some(range) = ports.as_ref().and_then(|it| it.range_with(source.port())) {
            *used
                .entry((client.ip(), *server, range.clone()))
                .or_default() += 1;
        }
    }

    let full = used
        .into_iter()
        .filter(|((.., range), count)| could_burst_overflow_block(range, *count));
    full.map(|((pod, server, range), _)| FullBlock {
        pod,
        server,
        is_privileged: *range.end() < 1024,
    })
    .collect()
}

/// The servers for which a hosted egress IP has used up its shared ports.
///
/// `confined` has those of them whose NAT is confined to the shared ports. Their TCP needs no NAT
/// failures as evidence, because its Pod's own Node may run out of ports first.
pub fn find_exhausted(
    connections: &[Connection],
    hosted: &BTreeSet<IpAddr>,
    confined: &BTreeSet<IpAddr>,
    has_nat_failures: bool,
) -> Vec<Exhaustion> {
    let whole = [SourcePorts::of(SHARED_BLOCK)];
    let for_udp = [SourcePorts::of(SHARED_UDP_BLOCK)];

    let mut used = BTreeMap::<_, BTreeMap<IpAddr, usize>>::new();
    for connection in connections
        .iter()
        .filter(|it| hosted.contains(&it.source.ip()))
    {
        let Connection {
            protocol,
            client,
            source,
            server,
            ..
        } = *connection;
        let blocks = match protocol {
            TCP if has_nat_failures || confined.contains(&source.ip()) => &whole[..],
            _ if has_nat_failures => &for_udp,
            _ => continue,
        };
        if let Some(range) = blocks
            .iter()
            .flatten()
            .find_map(|it| it.range_with(source.port()))
        {
            let key = (source.ip(), server, protocol, *range.start(), range.len());
            *used.entry(key).or_default().entry(client.ip()).or_default() += 1;
        }
    }

    used.retain(|(.., size), by_pod| 100 * by_pod.values().sum::<usize>() >= USABLE_PERCENT * size);
    let exhausted = used
        .into_iter()
        .filter_map(|((address, server, ..), by_pod)| {
            let (pod, _) = by_pod.into_iter().max_by_key(|(_, count)| *count)?;
            Some(Exhaustion {
                address: address.to_string(),
                server: server.to_string(),
                pod: pod.to_string(),
            })
        });
    exhausted.collect()
}

#[test]
fn tcp_exhausts_the_whole_shared_range_unless_its_pod_keeps_its_ports() {
    let address = IpAddr::from([192, 0, 2, 1]);
    let server = std::net::SocketAddr::from(([203, 0, 113, 1], 443));
    let connection = |port| Connection {
        protocol: TCP,
        client: ([10, 0, 0, 1], port).into(),
        original_destination: server,
        source: (address, port).into(),
        server,
        timeout_seconds: 1,
        tcp_state: 3,
    };
    let all: Vec<_> = (33_280..=u16::MAX).map(connection).collect();
    let hosted = BTreeSet::from([address]);

    for (count, confined, faults) in [
        (22_000, &hosted, 0),
        (26_000, &hosted, 1),
        (26_000, &BTreeSet::new(), 0),
    ] {
        let found = find_exhausted(&all[..count], &hosted, confined, false);
        assert_eq!(found.len(), faults, "{count} connections");
    }
}
