//! The agent's side of a session: sends heartbeats, and updates the fence as the leader or the witnesses allow.
//!
//! Nothing here blocks on an nftables transaction.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use holdfast_api::pace::Pace;
use holdfast_api::topology::Parts;
use holdfast_api::v1::peer_message::Kind;
use holdfast_api::v1::{self, PeerMessage};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep_until;
use tracing::{info, warn};

use super::advertiser::Permits;
use super::data_plane::Event;
use super::desired_state::by_address;
use super::failpoints::Failpoints;
use super::fence::{Epochs, Fence, Lengths, Written};
use super::options::GatewayOptions;
use super::peers::Peers;
use super::probes::Probes;
use super::standing::{OrderId, Standing};
use super::state::State;
use super::streams::Leader;
use super::witness::Witness;

/// How long an agent that is to stop waits for the leader's farewell.
const FAREWELL: Duration = Duration::from_secs(4);
/// How much longer an idle agent waits for an answer. It has no lease to lose, and a new connection would only add a TLS
/// handshake to the work of a busy leader.
const IDLE_PATIENCE: Duration = Duration::from_secs(6);
/// After the kernel has refused so many transactions in a row, the Node says that it cannot host addresses.
const REFUSED_MAX: u32 = 3;

/// The one stream that the agent obeys. What it reports there, it reports after it has left all others.
struct Stream {
    leader: Leader,
    pace: Pace,
    /// The last order that has come.
    received: OrderId,
    /// The last order that the fence obeys. It is 0 until a grant has revoked whatever longer lease was in effect.
    obeyed: u64,
    has_reported: bool,
    has_granted: bool,
    /// A grant that waits for a removal from the fence, and whether it is the farewell.
    grant: Option<(u32, bool)>,
}

/// What the session waits for.
pub struct Inputs {
    pub leaders: mpsc::Receiver<Leader>,
    pub standings: mpsc::UnboundedReceiver<Standing>,
    pub written: mpsc::UnboundedReceiver<io::Result<Written>>,
    /// Names the lease that the agent is to leave behind.
    pub stop: oneshot::Receiver<Duration>,
}

pub struct LeaderSession {
    node: String,
    options: GatewayOptions,
    fence: Fence,
    witness: Witness,
    peers: Peers,
    probes: Probes,
    plane: Sender<Event>,
    state: Arc<State>,
    failpoints: Failpoints,
    stream: Option<Stream>,
    streams: u64,
    topology: Parts,
    /// Set if the last grant has made the agent idle: until when that counts in place of a lease.
    idle_until: Option<Instant>,
    /// The data plane's part of the next report.
    standing: Standing,
    /// Orders for the data plane that wait for the fence.
    orders: Vec<Event>,
    /// When the agent was asked to stop, and the lease that it is to leave behind.
    stopping: Option<(Instant, Duration)>,
    /// The key of that lease.
    restart_lease: Option<u32>,
    has_farewell: bool,
    /// The lease state last sent to the data plane.
    is_leased: bool,
    /// How many transactions in a row the kernel has refused, and why.
    refused: Option<(u32, String)>,
}

impl LeaderSession {
    pub fn new(
        options: GatewayOptions,
        mut fence: Fence,
        witness: Witness,
        peers: Peers,
        plane: Sender<Event>,
        state: Arc<State>,
        failpoints: Failpoints,
    ) -> LeaderSession {
        // This lets it renew a predecessor's lease during an outage.
        if let Some(usual) = witness.lease() {
            fence.set_lengths(Lengths { usual, restart: options.restart_lease });
        }
        LeaderSession {
            node: witness.node().to_owned(),
            options,
            fence,
            witness,
            peers,
            probes: Probes::default(),
            plane,
            state,
            failpoints,
            stream: None,
            streams: 0,
            topology: Parts::default(),
            idle_until: None,
            standing: Standing::default(),
            orders: Vec::new(),
            stopping: None,
            restart_lease: None,
            has_farewell: false,
            is_leased: true,
            refused: None,
        }
    }

