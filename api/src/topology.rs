//! Shards the cluster's topology (Nodes, CIDRs and pools) into parts, so that only changed parts
//! are sent to an agent.

use aws_lc_rs::digest::{SHA256, digest};
use prost::Message;

use crate::v1;

/// The number of parts. With 5,000 Nodes, each has about 4 KiB.
pub const PARTS: usize = 64;

/// A hash that is the same in every process. Names that differ in one character get unrelated ones.
pub fn spread(text: &str) -> u64 {
    let mix = |hash: u64, byte: u8| {
        (hash ^ u64::from(byte))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(29)
    };
    text.bytes().fold(0, mix)
}

/// All [`PARTS`] parts of a topology, by index.
pub fn split(whole: &v1::Topology) -> Vec<v1::TopologyPart> {
    let index = |text: &str| usize::from(spread(text).to_le_bytes()[0]) % PARTS;
    let mut parts = vec![v1::Topology::default(); PARTS];
    parts[0] = v1::Topology {
        nodes: Vec::new(),
        networks: Vec::new(),
        unselected: Vec::new(),
        ..whole.clone()
    };
    for node in &whole.nodes {
        parts[index(&node.name)].nodes.push(node.clone());
    }
    for network in &whole.networks {
        parts[index(network)].networks.push(network.clone());
    }
    for name in &whole.unselected {
        parts[index(name)].unselected.push(name.clone());
    }
    let part = |(index, topology): (u32, v1::Topology)| {
        let bytes = topology.encode_to_vec();
        let hash = digest(&SHA256, &bytes)
            .as_ref()
            .first_chunk()
            .copied()
            .map_or(0, u64::from_le_bytes);
        v1::TopologyPart {
            index,
            digest: if bytes.is_empty() { 0 } else { hash },
            topology: Some(topology),
        }
    };
    (0..).zip(parts).map(part).collect()
}

/// The parts that an agent has received, from any leader.
#[derive(Debug, Default)]
pub struct Parts {
    /// The digest and the encoding of each part. Encoded, a part takes a fifth of the memory.
    parts: Vec<(u64, Vec<u8>)>,
    /// Whether the last assembled topology consists of exactly these parts.
    are_joined: bool,
}

impl Parts {
    /// The parts' digests, for `NodeReport.topology_digests`.
    pub fn digests(&self) -> Vec<u64> {
        self.parts.iter().map(|(digest, _)| *digest).collect()
    }

    /// Takes the parts out of an order. Sets its `topology` instead, if they complete a new one.
    pub fn join(&mut self, order: &mut v1::NodeOrder) {
        for part in std::mem::take(&mut order.topology_parts) {
            self.parts.resize_with(PARTS, Default::default);
            if let Some(slot) = self.parts.get_mut(part.index as usize) {
                *slot = (
                    part.digest,
                    part.topology.unwrap_or_default().encode_to_vec(),
                );
                self.are_joined = false;
            }
        }
        if std::mem::take(&mut order.topology_complete)
            && !std::mem::replace(&mut self.are_joined, true)
        {
            let mut parts = self
                .parts
                .iter()
                .map(|(_, bytes)| v1::Topology::decode(&**bytes).unwrap_or_default());
            let mut whole = parts.next().unwrap_or_default();
            for mut part in parts {
                whole.nodes.append(&mut part.nodes);
                whole.networks.append(&mut part.networks);
                whole.unselected.append(&mut part.unselected);
            }
            order.topology = Some(whole);
        }
    }
}
