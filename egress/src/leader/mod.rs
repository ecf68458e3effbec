//! The leader's event loop for one Raft term. It connects the agent streams, the ledger and the Kubernetes bridge to
//! the sessions.

mod agents;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use holdfast_bridge::gateway::{Cluster, Update};
use holdfast_raft::Node;
use holdfast_statemachine::session::{Liveness, PutExclusions, PutSessions};
use holdfast_statemachine::witness::WitnessSet;
use holdfast_statemachine::{Action, Name, Revision};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use self::agents::Stream;
use crate::bgp::Bgp;
use crate::exclusions;
use crate::features::{Feature, Needs};
use crate::health::Health;
use crate::lease::{Agent, millis};
use crate::placements::{Item, Place, Placements};
use crate::recorder::{Proposal, Recorder, Rows};
use crate::routes::{Exit, Routes, Sources};
use crate::sessions::{AddressState, Sessions};
use crate::status::{AddressStates, Gateway};
use crate::streams::{Event, Hello, Responses};
use crate::topology::Topology;
use crate::witnesses::WitnessSets;

/// How often leases are looked at.
const TICK: Duration = Duration::from_millis(25);
/// A tick that is this late shows that the leader did not run, or did not read the agents' streams.
const STALL: Duration = Duration::from_millis(250);
/// How often witnesses and faults are looked at.
const REVIEW: Duration = Duration::from_millis(500);
/// The most changes of the ledger that are looked through. After more, it is read again in any case.
const CHANGES_MAX: usize = 256;
/// When the gateway is turned on, placements wait this long for the agents of their Nodes.
const FIRST_SESSIONS: Duration = Duration::from_mins(1);
/// The gateway during one Raft term in which this replica leads.
pub struct Term {
    node: Node,
    number: u64,
    began: Instant,
    gateway: Arc<Gateway>,
    recorder: Recorder,
    sessions: Sessions,
    health: Health,
    bgp: Bgp,
    streams: HashMap<Name, Stream>,
    /// The streams of unwatched agents that wait for their welcome.
    unwelcomed: BTreeMap<Name, (Hello, u64, Responses)>,
    decided: Placements,
    revision: Revision,
    liveness: Liveness,
    /// It is `None` until the bridge has listed the Pods.
    cluster: Option<Cluster>,
    topology: Topology,
    routes: Routes,
    /// The Nodes on which a selected Pod has no address yet.
    awaiting: BTreeSet<Name>,
    shown: AddressStates,
    /// Whether the sessions have to be assigned again, and the Nodes for which there may be an order.
    has_changed: bool,
    due: BTreeSet<Name>,
    /// The same for unwatched agents, which wait for the next review and for their turn.
    has_deferred_change: bool,
    deferred: BTreeSet<Name>,
    /// The rest of a round through all streams. It ends before the next begins, or frequent changes would starve some.
    round: Vec<Name>,
    is_round_due: bool,
}

impl Term {
    /// It does nothing until it is run. The ledger's adoption must be complete: before that, a restored ledger has the
    /// Egresses of its backup.
    pub fn new(node: Node, number: u64, gateway: Arc<Gateway>) -> Term {
        let cluster_id = node.cluster().map_or(0, |id| id.0);
        node.clone().read(|ledger| {
            let (began, recorded) = (Instant::now(), ledger.sessions().map(|(node, it)| (node.clone(), it.clone())));
            let witnesses = WitnessSets::new(cluster_id, ledger.witnesses(), began);
            let mut sessions = Sessions::new(gateway.options, recorded, witnesses, began);
            // A failpoint of debug builds, by which agents idle in a test's small cluster.
            if cfg!(debug_assertions) && std::env::var_os("FAILPOINT_NO_SAMPLE").is_some() {
                sessions.watchlist.sample = 0;
            }
            Term {
                recorder: Recorder::new(node.clone(), number),
                node,
                number,
                began,
                sessions,
                bgp: Bgp::new(gateway.clone()),
                gateway,
                health: Health::default(),
                streams: HashMap::new(),
                unwelcomed: BTreeMap::new(),
                decided: Placements::read(ledger, None),
                revision: ledger.tables().clock().revision,
                liveness: ledger.liveness(),
                cluster: None,
                topology: Topology::default(),
                routes: Routes::default(),
                awaiting: BTreeSet::new(),
                shown: AddressStates::default(),
                has_changed: true,
                due: BTreeSet::new(),
                has_deferred_change: false,
                deferred: BTreeSet::new(),
                round: Vec::new(),
                is_round_due: false,
            }
        })
    }

