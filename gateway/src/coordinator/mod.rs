//! The coordinator engine: admits agents, grants first leases, detects lost Nodes, assigns IPs and
//! routes Pods.
//!
//! A *turn* is a batch of inputs, a read of the ledger if it needs one, and
//! [`Coordinator::finish_turn`]. A slow turn delays failovers and new Pods, but no renewal.
//!
//! | file | does |
//! |---|---|
//! | `admission` | queues new streams |
//! | `shutdown` | tells an agent's restart from its Node's shutdown |
//! | `streams` | accepts streams, handles heartbeats, and sends orders |
//! | `stream_state` | holds the state of one stream |
//! | `proposals` | keeps the ledger's sessions, witnesses and exclusions current |
//! | `assignment` | assigns IPs, and reports their state |
//! | `ports` | keeps the port certificates current |
//! | `warnings` | reports the faults that move no IP |

mod admission;
mod assignment;
mod ports;
mod proposals;
mod shutdown;
mod stream_state;
mod streams;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_gateway_core::{Cluster, Update};
use holdfast_statemachine::session::Liveness;
use holdfast_statemachine::{Ledger, Name, Revision};
use ipnet::IpNet;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::admission::Admission;
pub(crate) use self::shutdown::EVIDENCE_TIMEOUT;
use self::stream_state::Stream;
use crate::bgp::Bgp;
use crate::failed_ips::FailedIps;
use crate::floating_map::{FloatingMap, Target};
use crate::health::Health;
use crate::lease::Agent;
use crate::messages::{Input, Output, Proposal, Rows, STALL_THRESHOLD, Turn};
use crate::metrics::Metrics;
use crate::options::GatewayOptions;
use crate::placements::{Placements, build_floating_targets, list_peer_ranges};
use crate::readiness::Readiness;
use crate::routes::Routes;
use crate::sandboxes::Sandboxes;
use crate::sessions::Sessions;
use crate::status::AddressStates;
use crate::topology::Topology;
use crate::traffic::Traffic;
use crate::watchlist::Watchlist;
use crate::witnesses::WitnessSets;

/// The longest time between two turns.
pub const TICK: Duration = Duration::from_millis(25);
/// How often witnesses and faults are reviewed.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);
/// Above this lag of the agents' streams, unwatched agents are served only once per review.
const LAG_MAX: Duration = Duration::from_millis(100);

/// Whether a leader may serve agents from this ledger. Until its import ends, a restored one has
/// the Egresses of its backup, so the agents must continue as in an outage.
pub fn may_serve_agents(ledger: &Ledger) -> bool {
    ledger.tables().adoption().is_some_and(|row| row.complete)
}

/// How current the coordinator's copy of the ledger is.
#[derive(Clone, Copy, PartialEq)]
enum LedgerCopy {
    Stale,
    JustRead,
    Current,
}

pub struct Coordinator {
    options: GatewayOptions,
    metrics: Metrics,
    /// Generates the keys of witness sets.
    random: StdRng,
    started_at: Instant,
    last_tick: Instant,
    last_review: Instant,
    outputs: Vec<Output>,

    placements: Placements,
    ledger_copy: LedgerCopy,
    liveness: Liveness,
    pending_proposals: BTreeSet<Rows>,
    last_proposal: Proposal,
    /// `None` until the bridge has listed the Pods.
    cluster: Option<Cluster>,
    /// The Nodes on which a selected Pod has no address yet.
    nodes_awaiting_pods: BTreeSet<Name>,
    /// The Nodes whose CNI says that it is not ready.
    unready_networks: BTreeSet<Name>,

    admission: Admission,
    streams: BTreeMap<Name, Stream>,
    sessions: Sessions,
    health: Health,
    failed_ips: FailedIps,
    bgp: Bgp,
    topology: Topology,
    floating: FloatingMap,
    readiness: Readiness,
    /// The Pods of the floating IPs, from the read of the ledger until the turn applies them.
    read_targets: BTreeMap<IpAddr, Target>,
    peer_ranges: Vec<IpNet>,
    /// As in `PodRanges`. `None` until the bridge has listed them.
    pod_ranges: Option<Vec<IpNet>>,
    routes: Routes,
    sandboxes: Sandboxes,
    /// COMPAT(0.7.0): the Nodes that run that release, or report `is_upgrading`.
    upgrading_nodes: BTreeSet<Name>,
    states: AddressStates,
    traffic: Traffic,
    /// How the CNI hides the Pods' traffic from the agents, with the remedy.
    cni_bypass: Option<String>,
    /// See [`Coordinator::take_pod_reads`].
    pod_reads: Vec<(Name, String)>,
    calico_warnings: BTreeMap<Name, String>,
    node_with_unknown_range: Option<Name>,
    /// The revision at which a Node without an agent lost its session under an earlier leader.
    ended_sessions: BTreeMap<Name, Revision>,

