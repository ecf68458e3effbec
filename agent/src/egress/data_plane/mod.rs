//! The data plane: reconciles the kernel with the desired state.
//!
//! It runs on its own thread, so it never delays a heartbeat. However far it lags, it cannot make
//! two Nodes answer for one IP, because only the session opens the fence.
//!
//! This file has the event loop, `schedule` decides when a pass is due, and `pass` has the steps of
//! one. `pods` identifies Pods between the passes, and `health` turns a pass into the Node's report.

mod health;
mod pass;
mod pods;
mod schedule;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow::{self, Break, Continue};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use holdfast_announce::Lan;
use holdfast_api::v1;
use holdfast_api::v1::traffic_report::Step;
use tokio::sync::mpsc::UnboundedSender;
use tracing::{debug, debug_span, info, warn};

use self::schedule::Schedule;
use super::announce::Claim;
use super::backlog::Backlog;
use super::checkpoint::CheckpointWriter;
use super::claims::Claims;
use super::cold_start::ColdStart;
use super::commands::Commands;
use super::desired_state::DesiredState;
use super::failpoints::Failpoints;
use super::faults::Faults;
use super::fence::Leased;
use super::forwarder::Forwarder;
use super::gateways::Gateways;
use super::identity::{Identifier, LocalPods};
use super::moved_ips::MovedIps;
use super::options::GatewayOptions;
use super::ruleset::{ANSWERED, INET, UNMATCHED};
use super::saved_routes::SavedRoutes;
use super::state::State;
use super::status::{DataPlaneStatus, OrderId, Reporter};
use super::traffic::{Drops, Measurements, spawn_monitor};
use super::waiting::Waiting;
use crate::files;
use crate::netlink::ip::Networks;
use crate::netlink::monitor::Change;
use crate::netlink::neighbours::{AddressClaim, Addressee};
use crate::netlink::network::Network;
use crate::netlink::nft::{self, KernelTable};
use crate::netlink::socket::Netlink;

/// How long a next hop may take to answer. No notification tells that it has.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

pub enum Event {
    Order(OrderId, Box<v1::NodeOrder>),
    /// As in [`DesiredState::peer_ranges`].
    PeerRanges(Networks),
    /// As in [`DesiredState::pod_ranges`].
    PodRanges(Networks),
    /// As in [`DesiredState::is_gateway_observer`].
    GatewayObserver(bool),
    /// The leader of this stream has answered a heartbeat, as in [`DataPlaneStatus::questions`].
    Answered {
        questions: u64,
        stream: u64,
    },
    /// The runtime or `holdfast-ipam` has recorded a sandbox.
    SandboxRecorded,
    /// A host on the LAN has claimed an IP by ARP or NDP.
    AddressClaimed(AddressClaim),
    /// The lease has expired, or is valid again.
    Leased(Leased),
    /// The leader's lease duration.
    LeaseLength(Duration),
    /// The kernel's state or a BGP session has changed.
    KernelChanged(Change),
    Measured(Box<Measurements>),
    Stop,
}

/// The data plane's channels to other threads.
pub struct Channels {
    pub statuses: UnboundedSender<DataPlaneStatus>,
    /// The sender of its own events.
    pub events: std::sync::mpsc::Sender<Event>,
}

#[allow(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct DataPlane {
    node: String,
    options: GatewayOptions,
    state: Arc<State>,
    failpoints: Failpoints,
    reporter: Reporter,
    schedule: Schedule,
    /// The error of the last pass that concerns the whole Node, and all its others.
    last_error: Option<String>,
    faults: Faults,

    route: Netlink,
    netfilter: Netlink,
    lan: Lan,

    backlog: Backlog,
    /// The last order received, and the last one dequeued from the backlog.
    received: OrderId,
    dequeued: OrderId,
    orders: DesiredState,
    leased: Leased,
    /// Whether the kernel has reached the desired state. Any change by a later pass is then a
    /// repair.
    is_settled: bool,
    /// Whether the last pass has removed a peer's IP. The rules drop its packets until the next.
    has_removed_peer: bool,
    /// Whether the last pass got as far as writing the rules.
    has_rules: bool,
    last_flush: Option<Instant>,
    /// COMPAT(0.7.0): as in `NodeReport.is_upgrading`, when that last was so.
    upgraded_at: Option<Instant>,
    /// The next pass reports these with the Node's health.
    drops: Drops,

    network: Network,
    /// As in [`super::plan::Plan::digest_links`], of the last pass.
    links_digest: u64,
    /// The time since which a bridge has had no known uplink.
    resolving_since: Option<Instant>,
    claims: Claims,
    gateways: Gateways,
    identifier: Identifier,
    /// Whether a link, a record or a route may have changed since the Pods were identified.
    has_pod_news: bool,
    /// The Pods as last identified. Those in `orders` are older while the backlog waits.
    pods: LocalPods,
    waiting: Waiting,
    moved_ips: MovedIps,
    commands: Commands,
    checkpoint: CheckpointWriter,
    saved_routes: SavedRoutes,
    /// `None` if the agent only hosts IPs.
    forwarder: Option<Forwarder>,
}

