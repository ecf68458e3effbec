//! The Pods that reach each other's floating IPs from their own.
//!
//! For such a Pod, the ranges of its peers count as outside the cluster. Its packets get SNAT and
//! cross the LAN, and the peer's Node applies DNAT as for any other client. Between two Pods of one
//! Node, a single conntrack entry has both translations.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::netlink::conntrack::{Connection, UDP};
use crate::netlink::ip::Networks;

#[derive(Clone, Default, PartialEq)]
pub struct FloatingPeers {
    /// The ranges of the pools with `holdfast.dev/peer-source: floating-ip`.
    pub ranges: Networks,
    /// The floating IP of each Pod of this Node that has one in those ranges, by its Pod IP.
    pub pods: BTreeMap<IpAddr, IpAddr>,
    /// The IPs in those ranges that this Node hosts, even if their Pod does not run yet.
    pub hosted: BTreeSet<IpAddr>,
}

impl FloatingPeers {
    /// Whether a connection to one of the `pooled` IPs has another source than a new one would get.
    /// Both ends of a UDP flow match its entry, so it would otherwise mislead them for ever.
    pub fn has_stale_source(&self, connection: &Connection, pooled: &Networks) -> bool {
        let client = connection.client.ip();
        let source = connection.source.ip();
        let dialled = connection.original_destination.ip();

        // A Service may have a floating IP as its endpoint.
        let leads_to =
            |ranges: &Networks| ranges.contains(dialled) || ranges.contains(connection.server.ip());

        // NAT changes a port only if it clashes with another entry, which was stale itself.
        let has_other_port =
            connection.protocol == UDP && connection.source.port() != connection.client.port();

        if let Some(own) = self.pods.get(&client)
            && leads_to(&self.ranges)
        {
            source != *own || has_other_port
        } else if has_other_port && self.ranges.contains(client) && self.hosted.contains(&dialled) {
            true
        } else if source == dialled {
            // Every Pod reaches its own floating IP from that IP.
            false
        } else if source == client {
            // It came by the LAN, from a peer that has since moved to this Node. It need not have
            // been for this Node: a neighbour's cache may have led it here.
            self.hosted.contains(&client) && leads_to(&self.ranges)
        } else {
            // The client has left this Node, or is no longer a peer.
            pooled.contains(source) && leads_to(pooled)
        }
    }
}
