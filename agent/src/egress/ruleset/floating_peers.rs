//! Matches the traffic between Pods that see each other's floating IPs. It is the one exception to
//! the exempt destinations.

use std::net::IpAddr;

use super::families::for_both_families;
use crate::egress::plan::Plan;
use crate::netlink::nft::Field::{self, Destination};
use crate::netlink::nft::{Rule, Table};

pub const PEER_RANGES: &str = "peer-ranges";
const PEER_PODS: &str = "peer-pods";

/// Matches the packets of a local Pod, whose IP is in the field `pod`, to a peer's floating IP.
pub fn match_peer_traffic(pod: Field) -> [Rule; 2] {
    for_both_families(|rule| rule.in_set(pod, PEER_PODS).in_set(Destination, PEER_RANGES))
}

/// Matches the destinations that a floating IP reaches by the network of its pool.
pub fn match_outside() -> impl Iterator<Item = Rule> {
    let hosts = for_both_families(|rule| rule.not_in_set(Destination, "internal"));
    let peers = for_both_families(|rule| rule.in_set(Destination, PEER_RANGES));
    hosts.into_iter().chain(peers)
}

impl Plan<'_> {
    pub(super) fn add_peer_sets(&self, table: &mut Table) {
        table.add_interval_set(PEER_RANGES, &self.floating.peers.ranges);
        table.add_set(PEER_PODS, self.floating.peers.pods.keys().copied());
    }

    /// The Pods that get their peers' packets by an uplink.
    pub(super) fn list_bridged_peers(&self) -> Vec<IpAddr> {
        let pods = self.floating.peers.pods.keys().copied();
        pods.filter(|pod| self.is_bridged(*pod)).collect()
    }
}
