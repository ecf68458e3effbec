//! The data plane: makes the kernel equal to the orders, by comparison.
//!
//! It has a thread of its own, so that no heartbeat waits for it. However late it is, it cannot make two Nodes answer
//! for one address, because the fence is not its to open.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use holdfast_announce::Lan;
use holdfast_api::v1;
use netlink_packet_route::link::LinkFlags;
use tokio::sync::mpsc::UnboundedSender;
use tracing::{debug, info, warn};

use super::announce::{Claim, Phase};
use super::connections::{self, Swept};
use super::desired_state::DesiredState;
use super::failpoints::Failpoints;
use super::fence::{self, Epochs};
use super::options::GatewayOptions;
use super::plan::Plan;
use super::routing::{Exit, Routing};
use super::ruleset::{self, BRIDGE, INET, TUNNEL};
use super::state::State;
use crate::netlink::ip::Mac;
use crate::netlink::network::Network;
use crate::netlink::nft::{self, Present, Transaction};
use crate::netlink::socket::Netlink;
use crate::netlink::{conntrack, routing};

/// How often the kernel is compared with the orders while nothing changes.
const COMPARE: Duration = Duration::from_secs(5);
/// The pause after a pass that failed.
const RETRY: Duration = Duration::from_millis(250);
/// After so many failed passes in a row, the Node says that it cannot carry addresses.
const FAILURES_MAX: u32 = 8;
/// An address stays on its interface for at least this long after the longest lease, and at most twice as long.
const LINGER: u32 = 30;
/// The most addresses of its own that a Node reports.
const OWN_MAX: usize = 512;

pub enum Event {
    Order(v1::NodeOrder),
    /// A host on the LAN says that it has an address.
    Heard(IpAddr, Mac),
    Stop,
}

pub struct DataPlane {
    node: String,
    options: GatewayOptions,
    state: Arc<State>,
    failpoints: Failpoints,
    /// Gets the data plane's part of the report whenever that changes.
    reports: UnboundedSender<v1::NodeReport>,
    reported: Option<v1::NodeReport>,
    route: Netlink,
    netfilter: Netlink,
    lan: Lan,
    network: Network,
    /// Nothing is changed before the first order.
    orders: Option<DesiredState>,
    claims: BTreeMap<IpAddr, Claim>,
    swept: Swept,
    dead_links: BTreeSet<u32>,
    trouble: String,
}

impl DataPlane {
    /// Reads what a predecessor has left, reports it, and changes nothing.
    pub fn open(
        node: String,
        options: GatewayOptions,
        state: Arc<State>,
        failpoints: Failpoints,
        carried: &Epochs,
        reports: UnboundedSender<v1::NodeReport>,
    ) -> io::Result<DataPlane> {
        let (route, netfilter) = (Netlink::route()?, Netlink::netfilter()?);
        let (network, tables) = (Network::read(&route)?, Present::read(&netfilter, INET)?);
        state.readings().has_inherited = !tables.is_empty();
        let installed =
            carried.iter().filter(|(address, _)| network.addresses.iter().any(|it| it.network.addr() == **address));
        let claims =
            installed.map(|(address, epoch)| (*address, Claim::new(*epoch, Claim::CARRIED, Instant::now()))).collect();
        let swept = Swept::inherited(tables.addresses(ruleset::SELECTED).map(|(pod, _)| pod));
        let (lan, trouble) = (Lan::open()?, String::new());
        let mut plane = DataPlane {
            node,
            options,
            state,
            failpoints,
            reports,
            reported: None,
            route,
            netfilter,
            lan,
            network,
            orders: None,
            claims,
            swept,
            dead_links: BTreeSet::new(),
            trouble,
        };
        plane.report(Vec::new());
        Ok(plane)
    }