impl DataPlane {
    /// Reads and reports the previous agent's state.
    pub fn open(
        node: String,
        options: GatewayOptions,
        state: Arc<State>,
        run_dir: &Path,
        cold_start: ColdStart,
        claims: Claims,
        Channels { statuses, events }: Channels,
    ) -> io::Result<DataPlane> {
        let route = Netlink::open_route()?;
        let netfilter = Netlink::open_netfilter()?;
        let network = Network::read(&route)?;
        let inherited = KernelTable::read(&netfilter, INET)?;

        let ColdStart {
            directory,
            checkpoint,
            orders,
            mut identifier,
            has_closed,
        } = cold_start;

        // The saved routes describe the previous agent's tables, and mean nothing without them.
        let saved_routes = SavedRoutes::new(run_dir);
        let mut routes = Vec::new();
        state.readings().has_tables = !inherited.is_empty();
        if !inherited.is_empty() && !has_closed {
            state.readings().has_inherited = true;
            routes = saved_routes.load();
        }
        // COMPAT(0.7.0): after a rollback, that agent would take its old ties for current ones.
        files::remove_if_exists(&run_dir.join("routes/floating"))?;

        let mut forwarder = None;
        if options.forwards() {
            let recorded = events.clone();
            identifier
                .sandboxes
                .listen(move || recorded.send(Event::SandboxRecorded).is_ok())?;

            let measured =
                move |measurements| drop(events.send(Event::Measured(Box::new(measurements))));
            let monitor = spawn_monitor(node.clone(), state.clone(), measured)?;
            forwarder = Some(Forwarder::new(
                Commands::open()?,
                state.clone(),
                monitor,
                &inherited,
                &routes,
            ));
        }
        state.readings().only_hosts_ips = forwarder.is_none();
        state.readings().routes = routes;

        let has_old_tables = !inherited.is_empty() && !inherited.has_chain(UNMATCHED);
        let is_upgrading = options.forwards() && (has_old_tables || !checkpoint.has_selectors());
        let mut reporter = Reporter::new(statuses, state.clone());
        reporter.next.report.is_upgrading = is_upgrading;

        let mut plane = DataPlane {
            node,
            options,
            state,
            failpoints: Failpoints(Some(run_dir.to_owned())),
            reporter,
            schedule: Schedule::new(Instant::now()),
            last_error: None,
            faults: Faults::default(),
            route,
            netfilter,
            lan: Lan::open()?,
            backlog: Backlog::default(),
            received: OrderId::default(),
            dequeued: OrderId::default(),
            pods: orders.pods.clone(),
            orders,
            leased: Leased::All,
            is_settled: false,
            has_removed_peer: false,
            has_rules: false,
            last_flush: None,
            upgraded_at: is_upgrading.then(Instant::now),
            drops: Drops::default(),
            network,
            links_digest: 0,
            claims,
            resolving_since: None,
            gateways: Gateways::default(),
            identifier,
            has_pod_news: true,
            waiting: Waiting::default(),
            moved_ips: MovedIps::default(),
            commands: Commands::open()?,
            checkpoint: CheckpointWriter::start(&directory, checkpoint)?,
            saved_routes,
            forwarder,
        };

        // The first heartbeat must have the sandboxes, or the leader would end their routes.
        plane.inherit_hold(&inherited)?;
        plane.follow_pods(true, Instant::now());
        plane.schedule.advance_to(Instant::now());
        plane
            .reporter
            .send_status(&plane.claims, &plane.network, Vec::new());
        Ok(plane)
    }

    pub fn run(mut self, events: &Receiver<Event>) {
        while self.run_turn(events).is_continue() {}
    }

    /// Waits for an event or a timer, and does all that is due.
    fn run_turn(&mut self, events: &Receiver<Event>) -> ControlFlow<()> {
        let due = self.next_deadline(Instant::now());
        let first = match events.recv_timeout(due.saturating_duration_since(Instant::now())) {
            Err(RecvTimeoutError::Disconnected) => return Break(()),
            first => first.ok(),
        };

        let now = Instant::now();
        let gateways = self.gateways.list_findings();
        let mut has_news = now >= due;
        for event in first.into_iter().chain(events.try_iter()) {
            has_news |= self.handle_event(event, now)?;
        }

        let has_dequeued = self.dequeue_orders(now);
        has_news |= self.follow_pods(has_dequeued, now);
        self.dequeue_orders(now);
        self.send_probes(now);
        if let Err(error) = self.moved_ips.sweep(&self.netfilter, now) {
            warn!(%error, "connections to a floating IP that has moved stall until the next transaction");
        }

        if now >= self.schedule.due || gateways != self.gateways.list_findings() {
            self.run_pass(now);
            has_news = true;
        }
        if has_news {
            self.reporter
                .send_status(&self.claims, &self.network, Vec::new());
        }
        Continue(())
    }