    /// Whether the IPs must be reassigned, and the Nodes that may have a pending order.
    has_changed: bool,
    due: BTreeSet<Name>,
    /// The same for unwatched agents, whose updates are deferred to the next review and
    /// rate-limited.
    has_deferred_change: bool,
    deferred: BTreeSet<Name>,
    /// The streams left in the current round. A round ends before the next begins, or frequent
    /// changes would starve some streams.
    round: Vec<Name>,
    is_round_due: bool,
}

impl Coordinator {
    /// With up to `small_cluster` Nodes, no agent is idle. `seed` must be secret.
    pub fn new(
        options: GatewayOptions,
        metrics: Metrics,
        ledger: &Ledger,
        cluster_id: u64,
        small_cluster: usize,
        seed: [u8; 32],
        now: Instant,
    ) -> Coordinator {
        let placements = Placements::from_ledger(ledger, None);
        let mut floating = FloatingMap::default();
        floating.replace(build_floating_targets(&ledger.list_floating_ips()));

        let witnesses = WitnessSets::new(cluster_id, ledger.witnesses(), now);
        let recorded = ledger
            .sessions()
            .map(|(node, session)| (node.clone(), session.clone()));
        let mut sessions = Sessions::new(
            options,
            recorded,
            witnesses,
            Watchlist::new(small_cluster),
            metrics.clone(),
            now,
        );
        sessions.read_floating_settings(ledger);
        sessions.inherit_long_leases(ledger.long_leases(), now);

        let mut random = StdRng::from_seed(seed);
        let mut routes = Routes::default();
        *routes.certificates_mut() = ports::read_certificates(ledger, &placements, random.random());
        sessions.update_watchlist(&placements, &[], now);
        routes.update_balancing(&placements);

        Coordinator {
            options,
            bgp: Bgp::new(metrics.clone()),
            metrics,
            random,
            started_at: now,
            last_tick: now,
            last_review: now,
            outputs: Vec::new(),
            placements,
            ledger_copy: LedgerCopy::Current,
            liveness: ledger.liveness(),
            pending_proposals: BTreeSet::new(),
            last_proposal: Proposal::Committed,
            cluster: None,
            nodes_awaiting_pods: BTreeSet::new(),
            unready_networks: BTreeSet::new(),
            admission: Admission::default(),
            streams: BTreeMap::new(),
            sessions,
            health: Health::default(),
            failed_ips: FailedIps::default(),
            topology: Topology::default(),
            readiness: Readiness::new(&floating),
            floating,
            read_targets: BTreeMap::new(),
            peer_ranges: list_peer_ranges(ledger),
            pod_ranges: None,
            routes,
            sandboxes: Sandboxes::default(),
            upgrading_nodes: BTreeSet::new(),
            states: AddressStates::default(),
            traffic: Traffic::default(),
            cni_bypass: None,
            pod_reads: Vec::new(),
            calico_warnings: BTreeMap::new(),
            node_with_unknown_range: None,
            ended_sessions: BTreeMap::new(),
            has_changed: true,
            due: BTreeSet::new(),
            has_deferred_change: false,
            deferred: BTreeSet::new(),
            round: Vec::new(),
            is_round_due: false,
        }
    }

    /// `is_pod_running` returns whether the API has an agent's Pod, by its UID, without a
    /// `deletionTimestamp`. `now` must be read after the input was taken from its queue.
    pub fn handle_input(
        &mut self,
        input: Input,
        is_pod_running: impl Fn(&str) -> bool,
        now: Instant,
    ) {
        match input {
            Input::Opened { stream, hello } => self.handle_opened(stream, hello, now),
            Input::Heartbeat {
                node,
                stream,
                report,
                extension,
                is_renewed,
            } => {
                let is_current = self
                    .streams
                    .get(&node)
                    .is_some_and(|open| open.id == stream);
                if is_current {
                    self.handle_heartbeat(&node, *report, *extension, is_pod_running, now);
                }
                // The Node has that lease, even if its heartbeat has just been ignored.
                if is_renewed && let Some(agent) = self.sessions.agents.get_mut(&node) {
                    agent.record_renewal(is_current, self.options.lease, now);
                }
            }
            Input::Closed { node, stream } => self.handle_closed(&node, stream),
            Input::Kubernetes(update) => self.handle_cluster_update(update),
            Input::Speaker(node, config) => {
                self.bgp.set_speaker(&node, config);
                self.schedule_order(node);
            }
            Input::ProposalEnded(rows, outcome) => self.handle_proposal_end(rows, outcome, now),
            Input::UnreadyNetworks(nodes) => {
                self.unready_networks = nodes;
                self.has_changed = true;
            }
            Input::LedgerChanged => self.ledger_copy = LedgerCopy::Stale,
        }
    }

