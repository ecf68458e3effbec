//! The data plane: reconciles the kernel with the desired state.
//!
//! It runs on its own thread, so it never delays a heartbeat. However far it lags, it cannot make two Nodes answer for
//! one IP, because only the session opens the fence.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use holdfast_announce::Lan;
use holdfast_api::v1;
use netlink_packet_netfilter::NetfilterProtoFamily;
use tokio::sync::mpsc::UnboundedSender;
use tracing::{info, warn};

use super::announce::{Claim, Phase};
use super::backlog::Backlog;
use super::checks::{self, Settings};
use super::claims::Claims;
use super::cold_start::ColdStart;
use super::connections::ConntrackSweeper;
use super::desired_state::DesiredState;
use super::failpoints::Failpoints;
use super::gateways::Gateways;
use super::holds::Holds;
use super::options::GatewayOptions;
use super::plan::{FullBlock, Plan};
use super::routing::Routing;
use super::ruleset::{self, INET};
use super::state::State;
use super::status::{DataPlaneStatus, OrderId, Reporter};
use super::traffic::{Measurements, TargetSender, Targets};
use super::{hand_over, tables};
use crate::netlink::bridge_ports;
use crate::netlink::ip::Mac;
use crate::netlink::network::Network;
use crate::netlink::nft::{self, KernelTable, TableId};
use crate::netlink::socket::Netlink;

/// How often the kernel is reconciled while nothing changes.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);
/// The delay after a failed pass.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Notifications come in bursts. A pass waits this long for the rest, and at least as long as the last pass took.
const DEBOUNCE: Duration = Duration::from_millis(10);
/// After passes have failed for this long, the Node reports that it cannot host IPs.
const FAILURE_GRACE: Duration = Duration::from_secs(2);
/// How long the Node warns after its rules were deleted.
const FLUSH_WARNING_DURATION: Duration = Duration::from_mins(1);
const FLUSH_MESSAGE: &str = "another program has deleted the agent's nftables rules, as `nft flush ruleset` does: egress \
                       traffic was lost or had the wrong source until the agent restored them";
const FIREWALLD: TableId = TableId(NetfilterProtoFamily::Inet, "firewalld");

pub enum Event {
    Order(OrderId, Box<v1::NodeOrder>),
    /// A host on the LAN has claimed an IP by ARP or NDP.
    AddressClaimed(IpAddr, Mac),
    /// The lease has expired, or is valid again.
    Leased(bool),
    /// The leader's lease duration.
    LeaseLength(Duration),
    /// The kernel's state or a BGP session has changed.
    KernelChanged,
    Measured(Box<Measurements>),
    Stop,
}

pub struct DataPlane {
    node: String,
    options: GatewayOptions,
    state: Arc<State>,
    failpoints: Failpoints,
    reporter: Reporter,
    route: Netlink,
    netfilter: Netlink,
    lan: Lan,
    network: Network,
    backlog: Backlog,
    /// The last order received, and the last one dequeued from the backlog.
    received: OrderId,
    dequeued: OrderId,
    orders: DesiredState,
    is_leased: bool,
    /// The exported connections while the IPs are withdrawn for lack of a lease. They are imported with the next lease.
    suspended: Option<Vec<v1::HandOver>>,
    /// Whether the kernel has reached the desired state. Any change by a later pass is then a repair.
    is_settled: bool,
    cold_start: ColdStart,
    claims: Claims,
    gateways: Gateways,
    sweeper: ConntrackSweeper,
    holds: Holds,
    dead_links: BTreeSet<u32>,
    full_blocks: BTreeSet<FullBlock>,
    /// Set by a pass that has got as far as writing the rules.
    written: Option<Targets>,
    last_flush: Option<Instant>,
}