    /// Ends after `stop` has named the last lease, or when another thread has failed.
    pub async fn run(mut self, mut inputs: Inputs, mut permits: Permits) -> io::Result<()> {
        let (mut heartbeat, mut probe) = (Instant::now(), Instant::now());
        while self.stopping.is_none_or(|(since, _)| since.elapsed() < FAREWELL) {
            let lapse = self.fence.lease_end().filter(|_| self.is_leased && !self.is_idle());
            let order = async {
                if let Some(stream) = &mut self.stream { stream.leader.order().await } else { pending().await }
            };
            let reports_now = tokio::select! {
                biased;
                written = inputs.written.recv() => {
                    Ok(self.note_written(written.ok_or_else(|| io::Error::other(
                        "the fence writer thread has exited"
                    ))?))
                }
                standing = inputs.standings.recv() => {
                    let mut standing = standing.ok_or_else(|| io::Error::other("the data plane thread has exited"))?;
                    standing.report.hand_overs.append(&mut self.standing.report.hand_overs);
                    self.standing = standing;
                    Ok(true)
                }
                Some(leader) = inputs.leaders.recv() => {
                    self.follow(leader);
                    Ok(true)
                }
                last_lease = &mut inputs.stop, if self.stopping.is_none() => {
                    self.stopping = Some((Instant::now(), last_lease.unwrap_or_default()));
                    Ok(true)
                }
                () = sleep_until(heartbeat.into()) => {
                    heartbeat = Instant::now() + Pace::heartbeat(self.lease().unwrap_or(Duration::MAX));
                    self.tick().map(|()| self.is_heartbeat_due())
                }
                () = sleep_until(lapse.unwrap_or(heartbeat).into()), if lapse.is_some() => Ok(false),
                order = order => order.map(|order| self.take(order)),
                () = sleep_until(probe.into()) => {
                    probe = Instant::now() + self.peers.probe_period();
                    self.probe();
                    Ok(false)
                }
                message = self.peers.receive() => {
                    self.hear(&message);
                    Ok(false)
                }
            };
            self.obey();
            permits.follow(&self.fence);
            if self.has_farewell && self.fence.is_written() {
                return Ok(());
            }
            let result = reports_now.and_then(|now| if now { self.beat() } else { Ok(()) });
            let mut readings = self.state.readings();
            (readings.lease_end, readings.idle_until) = (self.fence.lease_end(), self.idle_until);
            if let Err(why) = result {
                if readings.refusal.as_ref() != Some(&why) {
                    warn!(why, "lost the stream to the leader");
                }
                (self.stream, readings.refusal) = (None, Some(why));
            }
        }
        warn!("no response from a leader; this Node's Egress IPs will expire with the lease");
        Ok(())
    }

    fn lease(&self) -> Option<Duration> {
        self.fence.lengths().map(|it| it.usual)
    }

    /// Whether the Node needs no lease.
    fn is_idle(&self) -> bool {
        self.idle_until.is_some() && self.fence.carried().is_empty()
    }

    fn is_heartbeat_due(&self) -> bool {
        let idle_until = self.stream.as_ref().and_then(|stream| stream.pace.idle_until());
        self.stopping.is_some() || idle_until.is_none_or(|until| until <= Instant::now())
    }

    fn follow(&mut self, leader: Leader) {
        let restart = self.options.restart_lease.min(leader.restart_lease.unwrap_or(Duration::MAX));
        self.fence.set_lengths(Lengths { usual: leader.lease, restart });
        drop(self.plane.send(Event::LeaseLength(leader.lease)));
        self.streams += 1;
        self.stream = Some(Stream {
            pace: Pace::new(leader.lease, Instant::now()),
            leader,
            received: OrderId { stream: self.streams, number: 0 },
            obeyed: 0,
            has_reported: false,
            has_granted: false,
            grant: None,
        });
    }

    /// Returns whether the leader should hear of it at once.
    fn note_written(&mut self, written: io::Result<Written>) -> bool {
        let before = self.fence.carried().len();
        match written.and_then(|it| self.fence.note_written(it)) {
            Ok(has_new_rules) => {
                self.refused = None;
                self.restart_lease.take_if(|_| has_new_rules);
                let has_removed = self.fence.carried().len() < before;
                if has_removed {
                    self.failpoints.reach("fenced");
                } else if !self.orders.is_empty() && self.fence.is_written() {
                    self.failpoints.reach("assigned");
                }
                has_new_rules || has_removed
            }
            Err(error) => {
                let count = self.refused.take().map_or(0, |(count, _)| count).saturating_add(1);
                if count <= REFUSED_MAX {
                    warn!(%error, "failed to program the fence");
                }
                self.refused = Some((count, error.to_string()));
                false
            }
        }
    }

