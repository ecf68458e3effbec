//! Explains a Pod's egress path for `holdfast explain`: its SNAT source IP, Egress Node and
//! exemptions.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;

use holdfast_api::ports::{SHARED_BLOCK, SourcePorts};
use holdfast_api::v1;
use holdfast_gateway_core::{Cluster, HostingState, IpOwner};
use holdfast_k8s_objects::steering::Balance;
use holdfast_k8s_selection::{FLOATING_PLACEHOLDER, PodSelection};
use holdfast_statemachine::{Name, PoolKind};
use ipnet::IpNet;

use crate::floating_map::FloatingMap;
use crate::health::Health;
use crate::lease::Agent;
use crate::placements::{Host, Placements};
use crate::routes::Routes;
use crate::sandboxes::Sandboxes;
use crate::status::AddressStates;
use crate::traffic::Traffic;

/// Whether a Node has applied its rule for a Pod.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RuleState {
    Confirmed,
    Pending,
    /// Its agent has not reported to this leader.
    Unknown,
}

impl RuleState {
    /// The value of `EgressPath.rule`.
    fn name(self) -> &'static str {
        match self {
            RuleState::Confirmed => "yes",
            RuleState::Pending => "pending",
            RuleState::Unknown => "unknown",
        }
    }
}

/// The leader's state that an explanation needs.
pub struct Explainer<'a> {
    pub cluster: &'a Cluster,
    pub placements: &'a Placements,
    pub agents: &'a BTreeMap<Name, Agent>,
    pub routes: &'a Routes,
    pub floating: &'a FloatingMap,
    pub sandboxes: &'a Sandboxes,
    pub peer_ranges: &'a [IpNet],
    pub health: &'a Health,
    pub states: &'a AddressStates,
    pub traffic: &'a Traffic,
    pub now: Instant,
}