impl DataPlane {
    /// Reads and reports the previous agent's state, and changes nothing.
    pub fn open(
        node: String,
        options: GatewayOptions,
        state: Arc<State>,
        failpoints: Failpoints,
        cold_start: ColdStart,
        claims: Claims,
        statuses: UnboundedSender<DataPlaneStatus>,
    ) -> io::Result<DataPlane> {
        let (route, netfilter) = (Netlink::open_route()?, Netlink::open_netfilter()?);
        let (network, tables) = (Network::read(&route)?, KernelTable::read(&netfilter, INET)?);
        state.readings().has_inherited = !tables.is_empty();
        state.readings().is_cilium_mode = options.is_cilium_mode;
        let mut reporter = Reporter::new(statuses, state.clone());
        reporter.send_status(&claims, &network, Vec::new());
        Ok(DataPlane {
            node,
            options,
            state,
            failpoints,
            reporter,
            route,
            netfilter,
            lan: Lan::open()?,
            network,
            backlog: Backlog::default(),
            received: OrderId::default(),
            dequeued: OrderId::default(),
            orders: DesiredState::default(),
            is_leased: true,
            suspended: None,
            is_settled: false,
            cold_start,
            claims,
            gateways: Gateways::default(),
            sweeper: ConntrackSweeper::from_inherited(&ruleset::read_selected_traffic(&tables)),
            holds: Holds::default(),
            dead_links: BTreeSet::new(),
            full_blocks: BTreeSet::new(),
            written: None,
            last_flush: None,
        })
    }

