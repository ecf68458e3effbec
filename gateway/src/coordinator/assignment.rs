//! Assigns egress IPs, points the Pods' routes at them, and reports their state.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use holdfast_api::v1;
use holdfast_gateway_core::{HostingState, IpCause, IpOwner};
use holdfast_k8s_selection::PodSelection;
use holdfast_statemachine::Name;
use tracing::debug;

use super::Coordinator;
use crate::explain::Explainer;
use crate::explain_port;
use crate::messages::Turn;
use crate::placements::Item;
use crate::readiness::Evidence;
use crate::routes::{Exit, Sources};

impl Coordinator {
    pub(super) fn assign_ips(&mut self, turn: Turn) {
        let states = self.sessions.assign_ips(&self.placements, turn.now);
        self.has_deferred_change = false;
        self.sessions
            .update_watchlist(&self.placements, &states, turn.now);

        // A change of assignments affects only the watched Nodes, so only their orders are due now.
        let watched = self.sessions.watchlist.nodes().cloned();
        for node in watched.unwrap_or_else(|| self.streams.keys().cloned().collect()) {
            self.admit_stream(&node, turn.now);
            self.due.insert(node);
        }

        // A silent Node may still host an IP. So until every agent has reported or is lost, routes
        // and status stay as the previous leader left them.
        if !self.sessions.are_holders_known() {
            debug!("keeping the routes and the status until every agent has reported");
            self.states.record_interruptions(&self.placements, &states);
            return;
        }

        self.is_round_due |= !self.states.is_initialized();
        self.follow_port_hosts(&states, turn.now);
        self.update_route_sources(&states);
        self.publish_states(states, turn);
    }

    fn update_route_sources(&mut self, states: &[HostingState]) {
        let mut sources = Sources::new();
        let mut failed = Vec::new();
        for (item, state) in self.placements.addresses.iter().zip(states) {
            // No route leads to a floating IP, which its Pod's own Node applies.
            let Some(egress) = item.owner.egress() else {
                continue;
            };

            let has_failed = matches!(state, HostingState::Failed(..));
            let exit = state.node().map(|node| Exit {
                address: item.address,
                node: node.clone(),
                is_hosted: state.host().is_some(),
                has_failed,
                epoch: self.find_epoch(item, node),
                keeps_ports: self.keeps_ports(item),
            });
            let exits = sources.entry(egress.clone()).or_default();
            if has_failed {
                failed.extend(exit.map(|exit| (egress, exit)));
            } else {
                exits.extend(exit);
            }
        }

        // A failed IP keeps the Pods that have no other.
        failed.retain(|(egress, exit)| {
            let mut others = sources[*egress].iter();
            others.all(|other| other.address.is_ipv4() != exit.address.is_ipv4())
        });
        for (egress, exit) in failed {
            sources.entry(egress.clone()).or_default().push(exit);
        }
        self.routes.set_sources(sources);
    }

    /// The holder of an IP that is about to move has it in an earlier epoch than the ledger.
    fn find_epoch(&self, item: &Item, node: &Name) -> u64 {
        let agent = self.sessions.agents.get(node);
        let assigned = agent.and_then(|agent| agent.assignment_of(item.address));
        assigned.unwrap_or(&item.assignment).epoch
    }

    fn publish_states(&mut self, mut states: Vec<HostingState>, turn: Turn) {
        let faulty = self.health.cut_off_nodes(turn.now);
        for (item, state) in self.placements.addresses.iter().zip(&mut states) {
            let HostingState::Hosted(node) = state else {
                continue;
            };
            if let Some(cause) = self.find_fault(item, node, &faulty, turn.now) {
                *state = HostingState::Impaired(node.clone(), cause);
            }
        }

        let evidence = Evidence::new(&self.placements, &self.sessions, &self.health, turn.now);
        let states = self
            .readiness
            .review_states(&self.floating, evidence, states);

        self.outputs.extend(self.states.update(
            &self.metrics,
            turn,
            &self.sessions,
            &self.placements,
            &self.traffic,
            states,
        ));
    }

    /// `None` until every agent has reported or is lost.
    pub fn describe(
        &self,
        selected_pods: BTreeMap<Name, u32>,
        now: Instant,
    ) -> Option<v1::DescribeResponse> {
        let mut described =
            self.states
                .describe(&self.placements, &self.sessions, &self.health, now)?;
        described.selected_pods = selected_pods
            .into_iter()
            .map(|(egress, pods)| (egress.to_string(), pods))
            .collect();
        self.add_warnings(&mut described.sessions);
        self.bgp.annotate_sessions(&mut described.sessions);
        Some(described)
    }

