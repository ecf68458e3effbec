//! The runtime of one Raft term. The renewer runs on the caller's thread, and the coordinator on
//! one of its own.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use holdfast_gateway_core::{IpStatuses, KubernetesView};
use holdfast_raft::Node;
use holdfast_statemachine::command::ObjectId;
use holdfast_statemachine::{Name, Revision, Store};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking, yield_now};
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::coordinator::{Coordinator, EVIDENCE_TIMEOUT, TICK, may_serve_agents};
use crate::gateway::Gateway;
use crate::messages::{Input, Output, Proposal, Rows, StreamOutput, Turn};
use crate::options::to_millis;
use crate::placements::Placements;
use crate::recorder::propose;
use crate::renewer::Renewer;
use crate::replica_nodes::find_replica_hosts;
use crate::responder::Responder;
use crate::streams::Event;
use crate::watchlist::SMALL_CLUSTER;

/// The most requests that wait for the coordinator. Half are reserved for renewals, and last 100
/// Nodes for minutes.
const QUEUE_MAX: usize = 65_536;
/// The most changes of the ledger that are inspected. After more, it is read again in any case.
const CHANGES_MAX: usize = 1_024;
/// A new leader looks this many times as far back for ended sessions.
const HISTORY_PAGES: u64 = 32;

enum Request {
    Input(Input),
    Query(Box<dyn FnOnce(&Coordinator) + Send>),
}

/// The gateway during one Raft term in which this replica leads.
#[derive(Clone)]
pub struct Term {
    node: Node,
    number: u64,
    gateway: Arc<Gateway>,
    /// The coordinator has handled all inputs that arrived before this time.
    caught_up: watch::Sender<Instant>,
    /// The time since which the oldest request for a heartbeat has waited to be sent.
    oldest_poll: watch::Sender<Option<Instant>>,
    /// Makes the coordinator read its queue before the next tick.
    urgent_request: Arc<Notify>,
}

impl Term {
    /// Creates a term, which does nothing until it is run.
    pub fn new(node: Node, number: u64, gateway: Arc<Gateway>) -> Term {
        Term {
            node,
            number,
            gateway,
            caught_up: watch::Sender::new(Instant::now()),
            oldest_poll: watch::Sender::new(None),
            urgent_request: Arc::default(),
        }
    }

