//! Measures the egress traffic: samples the counters of new connections, and audits the source ports in use.
//!
//! It has its own thread, because listing a large conntrack table must not delay a failover.

mod paths;
mod ports;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use holdfast_api::v1::TrafficReport;
use holdfast_api::v1::traffic_report::Stall;
use tokio::sync::watch;
use tracing::warn;

use self::paths::{Counts, PathTracker, STALL_EXPIRY, STALL_GRACE};
use super::plan::{FullBlock, Plan};
use super::ruleset::{BGP_ROUTERS, INET, MISDIRECTED, MISDIRECTED_TIMEOUT, PathId};
use super::state::State;
use crate::bgp;
use crate::netlink::conntrack::{self, Connection, Entry};
use crate::netlink::nft;
use crate::netlink::ranges::Ranges;
use crate::netlink::socket::Netlink;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// In this time, a Pod's meter admits a 24th of its block.
const AUDIT_INTERVAL: Duration = Duration::from_secs(20);
/// The pause after an audit is at least this many times its duration.
const AUDIT_BACKOFF: u32 = 20;
/// The most items in each list of a report, which every heartbeat repeats.
const REPORTED_MAX: usize = 256;

/// The part of the plan that is measured.
pub struct Targets {
    paths: BTreeMap<PathId, bool>,
    blocks: BTreeMap<IpAddr, Ranges<u32>>,
    hosted: BTreeSet<IpAddr>,
}

impl Targets {
    pub fn from_plan(plan: &Plan) -> Targets {
        let selected = plan.local_pods().filter(|(_, pod)| pod.is_selected());
        let blocks = selected.map(|(address, pod)| (address, pod.paths.map(|path| path.ports.own))).collect();
        Targets { paths: plan.measured_paths(), blocks, hosted: plan.exits.keys().copied().collect() }
    }
}

#[derive(Clone, Default, PartialEq)]
pub struct Measurements {
    pub report: TrafficReport,
    pub full_blocks: BTreeSet<FullBlock>,
    /// The routers to which another BGP daemon of this Node tries to connect.
    pub contested_routers: BTreeSet<IpAddr>,
}

/// The data plane's handle. The thread ends when it is dropped.
pub type TargetSender = watch::Sender<Option<Arc<Targets>>>;

/// Calls `changed` whenever the measurements change.
pub fn spawn_monitor(
    node: String,
    state: Arc<State>,
    changed: impl Fn(Measurements) + Send + 'static,
) -> io::Result<TargetSender> {
    let ((sender, targets), netlink) = (watch::channel(None::<Arc<Targets>>), Netlink::open_netfilter()?);
    let mut monitor = Monitor { node, state, has_new_connections: true, ..Monitor::default() };
    thread::Builder::new().name("traffic".to_owned()).spawn(move || {
        let mut last_error = None;
        while targets.has_changed().is_ok() {
            thread::sleep(SAMPLE_INTERVAL);
            let Some(targets) = targets.borrow().clone() else { continue };
            let before = monitor.latest.clone();
            let error = monitor.take_sample(&netlink, &targets, Instant::now()).err();
            if let Some(error) = error.as_ref().filter(|it| Some(it.kind()) != last_error) {
                warn!(%error, "cannot measure the egress traffic");
            }
            last_error = error.map(|it| it.kind());
            if monitor.latest != before {
                changed(monitor.latest.clone());
            }
        }
    })?;
    Ok(sender)
}

#[derive(Default)]
struct Monitor {
    node: String,
    state: Arc<State>,
    latest: Measurements,
    /// `None` before the first sample.
    trackers: Option<BTreeMap<PathId, PathTracker>>,
    /// The time since which replies to each IP have been misdirected.
    misdirected: BTreeMap<IpAddr, Instant>,
    /// Conntrack's count of failed insertions, and when it last grew.
    nat_failures: (u64, Option<Instant>),
    /// When the last audit began, and how long it took.
    last_audit: Option<(Instant, Duration)>,
    /// Whether a local Pod has opened a connection since the last audit.
    has_new_connections: bool,
}

impl Monitor {
    fn take_sample(&mut self, netlink: &Netlink, targets: &Targets, now: Instant) -> io::Result<()> {
        self.sample_paths(netlink, targets, now)?;
        self.sample_misdirected(netlink, now)?;
        let routers: BTreeSet<_> = nft::read_expiries(netlink, INET, BGP_ROUTERS)?.into_keys().collect();
        // An administrator who tries the port is no daemon.
        self.latest.contested_routers =
            Some(routers).filter(|it| !it.is_empty() && bgp::has_listener()).unwrap_or_default();
        self.audit_ports(netlink, targets, now)
    }