    pub fn run(mut self, events: &Receiver<Event>) {
        let (mut pass_due, mut failures) = (Instant::now() + COMPARE, 0);
        let mut due = pass_due;
        loop {
            let first = match events.recv_timeout(due.saturating_duration_since(Instant::now())) {
                Err(RecvTimeoutError::Disconnected) => return,
                first => first.ok(),
            };
            let now = Instant::now();
            for event in first.into_iter().chain(events.try_iter()) {
                match event {
                    Event::Order(order) => {
                        self.orders.get_or_insert_default().add(order);
                        (pass_due, due) = (now, now);
                    }
                    Event::Heard(address, mac) => {
                        if let Some(claim) = self.claims.get_mut(&address)
                            && self.network.links.values().all(|link| link.mac != Some(mac))
                        {
                            claim.hear(mac, now);
                            due = now;
                        }
                    }
                    Event::Stop => return,
                }
            }
            if now < due {
                continue;
            }
            // Every answer that came before now is heard, so a claim that is clear now had none.
            let has_cleared = self.send_frames(now, |_| true);
            if has_cleared {
                self.failpoints.reach("probed");
            }
            if has_cleared || now >= pass_due {
                let result = self.pass();
                (pass_due, failures) = match &result {
                    Ok(()) => (now + COMPARE, 0),
                    Err(_) if failures < FAILURES_MAX => (now + RETRY, failures + 1),
                    Err(_) => (now + COMPARE, failures),
                };
                let error = result.err().inspect(|error| warn!(%error, "the kernel is not as it should be"));
                self.trouble = error.filter(|_| failures == FAILURES_MAX).map(|it| it.to_string()).unwrap_or_default();
            }
            self.report(Vec::new());
            due = self.claims.values().filter_map(Claim::due).fold(pass_due, Instant::min);
        }
    }

    fn pass(&mut self) -> io::Result<()> {
        let Some(mut orders) = self.orders.take() else { return Ok(()) };
        let result = self.release(&orders).and_then(|()| self.realise(&mut orders));
        orders.hand_overs.clear();
        self.orders = Some(orders);
        result
    }

    /// Gives up what is no longer assigned, and tells so at once, because another Node waits for it.
    fn release(&mut self, orders: &DesiredState) -> io::Result<()> {
        let has_ended = |address: &IpAddr, claim: &mut Claim| {
            orders.assignments.get(address).is_none_or(|it| it.epoch != claim.epoch)
        };
        // A static address stays on its Node, so it is not handed over.
        let ended = self.claims.extract_if(.., has_ended).filter(|(_, claim)| claim.is_carried() && claim.epoch != 0);
        let ended: BTreeSet<_> = ended.map(|(address, _)| address).collect();
        if !ended.is_empty() {
            let hand_overs = self.state.time("conntrack", || connections::export(&self.netfilter, &ended))?;
            self.failpoints.reach("released");
            self.report(hand_overs);
            info!(addresses = ?ended, "given up");
        }
        Ok(())
    }

    /// The order of the steps lets no packet meet an address before its connection and its mapping.
    fn realise(&mut self, orders: &mut DesiredState) -> io::Result<()> {
        let state = self.state.clone();
        self.network = Network::read(&self.route)?;
        if !orders.has_routes {
            // The predecessor's tables serve until the leader has listed the Pods, unless somebody has removed the fence.
            if self.fence_checks()?.is_empty() {
                self.claims.clear();
            }
            let kept = self.network.ours().filter(|it| self.claims.contains_key(&it.network.addr()));
            return self.set_addresses(&kept.map(|it| (it.network.addr(), it.link)).collect()).map(drop);
        }
        let ways =
            state.time("routes", || Routing::put(&self.route, &mut self.network, &self.node, &self.options, orders))?;
        let pooled = ways.exits.iter().filter(|(address, _)| orders.assignments[*address].epoch != 0);
        let links = self.check_links(pooled.filter_map(|(_, exit)| Some(exit.as_ref().ok()?.link)).collect());
        let exits = self.claim(orders, ways.exits);
        let taken: Vec<_> = self.claims.iter().filter(|(_, it)| it.phase == Phase::Clear).map(|(it, _)| *it).collect();
        let failpoints = (!taken.is_empty()).then(|| self.failpoints.clone());
        let reach = |step| failpoints.iter().for_each(|it| it.reach(step));
        let handed = std::mem::take(&mut orders.hand_overs);
        let plan = Plan::new(&self.node, &self.options, orders, &self.network, exits);
        if !handed.is_empty() {
            state.time("conntrack", || connections::import(&self.netfilter, &plan, handed.into_values().flatten()))?;
            reach("imported");
        }
        state.time("tables", || self.set_tables(&plan, ways.tunnel.as_ref().ok().copied()))?;
        reach("mapped");
        if plan.held().any(|address| !plan.exits.contains_key(&address)) {
            self.failpoints.reach("unmapped");
        }
        let pooled = plan.leased().map(|address| (address, plan.exits[&address].link)).collect();
        for (address, error) in state.time("addresses", || self.set_addresses(&pooled))? {
            self.claims.entry(address).and_modify(|claim| claim.obstruct(error.to_string(), Instant::now()));
        }
        reach("addressed");
        for claim in self.claims.values_mut().filter(|claim| claim.phase == Phase::Clear) {
            (claim.phase, claim.obstacle) = (Claim::CARRIED, None);
        }
        send_frames(&self.lan, &mut self.claims, Instant::now(), Claim::is_carried);
        reach("announced");
        if !taken.is_empty() {
            // The Nodes of the Pods wait for this to tickle them, so it does not wait for the sweep.
            let report = self.standing();
            drop(self.reports.send(report.clone()));
            self.reported = Some(report);
            info!(addresses = ?taken, "carried");
        }
        state.time("conntrack", || self.swept.sweep(&self.netfilter, &plan))?;
        state
            .pods
            .send_replace(Some(plan.local_pods().map(|(address, it)| (address, it.route.pod_uid.clone())).collect()));
        self.count(&plan).and(ways.tunnel).and(links)
    }