    /// `None` until every agent has reported or is lost, and the Pods are listed.
    pub fn explain_pod(
        &self,
        pod: &PodSelection,
        destination: Option<IpAddr>,
        now: Instant,
    ) -> Option<v1::PodEgress> {
        let Coordinator {
            placements,
            routes,
            health,
            states,
            traffic,
            ..
        } = self;
        let cluster = self.cluster.as_ref()?;
        if !states.is_initialized() {
            return None;
        }

        let explainer = Explainer {
            cluster,
            placements,
            agents: &self.sessions.agents,
            floating: &self.floating,
            sandboxes: &self.sandboxes,
            peer_ranges: &self.peer_ranges,
            routes,
            health,
            states,
            traffic,
            now,
        };
        Some(
            self.bgp
                .annotate_paths(explainer.explain_pod(pod, destination), placements),
        )
    }

    /// `None` until every agent has reported or is lost, and the Pods are listed.
    pub fn explain_port(&self, source: SocketAddr) -> Option<v1::ExplainPortResponse> {
        if self.cluster.is_none() || !self.states.is_initialized() {
            return None;
        }

        let mut items = self.placements.addresses.iter();
        let Some(item) = items.find(|item| item.address == source.ip()) else {
            return Some(explain_port::describe_unknown_ip(source));
        };
        Some(if let IpOwner::Pod { namespace, name } = &item.owner {
            let target = self.floating.get(item.address);
            explain_port::describe_floating_ip(item.address, namespace, name, target)
        } else {
            explain_port::describe_egress_port(source, &self.routes)
        })
    }

    fn find_mapping_fault(&self, address: IpAddr, node: &Name) -> Option<IpCause> {
        if self.floating.get(address)?.pod_ip.is_none() {
            return Some(IpCause::NoPodIp);
        }
        let faults = &self.health.latest_report(node)?.floating_faults;
        if faults.is_empty() {
            return None;
        }
        faults
            .get(&address.to_string())
            .cloned()
            .map(IpCause::Fault)
    }

    /// The traffic of Cilium's own policies needs no netfilter.
    fn find_bypass(&self, item: &Item) -> Option<IpCause> {
        if matches!(item.owner, IpOwner::CiliumPolicy { .. }) {
            return None;
        }
        self.cni_bypass.clone().map(IpCause::CniBypass)
    }

    /// Finds the reason why a hosted egress IP passes no traffic.
    fn find_fault(
        &self,
        item: &Item,
        node: &Name,
        faulty: &HashMap<Option<&str>, BTreeSet<&Name>>,
        now: Instant,
    ) -> Option<IpCause> {
        let pool_fault = match &item.pool {
            Some(pool) if item.is_floating() => {
                self.health.find_floating_pool_fault(node, pool, now)
            }
            Some(pool) => self.health.find_pool_fault(node, pool, now),
            None => None,
        };
        if let Some(fault) = pool_fault {
            return Some(IpCause::Fault(fault));
        }
        if let Some(cause) = self.find_bypass(item) {
            return Some(cause);
        }
        if let Some(fault) = self.health.find_ip_fault(node, item.address) {
            return Some(IpCause::Fault(fault.clone()));
        }
        if let Some(cause) = self.find_mapping_fault(item.address, node) {
            return Some(cause);
        }

        // The host works, but the Nodes of the IP's Pods may not.
        let mut others = [None, Some(&**node)]
            .into_iter()
            .filter_map(|peer| faulty.get(&peer))
            .flatten()
            .copied()
            .chain(self.health.list_nodes_with_ip_faults());
        if let Some(cause) =
            others.find_map(|other| self.find_pod_node_fault(item.address, node, other, now))
        {
            return Some(cause);
        }

        // No agent knows of a fault, so only the traffic can show one.
        let mut measured = self.traffic.faults_of(item.address);
        let outage = measured.find(|fault| self.traffic.is_outage(item.address, fault))?;
        Some(IpCause::Fault(outage.message.clone()))
    }

    /// Why the Pods on `pod_node` cannot use an IP that `host` has.
    fn find_pod_node_fault(
        &self,
        address: IpAddr,
        host: &Name,
        pod_node: &Name,
        now: Instant,
    ) -> Option<IpCause> {
        let fault = match self.health.find_ip_fault(pod_node, address) {
            Some(fault) => fault.clone(),
            None => self.health.find_path_fault(pod_node, address, host, now)?,
        };

        // The fault harms the IP only if a Pod there uses it.
        if !self.routes.ips_used_on(pod_node).any(|ip| ip == address) {
            return None;
        }
        Some(IpCause::FaultOfPodNode {
            node: pod_node.clone(),
            fault,
        })
    }
}