    fn sample_paths(&mut self, netlink: &Netlink, targets: &Targets, now: Instant) -> io::Result<()> {
        let counters = if targets.paths.is_empty() { BTreeMap::new() } else { nft::read_counters(netlink, INET)? };
        let (is_first, mut trackers) = (self.trackers.is_none(), self.trackers.take().unwrap_or_default());
        trackers.retain(|path, _| targets.paths.contains_key(path));
        for (path, is_hosted) in &targets.paths {
            // A transaction during the dump may hide rules.
            let Some([retransmitted, entered, sent, answered]) = counters.get(&path.chain_name()).map(Vec::as_slice)
            else {
                continue;
            };
            let (counts, tracker) = (
                [entered, sent, answered, retransmitted].map(|it| it.packets),
                trackers.entry(path.clone()).or_default(),
            );
            match (is_first, is_hosted) {
                (true, _) => *tracker = PathTracker::inherit_counts(counts, now),
                (false, false) => *tracker = PathTracker::starting_at(counts),
                (false, true) => self.count_connections(path, tracker.add_sample(counts, now)),
            }
        }
        let stalls = trackers.iter().filter_map(|(path, tracker)| {
            let (step, is_sustained) = tracker.find_stall(now)?;
            let PathId { address, pod_node, egress_node } = path.clone();
            Some(Stall { address: address.to_string(), pod_node, egress_node, step: step.into(), is_sustained })
        });
        let mut stalls: Vec<_> = stalls.collect();
        self.latest.report.is_complete = stalls.len() <= REPORTED_MAX && trackers.values().all(PathTracker::is_known);
        // Servers that do not answer must not crowd out a fault of this Node.
        stalls.sort_by_key(|stall| stall.step);
        stalls.truncate(REPORTED_MAX);
        self.latest.report.stalls = stalls;
        self.trackers = Some(trackers);
        Ok(())
    }

    fn count_connections(&mut self, path: &PathId, [entered, sent, replies, _]: Counts) {
        let is_of_local_pods = path.pod_node == self.node;
        self.has_new_connections |= is_of_local_pods && sent > 0;
        self.state.count_connections(if is_of_local_pods { "steered" } else { "arrived" }, entered);
        if path.egress_node == self.node {
            self.state.count_connections("left", sent);
            // A UDP flow may have several early replies.
            self.state.count_connections("answered", replies.min(sent));
        } else {
            self.state.count_connections("tunnelled", sent);
        }
    }

    /// Some replies are misdirected in every move, so only those count that keep coming.
    fn sample_misdirected(&mut self, netlink: &Netlink, now: Instant) -> io::Result<()> {
        let expiries = nft::read_expiries(netlink, INET, MISDIRECTED)?;
        self.misdirected.retain(|address, _| expiries.contains_key(address));
        let lasting = expiries.into_iter().filter(|(address, left)| {
            now + *left >= *self.misdirected.entry(*address).or_insert(now) + STALL_GRACE + MISDIRECTED_TIMEOUT
        });
        self.latest.report.misdirected = lasting.map(|(address, _)| address.to_string()).take(REPORTED_MAX).collect();
        Ok(())
    }

    fn audit_ports(&mut self, netlink: &Netlink, targets: &Targets, now: Instant) -> io::Result<()> {
        let failures = conntrack::read_insert_failures(netlink)?;
        if failures != self.nat_failures.0 {
            self.nat_failures = (failures, Some(now));
        }
        if !self.is_audit_due(now) {
            return Ok(());
        }
        let is_relevant = |it: &Connection| {
            it.can_be_added()
                && (targets.blocks.contains_key(&it.client.ip()) || targets.hosted.contains(&it.source.ip()))
        };
        let entries = if targets.paths.is_empty() { Vec::new() } else { Entry::list(netlink, is_relevant)? };
        let connections: Vec<_> = entries.into_iter().map(|entry| entry.connection).collect();
        self.latest.full_blocks = ports::find_full_blocks(&connections, &targets.blocks);
        let has_failures = self.nat_failures.1.is_some_and(|at| now < at + STALL_EXPIRY);
        let exhausted = has_failures.then(|| ports::find_exhausted(&connections, &targets.hosted));
        self.latest.report.exhausted = exhausted.into_iter().flatten().take(REPORTED_MAX).collect();
        (self.last_audit, self.has_new_connections) = (Some((now, now.elapsed())), false);
        Ok(())
    }

    fn is_audit_due(&self, now: Instant) -> bool {
        let Some((began, took)) = self.last_audit else { return true };
        let may_have_changed =
            self.has_new_connections || !self.latest.full_blocks.is_empty() || !self.latest.report.exhausted.is_empty();
        let is_wanted = self.nat_failures.1 > Some(began) || (may_have_changed && now >= began + AUDIT_INTERVAL);
        is_wanted && now >= began + took * AUDIT_BACKOFF
    }
}