    fn next_deadline(&self, now: Instant) -> Instant {
        let timers = [
            self.backlog.next_deadline(now),
            self.identifier.next_deadline(),
            self.moved_ips.next_deadline(),
            self.gateways.next_deadline(now),
        ];
        let frames = self.claims.all.values().map(Claim::next_deadline);
        frames
            .chain(timers)
            .flatten()
            .fold(self.schedule.due, Instant::min)
    }

    /// The kernel no longer has the desired state.
    fn request_update(&mut self, now: Instant) {
        self.is_settled = false;
        self.schedule.advance_to(now);
    }

    /// Continues with whether the status may have changed.
    fn handle_event(&mut self, event: Event, now: Instant) -> ControlFlow<(), bool> {
        match event {
            Event::Order(id, mut order) => {
                if let Some(config) = order.bgp.take() {
                    self.claims.advertiser.configure(config);
                    self.request_update(now);
                }
                if let Some(update) = &order.floating {
                    self.moved_ips
                        .handle_update(update, &self.orders, &self.commands, now);
                }
                self.has_pod_news |= self.identifier.ties.apply_order(&order, id.stream);
                self.backlog.push(*order, &self.orders, now);
                self.received = id;
            }
            Event::Answered { questions, stream } => {
                self.identifier.ties.record_answer(questions, stream);
                self.has_pod_news = true;
            }
            Event::SandboxRecorded => self.has_pod_news = true,
            Event::PeerRanges(ranges) if ranges == self.orders.peer_ranges => {}
            Event::PeerRanges(ranges) => {
                info!(
                    ?ranges,
                    "the pools whose Pods see each other's floating IPs have changed"
                );
                self.orders.peer_ranges = ranges;
                self.request_update(now);
            }
            Event::PodRanges(ranges) if ranges == self.orders.pod_ranges => {}
            Event::PodRanges(ranges) => {
                debug!(?ranges, "the CNI's ranges have changed");
                self.orders.pod_ranges = ranges;
                self.has_pod_news = true;
                self.request_update(now);
            }
            Event::GatewayObserver(is_observer)
                if is_observer == self.orders.is_gateway_observer => {}
            Event::GatewayObserver(is_observer) => {
                debug!(
                    is_observer,
                    "the leader has chosen other Nodes to probe the gateways"
                );
                self.orders.is_gateway_observer = is_observer;
                self.schedule.advance_to(now);
            }
            Event::AddressClaimed(claim) => {
                return Continue(self.handle_address_claim(claim, now));
            }
            Event::Leased(leased) => {
                debug!(?leased, "the lease has changed");
                // A lapse must not go unnoticed because the next lease follows at once.
                if self.leased != Leased::All && self.leased != self.claims.leased {
                    self.run_pass(now);
                }
                self.leased = leased;
                self.request_update(now);
            }
            Event::LeaseLength(lease) => self.claims.set_lease_duration(lease),
            Event::KernelChanged(change) => {
                self.has_pod_news |= change == Change::Links;
                self.schedule.record_notification(now);
            }
            Event::Measured(measured) => {
                self.handle_measurements(*measured, now);
                return Continue(true);
            }
            Event::Stop => return Break(()),
        }
        Continue(false)
    }

    /// Returns whether another host has claimed one of this Node's addresses.
    fn handle_address_claim(&mut self, claim: AddressClaim, now: Instant) -> bool {
        let AddressClaim {
            address,
            mac,
            addressee,
            link,
        } = claim;
        let is_own = |mac| {
            self.network
                .links
                .values()
                .any(|link| link.mac == Some(mac))
        };
        let is_reply = match addressee {
            Addressee::Everyone => false,
            Addressee::Host(mac) => is_own(mac),
            Addressee::ThisNode => true,
        };
        self.gateways.handle_claim(address, link, is_reply);

        let Some(claim) = self.claims.all.get_mut(&address).filter(|_| !is_own(mac)) else {
            return false;
        };
        if claim.handle_conflict(mac, now) {
            warn!(%address, mac = claim.find_duplicate(now), "another host claims an IP of this Node");
            // The pass adds the warning to the Node's health.
            self.schedule.advance_to(now);
        }
        self.state.duplicates.inc();
        true
    }

