//! This Node's desired state, accumulated from the leaders' updates.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::str::FromStr;

use holdfast_api::gateway::digest_mapping;
use holdfast_api::v1;
use ipnet::IpNet;

use super::continuity::Continuity;
use super::identity::{Cluster, LocalPods, Selectors};
use crate::netlink::ip::Networks;

#[derive(Default)]
pub struct DesiredState {
    pub assignments: BTreeMap<IpAddr, v1::Assignment>,
    /// The connections of assigned IPs, until their claims take them.
    pub hand_overs: BTreeMap<IpAddr, v1::HandOver>,
    /// As in `NodeOrder.unused_ips`, for as long.
    pub unused_ips: BTreeSet<IpAddr>,
    /// The last `NodeOrder.ports_serial`.
    pub ports_serial: u64,
    pub nodes: BTreeMap<String, Vec<IpAddr>>,
    /// For each Node, the VLANs of the pools that select it.
    pub vlans: BTreeMap<String, BTreeSet<u16>>,
    pub networks: Vec<IpNet>,
    pub pools: Vec<IpNet>,
    pub named_pools: Vec<Pool>,
    /// The IPs of all static Egresses.
    pub static_ips: Vec<IpAddr>,
    pub routes: BTreeMap<IpAddr, v1::PodRoute>,
    pub floating: BTreeMap<IpAddr, FloatingTarget>,
    /// The ranges of the pools whose Pods reach each other from their floating IPs.
    pub peer_ranges: Networks,
    /// The CNI's ranges from which a new Pod may get its IP, even if they have no Pod yet.
    pub pod_ranges: Networks,
    /// Whether the leader needs this Node's gateway probes, to compare other Nodes with it.
    pub is_gateway_observer: bool,
    pub selectors: Selectors,
    /// The agent's own part: the Pods that it has found on the Node.
    pub pods: LocalPods,
    pub has_assignments: bool,
    /// Whether a leader has sent all routes. The topology comes no later.
    pub has_routes: bool,
}

/// As in `FloatingIp`. A Pod of another Node has only its IP.
#[derive(Default)]
pub struct FloatingTarget {
    pub pod_ip: Option<IpAddr>,
    pub uid: String,
}

/// An ExternalIPPool.
pub struct Pool {
    pub name: String,
    /// The first address of each range.
    pub addresses: Vec<IpAddr>,
    pub gateway: Option<IpNet>,
    pub vlan: Option<u16>,
}

impl DesiredState {
    /// The route that applies to a Pod IP. The leader's is void if another Pod has the IP here.
    pub fn find_route(&self, address: IpAddr) -> Option<&v1::PodRoute> {
        let route = self.routes.get(&address);
        match self.pods.by_ip.get(&address) {
            Some(pod) => route
                .filter(|route| route.pod_uid == pod.uid)
                .or(pod.verdict.as_ref()),
            None => route,
        }
    }

    /// Whether the route that applies to a Pod IP is the leader's.
    pub fn is_named(&self, address: IpAddr) -> bool {
        let pod = self.pods.by_ip.get(&address);
        self.routes
            .get(&address)
            .is_some_and(|route| pod.is_none_or(|pod| pod.uid == route.pod_uid))
    }

    /// All routes that apply.
    pub fn list_routes(&self) -> impl Iterator<Item = (IpAddr, &v1::PodRoute)> {
        let unnamed = self
            .pods
            .by_ip
            .keys()
            .filter(|address| !self.routes.contains_key(address));
        let addresses = self.routes.keys().chain(unnamed);
        addresses.filter_map(|address| Some((*address, self.find_route(*address)?)))
    }

    pub fn list_node_ips(&self) -> BTreeSet<IpAddr> {
        self.nodes.values().flatten().copied().collect()
    }

