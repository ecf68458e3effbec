//! Reachability of the Nodes that are probed through the tunnel.

use std::collections::{BTreeMap, BTreeSet};

/// A peer is unreachable after missing this many probes in a row.
const MISSES_MAX: u8 = 3;

#[derive(Default)]
pub struct Probes(BTreeMap<String, Peer>);

#[derive(Clone, Copy, Default)]
struct Peer {
    has_answered: bool,
    /// The probes since its last answer, of which the latest may still be on its way.
    unanswered: u8,
}

impl Probes {
    /// Records that a probe was sent to each of these peers.
    pub fn record_round(&mut self, nodes: &BTreeSet<String>) {
        self.0.retain(|node, _| nodes.contains(node));
        for node in nodes {
            let peer = self.0.entry(node.clone()).or_default();
            peer.unanswered = peer.unanswered.saturating_add(1);
        }
    }

    pub fn record_reply(&mut self, node: &str) {
        if let Some(peer) = self.0.get_mut(node) {
            *peer = Peer {
                has_answered: true,
                unanswered: 0,
            };
        }
    }

    pub fn reachable(&self) -> Vec<String> {
        self.filter_peers(|peer| peer.has_answered && peer.unanswered <= MISSES_MAX)
    }

    pub fn unreachable(&self) -> Vec<String> {
        self.filter_peers(|peer| peer.unanswered > MISSES_MAX)
    }

    fn filter_peers(&self, counts: fn(&Peer) -> bool) -> Vec<String> {
        self.0
            .iter()
            .filter(|(_, peer)| counts(peer))
            .map(|(node, _)| node.clone())
            .collect()
    }
}
