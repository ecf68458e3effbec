//! The leader's end of the agents' streams: accepts them, handles each heartbeat (`NodeReport`),
//! and sends leases and updates (`NodeOrder`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_api::gateway::HAND_OVER_MAX;
use holdfast_api::v1;
use holdfast_statemachine::Name;
use holdfast_statemachine::attachment::PutAgent;
use ipnet::IpNet;
use tracing::debug;

use super::stream_state::Stream;
use super::{Coordinator, LedgerCopy};
use crate::floating_map::Mappings;
use crate::floating_map::Target;
use crate::lease::{Agent, IDLE_HEARTBEAT_INTERVAL, Identity};
use crate::messages::{Hello, Output, Proposal, Rows, StreamOutput};
use crate::options::to_millis;
use crate::placements::Host;
use crate::skew::flag_unsupported_agent;
use crate::topology::Portion;

/// The most unwatched agents that get a deferred order in one tick.
const DEFERRED_MAX: usize = 100;

fn refuse_rival(node: &Name) -> StreamOutput {
    StreamOutput::Refuse(format!(
        "another machine or an earlier boot of Node {node} may still hold a lease"
    ))
}

impl Coordinator {
    pub(super) fn handle_opened(&mut self, stream: u64, hello: Hello, now: Instant) {
        let node = hello.agent.node.clone();
        if hello
            .node_uid
            .as_ref()
            .zip(self.placements.nodes.get(&node))
            .is_some_and(|(uid, host)| **uid != *host.uid)
        {
            let why = format!(
                "the token belongs to a previous Node named {node}: delete this agent's Pod"
            );
            return self
                .outputs
                .push(Output::Stream(stream, StreamOutput::Refuse(why)));
        }
        self.outputs.extend(
            self.admission
                .enqueue(stream, hello)
                .map(|id| Output::Stream(id, StreamOutput::Close)),
        );
        if self.sessions.watchlist.contains(&node) {
            self.admit_stream(&node, now);
        }
    }

    pub(super) fn handle_closed(&mut self, node: &Name, stream: u64) {
        self.admission.remove_closed(node, stream);
        if self.streams.get(node).is_some_and(|open| open.id == stream) {
            self.close_stream(node);
        } else {
            self.outputs
                .push(Output::Stream(stream, StreamOutput::Close));
        }
    }

    /// Does one tick's share of the work that grows with the number of Nodes.
    pub(super) fn serve_unwatched(&mut self, now: Instant) {
        if self.has_deferred_change {
            self.propose_sessions(now);
        }
        // During a proposal, more agents would only wait for the ledger, and give up. With full
        // disks it never ends.
        let is_writing = self.pending_proposals.contains(&Rows::Sessions)
            && self.last_proposal == Proposal::Committed;
        while !is_writing && let Some(node) = self.admission.next_node(now) {
            self.admit_stream(&node, now);
        }
        if self.round.is_empty() && std::mem::take(&mut self.is_round_due) {
            self.round = self.streams.keys().cloned().collect();
        }
        let waiting = std::iter::from_fn(|| self.deferred.pop_first().or_else(|| self.round.pop()));
        self.due.extend(waiting.take(DEFERRED_MAX));
    }

    /// Accepts or refuses this Node's waiting stream, if it has one.
    pub(super) fn admit_stream(&mut self, node: &Name, now: Instant) {
        let Some((stream, hello)) = self.admission.begin_admission(node, now) else {
            return;
        };
        let answer = self.open_stream(stream, hello, now);
        if !matches!(answer, StreamOutput::Welcome(_)) {
            self.admission.end_admission(node);
        }
        self.outputs.push(Output::Stream(stream, answer));
    }

    fn open_stream(&mut self, id: u64, hello: Hello, now: Instant) -> StreamOutput {
        let Hello {
            agent:
                PutAgent {
                    node,
                    machine,
                    boot,
                },
            has_version,
            pod_uid,
            is_fresh,
            ..
        } = hello;
        if !self.is_known_node(&node) {
            return StreamOutput::Refuse(format!("Node {node} is not known to the controller"));
        }
        let identity = Identity { machine, boot };
        if is_fresh {
            self.sessions.witnesses.record_identity(&node, &identity);
        }
        let Some(lease) = self.sessions.open_stream(&node, identity, is_fresh, now) else {
            // The agent opens a fresh stream at once, which may prove a reboot.
            return if is_fresh {
                refuse_rival(&node)
            } else {
                StreamOutput::Close
            };
        };
        self.routes.reset_node(&node);
        self.bgp.mark_unsent(&node);
        let replaced = self.streams.insert(
            node,
            Stream {
                id,
                has_version,
                pod_uid,
                ..Stream::default()
            },
        );
        self.outputs
            .extend(replaced.map(|open| Output::Stream(open.id, StreamOutput::Close)));
        let lease_ms = to_millis(lease);
        let restart_lease_ms = Some(to_millis(self.options.restart_lease));
        StreamOutput::Welcome(v1::Welcome {
            lease_ms,
            restart_lease_ms,
            hand_over_max: HAND_OVER_MAX,
        })
    }

