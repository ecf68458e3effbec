//! The egress route of each Pod, and the route updates still to be sent to each Node.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use holdfast_api::gateway::digest_route;
use holdfast_api::v1;
use holdfast_k8s_objects::steering::Balance;
use holdfast_k8s_selection::PodAddress;
use holdfast_statemachine::Name;

use crate::balancer::{Balancer, Demand};
pub use crate::balancer::{Exit, Sources};
use crate::certificates::{Certificates, Changes};
use crate::placements::Placements;
use crate::routed_pod::{PodPath, RoutedPod, parse_selection, parse_sources};

/// The placeholder Egress of an orphan that no agent has reported. It has no IP, so the Pod's
/// traffic is dropped.
const UNKNOWN_EGRESS: &str = "(unknown)";

/// Changes only mark the affected Pods as dirty. [`Routes::assign_sources`] then assigns their
/// egress IPs.
#[derive(Default)]
pub struct Routes {
    pods: HashMap<IpAddr, RoutedPod>,
    balancer: Balancer,
    pods_by_egress: Index,
    /// The Pods that run on each Node, or use it as their Egress Node.
    pods_by_node: Index,
    /// Whether the Pods were listed from the API. Before that, they come from the agents' reports
    /// and may be incomplete.
    is_listed: bool,
    /// For each Node that has had all of its routes, the Pods that have changed since.
    unsent: HashMap<Name, BTreeSet<IpAddr>>,
    /// For each of those, the order that has completed them.
    lists_sent: HashMap<Name, u64>,
    changed_nodes: BTreeSet<Name>,
    /// The Egress Nodes whose next routes come with `NodeOrder.ports_serial`.
    stale_serials: HashSet<Name>,
    /// For each Node that acknowledges orders, the unacknowledged Pods with their order numbers.
    unapplied: HashMap<Name, BTreeMap<IpAddr, u64>>,
    /// The Nodes that have applied no order of their stream, and so perhaps not the routes of their
    /// digests either.
    unconfirmed: HashSet<Name>,
    dirty_pods: BTreeSet<IpAddr>,
    /// The Egresses whose balance has just changed, so that their Pods are spread again.
    rebalanced: HashSet<Name>,
    /// The egress IP and port block of each Pod and Egress under a previous leader.
    previous_sources: HashMap<(IpAddr, Name), (IpAddr, u32)>,
    /// The digests of the routes that a Node has, from its first heartbeat until they were compared
    /// with the list.
    digests: HashMap<Name, BTreeMap<IpAddr, u64>>,
    /// The Nodes that have reported all their selected Pods. An agent that has just started knows
    /// none.
    reported: HashSet<Name>,
    /// The Nodes that have sent this leader any report.
    known_agents: HashSet<Name>,
    /// For each Egress Node, the Pods whose routes it may still have, by IP and UID. It knows a Pod
    /// only by its IP, and would give the next one its egress IP and its flows.
    leftovers: HashMap<Name, BTreeMap<IpAddr, BTreeSet<Name>>>,
}

#[derive(Default)]
struct Index(HashMap<Name, BTreeSet<IpAddr>>);

impl Index {
    fn get(&self, name: &Name) -> BTreeSet<IpAddr> {
        self.0.get(name).cloned().unwrap_or_default()
    }

    fn set(&mut self, name: &Name, pod: IpAddr, is_in: bool) {
        let pods = self.0.entry(name.clone()).or_default();
        if is_in {
            pods.insert(pod)
        } else {
            pods.remove(&pod)
        };
        if pods.is_empty() {
            self.0.remove(name);
        }
    }
}

impl Routes {
    pub fn set_pod(&mut self, address: IpAddr, pod: Option<PodAddress>) {
        let pod = pod.map(|pod| {
            if pod.is_orphan {
                self.resolve_orphan(address, pod)
            } else {
                pod
            }
        });
        self.update_indexes(address, false);
        let before = self.pods.remove(&address);
        if let Some(ended) = before
            .as_ref()
            .filter(|it| pod.as_ref().is_none_or(|pod| pod.uid != it.selection.uid))
        {
            self.record_leftovers(
                address,
                &ended.to_route(address, &self.balancer, None, |_| true),
            );
        }

        let now = pod.map(|pod| RoutedPod::new(pod, before.as_ref()));
        let [had, has] =
            [&before, &now].map(|pod| pod.as_ref().map_or_default(RoutedPod::source_ips));
        for source in had.difference(&has) {
            self.balancer.remove_pod(*source, address);
        }
        if let Some(now) = now {
            let is_successor = before.is_some_and(|it| it.selection.uid != now.selection.uid);
            for source in had.intersection(&has) {
                if is_successor {
                    self.balancer.remove_pod(*source, address);
                    if let Some(halved) = self.balancer.add_pod(*source, address, now.name(), 0) {
                        self.update_indexes(halved, true);
                    }
                } else {
                    self.balancer
                        .certificates
                        .rename_pod(*source, address, now.name());
                }
            }

            self.dirty_pods
                .extend((!now.paths.is_empty()).then_some(address));
            self.pods.insert(address, now);
        }
        self.update_indexes(address, true);
    }