    fn tick(&mut self) -> Result<(), String> {
        let now = Instant::now();
        self.peers.attach();
        if self.refused.is_some() {
            self.fence.checker()();
        }
        let Some(lease) = self.lease() else { return Ok(()) };
        if !self.witness.has_leader(now) && self.fence.lease_end().is_some_and(|end| now < end && end < now + lease) {
            self.renew_without_leader(lease);
        }
        let patience = if self.is_idle() { IDLE_PATIENCE } else { Duration::ZERO };
        if self.stream.as_ref().is_some_and(|stream| now > stream.pace.deadline() + patience) {
            return Err("the leader is not responding".to_owned());
        }
        Ok(())
    }

    fn renew_without_leader(&mut self, lease: Duration) {
        let asks = self.options.asks_witnesses && !self.fence.carried().is_empty();
        if self.is_idle() || !(asks || self.options.keeps_without_quorum) {
            return;
        }
        let Ok(Some(key)) = self.fence.arm(false) else { return };
        if self.options.keeps_without_quorum {
            return self.extend(key);
        }
        for (witness, request) in self.witness.ask(key, lease) {
            self.send(&witness, &request);
        }
    }

    fn extend(&mut self, key: u32) {
        self.state.extensions.inc_by(matches!(self.fence.extend(key), Ok(true)).into());
    }

    fn probe(&mut self) {
        self.probes.note_round(&self.standing.peers);
        let probe = PeerMessage { kind: Kind::Probe.into(), node: self.node.clone(), ..PeerMessage::default() };
        self.standing.peers.iter().for_each(|peer| self.peers.send(peer, &probe));
    }

    fn send(&mut self, node: &str, message: &PeerMessage) {
        if node == self.node { self.hear(message) } else { self.peers.send(node, message) }
    }

    fn hear(&mut self, message: &PeerMessage) {
        match message.kind() {
            Kind::Probe => {
                let echo = PeerMessage { kind: Kind::Echo.into(), node: self.node.clone(), ..PeerMessage::default() };
                self.peers.send(&message.node, &echo);
            }
            Kind::Echo => self.probes.note_echo(&message.node),
            Kind::Ask => {
                if let Some(vouch) = self.witness.vouch(message, Instant::now()) {
                    self.send(&message.node, &vouch);
                }
            }
            Kind::Vouch => self.witness.count(message).into_iter().for_each(|key| self.extend(key)),
            Kind::Unspecified => {}
        }
    }

    /// Arms a lease, and then sends the heartbeat that names it.
    fn beat(&mut self) -> Result<(), String> {
        let Some(mut report) = self.report() else {
            self.standing.report.hand_overs.clear();
            return Ok(());
        };
        self.failpoints.reach("arming");
        let armed = self.arm();
        self.failpoints.reach("armed");
        if let Some((_, why)) = self.refused.as_ref().filter(|(count, _)| *count >= REFUSED_MAX) {
            why.clone_into(&mut report.trouble);
        }
        match armed {
            Ok(key) => report.lease = key.unwrap_or(0),
            Err(error) => {
                report.trouble = error.to_string();
                self.fence.checker()();
            }
        }
        self.state.readings().trouble = Some(report.trouble.clone()).filter(|why| !why.is_empty());
        self.stream.iter().try_for_each(|stream| stream.leader.send(std::mem::take(&mut report)))?;
        self.failpoints.reach("sent");
        Ok(())
    }

    fn arm(&mut self) -> io::Result<Option<u32>> {
        if self.stopping.is_some() && self.restart_lease.is_none() {
            self.restart_lease = self.fence.arm(true)?;
        }
        self.fence.arm(false)
    }