    /// Runs until it is dropped. It outlasts a lost quorum, after which the replica may lead the same term again.
    pub async fn run(mut self, mut events: mpsc::Receiver<Event>) {
        let (mut updates, mut revisions) = (self.gateway.view.subscribe(), self.node.subscribe());
        let (mut ticks, mut ticked, mut reviewed) = (interval(TICK), Instant::now(), Instant::now());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        revisions.mark_changed();
        self.sessions.watch(&self.decided, &[], Instant::now());
        self.routes.follow(&self.decided);
        loop {
            tokio::select! {
                Some(event) = events.recv() => self.take(event),
                Some(update) = updates.recv() => self.update(update),
                Ok(()) = revisions.changed() => {}
                Some((rows, proposal)) = self.recorder.next_result() => match proposal {
                    Proposal::Committed => self.note_recorded(rows),
                    Proposal::Refused => self.note_refused(rows),
                },
                _ = ticks.tick() => {}
            }
            // All that was received before now is heard before anybody is lost.
            let now = Instant::now();
            (0..events.len()).filter_map(|_| events.try_recv().ok()).for_each(|event| self.take(event));
            // This is asked after the heartbeats have come, so their leases were armed before any later leader's election.
            let leads = self.node.leads_now() == Some(self.number);
            let is_tick = now - ticked >= TICK / 2;
            if is_tick {
                if !leads || (now - ticked).max(self.gateway.pulses.lag(now)) > STALL {
                    self.sessions.excuse(now - ticked);
                }
                self.has_changed |= self.sessions.expire(&self.decided, now) || self.wanted_liveness() != self.liveness;
                self.due.extend(self.sessions.witnesses.to_call(now).cloned());
                ticked = now;
            }
            if !leads {
                self.gateway.set_failover_blocker(None);
                continue;
            }
            let newest = *revisions.borrow_and_update();
            self.follow_ledger(newest);
            if now - reviewed >= REVIEW {
                self.review(now);
                reviewed = now;
            }
            if std::mem::take(&mut self.has_changed) {
                self.assign(now);
                self.record(now);
            }
            if is_tick {
                self.serve_unwatched();
                if self.sessions.witnesses.has_stopping_member(&self.sessions.agents) {
                    self.record_witnesses(now);
                }
            }
            self.due.append(&mut self.sessions.due);
            if self.shown.has_begun() {
                self.has_changed |= self.routes.settle();
                self.due.append(&mut self.routes.take_changed_nodes());
            }
            for node in self.bgp.take_changed_nodes() {
                if self.sessions.watchlist.has(&node) { &mut self.due } else { &mut self.deferred }.insert(node);
            }
            for node in std::mem::take(&mut self.due) {
                self.send_order(&node);
            }
        }
    }