    pub fn run(mut self, events: &Receiver<Event>, monitor: &TargetSender) {
        let (mut pass_due, mut debounce) = (Instant::now() + RESYNC_INTERVAL, DEBOUNCE);
        let (mut failing_since, mut last_error) = (None, None);
        loop {
            let now = Instant::now();
            let timers =
                [self.backlog.next_deadline(&self.orders, now), self.gateways.next_deadline(now)].into_iter().flatten();
            let due =
                self.claims.all.values().filter_map(Claim::next_deadline).chain(timers).fold(pass_due, Instant::min);
            let first = match events.recv_timeout(due.saturating_duration_since(now)) {
                Err(RecvTimeoutError::Disconnected) => return,
                first => first.ok(),
            };
            let (now, silent) = (Instant::now(), self.gateways.unreachable());
            let mut has_news = now >= due;
            for event in first.into_iter().chain(events.try_iter()) {
                match event {
                    Event::Order(id, mut order) => {
                        if let Some(config) = order.bgp.take() {
                            self.claims.advertiser.configure(config);
                            (self.is_settled, pass_due) = (false, now);
                        }
                        self.backlog.push(*order, &self.orders, now);
                        self.received = id;
                    }
                    Event::AddressClaimed(address, mac) => has_news |= self.handle_address_claim(address, mac, now),
                    Event::Leased(is_leased) => (self.is_leased, self.is_settled, pass_due) = (is_leased, false, now),
                    Event::LeaseLength(lease) => self.claims.set_lease_duration(lease),
                    Event::KernelChanged => pass_due = pass_due.min(now + debounce),
                    Event::Measured(measured) => {
                        let Measurements { report, full_blocks, contested_routers } = *measured;
                        self.claims.advertiser.yield_routers(contested_routers);
                        (self.reporter.next.report.traffic, has_news) = (Some(report), true);
                        if full_blocks != self.full_blocks {
                            (self.full_blocks, self.is_settled, pass_due) = (full_blocks, false, now);
                        }
                    }
                    Event::Stop => return,
                }
            }
            if self.backlog.next_deadline(&self.orders, now).is_some_and(|due| due <= now) {
                self.backlog.apply(&mut self.orders, now);
                (self.dequeued, self.is_settled, pass_due) = (self.received, false, now);
            }
            self.gateways.send_probes(&self.lan, now);
            // All replies up to now have been handled, so a claim that is clear now had no conflict.
            if self.is_leased && self.claims.send_frames(&self.lan, now, |_| true) {
                self.failpoints.stop_if_set("probed");
                (self.is_settled, pass_due) = (false, now);
            }
            if now >= pass_due || silent != self.gateways.unreachable() {
                let error = self.reconcile().err().map(|error| error.to_string());
                if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                    warn!(error, "failed to program the data plane");
                }
                failing_since = error.as_ref().map(|_| failing_since.unwrap_or(now));
                let retries = failing_since.is_some_and(|since| now < since + FAILURE_GRACE);
                pass_due = now + if retries { RETRY_INTERVAL } else { RESYNC_INTERVAL };
                pass_due = self.claims.advertiser.next_deadline(now).map_or(pass_due, |due| due.min(pass_due));
                // A pass that fails may cause notifications itself.
                debounce = now.elapsed().max(if error.is_some() && !retries { RETRY_INTERVAL } else { DEBOUNCE });
                self.reporter.next.report.trouble = error.clone().filter(|_| !retries).unwrap_or_default();
                self.reporter.next.report.lacks_rules = error.is_some() && !retries && self.written.is_none();
                if let Some(targets) = self.written.take().filter(|_| !self.options.is_cilium_mode)
                    && monitor.send_replace(Some(Arc::new(targets))).is_none()
                    && let Err(error) = tables::pin_nat_hooks(&self.netfilter)
                {
                    warn!(%error, "`nft flush ruleset` may reset egress connections");
                }
                last_error = error;
            } else if !has_news {
                continue;
            }
            self.reporter.send_status(&self.claims, &self.network, Vec::new());
        }
    }

    /// Returns whether another host has claimed one of this Node's addresses.
    fn handle_address_claim(&mut self, address: IpAddr, mac: Mac, now: Instant) -> bool {
        self.gateways.handle_reply(address);
        let claim = self.claims.all.get_mut(&address);
        let contested = claim.filter(|_| self.network.links.values().all(|link| link.mac != Some(mac)));
        contested.map(|claim| claim.handle_conflict(mac, now)).is_some()
    }

    fn reconcile(&mut self) -> io::Result<()> {
        let mut orders = std::mem::take(&mut self.orders);
        self.state.readings().updating_since = (!self.is_settled).then(Instant::now);
        let result = self.release_unassigned(&orders).and_then(|()| {
            self.apply_lease_state(&mut orders)?;
            self.read_network(&orders)?;
            if orders.has_routes { self.apply_desired_state(&mut orders) } else { self.keep_inherited_state() }
        });
        orders.hand_overs.clear();
        self.orders = orders;
        self.state.readings().updating_since = None;
        result
    }

    fn read_network(&mut self, orders: &DesiredState) -> io::Result<()> {
        let mut network = Network::read(&self.route)?;
        let nodes = orders.nodes.values().flatten().copied().collect();
        network.outward_veths = bridge_ports::find_outward_veths(&self.route, &network, &nodes)?;
        // A bridge forgets what it has learnt when a port loses carrier.
        let is_port = |link: &&u32| network.links.get(link).is_some_and(|it| it.master.is_some());
        network.outward_veths.extend(self.network.outward_veths.iter().filter(is_port));
        self.network = network;
        Ok(())
    }

    /// Releases the unassigned IPs, and reports that at once, because another Node waits for it.
    fn release_unassigned(&mut self, orders: &DesiredState) -> io::Result<()> {
        let ended = self.claims.release_unassigned(orders);
        if !ended.is_empty() {
            let hand_overs = self.export_connections(&ended, orders)?;
            self.suspended
                .iter_mut()
                .for_each(|all| all.retain(|it| !it.address.parse().is_ok_and(|it| ended.contains(&it))));
            self.failpoints.stop_if_set("released");
            self.reporter.send_status(&self.claims, &self.network, hand_overs);
            info!(addresses = ?ended, "released egress IPs");
        }
        Ok(())
    }

    /// Without a lease the Node keeps neither addresses nor SNAT, so that it stays silent even if the fence is flushed.
    /// It hands its connections over to itself.
    fn apply_lease_state(&mut self, orders: &mut DesiredState) -> io::Result<()> {
        if let Some(hand_overs) = self.suspended.take_if(|_| self.is_leased) {
            orders.apply_order(v1::NodeOrder { hand_overs, ..v1::NodeOrder::default() });
        } else if !self.is_leased && self.suspended.is_none() {
            self.claims.all.values_mut().for_each(|claim| claim.interface = None);
            // This does not wait for a transaction.
            self.claims.reconcile_addresses(&self.route, &Network::read(&self.route)?, &BTreeSet::new())?;
            let hosted = self.claims.all.iter().filter(|(_, it)| it.is_hosted() && it.epoch != 0).map(|(it, _)| *it);
            self.suspended = Some(self.export_connections(&hosted.collect(), orders)?);
        }
        Ok(())
    }

    fn export_connections(&self, addresses: &BTreeSet<IpAddr>, orders: &DesiredState) -> io::Result<Vec<v1::HandOver>> {
        if self.options.is_cilium_mode {
            return Ok(Vec::new());
        }
        let is_local = |pod| orders.routes.get(&pod).is_some_and(|it| it.node == self.node);
        self.state.time_step("conntrack", || hand_over::export_connections(&self.netfilter, addresses, is_local))
    }

    /// Keeps the previous agent's tables until a leader has listed the Pods, unless the fence was removed.
    fn keep_inherited_state(&mut self) -> io::Result<()> {
        if tables::read_fence_checks(&self.netfilter)?.is_empty() {
            self.claims.all.clear();
        }
        let kept = if self.is_leased { self.claims.inherited() } else { BTreeSet::new() };
        self.claims.reconcile_addresses(&self.route, &self.network, &kept)?;
        if self.options.is_cilium_mode {
            return Ok(());
        }
        self.cold_start.restore_tables(&self.netfilter, &self.options, &self.network, &self.state)
    }

    /// The steps are ordered so that an IP gets no packet before its conntrack entries and SNAT rules exist.
    fn apply_desired_state(&mut self, orders: &mut DesiredState) -> io::Result<()> {
        self.cold_start.save_checkpoint(orders);
        let (state, was_settled) = (self.state.clone(), self.is_settled);
        let repaired = |what, has_changed: bool| {
            if was_settled && has_changed {
                state.record_repair(what);
            }
        };
        let (changes, link) = (self.route.changes(), self.claims.advertiser.link_name());
        let ways = state.time_step("routes", || {
            Routing::reconcile(&self.route, &mut self.network, &self.node, &self.options, link, orders)
        })?;
        repaired("routes", self.route.changes() != changes);
        let pooled = ways.exits.iter().filter(|(address, _)| orders.assignments[*address].epoch != 0);
        let links = self.check_links(pooled.filter_map(|(_, exit)| Some(exit.as_ref().ok()?.link)).collect());
        let exits = self.claims.claim_assigned(orders, &self.network, ways.exits, self.is_leased);
        self.claims.send_frames(&self.lan, Instant::now(), |claim| claim.phase == Claim::PROBING);
        let is_leased = self.is_leased;
        let is_clear = |claim: &Claim| claim.phase == Phase::Clear && (is_leased || claim.epoch == 0);
        let taken: Vec<_> = self.claims.all.iter().filter(|(_, it)| is_clear(it)).map(|(it, _)| *it).collect();
        let failpoints = (!taken.is_empty()).then(|| self.failpoints.clone());
        let reach = |step| failpoints.iter().for_each(|it| it.stop_if_set(step));
        let (handed, forwards) = (std::mem::take(&mut orders.hand_overs), !self.options.is_cilium_mode);
        let mut plan = Plan::new(&self.node, &self.options, orders, &self.network, exits);
        plan.full_blocks.clone_from(&self.full_blocks);
        if forwards && !handed.is_empty() {
            state.time_step("conntrack", || {
                hand_over::import_connections(&self.netfilter, &plan, handed.into_values().flatten())
            })?;
            reach("imported");
        }

        if forwards {
            self.sweeper.record_outdated(&self.netfilter, &plan)?;
        }
        let (changes, mtu, deselected) = (
            self.netfilter.changes(),
            ways.tunnel.as_ref().and_then(|it| it.as_ref().ok()),
            self.sweeper.deselected_traffic(&plan),
        );
        let write = |deselected| {
            state.time_step("tables", || tables::write_tables(&self.netfilter, &plan, mtu.copied(), deselected))
        };
        let (was_missing, has_written) = (write(&deselected)?, self.netfilter.changes() != changes);
        // A flush also ends the lease, which clears `is_settled`.
        if (was_settled && has_written) || (was_missing && state.pods.borrow().is_some()) {
            state.record_repair("tables");
            self.sweeper.request_full_sweep();
            self.last_flush = was_missing.then(Instant::now).or(self.last_flush);
        }
        self.written = Some(Targets::from_plan(&plan));
        if has_written {
            self.backlog.record_transaction(Instant::now());
        }
        reach("mapped");
        // Such an address stays fenced until the pass after its removal.
        let has_leftovers = plan.held_ips().any(|address| !plan.exits.contains_key(&address));
        if has_leftovers {
            self.failpoints.stop_if_set("unmapped");
        }

        let pooled = plan.leased_ips().map(|it| (it, plan.exits[&it].link)).collect();
        repaired(
            "addresses",
            state.time_step("addresses", || self.claims.reconcile_addresses(&self.route, &self.network, &pooled))?,
        );
        reach("addressed");
        self.claims.all.values_mut().filter(|claim| is_clear(claim)).for_each(Claim::start_announcing);
        self.claims.send_frames(&self.lan, Instant::now(), Claim::is_hosted);
        reach("announced");
        if !taken.is_empty() {
            // The Nodes of the Pods wait for this to tickle them, so it does not wait for the sweep.
            self.reporter.send_status(&self.claims, &self.network, Vec::new());
            info!(addresses = ?taken, "carried");
        }

        if forwards {
            state.time_step("conntrack", || self.sweeper.sweep(&self.netfilter, &plan))?;
        }
        if deselected.keys().any(|pod| plan.is_bridged(*pod)) {
            write(&ruleset::SelectedTraffic::new())?;
        }
        if !was_settled {
            self.reporter.record_plan(&self.node, &plan, self.dequeued);
        }
        self.is_settled = !has_leftovers;
        if forwards && plan.orders.awaits_pods {
            self.holds.renew(&self.netfilter, |source| plan.pods.contains_key(&source), Instant::now())?;
        }
        self.gateways.set_targets(plan.gateways_to_probe());
        let settings = Settings {
            sysctl: &checks::read_sysctl,
            has_strict_firewalld: nft::has_reverse_path_filter(&self.netfilter, FIREWALLD)?,
            silent_gateways: &self.gateways.unreachable(),
            advertising: self.claims.advertiser.status(Instant::now()),
            tunnel_error: ways.tunnel.as_ref().and_then(|it| it.as_ref().err()),
            vlan_errors: &ways.vlan_errors,
        };
        state.readings().has_no_restart_helper = settings.advertising.has_no_restart_helper;
        let health = self.reporter.next.report.health.insert(plan.check_health(&self.node, &settings));
        health.warnings.extend(
            self.last_flush.filter(|at| at.elapsed() < FLUSH_WARNING_DURATION).map(|_| FLUSH_MESSAGE.to_owned()),
        );
        tables::read_counters(&self.netfilter, &plan, &state).and(ways.tunnel.transpose()).and(links)
    }

    /// Fails while the link of an IP has no carrier, even after the IP has moved, so that the IP does not return.
    fn check_links(&mut self, in_use: Vec<u32>) -> io::Result<()> {
        let network = &self.network;
        self.dead_links.extend(in_use);
        self.dead_links.retain(|link| network.links.contains_key(link) && !network.has_carrier(*link));
        let dead = self.dead_links.first().map(|link| &network.links[link].name);
        dead.map_or(Ok(()), |name| Err(io::Error::other(format!("the interface {name} is down: it has no carrier"))))
    }
}