    fn report(&mut self) -> Option<v1::NodeReport> {
        let (stream, standing) = (self.stream.as_mut()?, &mut self.standing);
        let hand_overs = std::mem::take(&mut standing.report.hand_overs);
        let mut report = v1::NodeReport { hand_overs, obeyed: stream.obeyed, ..standing.report.clone() };
        let known: BTreeSet<_> = by_address(&report.carried, |it| &it.address).map(|(address, _)| address).collect();
        for (address, &epoch) in self.fence.carried().iter().filter(|(address, _)| !known.contains(*address)) {
            report.carried.push(v1::CarriedAddress { address: address.to_string(), epoch, ..Default::default() });
        }
        if !stream.has_granted && self.fence.is_leased() {
            for it in &mut report.carried {
                it.is_leased = it.address.parse().is_ok_and(|address| self.fence.carried().contains_key(&address));
            }
        }
        let last = self.stopping.zip(self.fence.lengths()).map(|((_, last), lengths)| last.min(lengths.restart));
        report.last_lease_ms = last.map(|last| u64::try_from(last.as_millis()).unwrap_or(u64::MAX));
        report.applied = if standing.applied.stream == stream.received.stream { standing.applied.number } else { 0 };
        if let Some(health) = &mut report.health {
            (health.reached, health.unreached) = (self.probes.reached(), self.probes.unreached());
        }
        let mut witness = v1::WitnessReport {
            is_candidate: self.options.asks_witnesses,
            vouches: self.witness.vouches(),
            generation: self.witness.generation(),
            sets: Vec::new(),
            received: stream.received.number,
        };
        if !std::mem::replace(&mut stream.has_reported, true) {
            (witness.sets, report.routes) = (self.witness.sets().to_vec(), self.state.readings().routes.clone());
            report.topology_digests = self.topology.digests();
        }
        Some(v1::NodeReport { witness: Some(witness), ..report })
    }

    /// Takes an order in. Returns whether the leader waits for a report.
    fn take(&mut self, mut order: v1::NodeOrder) -> bool {
        let Some(stream) = &mut self.stream else { return false };
        self.failpoints.reach("answered");
        let now = Instant::now();
        stream.pace.hear(&order, now);
        self.topology.join(&mut order);
        stream.received.number = std::mem::take(&mut order.number);
        let (lease, is_farewell) = (std::mem::take(&mut order.lease), std::mem::take(&mut order.farewell));
        if lease != 0 {
            stream.grant = Some((lease, is_farewell));
            self.witness.note_grant(stream.leader.lease, now);
            self.idle_until = (std::mem::take(&mut order.idle_ms) != 0).then(|| stream.pace.deadline());
        }
        if let Some(all) = &order.assignments {
            let carried: Epochs = by_address(&all.items, |it| &it.address).map(|(at, it)| (at, it.epoch)).collect();
            self.fence.set_carried(carried);
        }
        if let Some(Err(error)) = order.witnesses.take().map(|config| self.witness.configure(config)) {
            warn!(%error, "cannot save the new witnesses; the previous ones stay in effect");
        }
        let reports_now = std::mem::take(&mut order.report_now);
        if order != v1::NodeOrder::default() {
            self.orders.push(Event::Order(stream.received, Box::new(order)));
        }
        reports_now
    }

    /// Does as much of the orders as the fence is ready for.
    fn obey(&mut self) {
        if let Some(stream) = &mut self.stream {
            if let Some((usual, is_farewell)) = stream.grant.take_if(|_| self.fence.may_grant()) {
                // The ledger has the restart lease only if the Node keeps its addresses.
                let last = self.restart_lease.filter(|_| is_farewell && !self.fence.carried().is_empty());
                if matches!(self.fence.grant(last.unwrap_or(usual)), Ok(true)) {
                    if !std::mem::replace(&mut stream.has_granted, true) {
                        info!("the leader accepted the session");
                        self.state.readings().refusal = None;
                    }
                    self.has_farewell = is_farewell;
                    self.state.renewals.inc();
                    self.failpoints.reach("renewed");
                }
            }
            if stream.has_granted && self.fence.is_written() {
                stream.obeyed = stream.received.number;
            }
        }
        // `run` notices a data plane that has ended.
        if self.fence.is_written() {
            self.orders.drain(..).for_each(|order| drop(self.plane.send(order)));
        }
        // The data plane of an idle agent has nothing to withdraw, and is spared two passes for each heartbeat.
        let is_leased = self.is_idle()
            || self.fence.is_inherited()
            || self.fence.lease_end().is_some_and(|end| Instant::now() < end);
        if std::mem::replace(&mut self.is_leased, is_leased) != is_leased {
            if !is_leased && !self.fence.carried().is_empty() {
                warn!("the lease expired; the kernel now drops packets from this Node's Egress IPs");
                self.state.lapses.inc();
            }
            drop(self.plane.send(Event::Leased(is_leased)));
        }
    }
}
