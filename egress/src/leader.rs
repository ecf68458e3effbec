//! The gateway during one term of a leader: one task that joins the streams, the ledger and the bridge to the sessions.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::v1::session_response::Response;
use holdfast_api::{refused, v1};
use holdfast_bridge::gateway::{Cluster, Update};
use holdfast_raft::Node;
use holdfast_statemachine::session::{Liveness, PutSessions};
use holdfast_statemachine::{Action, Command, Ledger, Name, Revision, Source};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tonic::Status;
use tracing::warn;

use super::routes::{Exit, Routes, Sources};
use super::sessions::{AddressState, Sessions};
use crate::lease::millis;
use crate::placements::{Place, Placements};
use crate::status::{AddressStates, Gateway};

/// How often leases are looked at.
const TICK: Duration = Duration::from_millis(25);
/// A tick that is this late shows that the leader did not run.
const STALL: Duration = Duration::from_millis(250);
/// The most changes of the ledger that are looked through. After more, it is read again in any case.
const CHANGES_MAX: usize = 256;
/// When the gateway is turned on, placements wait this long for the agents of their Nodes.
const FIRST_SESSIONS: Duration = Duration::from_mins(1);
/// How long one proposal may take, and the pause before the next.
const PROPOSAL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(500);

/// The way to one agent's stream.
pub type Responses = mpsc::Sender<Result<v1::SessionResponse, Status>>;

/// What the gRPC service passes to the [`Term`].
#[allow(missing_docs, reason = "the fields are named for what they are")]
pub enum Event {
    Opened {
        node: Name,
        boot: Name,
        stream: u64,
        responses: Responses,
    },
    /// Without a report, the stream has ended.
    Received {
        node: Name,
        stream: u64,
        report: Option<v1::NodeReport>,
    },
    Describe(oneshot::Sender<Option<v1::DescribeResponse>>),
}

struct Stream {
    id: u64,
    responses: Responses,
    has_topology: bool,
}

/// The gateway during one Raft term in which this replica leads.
pub struct Term {
    node: Node,
    number: u64,
    began: Instant,
    gateway: Arc<Gateway>,
    sessions: Sessions,
    streams: HashMap<Name, Stream>,
    decided: Placements,
    revision: Revision,
    liveness: Liveness,
    /// It is `None` until the bridge has listed the Pods.
    cluster: Option<Cluster>,
    topology: v1::Topology,
    routes: Routes,
    shown: AddressStates,
    /// Whether the sessions have to be assigned again, and the Nodes for which there may be an order.
    has_changed: bool,
    due: BTreeSet<Name>,
}

/// Proposes sessions until the ledger has them. Giving up would leave it unknown what the ledger has.
pub async fn record(node: Node, term: u64, put: PutSessions) {
    let command = Command { source: Source::Kubernetes, only_in_term: Some(term), action: Action::PutSessions(put) };
    loop {
        drop(node.leadership().wait_for(|leads| *leads == Some(term)).await);
        let proposed = node.propose_here(vec![command.clone()], Instant::now() + PROPOSAL).await;
        let why = match proposed.map(|it| it.outcomes.into_iter().find_map(Result::err)) {
            Ok(None) => return,
            Ok(Some(rejection)) => rejection.to_string(),
            Err(error) => error.to_string(),
        };
        warn!(why, "the sessions of agents are not recorded yet");
        sleep(PAUSE).await;
    }
}

impl Term {
    /// It does nothing until it is run.
    pub fn new(node: Node, number: u64, gateway: Arc<Gateway>) -> Term {
        node.clone().read(|ledger| {
            let (began, recorded) = (Instant::now(), ledger.sessions().map(|(node, it)| (node.clone(), it.clone())));
            Term {
                node,
                number,
                began,
                sessions: Sessions::new(gateway.options, recorded, began),
                gateway,
                streams: HashMap::new(),
                decided: Placements::read(ledger),
                revision: ledger.tables().clock().revision,
                liveness: ledger.liveness(),
                cluster: None,
                topology: v1::Topology::default(),
                routes: Routes::default(),
                shown: AddressStates::default(),
                has_changed: true,
                due: BTreeSet::new(),
            }
        })
    }

