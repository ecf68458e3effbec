//! The real ledger on a modelled log, and the engines of its leader, joined as `Term` joins them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_gateway::engine::{
    Coordinator, Input, Metrics, Output, Placements, Proposal, Renewer, Rows, StreamOutput, Turn,
};
use holdfast_gateway::{GatewayOptions, may_serve_agents};
use holdfast_k8s_selection::PodAddress;
use holdfast_statemachine::command::RaiseRules;

use holdfast_statemachine::session::Liveness;
use holdfast_statemachine::store::restored_rows;
use holdfast_statemachine::{Action, Adopt, Command, Entry, Key, Ledger, Mode, Name, Row, Source};
use rand::RngExt;

use crate::api::Api;
use crate::epochs::EpochChecker;
use crate::machine::{Machine, RESTART_LEASE};
use crate::network::{Network, Request, pop_due};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ControllerFault {
    NoLeader,
    /// The leader has lost its quorum, and will lead the same term again.
    NoQuorum,
    Paused,
    /// Only the coordinator is busy.
    Stalled,
    DisksFull,
    ApiDown,
    /// The bridge has listed the objects, but may not write to the ledger yet.
    ImportDelayed,
    /// A new leader's list of Pods takes this long. It can read single ones.
    Listing,
}

struct Leader {
    coordinator: Coordinator,
    renewer: Renewer,
    last_turn: Instant,
    inputs: VecDeque<Input>,
    /// One for each heartbeat in `inputs`.
    proposals: VecDeque<(Instant, (Rows, Action))>,
    listed_pods: Option<BTreeMap<IpAddr, PodAddress>>,
    /// The assignments that it has sent since they were last checked, each with its stream.
    assigned: Vec<(u64, v1::Assignment)>,
}

/// A leader that runs on in the minority of a partition. Its proposals never commit.
struct Deposed {
    leader: Leader,
    term: u64,
    /// Until then it takes itself for the leader.
    leads_until: Instant,
}

impl Leader {
    /// Queues the requests that have arrived on the streams of its term, and renews leases.
    fn run_renewer(
        &mut self,
        term: u64,
        is_leader: bool,
        machines: &[Machine],
        network: &mut Network,
    ) -> Option<()> {
        let now = network.now;
        let is_heard: Vec<bool> = machines
            .iter()
            .map(|it| it.reaches_leader(term, network))
            .collect();
        loop {
            let mut heard = network
                .streams
                .iter_mut()
                .filter(|(_, it)| it.term == term && is_heard[it.machine]);
            let (stream, machine, request) = heard
                .find_map(|(id, it)| Some((*id, it.machine, pop_due(&mut it.requests, now)?)))?;
            let node = machines[machine].name.clone();

            self.inputs.push_back(match request {
                Request::Hello(hello) => Input::Opened { stream, hello },
                Request::Close => Input::Closed { node, stream },
                Request::Heartbeat(report, extension) => {
                    let renewal = self.renewer.begin_renewal(stream, &report, now);
                    if let Some(grant) = renewal.and_then(|it| {
                        self.renewer
                            .finish_renewal(it, is_leader, self.last_turn, now)
                    }) {
                        network.send_response(
                            stream,
                            StreamOutput::Order(Box::new(grant), Box::default()),
                        );
                    }
                    Input::Heartbeat {
                        node,
                        stream,
                        report,
                        extension,
                        is_renewed: renewal.is_some(),
                    }
                }
            });
        }
    }

    /// Sends the outputs for streams, and returns the others. A deposed leader has no newer
    /// `ledger`.
    fn run_coordinator(
        &mut self,
        ledger: Option<&Ledger>,
        is_leader: bool,
        machines: &[Machine],
        network: &mut Network,
    ) -> Vec<Output> {
        let now = network.now;
        let is_pod_running = |uid: &str| {
            machines
                .iter()
                .any(|it| *it.name == *uid && it.is_pod_running())
        };
        for input in self.inputs.drain(..) {
            self.coordinator.handle_input(input, is_pod_running, now);
        }
        if let Some(ledger) = ledger.filter(|_| self.coordinator.needs_ledger()) {
            self.coordinator.read_ledger(ledger);
        }

        self.last_turn = now;
        let mut others = Vec::new();
        for output in self.coordinator.finish_turn(Turn {
            now,
            is_leader,
            wall_clock: network.wall_clock(),
            lag: Duration::ZERO,
        }) {
            if let Output::Stream(id, output) = output {
                if let StreamOutput::Order(order, _) = &output {
                    let assigned = order.assignments.iter().flat_map(|all| &all.items);
                    self.assigned.extend(assigned.map(|it| (id, it.clone())));
                }
                self.renewer.handle_output(id, &output);
                network.send_response(id, output);
            } else {
                others.push(output);
            }
        }
        others
    }