    fn record_leftovers(&mut self, address: IpAddr, route: &v1::PodRoute) {
        let others = route.by_destination.iter().map(|it| &it.egress_node);
        for node in others.chain([&route.egress_node]) {
            if !node.is_empty() && *node != route.node {
                let of_node = self.leftovers.entry(node.into()).or_default();
                of_node
                    .entry(address)
                    .or_default()
                    .insert((&route.pod_uid).into());
            }
        }
    }

    /// Whether an exit's Node may take a Pod for an earlier one with its IP.
    fn has_leftover(&self, address: IpAddr, uid: &Name, exit: &Exit) -> bool {
        let of_node = self.leftovers.get(&exit.node);
        let uids = of_node.and_then(|of_node| of_node.get(&address));
        uids.is_some_and(|uids| uids.iter().any(|other| other != uid))
    }

    /// Opens the way for the Pods whose predecessors' routes a Node has replaced by now.
    fn remove_leftovers(&mut self, node: &Name, applied: u64) {
        let (Some(unsent), Some(unapplied)) = (self.unsent.get(node), self.unapplied.get(node))
        else {
            return;
        };
        if self
            .lists_sent
            .get(node)
            .is_none_or(|number| applied < *number)
        {
            return;
        }

        let leftovers = self.leftovers.remove(node).unwrap_or_default();
        let (kept, replaced): (BTreeMap<_, _>, BTreeMap<_, _>) = leftovers
            .into_iter()
            .partition(|(address, _)| unsent.contains(address) || unapplied.contains_key(address));
        if !kept.is_empty() {
            self.leftovers.insert(node.clone(), kept);
        }

        for (address, uids) in replaced {
            let was_held = |pod: &&RoutedPod| uids.iter().any(|uid| *uid != pod.selection.uid);
            let Some(pod) = self.pods.get(&address).filter(was_held) else {
                continue;
            };
            if let Some(unsent) = self.unsent.get_mut(&pod.selection.node) {
                unsent.insert(address);
                self.changed_nodes.insert(pod.selection.node.clone());
            }
        }
    }

    /// A Pod that was deleted by force keeps the Egresses that it had.
    fn resolve_orphan(&self, address: IpAddr, orphan: PodAddress) -> PodAddress {
        match self
            .pods
            .get(&address)
            .map(|it| &it.selection)
            .filter(|it| (&it.node, &it.uid) == (&orphan.node, &orphan.uid))
        {
            Some(previous) => previous.clone(),
            None if self.reported.contains(&orphan.node) => PodAddress {
                is_orphan: false,
                ..orphan
            },
            None => PodAddress {
                egress: Some(UNKNOWN_EGRESS.into()),
                ..orphan
            },
        }
    }

    /// Records that [`Routes::adopt_routes`] has seen all selected Pods of a Node, so no Egress
    /// selects its other orphans.
    pub fn handle_complete_report(&mut self, node: &Name) {
        self.reported.insert(node.clone());
        for address in self.pods_by_node.get(node) {
            if let Some(orphan) = self
                .pods
                .get(&address)
                .map(|it| &it.selection)
                .filter(|it| it.is_orphan)
            {
                self.set_pod(
                    address,
                    Some(PodAddress {
                        egress: None,
                        is_orphan: false,
                        ..orphan.clone()
                    }),
                );
            }
        }
    }