    fn close_stream(&mut self, node: &Name) {
        self.outputs.extend(
            self.streams
                .remove(node)
                .map(|open| Output::Stream(open.id, StreamOutput::Close)),
        );
        self.routes.reset_node(node);
        self.upgrading_nodes.remove(node);
        self.sessions.close_stream(node);
    }

    /// The agent of a deleted Node is served until it has released all its IPs.
    fn is_known_node(&self, node: &Name) -> bool {
        self.placements.nodes.contains_key(node)
            || self
                .sessions
                .agents
                .get(node)
                .is_some_and(|agent| agent.may_hold.as_ref().is_none_or(|held| !held.is_empty()))
    }

    pub(super) fn handle_heartbeat(
        &mut self,
        node: &Name,
        mut report: v1::NodeReport,
        mut extension: v1::ReportExtension,
        is_pod_running: impl Fn(&str) -> bool,
        now: Instant,
    ) {
        self.admission.end_admission(node);
        if !self.is_known_node(node) {
            return self.close_stream(node);
        }
        if !self.sessions.try_end_earlier_boot(node, &report, now) {
            let refusal = self
                .streams
                .get(node)
                .map(|open| Output::Stream(open.id, refuse_rival(node)));
            self.outputs.extend(refusal);
            return self.close_stream(node);
        }

        // COMPAT(0.7.0): afterwards, every agent without a version is unsupported.
        if self.streams.get(node).is_some_and(|open| !open.has_version) {
            flag_unsupported_agent(&mut report, &extension);
            // It reports no sandboxes, and also the epochs of IPs for which it would not probe.
            extension.sandboxes.get_or_insert_default();
            extension.earlier_epochs.clear();
        }

        let stop = self.plan_stop(node, &mut report, &extension, is_pod_running, now);
        if self
            .placements
            .nodes
            .get(node)
            .is_some_and(Host::is_excluded_from_witnesses)
        {
            report
                .witness
                .iter_mut()
                .for_each(|witness| witness.sets.clear());
        }
        self.admit_egress_nodes_named_in_routes(node, &report.routes, now);
        self.record_ports(node, &report);
        self.record_routes(node, &mut report);
        if let Some(sandboxes) = extension.sandboxes.take() {
            self.record_sandboxes(node, sandboxes);
        }
        self.emit_new_warnings(node, &report);
        self.traffic.handle_report(node, &mut report);
        if report.health.is_some() {
            self.record_mappings(node, extension.mappings.take());
            let faults = extension.faults.take().unwrap_or_default();
            if self.health.set_scoped_faults(node, faults) {
                self.request_reassignment(node);
            }
        }
        let has_new_health = self.record_health(node, &mut report, now);

        if self
            .sessions
            .handle_report(node, report, &extension, stop, now)
            || has_new_health
        {
            self.request_reassignment(node);
        }
        self.due.insert(node.clone());
    }

    /// A new leader learns which Node has a static IP only from the agents' routes.
    fn admit_egress_nodes_named_in_routes(
        &mut self,
        reporter: &Name,
        routes: &[v1::PodRoute],
        now: Instant,
    ) {
        for route in routes {
            let nodes = route
                .by_destination
                .iter()
                .map(|path| &path.egress_node)
                .chain([&route.egress_node]);
            for node in nodes.filter(|node| ***node != **reporter) {
                self.admit_stream(&node.into(), now);
            }
        }
    }

    fn record_routes(&mut self, node: &Name, report: &mut v1::NodeReport) {
        self.routes.mark_applied(node, report.applied);
        if let Some(health) = &report.health {
            self.routes.set_keeps_ports(node, health.keeps_source_ports);
        }
        self.routes
            .adopt_routes(node, std::mem::take(&mut report.routes));
        if let Some(digests) = report.route_digests.take() {
            self.routes.record_digests(node, digests);
        }
        if report.obeyed == 0 && report.health.is_some() {
            self.routes.handle_complete_report(node);
        }
        if let Some(stream) = self.streams.get_mut(node) {
            stream.topology.handle_report(&report.topology_digests);
            stream.floating_digest = stream.floating_digest.or(report.floating_digest);
        }
    }