    /// Answers the coordinator's reads of single Pods, unless the API server is down.
    fn read_pods(&mut self, has_api: bool, machines: &[Machine]) {
        for (node, uid) in self.coordinator.take_pod_reads() {
            let machine = machines.iter().find(|machine| machine.name == node);
            if let Some(machine) = machine.filter(|_| has_api) {
                self.coordinator.record_stop_reads(
                    &node,
                    &uid,
                    Some(machine.is_pod_running()),
                    machine.reports_shutdown(),
                );
            }
        }
    }
}

pub struct Controller {
    pub options: GatewayOptions,
    pub small_cluster: usize,
    pub replica_hosts: BTreeSet<Name>,
    pub ledger: Ledger,
    pub faults: BTreeMap<ControllerFault, Instant>,
    pub failover_blocker: Option<String>,
    /// What an order has shown to be wrong.
    pub violation: Option<String>,
    pub epochs: EpochChecker,
    cluster_id: u64,
    index: u64,
    term: u64,
    published_term: u64,
    leader: Option<Leader>,
    deposed: Option<Deposed>,
    /// The cluster version of a new install.
    version: u32,
}

impl Controller {
    pub fn new(version: u32, network: &Network) -> Controller {
        let options = GatewayOptions {
            liveness: Liveness::Session,
            lease: Duration::from_secs(3),
            restart_lease: RESTART_LEASE,
            election: Duration::from_secs(1),
            vanish_share: 50,
        };
        let (small_cluster, faults, failover_blocker, cluster_id, index, leader) =
            Default::default();
        let mut controller = Controller {
            options,
            small_cluster,
            replica_hosts: BTreeSet::new(),
            ledger: Ledger::new(),
            faults,
            failover_blocker,
            violation: None,
            epochs: EpochChecker::default(),
            cluster_id,
            index,
            term: 1,
            published_term: 0,
            leader,
            deposed: None,
            version,
        };
        controller.restore(None, network);
        controller
    }

    pub fn has_fault(&self, fault: ControllerFault) -> bool {
        self.faults.contains_key(&fault)
    }

    fn is_leading(&self) -> bool {
        ![
            ControllerFault::NoLeader,
            ControllerFault::NoQuorum,
            ControllerFault::Paused,
        ]
        .into_iter()
        .any(|it| self.has_fault(it))
    }

    pub fn has_listed_pods(&self) -> bool {
        self.leader
            .as_ref()
            .is_some_and(|leader| leader.listed_pods.is_some())
    }

    /// Whether the status is the present leader's, and its bridge can write to the Pods.
    pub fn can_write_pods(&self) -> bool {
        self.serving_term() == Some(self.published_term)
            && self.has_listed_pods()
            && !self.has_fault(ControllerFault::ApiDown)
    }

    pub fn can_write(&self) -> bool {
        self.is_leading() && !self.has_fault(ControllerFault::DisksFull)
    }

    /// The term of a leader that accepts streams.
    pub fn serving_term(&self) -> Option<u64> {
        (self.leader.is_some() && self.is_leading()).then_some(self.term)
    }

    /// Commits an entry. Returns whether the ledger has accepted all its commands.
    pub fn commit(&mut self, actions: Vec<Action>, network: &Network) -> bool {
        let commands = actions.into_iter().map(|action| Command {
            source: Source::Kubernetes,
            only_in_term: None,
            action,
        });
        self.index += 1;
        let entry = Entry {
            index: self.index,
            term: self.term,
            proposed_at: network.wall_clock(),
            commands: commands.collect(),
        };
        let applied = self.ledger.apply(&entry);
        applied
            .changes
            .iter()
            .for_each(|change| network.trace(&change.event));
        if applied
            .changes
            .iter()
            .any(|it| Placements::is_affected_by(&it.event))
        {
            self.leader
                .iter_mut()
                .for_each(|it| it.inputs.push_back(Input::LedgerChanged));
        }
        applied.outcomes.iter().all(Result::is_ok)
    }