    /// Begins a claim for each new address. Returns the exits of those that may be installed.
    fn claim(
        &mut self,
        orders: &DesiredState,
        exits: BTreeMap<IpAddr, Result<Exit, String>>,
    ) -> BTreeMap<IpAddr, Exit> {
        let (now, mut clear) = (Instant::now(), BTreeMap::new());
        for (address, exit) in exits {
            let epoch = orders.assignments[&address].epoch;
            // A Node that hands an address over has answered for it until a moment ago, and so nobody else has taken it.
            let phase = if orders.hand_overs.contains_key(&address) { Phase::Clear } else { Claim::PROBING };
            let claim = self.claims.entry(address).or_insert_with(|| Claim::new(epoch, phase, now));
            let link = exit.as_ref().ok().and_then(|exit| self.network.links.get(&exit.link));
            claim.interface = link.filter(|_| epoch != 0).map(|link| link.name.clone());
            match exit {
                Err(why) => claim.obstruct(why, now),
                Ok(exit) => {
                    if epoch == 0 && !claim.is_carried() {
                        claim.phase = Phase::Clear;
                    }
                    clear.extend(claim.may_be_installed().then_some((address, exit)));
                }
            }
        }
        self.send_frames(now, |claim| claim.phase == Claim::PROBING);
        clear
    }

    fn fence_checks(&self) -> io::Result<Present> {
        Ok(Present::read(&self.netfilter, fence::TABLE)?.without(&fence::grants()))
    }

    /// Fails from when the link of an address has no carrier until it has one again, so that the address stays away.
    fn check_links(&mut self, in_use: Vec<u32>) -> io::Result<()> {
        let links = &self.network.links;
        self.dead_links.extend(in_use);
        self.dead_links.retain(|link| links.get(link).is_some_and(|it| !it.flags.contains(LinkFlags::LowerUp)));
        self.dead_links
            .first()
            .map_or(Ok(()), |link| Err(io::Error::other(format!("the interface {} is down", links[link].name))))
    }

    fn set_tables(&self, plan: &Plan, tunnel_mtu: Option<u32>) -> io::Result<()> {
        let mut transaction = Transaction::begin();
        let checks = self.fence_checks()?;
        if checks.is_empty() {
            transaction.declare(&fence::grants());
        }
        transaction.update(&fence::checks(&plan.fenced(), &plan.uplinks), &checks);
        let tunnel = tunnel_mtu.map(|_| plan.tunnel());
        for (id, table) in [(INET, Some(plan.inet(tunnel_mtu))), (TUNNEL, tunnel), (BRIDGE, plan.bridge())] {
            match (table, Present::read(&self.netfilter, id)?) {
                (Some(table), present) => transaction.update(&table, &present),
                (None, present) if present.is_empty() => {}
                (None, _) => transaction.remove_table(id),
            }
        }
        transaction.commit(&self.netfilter)
    }

