//! Sends each agent the parts of the cluster's topology that it does not have yet. No clock and no
//! I/O.

use holdfast_api::topology::{PARTS, split};
use holdfast_api::v1;

/// The most parts in one order for an idle agent. A stream keeps a buffer of the size of its
/// largest message.
const PARTS_MAX: usize = 4;

#[derive(Default)]
pub struct Topology {
    whole: v1::Topology,
    parts: Vec<v1::TopologyPart>,
    /// Counts the changes. It is 0 until the bridge has listed the cluster.
    version: u64,
}

/// The topology already sent on one stream.
#[derive(Default)]
pub struct SentTopology {
    digests: Vec<u64>,
    /// The last version that was sent completely.
    version: u64,
}

impl SentTopology {
    /// Records `NodeReport.topology_digests`.
    pub fn handle_report(&mut self, digests: &[u64]) {
        if self.digests.is_empty() {
            self.digests.extend(digests.iter().take(PARTS));
        }
    }
}

/// How much of the topology one order may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Portion {
    AllParts,
    SomeParts,
}

impl Topology {
    /// Returns whether it has changed.
    pub fn set(&mut self, whole: v1::Topology) -> bool {
        let has_changed = self.version == 0 || whole != self.whole;
        if has_changed {
            *self = Topology {
                parts: split(&whole),
                whole,
                version: self.version + 1,
            };
        }
        has_changed
    }

    pub fn has_unsent(&self, sent: &SentTopology) -> bool {
        sent.version != self.version
    }

    /// Whether routes must wait. An agent would SNAT traffic to the cluster if it had them without
    /// a topology.
    pub fn must_delay_routes(&self, sent: &SentTopology) -> bool {
        sent.version == 0 && self.version != 0
    }

    pub fn fill_order(&self, sent: &mut SentTopology, portion: Portion, order: &mut v1::NodeOrder) {
        sent.digests.resize(PARTS, 0);
        for (part, digest) in self
            .parts
            .iter()
            .zip(&mut sent.digests)
            .filter(|(part, it)| part.digest != **it)
        {
            if portion == Portion::SomeParts && order.topology_parts.len() == PARTS_MAX {
                return;
            }
            *digest = part.digest;
            order.topology_parts.push(part.clone());
        }
        order.topology_complete = true;
        sent.version = self.version;
    }
}

#[cfg(test)]
mod tests {
    use holdfast_api::topology::Parts;
    use prost::Message;

    use super::*;

    fn cluster(nodes: u16) -> v1::Topology {
        let ip = |first: u8, node: u16| format!("{first}.{}.{}.0", node / 256, node % 256);
        let node = |it| v1::topology::Node {
            name: format!("node-{it:04}"),
            addresses: vec![ip(10, it)],
            vlans: Vec::new(),
        };
        let mut networks: Vec<_> = (0..nodes).map(|it| ip(11, it) + "/24").collect();
        networks.sort();
        let pools = vec!["192.0.2.0/24".to_owned()];
        v1::Topology {
            nodes: (0..nodes).map(node).collect(),
            networks,
            pools,
            ..Default::default()
        }
    }

    /// A new leader sends its topology on a new stream. Returns the number of parts, and the
    /// agent's resulting topology.
    fn connect(
        agent: &mut Parts,
        whole: v1::Topology,
        portion: Portion,
    ) -> (usize, Option<v1::Topology>) {
        let mut leader = Topology::default();
        let mut sent = SentTopology::default();
        let mut parts = 0;
        let mut joined = None;
        sent.handle_report(&agent.digests());
        assert!(leader.set(whole));
        while leader.has_unsent(&sent) {
            assert!(leader.must_delay_routes(&sent) && joined.is_none());
            let mut order = v1::NodeOrder::default();
            leader.fill_order(&mut sent, portion, &mut order);
            assert!(
                portion != Portion::SomeParts || order.encoded_len() < 20_000,
                "{}",
                order.encoded_len()
            );
            parts += order.topology_parts.len();
            agent.join(&mut order);
            joined = order.topology;
        }
        if let Some(joined) = &mut joined {
            joined.nodes.sort_by(|a, b| a.name.cmp(&b.name));
            joined.networks.sort();
        }
        (parts, joined)
    }

    #[test]
    fn an_agent_gets_only_the_parts_that_it_lacks() {
        let agent = &mut Parts::default();
        assert_eq!(
            connect(agent, cluster(5_000), Portion::SomeParts),
            (PARTS, Some(cluster(5_000)))
        );
        assert_eq!(
            connect(agent, cluster(5_000), Portion::SomeParts),
            (0, None)
        );
        let (parts, joined) = connect(agent, cluster(5_001), Portion::SomeParts);
        assert!(parts <= 2 && joined == Some(cluster(5_001)), "{parts}");
        assert_eq!(
            connect(agent, cluster(1), Portion::AllParts),
            (PARTS, Some(cluster(1)))
        );
    }
}