    /// Runs until it is dropped. It outlasts a lost quorum, after which the replica may lead the same term again.
    pub async fn run(mut self, mut events: mpsc::Receiver<Event>) {
        let (mut updates, mut revisions) = (self.gateway.view.subscribe(), self.node.subscribe());
        let (mut ticks, mut ticked, mut recording) = (interval(TICK), Instant::now(), JoinSet::new());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        revisions.mark_changed();
        loop {
            tokio::select! {
                Some(event) = events.recv() => self.take(event),
                Some(update) = updates.recv() => self.update(update),
                Ok(()) = revisions.changed() => {}
                Some(Ok(())) = recording.join_next() => {
                    self.sessions.recorded();
                    self.has_changed = true;
                }
                _ = ticks.tick() => {}
            }
            // All that was received before now is heard before anybody is lost.
            let now = Instant::now();
            (0..events.len()).filter_map(|_| events.try_recv().ok()).for_each(|event| self.take(event));
            // This is asked after the heartbeats have come, so their leases were armed before any later leader's election.
            let leads = self.node.leads_now() == Some(self.number);
            if now - ticked >= TICK / 2 {
                if !leads || now - ticked > STALL {
                    self.sessions.excuse(now - ticked);
                }
                self.has_changed |= self.sessions.expire(&self.decided, now) || self.wanted_liveness() != self.liveness;
                ticked = now;
            }
            if !leads {
                continue;
            }
            let newest = *revisions.borrow_and_update();
            self.follow_ledger(newest);
            if std::mem::take(&mut self.has_changed) {
                self.assign();
                if recording.is_empty() {
                    let (sessions, liveness) = (self.sessions.propose(), self.wanted_liveness());
                    if std::mem::replace(&mut self.liveness, liveness) != liveness || !sessions.is_empty() {
                        recording.spawn(record(self.node.clone(), self.number, PutSessions { liveness, sessions }));
                    }
                }
            }
            let has_routes = self.cluster.is_some() && self.shown.has_begun();
            for node in std::mem::take(&mut self.due) {
                self.send_order(&node, has_routes);
            }
        }
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Opened { node, boot, stream, responses } => {
                let welcome = if !self.knows(&node) {
                    Err(refused(&format!("the ledger has no Node {node}")))
                } else if self.sessions.open(&node, boot, Instant::now()) {
                    self.routes.forget(&node);
                    self.streams.insert(node, Stream { id: stream, responses: responses.clone(), has_topology: false });
                    Ok(Response::Welcome(v1::Welcome { lease_ms: millis(self.gateway.options.lease) }))
                } else {
                    Err(refused(&format!("another machine or an earlier boot of Node {node} may still hold a lease")))
                };
                drop(responses.try_send(welcome.map(|it| v1::SessionResponse { response: Some(it) })));
            }
            Event::Received { node, stream, .. } if self.streams.get(&node).is_none_or(|it| it.id != stream) => {}
            Event::Received { node, report: Some(report), .. } if self.knows(&node) => {
                let is_leaving =
                    self.cluster.as_ref().is_some_and(|it| it.nodes.get(&node).is_none_or(|it| it.leaving));
                self.has_changed |= self.sessions.hear(&node, report, is_leaving, Instant::now());
                self.due.insert(node);
            }
            Event::Received { node, .. } => self.close(&node),
            Event::Describe(answer) => drop(answer.send(self.shown.describe(&self.sessions))),
        }
    }

    /// The agent of a deleted Node is heard until it has given everything up.
    fn knows(&self, node: &Name) -> bool {
        self.decided.nodes.contains_key(node)
            || self.sessions.agents.get(node).is_some_and(|it| it.may_hold.as_ref().is_none_or(|held| !held.is_empty()))
    }

    fn close(&mut self, node: &Name) {
        self.streams.remove(node);
        self.routes.forget(node);
        if let Some(agent) = self.sessions.agents.get_mut(node) {
            agent.close();
        }
    }

    fn update(&mut self, update: Update) {
        if update.whole {
            (self.routes, self.has_changed) = (Routes::default(), true);
        }
        for (address, pod) in update.pods {
            self.routes.set_pod(address, pod);
        }
        if update.cluster.is_some() {
            self.cluster = update.cluster;
            self.update_topology();
        }
        self.due.extend(self.streams.keys().filter(|node| self.routes.has_unsent(node)).cloned());
    }

    fn follow_ledger(&mut self, newest: Revision) {
        if newest <= self.revision {
            return;
        }
        let changes = self.node.store().changes(self.revision, CHANGES_MAX).unwrap_or_default();
        match changes.last().filter(|last| last.revision >= newest) {
            Some(last) if !changes.iter().any(|change| Placements::depends_on(&change.event)) => {
                self.revision = last.revision;
            }
            _ => {
                (self.decided, self.revision) =
                    self.node.read(|it: &Ledger| (Placements::read(it), it.tables().clock().revision));
                self.has_changed = true;
                self.update_topology();
            }
        }
    }

    fn update_topology(&mut self) {
        let Some(cluster) = &self.cluster else { return };
        let nodes = cluster.nodes.iter().map(|(name, node)| v1::topology::Node {
            name: name.to_string(),
            addresses: node.addresses.iter().map(ToString::to_string).collect(),
        });
        let networks = cluster.networks.iter().map(ToString::to_string).chain(self.decided.pod_pools.iter().cloned());
        let topology = v1::Topology {
            nodes: nodes.collect(),
            networks: networks.collect(),
            pools: self.decided.egress_pools.clone(),
        };
        if self.topology != topology {
            self.topology = topology;
            self.streams.values_mut().for_each(|stream| stream.has_topology = false);
            self.due.extend(self.streams.keys().cloned());
        }
    }

    /// Sessions count in the ledger once the Nodes with placements have them, so that turning them on moves nothing.
    fn wanted_liveness(&self) -> Liveness {
        let waits = |place: &Place| matches!(place, Place::On(node) if self.sessions.agents.get(node).is_none_or(|it| !it.takes()));
        let is_early =
            || self.began.elapsed() < FIRST_SESSIONS && self.decided.addresses.iter().any(|it| waits(&it.place));
        if self.liveness == Liveness::Kubelet && (!self.decided.is_adopted || is_early()) {
            return Liveness::Kubelet;
        }
        self.gateway.options.liveness
    }

    fn assign(&mut self) {
        let standings = self.sessions.assign(&self.decided);
        self.due.extend(self.streams.keys().cloned());
        // Until every agent has reported or is lost, routes and status stay as the former leader left them.
        if self.sessions.are_known() {
            let mut sources = Sources::new();
            for (it, standing) in self.decided.addresses.iter().zip(&standings) {
                let realised = matches!(standing, AddressState::Carried(_));
                let source = standing.node().map(|node| Exit { address: it.address, node: node.clone(), realised });
                sources.entry(it.egress.clone()).or_default().extend(source);
            }
            self.routes.set_sources(sources);
            self.shown.update(&self.gateway, self.number, &self.sessions, &self.decided, standings);
        }
    }

    fn send_order(&mut self, node: &Name, has_routes: bool) {
        let agent = self.sessions.agents.get_mut(node).filter(|agent| agent.has_stream());
        let Some((agent, stream)) = agent.zip(self.streams.get_mut(node)) else { return self.close(node) };
        let has_more = has_routes && (!stream.has_topology || self.routes.has_unsent(node));
        let Some(mut order) = agent.order(has_more) else { return };
        if has_more {
            order.topology = (!std::mem::replace(&mut stream.has_topology, true)).then(|| self.topology.clone());
            self.routes.send(node, &mut order);
        }
        self.gateway.renewals.inc_by((order.lease != 0).into());
        // An agent that misses an order has to begin anew.
        if stream.responses.try_send(Ok(v1::SessionResponse { response: Some(Response::Order(order)) })).is_err() {
            self.close(node);
        }
    }
}
