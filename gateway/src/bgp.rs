//! The leader's side of BGP: it sends each agent the configuration of its speaker, and shows the
//! speakers' sessions.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::Write;

use holdfast_api::v1;
use holdfast_gateway_core::{BgpPeer, SpeakerConfig};
use holdfast_statemachine::Name;

use crate::metrics::Metrics;
use crate::placements::Placements;

const ESTABLISHED: &str = "Established";

/// The BGP state of one Raft term.
pub struct Bgp {
    metrics: Metrics,
    speakers: HashMap<Name, SpeakerConfig>,
    /// The Nodes whose current configuration has been sent on their stream.
    sent: HashSet<Name>,
    /// The sessions of each Node that has some.
    peers: HashMap<Name, Vec<v1::BgpPeerStatus>>,
    /// The pools that each Node has last reported as routed.
    routed: HashMap<Name, Vec<String>>,
}

impl Bgp {
    pub fn new(metrics: Metrics) -> Bgp {
        let (speakers, sent, peers, routed) = Default::default();
        Bgp {
            metrics,
            speakers,
            sent,
            peers,
            routed,
        }
    }

    pub fn set_speaker(&mut self, node: &Name, config: Option<SpeakerConfig>) {
        self.speakers.remove(node);
        self.speakers.extend(config.map(|it| (node.clone(), it)));
        self.mark_unsent(node);
    }

    /// A Node's configuration, if it is known and has not been sent on its stream yet.
    pub fn unsent_config(&self, node: &Name) -> Option<v1::BgpConfig> {
        if self.sent.contains(node) {
            None
        } else {
            self.speakers.get(node).cloned().map(to_bgp_config)
        }
    }

    pub fn mark_sent(&mut self, node: &Name) {
        self.sent.insert(node.clone());
    }

    pub fn mark_unsent(&mut self, node: &Name) {
        self.sent.remove(node);
    }

    /// Removes the BGP sessions from a report, so that a flapping router does not trigger a
    /// reassignment.
    pub fn handle_report(&mut self, node: &Name, health: &mut v1::NodeHealth) {
        if health.bgp_peers.is_empty() {
            self.peers.remove(node);
        } else {
            self.peers
                .insert(node.clone(), std::mem::take(&mut health.bgp_peers));
        }

        if health.routed_pools.is_empty() {
            self.routed.remove(node);
        } else if self.routed.get(node) != Some(&health.routed_pools) {
            self.routed
                .insert(node.clone(), health.routed_pools.clone());
        }
    }

    /// Forgets the reports of lost agents, and updates the metrics.
    pub fn prune_lost_nodes(&mut self, is_reporting: impl Fn(&Name) -> bool) {
        self.peers.retain(|node, _| is_reporting(node));
        self.routed.retain(|node, _| is_reporting(node));

        let count = |is_up: bool| {
            self.peers
                .values()
                .flatten()
                .map(|it| i64::from(is_established(it) == is_up))
                .sum::<i64>()
        };
        self.metrics.set_bgp_peer_gauges(count(true), count(false));
    }

    /// The Nodes whose speaker yields a router to another BGP daemon, by BGPPolicy.
    pub fn find_conflicts(&self) -> BTreeMap<Name, BTreeSet<Name>> {
        let mut conflicts = BTreeMap::<_, BTreeSet<_>>::new();
        for (node, _) in self
            .peers
            .iter()
            .filter(|(_, peers)| peers.iter().any(|it| it.has_other_daemon))
        {
            if let Some(SpeakerConfig::On { policy, .. }) = self.speakers.get(node) {
                conflicts
                    .entry(policy.clone())
                    .or_default()
                    .insert(node.clone());
            }
        }
        conflicts
    }

    /// Adds each Node's policy and sessions, and their warnings.
    pub fn annotate_sessions(&self, sessions: &mut [v1::NodeSession]) {
        for session in sessions {
            if let Some(SpeakerConfig::On { policy, .. }) = self.speakers.get(session.node.as_str())
            {
                session.bgp_policy = policy.to_string();
            }
            session.bgp_peers = self
                .peers
                .get(session.node.as_str())
                .cloned()
                .unwrap_or_default();
            session
                .warnings
                .extend(session.bgp_peers.iter().filter_map(describe_fault));
        }
    }

    /// Adds the BGP state to each path that uses a routed IP.
    pub fn annotate_paths(&self, mut pod: v1::PodEgress, placements: &Placements) -> v1::PodEgress {
        for path in &mut pod.paths {
            let node = path.egress_node.as_str();
            let Some(item) = placements
                .addresses
                .iter()
                .find(|it| it.assignment.address == path.source)
            else {
                continue;
            };
            let mut routed = self.routed.get(node).into_iter().flatten();
            if !routed.any(|pool| item.pool.as_deref() == Some(pool.as_str())) {
                continue;
            }
            let Some(peers) = self.peers.get(node) else {
                path.verdict.push_str(
                    " The IP is routed: the Node's own routing daemon must advertise it.",
                );
                continue;
            };
            let has_family = |it: &v1::BgpPeerStatus| {
                if item.address.is_ipv4() {
                    it.ipv4
                } else {
                    it.ipv6
                }
            };
            let up = peers
                .iter()
                .filter(|it| is_established(it) && has_family(it))
                .count();
            let all = peers.len();
            _ = write!(
                path.verdict,
                " The IP is routed: {up} of the Node's {all} BGP sessions can advertise it."
            );
        }
        pod
    }
}

/// Resets the gauges, because only the leader knows the BGP sessions.
impl Drop for Bgp {
    fn drop(&mut self) {
        self.metrics.set_bgp_peer_gauges(0, 0);
    }
}

fn is_established(peer: &v1::BgpPeerStatus) -> bool {
    peer.state == ESTABLISHED
}

fn describe_fault(peer: &v1::BgpPeerStatus) -> Option<String> {
    let v1::BgpPeerStatus {
        address,
        asn,
        state,
        error,
        ..
    } = peer;
    let colon = if error.is_empty() { "" } else { ": " };
    let fault = if peer.has_no_restart_helper {
        "is no graceful restart helper, so egress IPs move away whenever the agent restarts"
            .to_owned()
    } else if peer.is_router_restarting {
        "is restarting gracefully, and keeps its routes".to_owned()
    } else if is_established(peer) {
        return None;
    } else {
        format!("is in state {state}{colon}{error}")
    };
    Some(format!("BGP peer {address} (AS {asn}) {fault}"))
}

fn to_bgp_config(config: SpeakerConfig) -> v1::BgpConfig {
    let SpeakerConfig::On {
        policy,
        local_asn,
        router_id,
        peers,
    } = config
    else {
        return v1::BgpConfig::default();
    };
    let peer = |it: BgpPeer| v1::bgp_config::Peer {
        address: it.address.to_string(),
        port: it.port,
        asn: it.asn,
        password: it
            .password
            .map_or_default(|password| password.expose().to_vec()),
        ttl: it.ttl,
        hold_seconds: it.hold_seconds,
    };
    let peers = peers.into_iter().map(peer).collect();
    v1::BgpConfig {
        policy: policy.to_string(),
        local_asn,
        router_id: router_id.to_string(),
        peers,
    }
}
