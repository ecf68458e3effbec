//! Measures the egress traffic: samples the counters of new connections, and audits the source
//! ports in use.
//!
//! It has its own thread, because listing a large conntrack table must not delay a failover.

mod audits;
mod daemons;
mod drops;
mod paths;
mod ports;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use holdfast_api::v1::TrafficReport;
use holdfast_api::v1::traffic_report::{Stall, Step};
use tokio::sync::watch;
use tracing::warn;

use self::audits::{Audited, Auditor};
use self::daemons::Daemons;
use self::drops::DropTracker;
pub use self::drops::Drops;
use self::paths::{Counts, Example, PathTracker, STALL_EXPIRY, STALL_GRACE};
use super::plan::{FullBlock, Plan};
use super::ruleset::{
    ATTEMPT_TIMEOUT, ATTEMPTS_TCP, ATTEMPTS_UDP, BGP_ROUTER_TIMEOUT, BGP_ROUTERS, INET,
    MISDIRECTED, MISDIRECTED_TIMEOUT, PathId,
};
use super::state::State;
use crate::bgp;
use crate::netlink::conntrack::{self, Connection};
use crate::netlink::nft;
use crate::netlink::nft::Count;
use crate::netlink::ranges::Ranges;
use crate::netlink::socket::Netlink;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// In this time, a Pod's meter admits a 24th of its block.
const AUDIT_INTERVAL: Duration = Duration::from_secs(20);
/// The pause after an audit is at least this many times its duration.
const AUDIT_BACKOFF: u32 = 20;
/// The most items in each list of a report, which every heartbeat repeats.
const REPORTED_MAX: usize = 256;
/// A stall this old began well before any misdirected reply that an agent remembers. Its reported
/// age stops here, because each change of the report is sent at once.
const STALL_AGE_MAX: Duration = MISDIRECTED_TIMEOUT.saturating_add(Duration::from_secs(10));

/// The part of the plan that is measured.
pub struct Targets {
    paths: BTreeMap<PathId, bool>,
    blocks: BTreeMap<IpAddr, Ranges<u32>>,
    hosted: BTreeSet<IpAddr>,
    audited: Audited,
    floating: BTreeSet<IpAddr>,
    /// The Node of each selected Pod, and its egress IP by destination.
    pods: BTreeMap<IpAddr, (String, Ranges<Option<IpAddr>>)>,
}

impl Targets {
    pub fn from_plan(plan: &Plan) -> Targets {
        let selected = plan.local_pods().filter(|(_, pod)| pod.is_selected());
        let blocks = selected
            .map(|(address, pod)| (address, pod.paths.map(|path| path.ports.own)))
            .collect();
        let pods = plan.pods.iter().filter(|(_, pod)| pod.is_selected());
        let pods = pods
            .map(|(address, pod)| {
                (
                    *address,
                    (pod.route.node.clone(), pod.paths.map(|path| path.source)),
                )
            })
            .collect();

        Targets {
            paths: plan.measured_paths(),
            blocks,
            hosted: plan.exits.keys().copied().collect(),
            audited: Audited::from_plan(plan),
            floating: plan
                .mapped_floating_ips()
                .map(|(address, _)| address)
                .collect(),
            pods,
        }
    }

    /// The egress IP and the Pod's Node of a connection.
    fn find_path(&self, (pod, destination): Example) -> Option<(IpAddr, &str)> {
        let (node, sources) = self.pods.get(&pod)?;
        Some(((*sources.value_at(destination.ip()))?, node))
    }
}

#[derive(Clone, Default, PartialEq)]
pub struct Measurements {
    pub report: TrafficReport,
    pub full_blocks: BTreeSet<FullBlock>,
    /// The routers to which another BGP daemon of this Node tries to connect.
    pub contested_routers: BTreeSet<IpAddr>,
    pub drops: Drops,
}

/// The data plane's handle. The thread ends when it is dropped.
pub type TargetSender = watch::Sender<Option<Arc<Targets>>>;