    fn update(&mut self, update: Update) {
        if update.whole {
            self.routes.begin_listing();
            self.due.extend(std::mem::take(&mut self.awaiting));
        }
        for (address, pod) in update.pods {
            self.routes.set_pod(address, pod);
        }
        for (node, awaits) in update.awaited {
            _ = if awaits { self.awaiting.insert(node.clone()) } else { self.awaiting.remove(&node) };
            self.due.insert(node);
        }
        if update.cluster.is_some() {
            self.cluster = update.cluster;
            self.read_ledger();
            self.defer_all();
        }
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
            _ => self.read_ledger(),
        }
    }

    fn read_ledger(&mut self) {
        let cluster = self.cluster.as_ref();
        (self.decided, self.revision) =
            self.node.read(|it| (Placements::read(it, cluster), it.tables().clock().revision));
        self.routes.follow(&self.decided);
        self.has_changed = true;
        if cluster.is_some_and(|it| self.topology.set(self.decided.topology(it))) {
            self.defer_all();
        }
    }

    /// Sessions count in the ledger once the Nodes with placements have them, so that turning them on moves nothing.
    fn wanted_liveness(&self) -> Liveness {
        let waits = |place: &Place| matches!(place, Place::On(node) if self.sessions.agents.get(node).is_none_or(|it| !it.takes()));
        let is_early =
            || self.began.elapsed() < FIRST_SESSIONS && self.decided.addresses.iter().any(|it| waits(&it.place));
        if self.liveness == Liveness::Kubelet && is_early() {
            return Liveness::Kubelet;
        }
        self.gateway.options.liveness
    }

    /// Does what depends on the time alone.
    fn review(&mut self, now: Instant) {
        self.health.retain(|node| self.sessions.agents.get(node).is_some_and(Agent::is_leased));
        self.has_changed |= self.has_deferred_change || self.health.has_faults();
        self.has_changed |= self.bgp.review(&self.decided, |node| self.health.of(node).is_some());
        self.gateway.set_failover_blocker(self.sessions.failover_blocker(now));
        self.record_witnesses(now);
    }

    fn record_witnesses(&mut self, now: Instant) {
        if self.decided.has_version_2 {
            let Sessions { agents, witnesses, .. } = &mut self.sessions;
            let generation = millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
            let (lease, key) = (millis(self.gateway.options.lease), rand::random());
            let blank = WitnessSet { generation, lease, key, members: Vec::new() };
            let mut row = || witnesses.propose(agents, &self.decided, &self.health.isolated(now), &blank, now);
            self.recorder.offer(Rows::Witnesses, || row().map(Action::PutWitnesses));
        }
    }

    /// The pools that need more than an agent of an earlier release can do.
    fn needs(&self) -> Needs {
        let routed = self.bgp.routed_pools().map(|pool| (pool.clone(), Feature::RoutedIps));
        routed.chain(self.decided.steered_pools().into_iter().map(|pool| (pool.clone(), Feature::Steering))).collect()
    }

    fn record_sessions(&mut self) {
        let liveness = self.wanted_liveness();
        self.recorder.offer(Rows::Sessions, || {
            let sessions = self.sessions.propose();
            let is_news = std::mem::replace(&mut self.liveness, liveness) != liveness || !sessions.is_empty();
            is_news.then_some(Action::PutSessions(PutSessions { liveness, sessions }))
        });
    }

    fn record(&mut self, now: Instant) {
        self.record_sessions();
        if self.decided.has_version_2 && self.cluster.is_some() && self.sessions.are_known() {
            let needs = self.needs();
            self.recorder.offer(Rows::Exclusions, || {
                let nodes = exclusions::changes(&self.decided, &self.sessions.agents, &self.health, &needs, now);
                (!nodes.is_empty()).then_some(Action::PutExclusions(PutExclusions { nodes }))
            });
        }
    }

    fn note_recorded(&mut self, rows: Rows) {
        match rows {
            Rows::Sessions => {
                self.sessions.recorded();
                let Sessions { due, watchlist, .. } = &self.sessions;
                if watchlist.nodes().is_some_and(|watched| watched.is_disjoint(due)) {
                    self.has_deferred_change = true;
                    return;
                }
            }
            Rows::Witnesses => self.sessions.witnesses.recorded(Instant::now()),
            Rows::Exclusions => self.read_ledger(),
        }
        self.has_changed = true;
    }

    /// An entry that would end a session must not keep a Node from its lease while nothing can fail over.
    fn note_refused(&mut self, rows: Rows) {
        match rows {
            Rows::Sessions => self.sessions.withdraw_proposal(),
            Rows::Witnesses => self.sessions.witnesses.withdraw_proposal(),
            Rows::Exclusions => {}
        }
        self.has_changed = true;
    }

    fn assign(&mut self, now: Instant) {
        let standings = self.sessions.assign(&self.decided);
        self.has_deferred_change = false;
        self.sessions.watch(&self.decided, &standings, now);
        let watched = self.sessions.watchlist.nodes().cloned();
        for node in watched.unwrap_or_else(|| self.streams.keys().cloned().collect()) {
            self.welcome(&node);
            self.due.insert(node);
        }
        // Until every agent has reported or is lost, routes and status stay as the previous leader left them.
        if self.sessions.are_known() {
            if !self.shown.has_begun() {
                self.defer_all();
            }
            let mut sources = Sources::new();
            for (it, standing) in self.decided.addresses.iter().zip(&standings) {
                let realised = matches!(standing, AddressState::Carried(_) | AddressState::Impaired(..));
                let source = standing.node().map(|node| Exit { address: it.address, node: node.clone(), realised });
                sources.entry(it.egress.clone()).or_default().extend(source);
            }
            self.routes.set_sources(sources);
            let faulty = self.health.cut_off(now);
            let checked = self.decided.addresses.iter().zip(standings).map(|(it, standing)| match standing {
                AddressState::Carried(node) => match self.fault(it, &node, &faulty, now) {
                    Some(why) => AddressState::Impaired(node, why),
                    None => AddressState::Carried(node),
                },
                other => other,
            });
            let mut checked: Vec<_> = checked.collect();
            self.needs().explain(&self.decided, &self.sessions.agents, &mut checked);
            self.shown.update(&self.gateway, self.number, &self.sessions, &self.decided, checked);
        }
    }

    /// Why traffic does not pass by an address that a Node hosts.
    fn fault(
        &self,
        it: &Item,
        node: &Name,
        faulty: &HashMap<Option<&str>, BTreeSet<&Name>>,
        now: Instant,
    ) -> Option<String> {
        let cut_off = |other: &&Name| {
            let why = self.health.why_cut_off(other, it.address, node, now)?;
            self.routes.is_used_on(other, it.address).then(|| format!("on Node {other}, {why}"))
        };
        let mut others = [None, Some(&**node)].into_iter().filter_map(|peer| faulty.get(&peer)).flatten();
        it.pool
            .as_ref()
            .and_then(|pool| self.health.why_unfit(node, pool, now))
            .or_else(|| self.routes.too_old(&it.egress, None))
            .or_else(|| others.find_map(cut_off))
    }
}

impl Drop for Term {
    fn drop(&mut self) {
        self.gateway.set_failover_blocker(None);
    }
}