    /// The orders of unwatched agents are deferred, so that they cannot delay a failover.
    fn schedule_order(&mut self, node: Name) {
        if self.sessions.watchlist.contains(&node) {
            self.due.insert(node);
        } else {
            self.deferred.insert(node);
        }
    }

    fn handle_cluster_update(&mut self, update: Update) {
        if update.whole {
            self.routes.set_all_pods(
                update
                    .pods
                    .into_iter()
                    .filter_map(|(address, pod)| Some((address, pod?))),
            );
            self.due
                .extend(std::mem::take(&mut self.nodes_awaiting_pods));
        } else {
            update
                .pods
                .into_iter()
                .for_each(|(address, pod)| self.routes.set_pod(address, pod));
        }
        for (node, awaits) in update.awaited {
            _ = if awaits {
                self.nodes_awaiting_pods.insert(node.clone())
            } else {
                self.nodes_awaiting_pods.remove(&node)
            };
            self.due.insert(node);
        }
        if update.cluster.is_some() {
            self.cluster = update.cluster;
            self.ledger_copy = LedgerCopy::Stale;
            self.is_round_due = true;
        }
    }

    pub(crate) fn set_ended_sessions(&mut self, ended: BTreeMap<Name, Revision>) {
        self.ended_sessions = ended;
    }

    /// A bypass changes only the status, because no other Node would do better.
    pub(crate) fn set_cni_bypass(&mut self, bypass: Option<String>) {
        self.has_changed |= bypass != self.cni_bypass;
        self.cni_bypass = bypass;
    }

    pub(crate) fn set_pod_ranges(&mut self, ranges: Vec<IpNet>) {
        self.is_round_due |= self.pod_ranges.as_ref() != Some(&ranges);
        self.pod_ranges = Some(ranges);
    }

    /// Takes the names or IPs of the machines on which the replicas run.
    pub fn set_replica_hosts(&mut self, hosts: &BTreeSet<Name>) {
        let Some(cluster) = &self.cluster else { return };
        let ips: Vec<IpAddr> = hosts.iter().filter_map(|host| host.parse().ok()).collect();

        let nodes = cluster.nodes.iter().filter(|(name, node)| {
            hosts.contains(*name) || node.addresses.iter().any(|address| ips.contains(address))
        });
        self.sessions.witnesses.replica_nodes = nodes.map(|(name, _)| name.clone()).collect();
    }

    pub fn needs_ledger(&self) -> bool {
        self.ledger_copy == LedgerCopy::Stale
    }

    /// Only copies, because Raft entries cannot be applied while the ledger is borrowed.
    pub fn read_ledger(&mut self, ledger: &Ledger) {
        let floating = ledger.list_floating_ips();
        self.placements = Placements::with_floating_ips(ledger, self.cluster.as_ref(), &floating);
        self.sessions.read_floating_settings(ledger);
        self.routes
            .certificates_mut()
            .set_durable(ports::can_store_ports(ledger));
        self.read_targets = build_floating_targets(&floating);
        for ip in floating.iter().filter(|ip| ip.obstacle.is_none()) {
            self.read_targets.entry(ip.address).and_modify(|target| {
                target.pod_ip = self.sandboxes.find_pod_ip(ip.address, target);
            });
        }
        self.ledger_copy = LedgerCopy::JustRead;

        let peer_ranges = list_peer_ranges(ledger);
        self.is_round_due |= peer_ranges != self.peer_ranges;
        self.peer_ranges = peer_ranges;
    }