/// Calls `changed` whenever the measurements change.
pub fn spawn_monitor(
    node: String,
    state: Arc<State>,
    changed: impl Fn(Measurements) + Send + 'static,
) -> io::Result<TargetSender> {
    let (sender, newest) = watch::channel(None::<Arc<Targets>>);
    let netlink = Netlink::open_netfilter()?;
    let mut monitor = Monitor {
        node,
        state,
        has_new_connections: true,
        ..Monitor::default()
    };
    thread::Builder::new()
        .name("traffic".to_owned())
        .spawn(move || {
            let mut last_error = None;
            while newest.has_changed().is_ok() {
                thread::sleep(SAMPLE_INTERVAL);
                let Some(targets) = newest.borrow().clone() else {
                    continue;
                };
                let before = monitor.latest.clone();
                let is_current = |audited: &Audited| {
                    let newest = newest.borrow();
                    newest
                        .as_ref()
                        .is_some_and(|it| it.audited.has_same_ips(audited))
                };
                let sampled = monitor.take_sample(&netlink, &targets, Instant::now());
                let audited =
                    monitor
                        .auditor
                        .update(&netlink, &targets.audited, is_current, Instant::now());
                monitor.auditor.fill_report(&mut monitor.latest.report);

                let error = sampled.and(audited).err();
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
    daemons: Daemons,
    auditor: Auditor,
    drops: DropTracker,
    /// Conntrack's count of failed insertions, and when it last grew.
    nat_failures: (u64, Option<Instant>),
    /// When the last audit began, and how long it took.
    last_audit: Option<(Instant, Duration)>,
    /// Whether a local Pod has opened a connection since the last audit.
    has_new_connections: bool,
}

impl Monitor {
    fn take_sample(
        &mut self,
        netlink: &Netlink,
        targets: &Targets,
        now: Instant,
    ) -> io::Result<()> {
        self.sample_paths(netlink, targets, now)?;
        self.sample_misdirected(netlink, now)?;

        let expiries = nft::read_expiries(netlink, INET, BGP_ROUTERS)?.into_iter();
        let attempts = expiries.filter_map(|(router, left)| {
            Some((
                router,
                (Instant::now() + left).checked_sub(BGP_ROUTER_TIMEOUT)?,
            ))
        });
        self.latest.contested_routers =
            self.daemons
                .find_contested(&attempts.collect(), bgp::has_listener, now);

        self.count_ports(netlink, targets, now)
    }

    fn sample_paths(
        &mut self,
        netlink: &Netlink,
        targets: &Targets,
        now: Instant,
    ) -> io::Result<()> {
        let counters = if targets.paths.is_empty() {
            BTreeMap::new()
        } else {
            nft::read_counters(netlink, INET)?
        };
        self.latest.drops = self.drops.add_sample(&counters, &targets.floating, now);

        let is_first = self.trackers.is_none();
        let mut trackers = self.trackers.take().unwrap_or_default();
        trackers.retain(|path, _| targets.paths.contains_key(path));
        for (path, is_hosted) in &targets.paths {
            // A transaction during the dump may hide rules.
            let counters = counters
                .get(&path.chain_name())
                .and_then(|it| <[Count; 6]>::try_from(it.as_slice()).ok());
            let Some(counters) = counters.map(|all| all.map(|it| it.packets)) else {
                continue;
            };

            let tracker = trackers.entry(path.clone()).or_default();
            match (is_first, is_hosted) {
                (true, _) => *tracker = PathTracker::inherit_counters(counters, now),
                (false, false) => *tracker = PathTracker::starting_at(counters),
                (false, true) => self.count_connections(path, tracker.add_sample(counters, now)),
            }
        }

        let examples = find_examples(netlink, targets, &mut trackers, now);
        let mut stalls = self.list_stalls(&mut trackers, now);
        self.latest.report.is_complete =
            stalls.len() <= REPORTED_MAX && trackers.values().all(PathTracker::is_known);
        // Servers that do not answer must not crowd out a fault of this Node.
        stalls.sort_by_key(|stall| stall.step);
        stalls.truncate(REPORTED_MAX);
        self.latest.report.stalls = stalls;
        self.trackers = Some(trackers);
        examples
    }

    fn list_stalls(
        &self,
        trackers: &mut BTreeMap<PathId, PathTracker>,
        now: Instant,
    ) -> Vec<Stall> {
        let from_tunnel = trackers
            .iter()
            .filter(|(path, _)| path.pod_node != self.node);
        let last_forwarded = from_tunnel
            .filter_map(|(_, tracker)| tracker.last_sent())
            .max();

        let stalls = trackers.iter_mut().filter_map(|(path, tracker)| {
            let last_answered = tracker.last_answered();
            let (step, misses) = tracker.find_stall(now)?;
            // If other connections have passed the step meanwhile, a firewall denies these on
            // purpose.
            let last_passed = if step == Step::Sent {
                last_forwarded
            } else {
                last_answered
            };
            let is_denied = last_passed > Some(misses.first);

            let (pod, destination) = misses
                .example
                .map_or_default(|(pod, to)| (pod.to_string(), to.to_string()));
            let PathId {
                address,
                pod_node,
                egress_node,
            } = path.clone();
            let is_sustained = misses.is_sustained() && !is_denied;
            // A Pod's Node may be idle, and would send a heartbeat for each new age.
            let age_seconds = (egress_node == self.node)
                .then(|| (now - misses.first).min(STALL_AGE_MAX).as_secs());
            Some(Stall {
                address: address.to_string(),
                pod_node,
                egress_node,
                step: step.into(),
                is_sustained,
                pod,
                destination,
                age_seconds,
            })
        });
        stalls.collect()
    }

    fn count_connections(&mut self, path: &PathId, growth: Counts) {
        let sent: u64 = growth.sent.iter().sum();
        let is_of_local_pods = path.pod_node == self.node;
        self.has_new_connections |= is_of_local_pods && sent > 0;

        self.state.count_connections(
            if is_of_local_pods {
                "steered"
            } else {
                "arrived"
            },
            growth.entered,
        );
        if path.egress_node == self.node {
            self.state.count_connections("left", sent);
            // A UDP flow may have several early replies.
            self.state
                .count_connections("answered", sent.min(growth.answered.iter().sum()));
        } else {
            self.state.count_connections("tunnelled", sent);
        }
    }

    /// Some replies are misdirected in every move, so only those count that keep coming.
    fn sample_misdirected(&mut self, netlink: &Netlink, now: Instant) -> io::Result<()> {
        let expiries = nft::read_expiries(netlink, INET, MISDIRECTED)?;
        self.misdirected
            .retain(|address, _| expiries.contains_key(address));
        let lasting = expiries.into_iter().filter(|(address, left)| {
            now + *left
                >= *self.misdirected.entry(*address).or_insert(now)
                    + STALL_GRACE
                    + MISDIRECTED_TIMEOUT
        });
        let ages = lasting.take(REPORTED_MAX).map(|(address, left)| {
            let age = MISDIRECTED_TIMEOUT.saturating_sub(left);
            (address.to_string(), age.as_secs())
        });

        let report = &mut self.latest.report;
        report.misdirected_age_seconds = ages.collect();
        report.misdirected = report.misdirected_age_seconds.keys().cloned().collect();
        Ok(())
    }

    fn count_ports(
        &mut self,
        netlink: &Netlink,
        targets: &Targets,
        now: Instant,
    ) -> io::Result<()> {
        let failures = conntrack::read_insert_failures(netlink)?;
        if failures != self.nat_failures.0 {
            self.nat_failures = (failures, Some(now));
        }
        if !self.is_audit_due(now) {
            return Ok(());
        }
        let is_relevant = |it: &Connection| {
            it.can_be_added()
                && (targets.blocks.contains_key(&it.client.ip())
                    || targets.hosted.contains(&it.source.ip()))
        };
        let connections = if targets.paths.is_empty() {
            Vec::new()
        } else {
            Connection::list(netlink, is_relevant)?
        };

        self.latest.full_blocks = ports::find_full_blocks(&connections, &targets.blocks);
        let has_failures = self
            .nat_failures
            .1
            .is_some_and(|at| now < at + STALL_EXPIRY);
        let exhausted = ports::find_exhausted(
            &connections,
            &targets.hosted,
            &targets.audited.list_mapped_ips().collect(),
            has_failures,
        );
        self.latest.report.exhausted = exhausted.into_iter().take(REPORTED_MAX).collect();
        self.last_audit = Some((now, now.elapsed()));
        self.has_new_connections = false;
        Ok(())
    }

    fn is_audit_due(&self, now: Instant) -> bool {
        let Some((began, took)) = self.last_audit else {
            return true;
        };
        let may_have_changed = self.has_new_connections
            || !self.latest.full_blocks.is_empty()
            || !self.latest.report.exhausted.is_empty();
        let is_wanted = self.nat_failures.1 > Some(began)
            || (may_have_changed && now >= began + AUDIT_INTERVAL);
        is_wanted && now >= began + took * AUDIT_BACKOFF
    }
}

/// Gives each new stall the latest attempt on its path. All attempts have failed since the stall
/// began.
fn find_examples(
    netlink: &Netlink,
    targets: &Targets,
    trackers: &mut BTreeMap<PathId, PathTracker>,
    now: Instant,
) -> io::Result<()> {
    let stalls = trackers
        .iter_mut()
        .filter_map(|(path, tracker)| Some((path, tracker.find_stall(now)?)));
    let without_example =
        stalls.filter(|(_, (_, it))| it.example.is_none() && now < it.last + ATTEMPT_TIMEOUT);
    let without_example: Vec<_> = without_example.collect();
    if without_example.is_empty() {
        return Ok(());
    }

    let read_latest = |set| -> io::Result<HashMap<_, _>> {
        let mut flows = nft::read_flows(netlink, INET, set)?;
        flows.sort_unstable_by_key(|(.., left)| *left);
        Ok(flows
            .into_iter()
            .filter_map(|(pod, to, left)| Some((targets.find_path((pod, to))?, (left, (pod, to)))))
            .collect())
    };
    let tcp = read_latest(ATTEMPTS_TCP)?;
    let udp = read_latest(ATTEMPTS_UDP)?;

    for (path, (step, misses)) in without_example {
        let key = (path.address, path.pod_node.as_str());
        let latest = match step {
            Step::Answered => tcp.get(&key),
            Step::DatagramAnswered => udp.get(&key),
            Step::Sent | Step::Unspecified => tcp.get(&key).max(udp.get(&key)),
        };
        misses.example = latest.map(|(_, example)| *example);
    }
    Ok(())
}