    /// Applies a list of all Pods as a difference, so that the others keep their addresses and
    /// ports.
    pub fn set_all_pods(&mut self, listed: impl IntoIterator<Item = (IpAddr, PodAddress)>) {
        let mut unlisted: HashSet<IpAddr> = self.pods.keys().copied().collect();
        // Each Node is compared with the list, because it may have routes of which this leader
        // knows nothing.
        self.unsent.clear();
        self.is_listed = true;
        for (address, pod) in listed {
            unlisted.remove(&address);
            if self.pods.get(&address).is_none_or(|it| it.selection != pod) {
                self.set_pod(address, Some(pod));
            }
        }
        for address in BTreeSet::from_iter(unlisted) {
            self.set_pod(address, None);
        }
    }

    /// Records the digests of a Node's routes, so that only the differences are sent.
    pub fn record_digests(&mut self, node: &Name, digests: v1::RouteDigests) {
        let parsed = digests
            .by_address
            .into_iter()
            .filter_map(|(address, it)| Some((address.parse().ok()?, it)));
        self.unconfirmed.insert(node.clone());
        self.digests.insert(node.clone(), parsed.collect());
    }

    /// Adopts the routes that a Node has from a previous leader. They are used while the API server
    /// is unreachable.
    pub fn adopt_routes(&mut self, node: &Name, routes: Vec<v1::PodRoute>) {
        let is_first_report =
            !self.known_agents.contains(node) && self.known_agents.insert(node.clone());

        for route in routes {
            let Ok(address) = route.address.parse::<IpAddr>() else {
                continue;
            };
            let is_local = *route.node == **node;
            for (egress, source, block) in parse_sources(&route) {
                if is_local {
                    self.retract_source(
                        address,
                        &route,
                        &egress,
                        source,
                        Some(block).filter(|it| is_first_report && *it != 0),
                    );
                }
                let is_settled = self
                    .pods
                    .get(&address)
                    .and_then(|it| it.find_path(&egress)?.source)
                    .is_some();
                let key = (address, egress);
                if !is_settled && (is_local || !self.previous_sources.contains_key(&key)) {
                    self.previous_sources.insert(key, (source, block));
                }
            }
            let has_ended = self
                .pods
                .get(&address)
                .map_or(self.is_listed, |it| *it.selection.uid != *route.pod_uid);
            // Whether an Egress Node's Pod has ended may be known only later.
            if has_ended || !is_local {
                self.record_leftovers(address, &route);
            }

            let is_selected = !route.egress.is_empty() || !route.by_destination.is_empty();
            let is_this_orphan =
                |it: &PodAddress| it.is_orphan && it.node == *node && *it.uid == *route.pod_uid;
            let is_needed = self
                .pods
                .get(&address)
                .map_or(!self.is_listed, |it| is_this_orphan(&it.selection));
            if is_local && is_selected && is_needed {
                self.set_pod(address, Some(parse_selection(&route)));
            }
        }
    }

    /// Retracts a Pod's new egress IP if its Node still `used` another, or another `block` of it.
    /// An idle or restarting Node may report after a new leader has chosen, and may be the only one
    /// that knows what the Pod had.
    fn retract_source(
        &mut self,
        address: IpAddr,
        route: &v1::PodRoute,
        egress: &Name,
        used: IpAddr,
        block: Option<u32>,
    ) {
        let Some(pod) = self.pods.get_mut(&address) else {
            return;
        };
        if *pod.selection.uid != *route.pod_uid || *pod.selection.node != *route.node {
            return;
        }

        let is_balanced = self.balancer.balance_mode(egress) != Balance::First;
        let has_other_block = block.is_some_and(|it| it != self.balancer.port_block(used, address));
        let differs = |given: &mut IpAddr| {
            if *given == used {
                has_other_block
            } else {
                is_balanced
            }
        };

        let path = pod.paths.iter_mut().find(|it| it.egress == *egress);
        let Some(given) = path.and_then(|path| path.source.take_if(differs)) else {
            return;
        };
        if !pod.source_ips().contains(&given) {
            self.balancer.remove_pod(given, address);
        }
        self.dirty_pods.insert(address);
    }

    /// Assigns egress IPs and port blocks to the dirty Pods. The agents must have reported their
    /// routes before.
    pub fn assign_sources(&mut self) {
        let unsettled = std::mem::take(&mut self.dirty_pods);
        // Restore all previous assignments before making new ones.
        if !self.previous_sources.is_empty() {
            for address in &unsettled {
                self.restore_sources(*address);
            }
        }
        for address in unsettled {
            self.choose_sources(address);
        }
        self.rebalanced.clear();
        if self.is_listed {
            self.previous_sources = HashMap::new();
        }

        let Changes { routes, hosts } = self.balancer.certificates.review();
        for (pod, host) in routes {
            if let Some(unsent) = self.unsent.get_mut(&host) {
                unsent.insert(pod);
                self.changed_nodes.insert(host);
            }
        }
        self.changed_nodes.extend(hosts.iter().cloned());
        self.stale_serials.extend(hosts);
    }