    /// Runs until it is dropped, or the ledger no longer satisfies [`may_serve_agents`]. It
    /// outlasts a lost quorum, after which the replica may lead the same term again.
    pub async fn run(self, events: mpsc::Receiver<Event>) {
        let (requests, queued) = mpsc::channel(QUEUE_MAX);
        let (outputs, unsent) = mpsc::unbounded_channel();
        let term = self.clone();
        let coordinator = spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build();
            runtime
                .expect("it needs no file and no thread")
                .block_on(term.run_coordinator(queued, outputs));
        });
        self.gateway.note_stream();
        self.run_renewer(events, requests, unsent).await;
        if let Err(Ok(panic)) = coordinator
            .await
            .map_err(tokio::task::JoinError::try_into_panic)
        {
            std::panic::resume_unwind(panic);
        }
    }

    fn is_leader(&self) -> bool {
        self.node.leads_now() == Some(self.number)
    }

    /// Ends when the coordinator does.
    async fn run_renewer(
        &self,
        mut events: mpsc::Receiver<Event>,
        requests: mpsc::Sender<Request>,
        mut outputs: mpsc::UnboundedReceiver<(u64, StreamOutput)>,
    ) -> Option<()> {
        let mut renewer = Renewer::new(self.gateway.options.lease);
        let mut responder = Responder::default();
        let mut connections_ready = pin!(self.gateway.lag_monitor.await_ready_tasks());
        loop {
            let oldest_poll = responder.oldest_poll();
            self.oldest_poll
                .send_if_modified(|last| std::mem::replace(last, oldest_poll) != oldest_poll);

            let event = tokio::select! {
                Some(event) = events.recv() => event,
                output = outputs.recv() => {
                    let (stream, output) = output?;
                    renewer.handle_output(stream, &output);
                    self.send_output(&mut responder, stream, output);
                    continue;
                }
                () = &mut connections_ready, if responder.has_backlog() => {
                    responder.send_batch();
                    connections_ready.set(self.gateway.lag_monitor.await_ready_tasks());
                    continue;
                }
            };

            // The heartbeats of idle agents wait for a tick, because waking a thread costs more
            // than handling one.
            let can_wait = matches!(&event, Event::Reported { stream, .. } if responder.may_delay_heartbeat(*stream));

            let mut renewal = None;
            let request = match event {
                Event::Opened {
                    hello,
                    stream,
                    responses,
                } => {
                    responder.add_stream(stream, responses);
                    Request::Input(Input::Opened { stream, hello })
                }
                Event::Reported {
                    node,
                    stream,
                    report,
                    extension,
                } => {
                    renewal = renewer
                        .begin_renewal(stream, &report, Instant::now())
                        .map(|renewal| (stream, renewal));
                    if !responder.has_stream(stream)
                        || (renewal.is_none() && requests.capacity() < QUEUE_MAX / 2)
                    {
                        responder.close_stream(stream);
                        continue;
                    }
                    Request::Input(Input::Heartbeat {
                        node,
                        stream,
                        report,
                        extension,
                        is_renewed: renewal.is_some(),
                    })
                }
                Event::Closed { node, stream } => Request::Input(Input::Closed { node, stream }),
                Event::Describe(answer) => {
                    let view = self.gateway.view.clone();
                    Request::Query(Box::new(move |coordinator| {
                        drop(
                            answer.send(coordinator.describe(view.selected_pods(), Instant::now())),
                        );
                    }))
                }
                Event::Explain {
                    pod,
                    destination,
                    answer,
                } => Request::Query(Box::new(move |coordinator| {
                    drop(answer.send(coordinator.explain_pod(&pod, destination, Instant::now())));
                })),
                Event::ExplainPort { source, answer } => {
                    Request::Query(Box::new(move |coordinator| {
                        drop(answer.send(coordinator.explain_port(source)));
                    }))
                }
            };
            requests.send(request).await.ok()?;
            if !can_wait {
                self.urgent_request.notify_one();
            }

            let caught_up = *self.caught_up.borrow();
            if let Some((stream, renewal)) = renewal
                && let Some(grant) =
                    renewer.finish_renewal(renewal, self.is_leader(), caught_up, Instant::now())
            {
                let order = StreamOutput::Order(Box::new(grant), Box::default());
                self.send_output(&mut responder, stream, order);
            }
        }
    }

    fn send_output(&self, responder: &mut Responder, stream: u64, output: StreamOutput) {
        if matches!(&output, StreamOutput::Order(order, _) if order.lease != 0) {
            self.gateway.metrics.renewals.inc();
        }
        responder.handle_output(stream, output, Instant::now());
    }

    /// The longest time for which a heartbeat may have waited to be read, or the request for one to
    /// be sent.
    fn measure_lag(&self, now: Instant) -> Duration {
        let of_polls = self
            .oldest_poll
            .borrow()
            .map_or(Duration::ZERO, |since| now - since);
        self.gateway.lag_monitor.max_lag(now).max(of_polls)
    }

    /// Ends when the renewer does, or when an import begins. The renewer cannot check that, because
    /// it must never wait for the ledger's lock.
    async fn run_coordinator(
        &self,
        mut requests: mpsc::Receiver<Request>,
        outputs: mpsc::UnboundedSender<(u64, StreamOutput)>,
    ) {
        let Term { node, gateway, .. } = self;
        let _exclusive = gateway.coordinator_lock.lock().await;
        let mut updates = gateway.view.subscribe();
        let mut revisions = node.subscribe();
        let mut proposals = JoinSet::new();
        let mut revision = *revisions.borrow();
        // The loop sees only the changes after that revision.
        if !node.read(may_serve_agents) {
            return;
        }

        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut coordinator = self.start_coordinator();
        let store = node.store().clone();
        let mut history = JoinSet::new();
        history.spawn_blocking(move || list_ended_sessions(&store, revision));
        let mut pod_reads = JoinSet::<(Name, String, Option<bool>, bool)>::new();
        let mut replica_hosts = pin!(find_replica_hosts(node, &*gateway.view));
        let mut unpublished = None;

        while !requests.is_closed() {
            let first = tokio::select! {
                () = self.urgent_request.notified() => None,
                Some(update) = updates.recv() => Some(Request::Input(Input::Kubernetes(update))),
                Some(Ok((rows, ended))) = proposals.join_next() => Some(Request::Input(Input::ProposalEnded(rows, ended))),
                Some(Ok(ended)) = history.join_next() => {
                    coordinator.set_ended_sessions(ended);
                    None
                }
                Some(Ok((node, uid, is_running, is_shutting_down))) = pod_reads.join_next() => {
                    coordinator.record_stop_reads(&node, &uid, is_running, is_shutting_down);
                    None
                }
                hosts = &mut replica_hosts => {
                    coordinator.set_replica_hosts(&hosts);
                    replica_hosts.set(find_replica_hosts(node, &*gateway.view));
                    None
                }
                Ok(()) = revisions.changed() => None,
                _ = ticks.tick() => None,
            };

            let now = Instant::now();
            let newest = *revisions.borrow_and_update();
            let changes = self.take_changes(revision, newest);
            revision = newest;

            let queued = (0..requests.len()).map_while(|_| requests.try_recv().ok());
            // A turn may visit every IP, so one update for each would fall behind a large rollout.
            let pods = (0..updates.len()).map_while(|_| updates.try_recv().ok());
            for request in first
                .into_iter()
                .chain(pods.map(Input::Kubernetes).map(Request::Input))
                .chain(queued)
                .chain(changes.map(Request::Input))
            {
                self.handle_request(&mut coordinator, request);
            }

            for (node, uid) in coordinator.take_pod_reads() {
                pod_reads.spawn(read_stop_evidence(gateway.view.clone(), node, uid));
            }

            if coordinator.needs_ledger() {
                if !node.read(may_serve_agents) {
                    break;
                }
                node.read(|ledger| coordinator.read_ledger(ledger));
            }
            let wall_clock = to_millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
            let turn = Turn {
                now,
                is_leader: self.is_leader(),
                wall_clock,
                lag: self.measure_lag(now),
            };

            if let Some(ranges) = gateway.view.pod_ranges() {
                coordinator.set_pod_ranges(ranges);
            }
            let cni = gateway.view.cni_verdict();
            let is_cni_known = cni.is_some();
            if let Some(verdict) = cni {
                coordinator.set_cni_bypass(verdict.err());
            }
            for output in coordinator.finish_turn(turn) {
                self.execute_output(output, &outputs, &mut proposals, &mut unpublished);
            }

            // Otherwise each new leader would show a bypassed IP as working, and open its Pod's
            // readiness gate for good.
            if is_cni_known
                && turn.is_leader
                && let Some(statuses) = unpublished.take()
            {
                gateway.view.publish(self.number, statuses);
            }
            self.caught_up
                .send_replace(now.checked_sub(turn.lag).unwrap_or(now));

            // The proposals share this thread, and an urgent request may be ready after every turn.
            yield_now().await;
        }

        self.clear_gauges();
    }

    /// Takes the view's changes, and those of the ledger between two revisions.
    fn take_changes(&self, after: Revision, newest: Revision) -> impl Iterator<Item = Input> {
        let view = &self.gateway.view;
        let speakers = view.take_changed_speakers().into_iter();
        let speakers = speakers.map(|node| Input::Speaker(node.clone(), view.speaker(&node)));

        let unready = view.take_unready_networks().map(Input::UnreadyNetworks);
        let ledger = self
            .has_relevant_change(after, newest)
            .then_some(Input::LedgerChanged);
        speakers.chain(unready).chain(ledger)
    }

    fn handle_request(&self, coordinator: &mut Coordinator, request: Request) {
        let is_pod_running = |uid: &str| self.gateway.view.runs_on_host(uid);
        match request {
            Request::Input(input) => {
                coordinator.handle_input(input, is_pod_running, Instant::now());
            }
            Request::Query(answer) => answer(&*coordinator),
        }
    }

    /// Resets the gauges and the failover blocker, which only a leader knows.
    fn clear_gauges(&self) {
        let gateway = &self.gateway;
        gateway.set_failover_blocker(None);
        gateway.count(&[], &[]);
        gateway.metrics.set_fault_gauges(&[]);
        gateway.metrics.set_floating_gauges(&[]);
    }

    fn start_coordinator(&self) -> Coordinator {
        let options = self.gateway.options;
        let metrics = self.gateway.metrics.clone();
        let cluster_id = self.node.cluster().map_or(0, |id| id.0);
        let small = if simulates_large_cluster() {
            0
        } else {
            SMALL_CLUSTER
        };
        self.node.read(|ledger| {
            Coordinator::new(
                options,
                metrics,
                ledger,
                cluster_id,
                small,
                rand::random(),
                Instant::now(),
            )
        })
    }

    fn has_relevant_change(&self, after: Revision, newest: Revision) -> bool {
        if newest <= after {
            return false;
        }
        let changes = self
            .node
            .store()
            .changes(after, CHANGES_MAX)
            .unwrap_or_default();

        // Pods matter only for their floating IPs, so a cluster without any does not pay for them.
        let is_relevant = |event: &holdfast_statemachine::Event| match event {
            holdfast_statemachine::Event::Put(ObjectId::Pod(..)) => self
                .node
                .read(|ledger| !ledger.tables().floating().is_empty()),
            _ => Placements::is_affected_by(event),
        };
        changes.last().is_none_or(|last| last.revision < newest)
            || changes.iter().any(|change| is_relevant(&change.event))
    }

    fn execute_output(
        &self,
        output: Output,
        streams: &mpsc::UnboundedSender<(u64, StreamOutput)>,
        proposals: &mut JoinSet<(Rows, Proposal)>,
        unpublished: &mut Option<IpStatuses>,
    ) {
        match output {
            Output::Stream(stream, output) => drop(streams.send((stream, output))),
            Output::Propose(rows, action) => {
                let node = self.node.clone();
                let term = self.number;
                proposals.spawn(async move { (rows, propose(&node, term, *action).await) });
            }
            Output::Status(statuses) => *unpublished = Some(statuses),
            Output::PodRangeWarning(text) => self.gateway.view.publish_pod_range_warning(text),
            Output::Sandboxes(node, sandboxes) => self.gateway.view.put_sandboxes(node, sandboxes),
            Output::Notice(notice) => self.gateway.view.notify(notice),
            Output::FailoverBlocker(why) => self.gateway.set_failover_blocker(why),
        }
    }
}