    /// Ends the term. Its pending proposals may still commit, and its streams may be left open.
    pub fn depose_leader(&mut self, next_election: Instant, network: &mut Network) {
        for (_, (_, action)) in self.leader.take().into_iter().flat_map(|it| it.proposals) {
            if network.random.random() && !self.has_fault(ControllerFault::DisksFull) {
                self.commit(vec![action], network);
            }
        }
        if network.random.random() {
            let streams: Vec<u64> = network.streams.keys().copied().collect();
            for id in streams {
                network.send_response(id, StreamOutput::Close);
            }
        }
        self.faults
            .retain(|fault, _| *fault >= ControllerFault::DisksFull);
        self.faults.insert(ControllerFault::NoLeader, next_election);
        self.failover_blocker = None;
        self.term += 1;
        network.term = self.term;
    }

    /// Cuts the leader off from the quorum. With a slow clock, its own lease outlasts the next
    /// election by up to an election timeout.
    pub fn isolate_leader(&mut self, network: &mut Network) {
        let Some(leader) = self.leader.take_if(|_| self.faults.is_empty()) else {
            return;
        };
        let next_election = network.draw_time(400) + self.options.election;
        let leads_until = next_election + (network.draw_time(950) - network.now);

        self.deposed = Some(Deposed {
            leader,
            term: self.term,
            leads_until,
        });
        self.faults.insert(ControllerFault::NoLeader, next_election);
        self.failover_blocker = None;
        self.term += 1;
        network.term = self.term;
    }

    /// The rows that `holdfast snapshot restore` makes of a backup of this moment.
    pub fn back_up(&self) -> Vec<(Key, Row)> {
        restored_rows(
            self.ledger.tables(),
            self.ledger.tables().clock().revision + 1_000_000_000,
        )
    }

    /// Without a backup, this is a new install.
    pub fn restore(&mut self, backup: Option<Vec<(Key, Row)>>, network: &Network) {
        self.cluster_id += 1;
        self.deposed = None;
        self.ledger =
            Ledger::from_rows(backup.unwrap_or_default()).expect("a ledger has written them");
        self.epochs
            .record_restore(self.ledger.tables().clock().revision);
        if self.ledger.tables().adoption().is_none() {
            let begin = Action::Adopt(Adopt::Begin {
                mode: Mode::Standalone,
            });
            assert!(self.commit(
                vec![Action::RaiseRules(RaiseRules { to: self.version }), begin],
                network
            ));
        }
    }

    /// Ends faults, runs the bridge, and elects a leader.
    pub fn advance_time(&mut self, api: &mut Api, network: &mut Network) {
        self.faults.retain(|_, until| network.now < *until);
        self.deposed
            .take_if(|it| network.now > it.leads_until + Duration::from_secs(10));
        let is_listing = self.has_fault(ControllerFault::Listing) && !self.has_listed_pods();
        let has_api = self.is_leading() && !self.has_fault(ControllerFault::ApiDown) && !is_listing;
        let may_sync =
            has_api && self.can_write() && !self.has_fault(ControllerFault::ImportDelayed);
        let has_synced = may_sync && std::mem::take(&mut api.has_changed);
        if has_synced {
            // The reconciler repeats the Pods' commands after the import.
            api.has_changed = api.floating.exists && !may_serve_agents(&self.ledger);
            assert!(self.commit(api.build_commands(&self.ledger), network));
        } else if self.can_write()
            && self
                .ledger
                .next_deadline()
                .is_some_and(|due| due <= network.wall_clock())
        {
            self.commit(Vec::new(), network);
        }
        if let Some(leader) = self
            .leader
            .as_mut()
            .filter(|it| has_api && (has_synced || it.listed_pods.is_none()))
        {
            leader.inputs.push_back(Input::Kubernetes(
                api.build_update(leader.listed_pods.as_ref()),
            ));
            leader.listed_pods = Some(api.list_pods());
        }
        if self.leader.is_none() && self.is_leading() && may_serve_agents(&self.ledger) {
            let Controller {
                options,
                cluster_id,
                small_cluster,
                ..
            } = *self;
            let seed = network.random.random();
            let now = network.now;
            // A later event may have brought the election forward.
            if let Some(deposed) = &mut self.deposed {
                deposed.leads_until = deposed.leads_until.min(now + Duration::from_millis(950));
            }

            let coordinator = Coordinator::new(
                options,
                Metrics::default(),
                &self.ledger,
                cluster_id,
                small_cluster,
                seed,
                now,
            );
            let (inputs, proposals, listed_pods) = Default::default();
            self.leader = Some(Leader {
                coordinator,
                renewer: Renewer::new(options.lease),
                last_turn: now,
                inputs,
                proposals,
                listed_pods,
                assigned: Vec::new(),
            });
            self.faults
                .entry(ControllerFault::Listing)
                .or_insert_with(|| network.draw_time(800));
        }
        network.streams.retain(|_, it| {
            it.is_open_at_agent || (it.term == self.term && !it.requests.is_empty())
        });
    }