    pub fn describe_cluster(&self, node: &str) -> Cluster<'_> {
        let networks = self.networks.iter().copied();
        Cluster {
            selectors: &self.selectors,
            pod_ranges: networks.chain(self.pod_ranges.cidrs()).collect(),
            node_ips: self.nodes.get(node).map_or(&[], Vec::as_slice),
        }
    }

    /// Whether an IP has passed to another Egress than a route names. A new leader sends
    /// assignments before it knows the Pods. Egresses may share a static IP.
    pub fn is_reassigned(&self, source: IpAddr, egress: &str) -> bool {
        self.assignments
            .get(&source)
            .is_some_and(|assignment| assignment.epoch != 0 && assignment.egress != egress)
    }

    /// Whether the previous Node answered for an IP until a moment ago, so that no other host has
    /// taken it.
    pub fn is_handed_over(&self, address: IpAddr) -> bool {
        self.hand_overs
            .get(&address)
            .is_some_and(|it| !it.needs_probe)
    }

    /// Passes what the leader knows of an IP's connections to its claim.
    pub fn pass_knowledge(&mut self, address: IpAddr, continuity: &mut Continuity) {
        if self.unused_ips.remove(&address) {
            continuity.receive_unused();
        }
        if let Some(received) = self.hand_overs.remove(&address) {
            continuity.receive(address, &received);
        }
    }

    /// Whether the leader has withdrawn the assignment of this epoch.
    pub fn has_withdrawn(&self, address: IpAddr, epoch: u64) -> bool {
        self.has_assignments
            && self
                .assignments
                .get(&address)
                .is_none_or(|assignment| assignment.epoch != epoch)
    }

    /// The floating IPs of this Node's Pods.
    pub fn list_local_floating_ips(&self) -> impl Iterator<Item = IpAddr> {
        let local = self
            .floating
            .iter()
            .filter(|(_, target)| !target.uid.is_empty());
        local.map(|(address, _)| *address)
    }

    /// Whether an order changes a floating IP of this Node, or the route of its Pod.
    pub fn is_local_floating_change(&self, order: &v1::NodeOrder) -> bool {
        let local: Vec<_> = self
            .floating
            .iter()
            .filter(|(_, target)| !target.uid.is_empty())
            .collect();
        let has_ip = |address: IpAddr| local.iter().any(|(own, _)| **own == address);
        let has_pod = |route: &v1::PodRoute| {
            let mut targets = local.iter();
            targets.any(|(_, target)| target.uid == route.pod_uid)
        };

        let changes_map = order.floating.as_ref().is_some_and(|update| {
            !update.local.is_empty()
                || (update.is_whole && !local.is_empty())
                || update.list_mappings().any(|(address, _)| has_ip(address))
        });
        let ended = parse_all::<IpAddr>(&order.ended_routes);
        let ended = ended.iter().filter_map(|pod| self.routes.get(pod));
        changes_map || order.routes.iter().chain(ended).any(has_pod)
    }

    /// The egress IPs among these assigned IPs, and the floating ones.
    pub fn split_by_kind(&self, all: impl Iterator<Item = IpAddr>) -> (Vec<IpAddr>, Vec<IpAddr>) {
        all.partition(|address| !self.floating.contains_key(address))
    }

    /// The report that the kernel maps these floating IPs as ordered.
    pub fn digest_mappings(&self, mapped: impl Iterator<Item = IpAddr>) -> v1::FloatingMappings {
        let mut mappings = v1::FloatingMappings::default();
        mappings.digests.extend(mapped.filter_map(|address| {
            let target = self.floating.get(&address)?;
            Some(digest_mapping(address, target.pod_ip?, &target.uid))
        }));
        mappings
    }

    fn apply_floating_update(&mut self, update: v1::FloatingUpdate) {
        if update.is_whole {
            self.floating.clear();
        }

        for (address, pod_ip) in update.list_mappings() {
            match pod_ip {
                Some(_) => self.floating.insert(
                    address,
                    FloatingTarget {
                        pod_ip,
                        ..Default::default()
                    },
                ),
                None => self.floating.remove(&address),
            };
        }
        for (address, local) in key_by_address(update.local, |local| &local.address) {
            let target = FloatingTarget {
                pod_ip: local.pod_ip.parse().ok(),
                uid: local.pod_uid,
            };
            self.floating.insert(address, target);
        }
    }

    pub fn apply_order(&mut self, order: v1::NodeOrder) {
        if let Some(assignments) = order.assignments {
            let items = key_by_address(assignments.items, |assignment| &assignment.address);
            let before = std::mem::replace(&mut self.assignments, items.collect());
            self.has_assignments = true;

            let has_same_epoch = |address: &IpAddr| {
                let [then, now] =
                    [&before, &self.assignments].map(|all| Some(all.get(address)?.epoch));
                then == now
            };
            self.hand_overs.retain(|address, _| has_same_epoch(address));
            self.unused_ips.retain(has_same_epoch);
        }
        self.unused_ips
            .extend(parse_all::<IpAddr>(&order.unused_ips));
        if order.ports_serial != 0 {
            self.ports_serial = order.ports_serial;
        }

        for (address, hand_over) in key_by_address(order.hand_overs, |hand_over| &hand_over.address)
        {
            if self.assignments.contains_key(&address) {
                self.hand_overs.insert(address, hand_over);
            }
        }

        if let Some(topology) = order.topology {
            self.selectors = Selectors::from_topology(&topology);

            let tagged = topology.nodes.iter().filter(|node| !node.vlans.is_empty());
            self.vlans = tagged
                .map(|node| {
                    (
                        node.name.clone(),
                        node.vlans
                            .iter()
                            .copied()
                            .filter_map(parse_vlan_id)
                            .collect(),
                    )
                })
                .collect();
            self.nodes = topology
                .nodes
                .into_iter()
                .map(|node| (node.name, parse_all(&node.addresses)))
                .collect();

            self.networks = parse_all(&topology.networks);
            self.pools = parse_all(&topology.pools);
            self.static_ips = parse_all(&topology.static_ips);
            let pool = |pool: v1::topology::Pool| Pool {
                addresses: parse_all(&pool.addresses),
                gateway: pool.gateway.parse().ok(),
                vlan: parse_vlan_id(pool.vlan),
                name: pool.name,
            };
            self.named_pools = topology.named_pools.into_iter().map(pool).collect();
        }

        if let Some(update) = order.floating {
            self.apply_floating_update(update);
        }

        if order.all_routes {
            self.routes = BTreeMap::new();
            self.has_routes = true;
        }
        for address in parse_all::<IpAddr>(&order.ended_routes) {
            self.routes.remove(&address);
        }
        self.routes
            .extend(key_by_address(order.routes, |route| &route.address));
    }
}

pub fn parse_vlan_id(field: u32) -> Option<u16> {
    field.try_into().ok().filter(|id| *id != 0)
}

pub fn key_by_address<T>(
    items: impl IntoIterator<Item = T>,
    address: fn(&T) -> &str,
) -> impl Iterator<Item = (IpAddr, T)> {
    items
        .into_iter()
        .filter_map(move |item| Some((address(&item).parse().ok()?, item)))
}

pub fn parse_all<T: FromStr>(texts: &[String]) -> Vec<T> {
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}