impl Explainer<'_> {
    /// The Pod's Node applies a floating IP in the place of the routes.
    fn build_floating_route(&self, node: &Name, address: IpAddr) -> Option<v1::DestinationRoute> {
        let uid = self.routes.build_route(address)?.pod_uid;
        let item = self.placements.addresses.iter().find(|item| {
            item.address.is_ipv4() == address.is_ipv4()
                && self
                    .floating
                    .get(item.address)
                    .is_some_and(|target| target.uid == uid)
        })?;
        Some(v1::DestinationRoute {
            egress: item.owner.to_string(),
            source: item.address.to_string(),
            egress_node: node.to_string(),
            realised: self.states.hosts_by_ip().contains_key(&item.address),
            ..v1::DestinationRoute::default()
        })
    }

    pub fn explain_pod(&self, pod: &PodSelection, destination: Option<IpAddr>) -> v1::PodEgress {
        let addresses = pod
            .addresses
            .iter()
            .filter(|ip| destination.is_none_or(|to| to.is_ipv4() == ip.is_ipv4()));
        let paths: Vec<v1::EgressPath> = addresses
            .flat_map(|address| self.explain_paths(pod, *address, destination))
            .collect();
        let egress = match paths.first().filter(|_| destination.is_some()) {
            Some(path) => path.egress.clone(),
            None => pod.egress.as_deref().unwrap_or_default().to_owned(),
        };
        v1::PodEgress {
            node: pod.node.to_string(),
            egress,
            selection: pod.why.clone() + &self.describe_wait(pod).unwrap_or_default(),
            paths,
        }
    }

    /// A sentence, after a space, if the Pod's Node may hold back its outbound connections.
    fn describe_wait(&self, pod: &PodSelection) -> Option<String> {
        let node = &pod.node;
        if !self.routes.is_connected(node) {
            let is_closed = self.cluster.reach.has_egresses || self.placements.has_floating_pools;
            return (is_closed && self.agents.contains_key(node)).then(|| {
                format!(" If it has started since the agent on Node {node} was last connected, its outbound connections wait.")
            });
        }

        let waiting = self.sandboxes.list_waiting(node);
        if let Some(address) = pod
            .addresses
            .iter()
            .find(|address| waiting.contains(address))
        {
            return Some(format!(
                " Its outbound connections wait: the agent on Node {node} cannot tell yet that the interface \
                 with {address} is this Pod's."
            ));
        }
        let address = waiting.first().filter(|_| pod.addresses.is_empty())?;
        Some(format!(
            " Its outbound connections may wait: it has no known IP, and Node {node} holds back those of \
             {address}. Check the agent's --cni-results-dir."
        ))
    }

    /// The path to a destination, or else the default path and then those for particular
    /// destinations.
    fn explain_paths(
        &self,
        pod: &PodSelection,
        address: IpAddr,
        destination: Option<IpAddr>,
    ) -> Vec<v1::EgressPath> {
        if let Some(route) = self.build_floating_route(&pod.node, address) {
            return vec![self.explain_path(pod, address, route, destination)];
        }

        // The bridge may know a Pod a moment before the routes do.
        let egress = pod.egress.as_deref().unwrap_or_default().to_owned();
        let v1::PodRoute {
            egress,
            source,
            egress_node,
            realised,
            port_block,
            shared_block,
            by_destination,
            ..
        } = self
            .routes
            .build_route(address)
            .unwrap_or_else(|| v1::PodRoute {
                egress,
                ..v1::PodRoute::default()
            });
        let default = v1::DestinationRoute {
            destinations: Vec::new(),
            egress,
            source,
            egress_node,
            realised,
            port_block,
            shared_block,
            certificate: None,
        };
        let routes = match destination {
            Some(to) => vec![longest_match(by_destination, to).unwrap_or(default)],
            None => std::iter::once(default).chain(by_destination).collect(),
        };
        routes
            .into_iter()
            .map(|route| self.explain_path(pod, address, route, destination))
            .collect()
    }

    fn explain_path(
        &self,
        pod: &PodSelection,
        address: IpAddr,
        route: v1::DestinationRoute,
        destination: Option<IpAddr>,
    ) -> v1::EgressPath {
        let node = &pod.node;
        let egress_node = route.egress_node.as_str();
        let egress = (!route.egress.is_empty()).then(|| Name::from(route.egress.as_str()));
        let is_floating =
            route.egress == FLOATING_PLACEHOLDER || IpOwner::parse(&route.egress).is_pod();
        let exempt = destination
            .filter(|to| !self.are_floating_peers(&route.source, *to))
            .and_then(|to| self.find_exemption(node, address, to));
        let rule = self.find_rule_state(node, address);
        let tunnel = match exempt {
            Some(_) => "unused",
            None => self.describe_tunnel(node, egress_node),
        };

        let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
        let mut verdict = match (&egress, route.source.parse()) {
            _ if (rule == RuleState::Pending && self.routes.is_connected(node))
                || self.traffic.rule_error(node).is_some() =>
            {
                self.explain_missing_rule(node)
            }
            (None, _) if pod.egress.is_none() => {
                "No Egress selects the Pod, so the CNI decides the source IP.".to_owned()
            }
            _ if exempt.is_some() => {
                "The destination is exempt, so the CNI decides the source IP.".to_owned()
            }
            (None, _) => {
                "No Egress applies to this traffic, so the CNI decides the source IP.".to_owned()
            }
            (Some(_), _)
                if !self.routes.is_connected(node) && !self.has_only_long_lease(node, &route) =>
            {
                let what = if is_floating { "floating IP" } else { "Egress" };
                format!(
                    "The agent on Node {node} is not connected. The {what} applies only if its rules are still there."
                )
            }
            (Some(_), Err(_)) if is_floating => {
                format!("Traffic is dropped: the Pod has no floating {family} address.")
            }
            (Some(egress), Err(_)) => {
                format!(
                    "Traffic is dropped: Egress {egress} has no {family} address on a Node. See `holdfast egress list`."
                )
            }
            (Some(egress), Ok(source)) => {
                self.explain_snat(egress, source, node, address, egress_node, rule)
            }
        };
        if let Some(source) = route.source.parse().ok().filter(|_| exempt.is_none()) {
            verdict.extend(
                self.list_warnings(node, source, destination)
                    .map(|warning| format!(" Warning: {warning}.")),
            );
        }

        // A floating IP's name in the routes is not that of an Egress.
        let shown = if is_floating { None } else { egress };
        let mut path = v1::EgressPath {
            pod_address: address.to_string(),
            verdict,
            rule: rule.name().to_owned(),
            tunnel: tunnel.to_owned(),
            egress: shown.unwrap_or_default().to_string(),
            destinations: route.destinations,
            ..v1::EgressPath::default()
        };
        match exempt {
            Some(why) => path.exempt = why,
            None if route.source.is_empty() => {}
            None => {
                let shared_block = if route.shared_block == 0 {
                    0
                } else {
                    SHARED_BLOCK
                };
                [path.source_ports, path.shared_ports] =
                    [route.port_block, shared_block].map(|block| {
                        let ports = SourcePorts::of(block)
                            .filter(|_| rule == RuleState::Confirmed)
                            .map(|ports| ports.unprivileged);
                        ports.map_or_default(|range| format!("{}-{}", range.start(), range.end()))
                    });
                path.source = route.source;
                path.egress_node = route.egress_node;
            }
        }
        path
    }

    /// The value of `EgressPath.tunnel`.
    fn describe_tunnel(&self, node: &Name, egress_node: &str) -> &'static str {
        if egress_node.is_empty() || node == egress_node {
            return "unused";
        }

        let report = self.health.latest_report(node);
        let unreachable = self.health.unreachable_peers(node, self.now);
        if report.is_some_and(|health| health.reached.iter().any(|peer| peer == egress_node)) {
            "up"
        } else if unreachable.contains(&egress_node) {
            "down"
        } else {
            "unknown"
        }
    }

    /// The verdict for a Pod on `node` whose traffic has an egress IP as its `source`.
    fn explain_snat(
        &self,
        egress: &Name,
        source: IpAddr,
        node: &Name,
        address: IpAddr,
        egress_node: &str,
        rule: RuleState,
    ) -> String {
        match self.states.find_state(IpOwner::parse(egress), source) {
            Some(HostingState::Hosted(host))
                if self.find_rule_state(host, address) == RuleState::Pending =>
            {
                format!("Node {host} has not confirmed its rule for this Pod yet.")
            }
            Some(HostingState::Hosted(_)) if rule == RuleState::Unknown => {
                format!(
                    "The agent on Node {node} has not confirmed that it applies SNAT to {source}."
                )
            }
            Some(HostingState::Hosted(_)) => {
                format!(
                    "SNAT to {source} on Node {egress_node}.{}",
                    self.explain_balance(egress, node, egress_node)
                )
            }
            Some(HostingState::Impaired(_, cause)) => {
                format!("SNAT to {source}, but traffic may be lost: {cause}.")
            }
            Some(HostingState::Unplaced) | None => {
                format!("Traffic is dropped: {source} is not assigned to a Node.")
            }
            Some(state) => format!("Traffic is dropped for now: {}.", state.explain(source)),
        }
    }

    /// Whether a Pod with this source keeps it on the way to another floating IP.
    fn are_floating_peers(&self, source: &str, destination: IpAddr) -> bool {
        let is_peer = |address: IpAddr| {
            self.peer_ranges
                .iter()
                .any(|range| range.contains(&address))
        };
        let floating = source
            .parse()
            .ok()
            .filter(|source| self.floating.get(*source).is_some());
        floating.is_some_and(is_peer) && is_peer(destination)
    }

    /// Whether a Node's session has ended, and a route's source may still pass there.
    fn has_only_long_lease(&self, node: &Name, route: &v1::DestinationRoute) -> bool {
        let hosted = self.agents.get(node).zip(route.source.parse().ok());
        hosted.is_some_and(|(agent, source)| !agent.is_leased() && agent.long_lease.holds(source))
    }

    fn find_rule_state(&self, node: &Name, pod: IpAddr) -> RuleState {
        match self.routes.is_applied(node, pod) {
            Some(true) if self.traffic.rule_error(node).is_none() => RuleState::Confirmed,
            Some(_) => RuleState::Pending,
            None => RuleState::Unknown,
        }
    }

    fn explain_missing_rule(&self, node: &str) -> String {
        let cause = self
            .traffic
            .rule_error(node)
            .map_or_default(|error| format!(": {error}"));
        format!(
            "Node {node} has not confirmed its rule for this Pod, which may leave with the Node's IP{cause}."
        )
    }

    /// Skips outages, which the verdict already mentions.
    fn list_warnings(
        &self,
        node: &Name,
        source: IpAddr,
        destination: Option<IpAddr>,
    ) -> impl Iterator<Item = String> {
        let faults = self.traffic.faults_of(source).filter(move |fault| {
            !self.traffic.is_outage(source, fault)
                && fault
                    .pod_node
                    .as_ref()
                    .is_none_or(|pod_node| pod_node == node)
        });
        let peer = destination
            .and_then(|to| self.routes.pod_name(to))
            .map(|pod| format!("the destination is Pod {pod}, but is not exempt: add the CNI's Pod CIDR to --egress-except"));
        faults.map(|fault| fault.message.clone()).chain(peer)
    }

    /// A sentence on how the egress IP was chosen, with a leading space. Empty for the default
    /// mode.
    fn explain_balance(&self, egress: &Name, node: &str, egress_node: &str) -> String {
        let zone = |node: &str| self.placements.nodes.get(node).and_then(Host::zone);
        match (
            self.placements
                .steering
                .get(egress)
                .map_or_default(|steering| steering.balance),
            zone(node),
        ) {
            (Balance::First, _) => String::new(),
            (Balance::Spread, _) => {
                " With holdfast.dev/balance=spread, the Pod keeps this IP while it is available."
                    .to_owned()
            }
            (Balance::Zone, None) => {
                " The Egress balances by zone, but the Pod's Node has no zone label.".to_owned()
            }
            (Balance::Zone, Some(own)) if zone(egress_node) == Some(own) => {
                format!(" The Egress balances by zone, and this IP is in the Pod's zone {own}.")
            }
            (Balance::Zone, Some(own)) => {
                format!(
                    " The Egress balances by zone, but no IP is hosted in the Pod's zone {own}."
                )
            }
        }
    }

    /// The reason why no Egress applies to a destination. The agent's `Plan::internal` has the same
    /// networks.
    fn find_exemption(&self, node: &str, pod: IpAddr, to: IpAddr) -> Option<String> {
        let is_on_link = match to {
            IpAddr::V4(to) => to.is_link_local() || to >= Ipv4Addr::new(224, 0, 0, 0),
            IpAddr::V6(to) => to.is_unicast_link_local() || to.is_multicast(),
        };

        let within = |networks: &[IpNet]| {
            networks
                .iter()
                .copied()
                .find(|network| network.contains(&to))
        };
        let reported = |list: fn(&v1::NodeHealth) -> &Vec<String>| {
            self.health
                .latest_report(node)
                .into_iter()
                .flat_map(list)
                .filter_map(|cidr| cidr.parse().ok())
                .find(|network: &IpNet| network.contains(&to))
        };
        let is_bridged = self
            .health
            .latest_report(node)
            .is_some_and(|report| report.bridged_pods.contains(&pod.to_string()));

        let reasons = [
            is_on_link.then(|| "a link-local, multicast or broadcast address".to_owned()),
            within(&self.cluster.services)
                .map(|cidr| format!("in the Service CIDR {cidr}; endpoints outside the cluster are not exempt")),
            self.cluster
                .nodes
                .iter()
                .find(|(_, host)| host.addresses.contains(&to))
                .map(|(name, _)| format!("an address of Node {name}")),
            within(&self.cluster.networks).map(|cidr| format!("in the Pod CIDR {cidr}")),
            self.placements
                .ranges
                .iter()
                .find(|(_, range)| range.contains(&to))
                .map(|(pool, _)| match pool.kind {
                    PoolKind::IpPool => format!("in a range of {pool}, so it counts as a Pod IP"),
                    PoolKind::ExternalIpPool if self.floating.get(to).is_some() => {
                        format!("a floating IP of {pool}, so it counts as its Pod's IP")
                    }
                    PoolKind::ExternalIpPool => {
                        format!("in a range of {pool}, so it counts as an egress IP, even if it is unused")
                    }
                }),
            reported(|report| &report.except)
                .map(|cidr| format!("in {cidr}, which is in the agent's --egress-except")),
            reported(|report| &report.bridged_lans)
                .filter(|_| is_bridged)
                .map(|lan| format!("in {lan}, the LAN that the Pod is bridged to")),
        ];

        reasons
            .into_iter()
            .flatten()
            .next()
            .map(|why| format!("{to} is {why}"))
    }
}

/// The route with the longest prefix of an address, with that prefix as its only destination.
fn longest_match(routes: Vec<v1::DestinationRoute>, to: IpAddr) -> Option<v1::DestinationRoute> {
    let matching = routes.into_iter().filter_map(|route| {
        let cidrs = route
            .destinations
            .iter()
            .filter_map(|cidr| cidr.parse::<IpNet>().ok());
        let longest = cidrs
            .filter(|cidr| cidr.contains(&to))
            .max_by_key(IpNet::prefix_len)?;
        Some((longest, route))
    });
    let (cidr, route) = matching.max_by_key(|(cidr, _)| cidr.prefix_len())?;
    Some(v1::DestinationRoute {
        destinations: vec![cidr.to_string()],
        ..route
    })
}