    /// Handles what has arrived. The coordinator takes a turn if there is an input, or in any case
    /// on a tick.
    pub fn run_leader(
        &mut self,
        is_tick: bool,
        api: &mut Api,
        machines: &[Machine],
        network: &mut Network,
    ) {
        if let Some(Deposed {
            leader,
            term,
            leads_until,
        }) = &mut self.deposed
        {
            let is_leader = network.now < *leads_until;
            leader.run_renewer(*term, is_leader, machines, network);
            leader.run_coordinator(None, is_leader, machines, network);
        }
        if self.has_fault(ControllerFault::Paused) {
            return;
        }

        let is_leader = self.is_leading();
        let now = network.now;
        if let Some(leader) = &mut self.leader {
            leader.run_renewer(self.term, is_leader, machines, network);
        }
        self.end_proposals(network);

        let is_stalled = self.has_fault(ControllerFault::Stalled);
        let Some(leader) = self
            .leader
            .as_mut()
            .filter(|it| !is_stalled && (is_tick || !it.inputs.is_empty()))
        else {
            return;
        };
        let outputs = leader.run_coordinator(Some(&self.ledger), is_leader, machines, network);
        leader.coordinator.set_replica_hosts(&self.replica_hosts);
        leader.read_pods(
            !self.faults.contains_key(&ControllerFault::ApiDown),
            machines,
        );

        // A later epoch is one that an agent has from the previous ledger.
        let revision = self.ledger.tables().clock().revision;
        let assigned = leader.assigned.drain(..);
        for (id, assignment) in assigned.filter(|(_, it)| it.epoch <= revision) {
            let node = network
                .streams
                .get(&id)
                .map(|it| &machines[it.machine].name);
            let violation = node.and_then(|node| self.epochs.check_assignment(node, &assignment));
            self.violation = self.violation.take().or(violation);
        }

        for output in outputs {
            match output {
                Output::Propose(rows, action) => {
                    let is_refused = self.faults.contains_key(&ControllerFault::DisksFull);
                    let due = if is_refused {
                        now + Duration::from_millis(500)
                    } else {
                        network.draw_arrival()
                    };
                    leader.proposals.push_back((due, (rows, *action)));
                }
                Output::Status(status) => {
                    api.status = status;
                    self.published_term = self.term;
                }
                Output::Stream(..) | Output::Notice(_) | Output::Sandboxes(..) => {}
                Output::PodRangeWarning(text) => assert_eq!(text, None),
                Output::FailoverBlocker(why) => self.failover_blocker = why,
            }
        }
    }

    fn end_proposals(&mut self, network: &Network) -> Option<()> {
        while self.is_leading() {
            let (rows, action) = pop_due(&mut self.leader.as_mut()?.proposals, network.now)?;
            let outcome = if self.can_write() {
                Proposal::Committed
            } else {
                Proposal::Refused
            };
            assert!(
                outcome == Proposal::Refused || self.commit(vec![action], network),
                "it would be retried for ever"
            );
            self.leader
                .as_mut()?
                .inputs
                .push_back(Input::ProposalEnded(rows, outcome));
        }
        None
    }
}