    pub fn certificates(&self) -> &Certificates {
        &self.balancer.certificates
    }

    pub fn certificates_mut(&mut self) -> &mut Certificates {
        &mut self.balancer.certificates
    }

    /// The Nodes whose agents preserve all source ports.
    pub fn port_preserving_nodes(&self) -> &HashSet<Name> {
        &self.balancer.port_preserving_nodes
    }

    fn restore_sources(&mut self, address: IpAddr) {
        let Some(pod) = self.pods.get_mut(&address) else {
            return;
        };
        let name = pod.name();
        let mut sources = pod.source_ips();
        let mut halved = Vec::new();
        for path in pod.paths.iter_mut().filter(|it| it.source.is_none()) {
            let Some((source, block)) = self
                .previous_sources
                .remove(&(address, path.egress.clone()))
            else {
                continue;
            };
            path.source = Some(source);
            if sources.insert(source) {
                halved.extend(self.balancer.add_pod(source, address, name.clone(), block));
            }
        }
        for other in halved {
            self.update_indexes(other, true);
        }
    }

    fn choose_sources(&mut self, address: IpAddr) {
        let Some(pod) = self.pods.get(&address) else {
            return;
        };
        let paths: Vec<PodPath> = pod
            .paths
            .iter()
            .map(|path| self.choose_path(address, &pod.selection, path))
            .collect();
        if paths == pod.paths {
            return;
        }
        let next = RoutedPod {
            selection: pod.selection.clone(),
            programmed: pod.programmed.clone(),
            paths,
        };
        let had = pod.source_ips();
        let has = next.source_ips();
        let name = next.name();
        self.update_indexes(address, false);
        self.pods.insert(address, next);
        self.update_indexes(address, true);
        for source in had.difference(&has) {
            self.balancer.remove_pod(*source, address);
        }
        for source in has.difference(&had) {
            if let Some(halved) = self.balancer.add_pod(*source, address, name.clone(), 0) {
                self.update_indexes(halved, true);
            }
        }
    }

    fn choose_path(
        &self,
        address: IpAddr,
        pod: &PodAddress,
        PodPath { egress, source, .. }: &PodPath,
    ) -> PodPath {
        let may_move = self.rebalanced.contains(egress);
        let exit = self.balancer.choose_exit(Demand {
            egress,
            pod: address,
            node: &pod.node,
            source: *source,
            may_move,
        });
        PodPath {
            egress: egress.clone(),
            source: exit.map(|it| it.address).or(*source),
            exit: exit.cloned(),
        }
    }

    /// The egress IPs from which the Pods of a Node leave. They may repeat.
    pub fn ips_used_on(&self, node: &Name) -> impl Iterator<Item = IpAddr> {
        let pods = self
            .pods_by_node
            .0
            .get(node)
            .into_iter()
            .flatten()
            .filter_map(|at| self.pods.get(at));
        let paths = pods
            .filter(move |pod| pod.selection.node == *node)
            .flat_map(|pod| &pod.paths);
        paths.filter_map(|path| Some(path.exit.as_ref()?.address))
    }

    /// `NAMESPACE/NAME` of the Pod with this IP.
    pub fn pod_name(&self, address: IpAddr) -> Option<String> {
        self.pods.get(&address)?.name().name
    }

    /// Records whether a Node's agent preserves source ports. If so, the Egress Nodes must preserve
    /// them too.
    pub fn set_keeps_ports(&mut self, node: &Name, keeps: bool) {
        let nodes = &mut self.balancer.port_preserving_nodes;
        let has_changed = if keeps {
            nodes.insert(node.clone())
        } else {
            nodes.remove(node)
        };
        if has_changed {
            self.pods_by_node
                .get(node)
                .into_iter()
                .for_each(|address| self.update_indexes(address, true));
        }
    }

    pub fn retain_port_preserving_nodes(&mut self, exists: impl Fn(&Name) -> bool) {
        self.balancer.port_preserving_nodes.retain(exists);
    }

