//! Configuration of the agent's Egress gateway.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;

use crate::netlink::{route_link, tunnel};

/// The configuration of a Node's Egress gateway.
#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub struct GatewayOptions {
    /// Whether the agent only hosts IPs, and Cilium routes and SNATs to them. There is no tunnel,
    /// and so no witness.
    pub is_cilium_mode: bool,
    /// The interface of egress IPs that lie in no interface's subnet, and the trunk of VLANs.
    pub interface: Option<String>,
    /// The link on which the Node's own routing daemon finds the routed addresses. It is created if
    /// it is missing.
    pub route_link: Option<String>,
    /// Additional destinations that bypass the gateway.
    pub except: Vec<IpNet>,
    /// Whether only the leader's route lets a Pod out, and its wait for that never ends.
    pub drops_unknown_pods: bool,
    /// The directory in which libcni records the container runtime's attachments.
    pub cni_results: PathBuf,
    /// The Namespace of the controller's Pods.
    pub own_namespace: String,
    /// The IP of the Service `kubernetes`.
    pub api_service: Option<IpAddr>,
    /// Whether the agent renews its lease by itself while no leader answers.
    pub keeps_without_quorum: bool,
    /// Whether the agent asks the witnesses to renew its lease while no leader answers, and may be
    /// one of them.
    pub asks_witnesses: bool,
    /// Whether Pods keep their source ports, instead of using those of their port block.
    pub keeps_source_ports: bool,
    /// The lease that a stopping agent leaves to its successor. With zero, it releases its IPs.
    pub restart_lease: Duration,
    /// Whether floating IPs outlast a crashed or cut-off agent by 40 s.
    pub has_long_lease: bool,
    /// Whether that lease lasts five minutes for a restart. Otherwise `restart_lease` applies to
    /// floating IPs too.
    pub has_long_restart_lease: bool,
    /// The UDP port of the tunnel, the same on all Nodes.
    pub tunnel_port: u16,
    /// The tunnel's VXLAN network identifier, the same on all Nodes.
    pub tunnel_vni: u32,
    /// The agent's bits of the packet mark: at least three contiguous ones.
    pub mark_mask: u32,
    /// The first of the agent's routing tables.
    pub route_table: u32,
    /// The priority of the agent's routing rules. Their exceptions have the priority before.
    pub rule_priority: u32,
    /// The priority of the prerouting chain. DNAT has -100, and must come first.
    pub hook_priority: i32,
}

/// A class of routes. Each has a packet mark, and all but `DIRECT` and `BRIDGED` have a routing
/// table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteClass(pub u32);

impl RouteClass {
    /// To another Node.
    pub const TUNNEL: RouteClass = RouteClass(0);
    /// Out of the cluster, by the Node's own routes. Its mark is the neutral one, which no routing
    /// rule has.
    pub const DIRECT: RouteClass = RouteClass(1);
    /// Like `DIRECT`, but for a packet that a bridge may forward, so that the bridge's table can
    /// recognise it.
    pub const BRIDGED: RouteClass = RouteClass(2);
    /// The first for the gateway of a pool.
    const FIRST_SPARE: RouteClass = RouteClass(3);
}

impl GatewayOptions {
    /// The links that the agent creates for other purposes, and so cannot be the `route_link`.
    pub const RESERVED_LINKS: [&str; 2] = [tunnel::NAME, route_link::PEER];

    /// Whether the agent forwards the Pods' traffic, besides hosting IPs.
    pub(super) fn forwards(&self) -> bool {
        !self.is_cilium_mode
    }

    /// Whether the agent takes part in the witness protocol, which runs through the tunnel.
    pub(super) fn uses_witnesses(&self) -> bool {
        self.asks_witnesses && self.forwards()
    }

    /// Marks count down from the mask, because other programs favour small values.
    pub(super) fn mark_for(&self, route_class: RouteClass) -> u32 {
        self.mark_mask - (route_class.0 << self.mark_mask.trailing_zeros())
    }

    /// The whole mark that makes one of the Node's own packets, such as an ICMP error, take a route
    /// class. It has no mark of another program to keep.
    ///
    /// Within the mask, any value may be another program's. So the class goes into the highest bits
    /// outside it.
    pub(super) fn own_mark_for(&self, route_class: RouteClass) -> u32 {
        let free_bits = (0..u32::BITS)
            .rev()
            .filter(|bit| self.mark_mask >> bit & 1 == 0);
        let class: u32 = free_bits
            .enumerate()
            .map(|(from, to)| (route_class.0 >> from & 1) << to)
            .sum();
        (0x7600_3000 ^ class) & !self.mark_mask
    }

    pub(super) fn table_for(&self, route_class: RouteClass) -> u32 {
        self.route_table + route_class.0
    }

    /// The route classes available for the gateways of pools.
    pub(super) fn spare_classes(&self) -> impl Iterator<Item = RouteClass> {
        (RouteClass::FIRST_SPARE.0..self.mark_mask >> self.mark_mask.trailing_zeros())
            .map(RouteClass)
    }
}