/// Returns the arguments of [`Coordinator::record_stop_reads`].
async fn read_stop_evidence(
    view: Arc<dyn KubernetesView>,
    node: Name,
    uid: String,
) -> (Name, String, Option<bool>, bool) {
    let (is_running, is_shutting_down) = tokio::join!(
        timeout(EVIDENCE_TIMEOUT, view.read_is_pod_running(&node, &uid)),
        timeout(EVIDENCE_TIMEOUT, view.read_is_shutting_down(&node)),
    );
    (
        node,
        uid,
        is_running.ok().flatten(),
        is_shutting_down == Ok(Some(true)),
    )
}

/// The revision at which each Node's last session ended, as far as the latest changes show.
fn list_ended_sessions(store: &Store, newest: Revision) -> BTreeMap<Name, Revision> {
    let mut ended = BTreeMap::new();
    let pages = (1..=HISTORY_PAGES)
        .map(|page| page * CHANGES_MAX as u64)
        .take_while(|back| *back < newest + CHANGES_MAX as u64);
    for changes in
        pages.map_while(|back| store.changes(newest.saturating_sub(back), CHANGES_MAX).ok())
    {
        for change in changes.into_iter().rev() {
            if let holdfast_statemachine::Event::SessionEnded { node } = change.event {
                ended.entry(node).or_insert(change.revision);
            }
        }
    }
    ended
}

/// A failpoint of debug builds, by which agents idle and skip heartbeats in a test's small cluster.
#[doc(hidden)]
pub fn simulates_large_cluster() -> bool {
    cfg!(debug_assertions) && std::env::var_os("FAILPOINT_LARGE_CLUSTER").is_some()
}