    /// Reads the balance mode of each Egress and the zone of each Node from the ledger.
    pub fn update_balancing(&mut self, placements: &Placements) {
        let balances = placements
            .steering
            .iter()
            .filter(|(_, it)| it.balance != Balance::First);
        let balances = balances
            .map(|(egress, it)| (egress.clone(), it.balance))
            .collect();
        let zones = placements
            .nodes
            .iter()
            .filter_map(|(node, host)| Some((node.clone(), host.zone()?.clone())));
        self.set_balances(balances, zones.collect());
    }

    fn set_balances(&mut self, balances: HashMap<Name, Balance>, zones: HashMap<Name, Name>) {
        for egress in changed_keys(&self.balancer.balances, &balances) {
            // A new leader has no Pods yet, and must not move those that it is about to adopt.
            let Some(pods) = self.pods_by_egress.0.get(&egress) else {
                continue;
            };
            self.dirty_pods.extend(pods);
            self.rebalanced.insert(egress);
        }
        let moved = changed_keys(&self.balancer.zones, &zones);
        for node in &moved {
            self.dirty_pods.extend(self.pods_by_node.get(node));
        }
        for (egress, _) in balances
            .iter()
            .filter(|(_, balance)| **balance == Balance::Zone)
        {
            if self
                .balancer
                .exits(egress)
                .iter()
                .any(|it| moved.contains(&it.node))
            {
                self.dirty_pods.extend(self.pods_by_egress.get(egress));
            }
        }
        self.balancer.balances = balances;
        self.balancer.zones = zones;
    }

    /// Records that a Node has programmed the routes of all orders up to `number`.
    pub fn mark_applied(&mut self, node: &Name, number: u64) {
        let unapplied = self.unapplied.entry(node.clone()).or_default();
        let mut applied: Vec<IpAddr> = unapplied
            .extract_if(.., |_, sent| *sent <= number)
            .map(|(pod, _)| pod)
            .collect();
        if number != 0 && self.unconfirmed.remove(node) {
            applied.extend(self.pods_by_node.get(node));
        }
        self.record_programmed(node, applied);
        self.remove_leftovers(node, number);
    }

    /// Remembers where a Node sends the traffic of those of these Pods whose routes it has applied.
    fn record_programmed(&mut self, node: &Name, pods: Vec<IpAddr>) {
        for address in pods {
            if self.is_applied(node, address) == Some(true)
                && let Some(pod) = self
                    .pods
                    .get_mut(&address)
                    .filter(|pod| pod.selection.node == *node)
            {
                pod.record_programmed();
            }
        }
    }

    /// The egress IPs that some Pod of a Node cannot reach by the last routes that its agent has
    /// programmed. Where this leader has not seen those, `has_moved` decides.
    pub fn list_stale_ips(
        &self,
        node: &Name,
        has_moved: impl Fn(IpAddr) -> bool,
    ) -> BTreeSet<IpAddr> {
        let addresses = self.pods_by_node.get(node);
        let pods = addresses
            .iter()
            .filter_map(|address| self.pods.get(address))
            .filter(|pod| pod.selection.node == *node);

        let mut stale = BTreeSet::new();
        for pod in pods {
            for (place, path) in pod.paths.iter().enumerate() {
                let is_stale = |exit: &&Exit| match pod.programmed.get(place) {
                    Some(programmed) => programmed.as_ref() != Some(&exit.node),
                    None => has_moved(exit.address),
                };
                stale.extend(path.exit.as_ref().filter(is_stale).map(|exit| exit.address));
            }
        }
        stale
    }

    pub fn is_connected(&self, node: &Name) -> bool {
        self.unsent.contains_key(node)
    }

    /// Whether a Node has programmed a Pod's route. `None` if its agent does not acknowledge
    /// orders.
    pub fn is_applied(&self, node: &Name, pod: IpAddr) -> Option<bool> {
        let is_sent = self.pods.contains_key(&pod)
            && self.unsent.get(node).is_some_and(|it| !it.contains(&pod));
        self.unapplied.get(node).map(|unapplied| {
            is_sent && !self.unconfirmed.contains(node) && !unapplied.contains_key(&pod)
        })
    }

    /// Replaces the available addresses of all Egresses.
    pub fn set_sources(&mut self, mut sources: Sources) {
        for egress in changed_keys(&self.balancer.sources, &sources) {
            self.set_exits(&egress, sources.remove(&egress).unwrap_or_default());
        }
        self.balancer.forget_unused_ips();
    }