    fn record_sandboxes(&mut self, node: &Name, reported: v1::Sandboxes) {
        let before = self.sandboxes.list_addresses(node).to_vec();
        let Some(sandboxes) = self.sandboxes.handle_report(node, reported) else {
            return;
        };
        self.outputs
            .push(Output::Sandboxes(node.clone(), sandboxes));
        if !self.floating.has_node(node) {
            return;
        }

        let [before, now] =
            [&before[..], self.sandboxes.list_addresses(node)].map(BTreeSet::from_iter);
        let changed: Vec<_> = before.symmetric_difference(&now).collect();
        let is_concerned = |target: &Target| {
            target.node == *node
                && changed
                    .iter()
                    .any(|(ip, uid)| target.uid == *uid || target.pod_ip == Some(*ip))
        };

        // The ledger has the Pod IP that applies without a record.
        if self
            .floating
            .list_targets()
            .any(|(_, target)| is_concerned(target))
        {
            self.ledger_copy = LedgerCopy::Stale;
        }
    }

    fn record_mappings(&mut self, node: &Name, mappings: Option<v1::FloatingMappings>) {
        let warnings = mappings
            .as_ref()
            .map_or(&[][..], |mappings| &mappings.warnings);
        self.traffic.set_floating_warnings(node, warnings);

        let mappings = mappings.map(Mappings::from);
        if let Some(agent) = self.sessions.agents.get_mut(node)
            && agent.mappings != mappings
        {
            agent.mappings = mappings;
            self.request_reassignment(node);
        }
    }

    /// Returns whether the Node's health has changed.
    fn record_health(&mut self, node: &Name, report: &mut v1::NodeReport, now: Instant) -> bool {
        let Some(mut health) = report.health.take() else {
            return false;
        };
        let idle = if self.sessions.watchlist.contains(node) {
            Duration::ZERO
        } else {
            IDLE_HEARTBEAT_INTERVAL
        };
        self.bgp.handle_report(node, &mut health);
        self.health.handle_report(node, health, idle, now)
    }

    /// Schedules an assignment after an agent's state has changed. A new leader does not watch the
    /// Node of a static IP yet, and its first order would revoke that IP unless the assignment runs
    /// first.
    fn request_reassignment(&mut self, node: &Name) {
        self.has_deferred_change = true;
        let may_hold = self
            .sessions
            .agents
            .get(node)
            .is_some_and(|agent| agent.may_hold.iter().any(|all| !all.is_empty()));
        self.has_changed |= may_hold || self.sessions.watchlist.contains(node);
    }

    pub(super) fn send_due_orders(&mut self, now: Instant) {
        self.due.append(&mut self.sessions.pending_orders);
        if self.states.is_initialized() {
            self.routes.assign_sources();
            self.due.append(&mut self.routes.take_changed_nodes());
        }
        for node in std::mem::take(&mut self.due) {
            if !self.sessions.agents.get(&node).is_some_and(|agent| {
                agent.has_stream() && !agent.has_outdated_stream(self.options.lease)
            }) {
                self.close_stream(&node);
            } else if let Some(stream) = self.streams.get(&node).map(|open| open.id) {
                let order = self.build_order(&node, now);
                let delegation = self.update_delegation(&node, order.as_ref(), now);
                let order = order.map(|order| {
                    let extension = self.build_extension(&node, &order);
                    StreamOutput::Order(Box::new(order), Box::new(extension))
                });
                let outputs = order.into_iter().chain(delegation);
                self.outputs
                    .extend(outputs.map(|output| Output::Stream(stream, output)));
            }
        }
    }

    /// After the first grant, delegates a watched Node to the renewer for as long as the
    /// coordinator would renew its lease too.
    fn update_delegation(
        &mut self,
        node: &Name,
        order: Option<&v1::NodeOrder>,
        now: Instant,
    ) -> Option<StreamOutput> {
        let stream = self.streams.get_mut(node)?;
        let agent = self.sessions.agents.get(node)?;

        // The renewer checks only the time, so it must stop as soon as the coordinator would.
        let is_watched = self.sessions.watchlist.contains(node);
        let renewable_until = agent.renewable_until(self.options.lease, now);
        let (true, Some(until)) = (is_watched, renewable_until) else {
            if !stream.is_delegated {
                return None;
            }
            debug!(%node, is_watched, "taking the lease back from the renewer");
            stream.is_delegated = false;
            return Some(StreamOutput::RevokeDelegation);
        };

        // A lease must not reach the agent before it knows which IPs are still its own.
        if !agent.has_assignments() {
            return None;
        }
        let number = order?.number;

        if !stream.is_delegated {
            debug!(%node, "delegating the lease to the renewer");
        }
        stream.is_delegated = true;
        Some(StreamOutput::Delegate { until, number })
    }