    fn handle_measurements(&mut self, measured: Measurements, now: Instant) {
        let Measurements {
            report,
            full_blocks,
            contested_routers,
            drops,
        } = measured;
        self.drops = drops;
        self.claims.advertiser.yield_routers(contested_routers);
        if self
            .forwarder
            .as_mut()
            .is_some_and(|forwarder| forwarder.set_full_blocks(full_blocks))
        {
            self.request_update(now);
        }

        // A router that has missed the announcements sends the replies elsewhere.
        let before = self
            .reporter
            .next
            .report
            .traffic
            .as_ref()
            .map_or_default(list_unanswered);
        for (address, ..) in list_unanswered(&report).difference(&before) {
            if let Some(claim) = self
                .claims
                .all
                .get_mut(address)
                .filter(|claim| claim.is_hosted() && claim.interface.is_some())
            {
                debug!(%address, "announcing an IP again, because its connections get no answer");
                claim.start_announcing();
            }
        }
        self.reporter.next.report.traffic = Some(report);
    }

    /// Returns whether any were due.
    fn dequeue_orders(&mut self, now: Instant) -> bool {
        let is_due = self
            .backlog
            .next_deadline(now)
            .is_some_and(|due| due <= now);
        if is_due {
            self.backlog.apply(&mut self.orders);
            self.moved_ips.record_dequeue();
            self.dequeued = self.received;
            debug!(order = self.dequeued.number, "updated the desired state");
            self.request_update(now);
        }
        is_due
    }

    fn send_probes(&mut self, now: Instant) {
        let traffic = self.reporter.next.report.traffic.as_ref();
        self.gateways
            .send_probes(&self.lan, now, || list_answered(&self.netfilter, traffic));

        // All replies up to now have been handled, so a claim that is clear now had no conflict.
        if self
            .claims
            .send_frames(&self.lan, now, |address, _| self.leased.covers(address))
        {
            debug!("the probes for an IP found no other host");
            self.failpoints.stop_if_set("probed");
            self.request_update(now);
        }
    }

    fn run_pass(&mut self, now: Instant) {
        let _span = debug_span!("pass", node = %self.node, order = self.dequeued.number).entered();
        debug!(
            is_settled = self.is_settled,
            is_leased = self.leased == Leased::All,
            assigned = ?self.orders.assignments.keys(),
            pod_routes = self.orders.routes.len(),
            "starting a pass"
        );

        self.has_rules = false;
        let previous = std::mem::take(&mut self.faults);
        self.faults.add_warnings(&self.identifier.faults);
        let error = self.reconcile().err().map(|error| error.to_string());
        debug!(error = error.as_deref(), took = ?now.elapsed(), "finished the pass");

        // A failed pass is retried, so only a new error gets a warning.
        if let Some(error) = error.as_ref().filter(|_| error != self.last_error) {
            warn!(error, "failed to program the data plane");
        }

        self.faults.log_changes(&previous);

        let is_broken = self
            .schedule
            .record_pass(now, now.elapsed(), error.is_some());
        if self.faults != previous {
            self.schedule.retry_soon(now);
        }
        // No notification tells that a neighbour has answered, so the next pass comes early.
        if self
            .resolving_since
            .is_some_and(|since| now < since + RESOLVE_TIMEOUT)
        {
            self.schedule.advance_to(now + RESOLVE_TIMEOUT / 10);
        }
        if std::mem::take(&mut self.has_removed_peer) {
            self.schedule.advance_to(now);
        }
        if let Some(due) = self.claims.advertiser.next_deadline(now) {
            self.schedule.advance_to(due);
        }

        let report = &mut self.reporter.next.report;
        report.trouble = error.clone().filter(|_| is_broken).unwrap_or_default();
        report.lacks_rules = is_broken && !self.has_rules;
        self.last_error = error;
    }
}

/// The paths whose connections get no answer, each with its Pods' Node and its step.
fn list_unanswered(report: &v1::TrafficReport) -> BTreeSet<(IpAddr, &str, Step)> {
    let unanswered = report
        .stalls
        .iter()
        .filter(|stall| stall.step() != Step::Sent);
    unanswered
        .filter_map(|stall| {
            Some((
                stall.address.parse().ok()?,
                stall.pod_node.as_str(),
                stall.step(),
            ))
        })
        .collect()
}

/// The egress IPs that have just got a reply from beyond their LAN. While new connections get none,
/// it may be a retransmission of a server that no longer hears the Pod.
fn list_answered(netfilter: &Netlink, traffic: Option<&v1::TrafficReport>) -> BTreeSet<IpAddr> {
    // An agent that does not forward has no such set.
    let mut answered = nft::read_expiries(netfilter, INET, ANSWERED).unwrap_or_default();
    for (address, _, step) in traffic.into_iter().flat_map(list_unanswered) {
        if step == Step::Answered {
            answered.remove(&address);
        }
    }
    answered.into_keys().collect()
}