    /// Replaces the available addresses of one Egress. One that is deleted has none.
    pub fn set_exits(&mut self, egress: &Name, exits: Vec<Exit>) {
        if self.balancer.exits(egress) == exits {
            return;
        }
        self.dirty_pods.extend(self.pods_by_egress.get(egress));
        if exits.is_empty() {
            self.balancer.sources.remove(egress);
        } else {
            self.balancer.sources.insert(egress.clone(), exits);
        }
    }

    /// The Node's next order will have all of its routes.
    pub fn reset_node(&mut self, node: &Name) {
        self.unsent.remove(node);
        self.lists_sent.remove(node);
        self.unapplied.remove(node);
        self.unconfirmed.remove(node);
        self.digests.remove(node);
    }

    pub fn take_changed_nodes(&mut self) -> BTreeSet<Name> {
        std::mem::take(&mut self.changed_nodes)
    }

    pub fn has_unsent(&self, node: &Name) -> bool {
        self.unsent.get(node).is_none_or(|pods| !pods.is_empty())
            || self.stale_serials.contains(node)
    }

    /// Adds the Node's unsent routes to an order.
    pub fn fill_order(&mut self, node: &Name, order: &mut v1::NodeOrder) {
        let unsent = self.unsent.insert(node.clone(), BTreeSet::new());
        let mut digests = self.digests.remove(node);
        let is_complete = unsent.is_none() && self.is_listed;
        let mut addresses = unsent.unwrap_or_else(|| self.pods_by_node.get(node));
        addresses.extend(
            digests
                .iter()
                .filter(|_| is_complete)
                .flat_map(BTreeMap::keys),
        );
        order.all_routes = is_complete && digests.is_none();
        if is_complete {
            self.lists_sent.insert(node.clone(), order.number);
        }
        // Until the list, a Node may have routes of which this leader knows nothing.
        if (self.stale_serials.remove(node) || is_complete) && self.is_listed {
            order.ports_serial = self.balancer.certificates.serial();
        }

        let mut unchanged = Vec::new();
        for address in addresses {
            let pod = self
                .pods
                .get(&address)
                .filter(|pod| pod.nodes().any(|it| it == node));
            let route = pod.map(|pod| {
                let is_open = |exit: &Exit| {
                    exit.node == *node || !self.has_leftover(address, &pod.selection.uid, exit)
                };
                pod.to_route(address, &self.balancer, Some(node), is_open)
            });
            let is_unchanged =
                digests
                    .as_mut()
                    .is_some_and(|digests| match route.as_ref().map(digest_route) {
                        Some(digest) => digests.insert(address, digest) == Some(digest),
                        None => digests.remove(&address).is_none(),
                    });
            match route {
                _ if is_unchanged => {
                    unchanged.push(address);
                    continue;
                }
                Some(route) => order.routes.push(route),
                None => order.ended_routes.push(address.to_string()),
            }
            if let Some(unapplied) = self.unapplied.get_mut(node) {
                unapplied.insert(address, order.number);
            }
        }

        // No acknowledgement will follow for these.
        self.record_programmed(node, unchanged);
        self.digests.extend(
            digests
                .filter(|_| !is_complete)
                .map(|it| (node.clone(), it)),
        );
    }

    pub fn build_route(&self, address: IpAddr) -> Option<v1::PodRoute> {
        Some(
            self.pods
                .get(&address)?
                .to_route(address, &self.balancer, None, |_| true),
        )
    }

    /// Adds a Pod to the indexes or removes it, and marks its route as unsent for the affected
    /// Nodes.
    fn update_indexes(&mut self, address: IpAddr, is_in: bool) {
        let Some(pod) = self.pods.get(&address) else {
            return;
        };
        for path in &pod.paths {
            self.pods_by_egress.set(&path.egress, address, is_in);
        }
        for node in pod.nodes() {
            self.pods_by_node.set(node, address, is_in);
            if let Some(unsent) = self.unsent.get_mut(node) {
                unsent.insert(address);
                self.changed_nodes.insert(node.clone());
            }
        }
    }
}

/// The keys whose values differ, or that only one of two maps has.
fn changed_keys<V: PartialEq>(one: &HashMap<Name, V>, other: &HashMap<Name, V>) -> BTreeSet<Name> {
    one.keys()
        .chain(other.keys())
        .filter(|key| one.get(*key) != other.get(*key))
        .cloned()
        .collect()
}