    /// Processes the batch of inputs and any expired timers.
    pub fn finish_turn(&mut self, turn: Turn) -> Vec<Output> {
        self.apply_ledger_changes();
        let is_tick = turn.now - self.last_tick >= TICK / 2;
        if is_tick {
            self.expire_leases(turn);
        }

        // Another replica may lead by now, so this one must neither assign IPs nor send orders.
        if !turn.is_leader {
            self.outputs.push(Output::FailoverBlocker(None));
            return std::mem::take(&mut self.outputs);
        }

        let is_review = turn.now - self.last_review >= REVIEW_INTERVAL;
        if is_review {
            self.review_faults(turn);
        }
        if std::mem::take(&mut self.has_changed) {
            self.assign_ips(turn);
            self.propose_sessions(turn.now);
            self.propose_exclusions(turn.now);
        }
        if is_review || (is_tick && turn.lag <= LAG_MAX) {
            self.serve_unwatched(turn.now);
        }
        if is_tick
            && self
                .sessions
                .witnesses
                .has_stopping_member(&self.sessions.agents)
        {
            self.propose_witnesses(turn);
        }
        self.send_due_orders(turn.now);
        // With full disks, each attempt ends at once.
        if is_review || self.last_proposal == Proposal::Committed {
            self.propose_ports();
        }
        std::mem::take(&mut self.outputs)
    }

    fn apply_ledger_changes(&mut self) {
        if self.ledger_copy == LedgerCopy::JustRead {
            self.ledger_copy = LedgerCopy::Current;
            self.has_changed = true;
            self.routes.update_balancing(&self.placements);
            self.check_calico_addresses();

            let mut nodes = self
                .floating
                .replace(std::mem::take(&mut self.read_targets));
            self.is_round_due |= !nodes.is_empty();
            self.due.append(&mut nodes);

            self.sessions
                .witnesses
                .forget_deleted_nodes(&self.placements);
            self.sandboxes
                .retain(|node| self.placements.nodes.contains_key(node));
            self.routes
                .retain_port_preserving_nodes(|node| self.placements.nodes.contains_key(node));
            self.is_round_due |= self
                .cluster
                .as_ref()
                .is_some_and(|cluster| self.topology.set(self.placements.build_topology(cluster)));
        }
    }

    fn expire_leases(
        &mut self,
        Turn {
            now,
            is_leader,
            lag,
            ..
        }: Turn,
    ) {
        let elapsed = now - std::mem::replace(&mut self.last_tick, now);
        if !is_leader || elapsed.max(lag) > STALL_THRESHOLD {
            self.sessions.extend_deadlines(elapsed, now);
        }
        self.has_changed |= self.sessions.expire_sessions(&self.placements, now)
            || self.desired_liveness(now) != self.liveness;
        self.due
            .extend(self.sessions.witnesses.members_to_poll(now).cloned());
    }

    fn review_faults(&mut self, turn: Turn) {
        self.last_review = turn.now;
        for waiting in self.admission.waiting_agents() {
            if let Some(agent) = self.sessions.agents.get_mut(&waiting.node) {
                agent.keep_queued_session(&waiting.boot, turn.now);
            }
        }
        self.health
            .retain(|node| self.sessions.agents.get(node).is_some_and(Agent::is_leased));
        self.has_changed |= self.has_deferred_change
            || self.health.has_faults()
            || self.failed_ips.has_timers()
            || self.readiness.has_timers()
            || self.routes.certificates().has_expired_ip(turn.now)
            || !self.routes.port_preserving_nodes().is_empty();
        self.bgp
            .prune_lost_nodes(|node| self.health.latest_report(node).is_some());
        self.review_traffic(turn.now);
        self.outputs.push(Output::FailoverBlocker(
            self.sessions.failover_blocker(turn.now),
        ));
        self.propose_witnesses(turn);
    }
}

#[test]
fn no_agent_is_served_until_the_import_has_ended() {
    use holdfast_statemachine::{Action, Adopt, Command, Entry, Mode, Source};

    let mut ledger = Ledger::new();
    assert!(!may_serve_agents(&ledger));

    for (index, step, may_serve) in [
        (
            1,
            Adopt::Begin {
                mode: Mode::Standalone,
            },
            false,
        ),
        (2, Adopt::End, true),
    ] {
        let commands = vec![Command {
            source: Source::Kubernetes,
            only_in_term: None,
            action: Action::Adopt(step),
        }];
        ledger.apply(&Entry {
            index,
            term: 1,
            proposed_at: 1,
            commands,
        });
        assert_eq!(may_serve_agents(&ledger), may_serve);
    }
}
