//! The leader's end of the agents' gRPC streams: accepts them, handles each heartbeat (`NodeReport`), and sends leases
//! and updates (`NodeOrder`).

use std::time::{Duration, Instant};

use holdfast_api::v1::session_response::Response;
use holdfast_api::{refused, v1};
use holdfast_statemachine::Name;
use holdfast_statemachine::attachment::PutAgent;

use super::Term;
use crate::explain::Explainer;
use crate::lease::{Agent, IDLE, Identity, millis};
use crate::placements::Host;
use crate::recorder::Rows;
use crate::streams::{Event, Hello, Responses};
use crate::topology::{Portion, Sent};

/// How long the watch may take to show that the Pod of a stopping agent is being deleted.
const WATCH_LAG: Duration = Duration::from_secs(1);
/// How many unwatched agents are welcomed in one tick, and how many get an order that can wait. This bounds how long a
/// heartbeat of a Node that hosts IPs queues behind them.
const WELCOMES_MAX: usize = 50;
const DEFERRED_MAX: usize = 100;

pub(super) struct Stream {
    id: u64,
    responses: Responses,
    pod_uid: Option<String>,
    /// Until when the reports of a stopping agent count as ordinary heartbeats.
    stop_deadline: Option<Instant>,
    topology: Sent,
    /// The value last sent to it.
    awaits_pods: Option<bool>,
}

impl Term {
    pub(super) fn take(&mut self, event: Event) {
        match event {
            Event::Opened { hello, stream, responses } => {
                let node = hello.agent.node.clone();
                self.unwelcomed.insert(node.clone(), (hello, stream, responses));
                if self.sessions.watchlist.has(&node) {
                    self.welcome(&node);
                }
            }
            Event::Received { node, stream, .. } if self.streams.get(&node).is_none_or(|it| it.id != stream) => {}
            Event::Received { node, report: Some(report), .. } if self.knows(&node) => self.hear(node, *report),
            Event::Received { node, .. } => self.close(&node),
            Event::Describe(answer) => {
                let mut described = self.shown.describe(&self.gateway, &self.sessions, &self.health);
                if let Some(described) = &mut described {
                    self.bgp.describe(&mut described.sessions);
                    self.needs().describe(&self.decided, &self.sessions.agents, &mut described.sessions);
                }
                drop(answer.send(described));
            }
            Event::Explain { pod, destination, answer } => {
                let Term { decided, routes, health, shown: states, .. } = &*self;
                let cluster = self.cluster.as_ref().filter(|_| states.has_begun());
                let explainer =
                    cluster.map(|cluster| Explainer { cluster, decided, routes, health, states, now: Instant::now() });
                drop(answer.send(explainer.map(|it| self.bgp.explain(it.pod(&pod, destination), decided))));
            }
        }
    }

    /// Does one tick's share of the work that grows with the number of Nodes.
    pub(super) fn serve_unwatched(&mut self) {
        if self.has_deferred_change {
            self.record_sessions();
        }
        // More agents would only wait for the ledger, and give up.
        if !self.recorder.is_busy(Rows::Sessions) {
            for node in self.unwelcomed.keys().take(WELCOMES_MAX).cloned().collect::<Vec<_>>() {
                self.welcome(&node);
            }
        }
        if self.round.is_empty() && std::mem::take(&mut self.is_round_due) {
            self.round = self.streams.keys().cloned().collect();
        }
        let waiting = std::iter::from_fn(|| self.deferred.pop_first().or_else(|| self.round.pop()));
        self.due.extend(waiting.take(DEFERRED_MAX));
    }

    /// Schedules a round through all streams, because every Node may need an order.
    pub(super) fn defer_all(&mut self) {
        self.is_round_due = true;
    }

    /// Records that an agent's state has changed. A new leader does not watch the Node of a static IP yet, and its
    /// first order would take that IP away unless it is assigned before.
    fn note_change(&mut self, node: &Name) {
        self.has_deferred_change = true;
        let may_hold = self.sessions.agents.get(node).is_some_and(|it| it.may_hold.iter().any(|all| !all.is_empty()));
        self.has_changed |= may_hold || self.sessions.watchlist.has(node);
    }

    /// Accepts or refuses this Node's pending stream, if it has one.
    pub(super) fn welcome(&mut self, node: &Name) {
        if let Some((hello, stream, responses)) = self.unwelcomed.remove(node).filter(|it| !it.2.is_closed()) {
            let welcome = self.open(hello, stream, &responses).map_err(|why| refused(&why));
            drop(responses.try_send(welcome.map(|it| response(Response::Welcome(it)))));
        }
    }

    fn open(&mut self, hello: Hello, id: u64, responses: &Responses) -> Result<v1::Welcome, String> {
        let Hello { agent: PutAgent { node, machine, boot }, pod_uid, is_fresh } = hello;
        if !self.knows(&node) {
            return Err(format!("Node {node} is not known to the controller"));
        }
        let identity = Identity { machine, boot };
        if is_fresh {
            self.sessions.witnesses.note_identity(&node, &identity);
        }
        if !self.sessions.open(&node, identity, Instant::now()) {
            return Err(format!("another machine or an earlier boot of Node {node} may still hold a lease"));
        }
        self.routes.forget(&node);
        self.bgp.forget_sent(&node);
        let responses = responses.clone();
        self.streams.insert(
            node,
            Stream { id, responses, pod_uid, stop_deadline: None, topology: Sent::default(), awaits_pods: None },
        );
        let options = self.gateway.options;
        Ok(v1::Welcome { lease_ms: millis(options.lease), restart_lease_ms: Some(millis(options.restart_lease)) })
    }