    fn build_extension(&mut self, node: &Name, order: &v1::NodeOrder) -> v1::OrderExtension {
        let agent = &self.sessions.agents[node];
        let mut extension = v1::OrderExtension {
            may_stop_without_restart_lease: order.lease != 0
                && agent.may_stop_without_restart_lease(),
            ..v1::OrderExtension::default()
        };
        if order.assignments.is_some() {
            let permitted = agent.long_lease.list_permitted();
            extension.long_lease_ips = permitted.map(|address| address.to_string()).collect();
        }

        let Some(stream) = self.streams.get_mut(node) else {
            return extension;
        };
        if stream.peer_ranges.as_ref() != Some(&self.peer_ranges) {
            let sent = stream.peer_ranges.insert(self.peer_ranges.clone());
            extension.peer_ranges.get_or_insert_default().cidrs =
                sent.iter().map(IpNet::to_string).collect();
        }
        if stream.pod_ranges != self.pod_ranges {
            stream.pod_ranges.clone_from(&self.pod_ranges);
            let ranges = self.pod_ranges.iter().flatten();
            extension.pod_ranges.get_or_insert_default().cidrs =
                ranges.map(IpNet::to_string).collect();
        }

        let is_observer = Some(self.health.is_gateway_observer(node));
        if stream.is_gateway_observer != is_observer {
            stream.is_gateway_observer = is_observer;
            extension.is_gateway_observer = is_observer;
        }
        extension
    }

    fn build_order(&mut self, node: &Name, now: Instant) -> Option<v1::NodeOrder> {
        let stream = self.streams.get_mut(node)?;

        let has_routes = self.states.is_initialized() && self.routes.has_unsent(node);
        let has_topology =
            self.states.is_initialized() && self.topology.has_unsent(&stream.topology);
        let awaits_pods = self
            .cluster
            .as_ref()
            .filter(|_| self.states.is_initialized())
            .map(|_| self.nodes_awaiting_pods.contains(node))
            .filter(|awaits| Some(*awaits) != stream.awaits_pods);
        let bgp = self.bgp.unsent_config(node);
        let stale_map = stream
            .floating_digest
            .filter(|digest| *digest != self.floating.digest());
        let has_stale_ranges = stream
            .peer_ranges
            .as_ref()
            .is_some_and(|sent| *sent != self.peer_ranges || stream.pod_ranges != self.pod_ranges);

        let has_new_role = stream
            .is_gateway_observer
            .is_some_and(|sent| sent != self.health.is_gateway_observer(node));

        let has_more = stale_map.is_some()
            || has_new_role
            || has_stale_ranges
            || has_routes
            || has_topology
            || awaits_pods.is_some()
            || bgp.is_some();
        let mut order = self.sessions.next_order(node, has_more, now)?;

        // An agent would interpret routes without assignments as an empty assignment.
        if self
            .sessions
            .agents
            .get(node)
            .is_some_and(Agent::has_assignments)
        {
            if has_topology {
                let portion = if self.sessions.watchlist.contains(node) {
                    Portion::AllParts
                } else {
                    Portion::SomeParts
                };
                self.topology
                    .fill_order(&mut stream.topology, portion, &mut order);
                self.deferred.extend(
                    self.topology
                        .has_unsent(&stream.topology)
                        .then(|| node.clone()),
                );
            }

            if has_routes && !self.topology.must_delay_routes(&stream.topology) {
                self.routes.fill_order(node, &mut order);
            }

            if let Some(known) = stale_map {
                order.floating = Some(self.floating.build_update(node, known));
                stream.floating_digest = Some(self.floating.digest());
            }

            // An agent that lacks a selected Pod's route would take its link for another Pod's.
            let awaits_pods = awaits_pods.filter(|_| !self.routes.has_unsent(node));
            order.awaits_pods = awaits_pods;
            order.bgp = bgp.inspect(|_| self.bgp.mark_sent(node));
            stream.awaits_pods = awaits_pods.or(stream.awaits_pods);
        }

        self.add_unused_ips(&mut order);
        Some(order)
    }
}
