//! Gateway computations that the leader and the agents share: port blocks, route digests and witness keys.

use std::fmt;
use std::ops::RangeInclusive;

use prost::Message;
use ring::hmac;

use crate::v1;

/// The source ports are split into at most 2^11 blocks.
pub const PORT_DEPTH_MAX: u32 = 11;
/// The upper half of the ports, which belongs to no Pod. An Egress Node uses one half of this block.
pub const SHARED_BLOCK: u32 = 3;

/// The value of a route in `RouteDigests`.
pub fn digest_route(route: &v1::PodRoute) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&route.encode_to_vec())
}

/// The source ports that a Pod may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePorts {
    /// For connections from a port below 1024, which servers such as NFS require. The smallest blocks may have none.
    pub privileged: RangeInclusive<u16>,
    /// For connections from any other port.
    pub unprivileged: RangeInclusive<u16>,
}

impl SourcePorts {
    /// The ports of a `PodRoute.port_block`. `None` if the Pod keeps its own ports.
    pub fn of(block: u32) -> Option<SourcePorts> {
        let depth = block.checked_ilog2().filter(|depth| *depth <= PORT_DEPTH_MAX)?;
        let part = |first: u32, count: u32| {
            let [start, end] = [0, 1].map(|next| (first + (((block - (1 << depth) + next) * count) >> depth)).max(1));
            Some(u16::try_from(start).ok()?..=u16::try_from(end - 1).ok()?)
        };
        Some(SourcePorts { privileged: part(0, 1024)?, unprivileged: part(1024, 64_512)? })
    }

    /// The range that has this port.
    pub fn range_with(&self, port: u16) -> Option<&RangeInclusive<u16>> {
        [&self.privileged, &self.unprivileged].into_iter().find(|range| range.contains(&port))
    }
}

/// A key for one Node. A witness's key is derived from that of its set, and the key of a pair from the witness's.
pub fn derive_key(parent: &[u8], node: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, parent), node.as_bytes()).as_ref().to_vec()
}

/// The password is left out, so that an order can be logged.
impl fmt::Debug for v1::bgp_config::Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer")
            .field("address", &self.address)
            .field("port", &self.port)
            .field("asn", &self.asn)
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

#[test]
fn the_blocks_of_one_depth_divide_the_ports() {
    for depth in 0..=PORT_DEPTH_MAX {
        let blocks = (1 << depth..2 << depth).filter_map(SourcePorts::of);
        assert!(blocks.clone().flat_map(|it| it.unprivileged).eq(1024..=u16::MAX), "{depth}");
        assert!(blocks.flat_map(|it| it.privileged).eq(1..1024), "{depth}");
    }
    assert_eq!([0, 2 << PORT_DEPTH_MAX].map(SourcePorts::of), [None, None]);
}