    /// Returns those that the kernel refuses. The lifetimes only clean up after an agent that does not come back.
    fn set_addresses(&self, wanted: &BTreeSet<(IpAddr, u32)>) -> io::Result<Vec<(IpAddr, io::Error)>> {
        let least = u32::try_from(self.options.restart_lease.as_secs()).unwrap_or(0) + LINGER;
        let present: BTreeMap<_, _> =
            self.network.ours().map(|it| ((it.network.addr(), it.link), it.seconds_left)).collect();
        for (address, link) in present.keys().filter(|it| !wanted.contains(it)) {
            routing::remove_address(&self.route, *link, *address)?;
        }
        let due = wanted.iter().filter(|it| present.get(it).is_none_or(|left| *left < least));
        let put =
            |&(address, link)| Some((address, routing::put_address(&self.route, link, address, least + LINGER).err()?));
        Ok(due.filter_map(put).collect())
    }

    fn send_frames(&mut self, now: Instant, which: fn(&Claim) -> bool) -> bool {
        send_frames(&self.lan, &mut self.claims, now, which)
    }

    fn count(&self, plan: &Plan) -> io::Result<()> {
        let (inet, bridge) = (nft::counters(&self.netfilter, INET)?, nft::counters(&self.netfilter, BRIDGE)?);
        let snat_failures = conntrack::insert_failures(&self.netfilter)?;
        let sent = plan.orders.assignments.iter().filter_map(|(address, assignment)| {
            Some((*address, (assignment.egress.clone(), *inet.get(&ruleset::chain_of(*address))?)))
        });
        let dropped = |reason| [&inet, &bridge].iter().filter_map(|it| it.get(reason)).map(|it| it.packets).sum();
        let mut readings = self.state.readings();
        readings.dropped = ruleset::DROPS.map(|reason| (reason, dropped(reason))).into();
        (readings.sent, readings.snat_failures) = (sent.collect(), snat_failures);
        Ok(())
    }

    fn report(&mut self, hand_overs: Vec<v1::HandOver>) {
        let report = self.standing();
        if self.reported.as_ref() != Some(&report) || !hand_overs.is_empty() {
            // The session is gone only when the agent ends.
            drop(self.reports.send(v1::NodeReport { hand_overs, ..report.clone() }));
            self.reported = Some(report);
        }
    }

    fn standing(&self) -> v1::NodeReport {
        let readings = self.state.readings();
        let carried = self.claims.iter().map(|(address, claim)| {
            let nft::Count { packets, bytes } = readings.sent.get(address).map(|(_, count)| *count).unwrap_or_default();
            let (realised, obstacle) = (claim.is_carried(), claim.obstacle.clone().unwrap_or_default());
            v1::CarriedAddress { address: address.to_string(), epoch: claim.epoch, realised, obstacle, packets, bytes }
        });
        // kube-proxy puts the addresses of all Services on a dummy link.
        let own = self
            .network
            .theirs()
            .filter(|it| self.network.links.get(&it.link).is_some_and(|link| link.kind != "dummy"));
        v1::NodeReport {
            carried: carried.collect(),
            own_addresses: own.map(|it| it.network.addr().to_string()).take(OWN_MAX).collect(),
            trouble: self.trouble.clone(),
            ..v1::NodeReport::default()
        }
    }
}

/// Sends the probes and announcements that are due. Returns whether a claim has become clear.
fn send_frames(lan: &Lan, claims: &mut BTreeMap<IpAddr, Claim>, now: Instant, which: fn(&Claim) -> bool) -> bool {
    let (mut frames, mut has_cleared) = (Vec::new(), false);
    for (address, claim) in claims.iter_mut().filter(|(_, claim)| claim.phase != Phase::Clear && which(claim)) {
        let frame = claim.advance(now);
        has_cleared |= claim.phase == Phase::Clear;
        frames.extend(claim.interface.as_deref().zip(frame).map(|(interface, frame)| (interface, frame, *address)));
    }
    if !frames.is_empty()
        && let Err(error) = lan.send(frames)
    {
        // This is also how the fence says no.
        debug!(%error, "a frame was not sent");
    }
    has_cleared
}