    fn hear(&mut self, node: Name, mut report: v1::NodeReport) {
        let now = Instant::now();
        let mut is_leaving = self.cluster.as_ref().is_some_and(|it| it.nodes.get(&node).is_none_or(|it| it.leaving));
        // If an agent stops although its Pod is not being deleted, its Node stopped it, and it may be gone for minutes.
        if let Some(stream) = self.streams.get_mut(&node).filter(|_| !is_leaving && report.last_lease_ms > Some(0)) {
            let may_stay = |uid: &String| self.cluster.is_none() || self.gateway.view.runs_on_host(uid);
            let deadline = stream.stop_deadline.get_or_insert(now + WATCH_LAG);
            if stream.pod_uid.as_ref().is_some_and(may_stay) {
                is_leaving = now >= *deadline;
                report.last_lease_ms.take_if(|_| !is_leaving);
            } else {
                // A restart lease may be granted now, so no later report may count as an ordinary heartbeat.
                *deadline = now;
            }
        }
        if let Some(witness) = &mut report.witness {
            if self.decided.nodes.get(&node).is_some_and(Host::is_excluded_from_witnesses) {
                witness.sets.clear();
            }
            self.routes.note_applied(&node, report.applied);
        } else {
            self.health.retain(|other| *other != node);
        }
        self.routes.set_old_agent(&node, report.witness.is_none());
        self.routes.adopt(&node, std::mem::take(&mut report.routes));
        if report.obeyed == 0 && report.health.is_some() {
            self.routes.note_complete_report(&node);
        }
        if let Some(stream) = self.streams.get_mut(&node) {
            stream.topology.hear(&report.topology_digests);
        }
        let idle = if self.sessions.watchlist.has(&node) { Duration::ZERO } else { IDLE };
        let has_new_peers = report.health.as_mut().is_some_and(|health| self.bgp.hear(&node, health));
        let has_new_health = report.health.take().is_some_and(|health| self.health.hear(&node, health, idle, now));
        if self.sessions.hear(&node, report, is_leaving, now) || has_new_health || has_new_peers {
            self.note_change(&node);
        }
        self.due.insert(node);
    }

    /// The agent of a deleted Node is heard until it has given everything up.
    fn knows(&self, node: &Name) -> bool {
        self.decided.nodes.contains_key(node)
            || self.sessions.agents.get(node).is_some_and(|it| it.may_hold.as_ref().is_none_or(|held| !held.is_empty()))
    }

    fn close(&mut self, node: &Name) {
        self.streams.remove(node);
        self.routes.forget(node);
        self.sessions.close(node);
    }

    pub(super) fn send_order(&mut self, node: &Name) {
        let has_stream = self.sessions.agents.get(node).is_some_and(Agent::has_stream);
        let Some(stream) = self.streams.get_mut(node).filter(|_| has_stream) else { return self.close(node) };
        let has_routes = self.shown.has_begun() && self.routes.has_unsent(node);
        let has_topology = self.shown.has_begun() && self.topology.has_unsent(&stream.topology);
        let awaits_pods =
            self.cluster.as_ref().map(|_| self.awaiting.contains(node)).filter(|it| Some(*it) != stream.awaits_pods);
        let bgp = self.bgp.unsent(node);
        let has_more = has_routes || has_topology || awaits_pods.is_some() || bgp.is_some();
        let Some(mut order) = self.sessions.order(node, has_more, Instant::now()) else { return };
        // An agent would take routes without assignments to mean that it has none.
        if let Some(agent) = self.sessions.agents.get(node).filter(|agent| agent.has_assignments()) {
            if has_topology {
                let parts = if self.sessions.watchlist.has(node) { Portion::AllParts } else { Portion::SomeParts };
                let portion = if agent.is_of_earlier_release() { Portion::Whole } else { parts };
                self.topology.send(&mut stream.topology, portion, &mut order);
                self.deferred.extend(self.topology.has_unsent(&stream.topology).then(|| node.clone()));
            }
            if has_routes && !self.topology.holds_routes_back(&stream.topology) {
                self.routes.send(node, &mut order);
            }
            order.awaits_pods = awaits_pods;
            order.bgp = bgp.inspect(|_| self.bgp.note_sent(node));
            stream.awaits_pods = awaits_pods.or(stream.awaits_pods);
        }
        self.gateway.renewals.inc_by((order.lease != 0).into());
        // An agent that misses an order has to start a new stream.
        if stream.responses.try_send(Ok(response(Response::Order(order)))).is_err() {
            self.close(node);
        }
    }
}

fn response(response: Response) -> Box<v1::SessionResponse> {
    Box::new(v1::SessionResponse { response: Some(response) })
}
