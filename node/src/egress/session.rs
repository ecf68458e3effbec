//! The agent's side of a session: arms leases, sends heartbeats, and makes the fence obey the leader.

use std::collections::{BTreeSet, VecDeque};
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

use super::data_plane::Event;
use super::desired_state::by_address;
use super::failpoints::Failpoints;
use super::fence::{Epochs, Fence, Lease};
use super::state::State;
use super::streams::Leader;

const HEARTBEAT: Duration = Duration::from_millis(500);
/// How long an agent that is to stop waits for the leader's farewell.
const FAREWELL: Duration = Duration::from_secs(4);
/// With every so many orders the fence gets its addresses again, in case that somebody has changed them.
const REPAIR: u64 = 10;
/// After the kernel has refused so many orders in a row, the Node says that it cannot carry addresses.
const REFUSED_MAX: u32 = 3;

/// The one stream that the agent obeys. What it reports there, it reports after it has left all others.
struct Stream {
    leader: Leader,
    obeyed: u64,
    heard: Instant,
    /// The leases of the reports without an answer, each with the last lease if that was asked for.
    armed: VecDeque<(Lease, Option<Lease>)>,
}

pub struct LeaderSession {
    fence: Fence,
    plane: Sender<Event>,
    state: Arc<State>,
    failpoints: Failpoints,
    keeps_without_quorum: bool,
    stream: Option<Stream>,
    /// How long the leases of the last leader lasted.
    lease: Duration,
    /// The data plane's part of the next report.
    report: v1::NodeReport,
    /// When the agent was told to stop, and the lease that it is to leave behind.
    stopping: Option<(Instant, Duration)>,
    /// The end of the last lease whose lapse was counted.
    lapsed: Option<Instant>,
    /// How many orders in a row the kernel has refused.
    refused: u32,
}

impl LeaderSession {
    pub fn new(
        fence: Fence,
        plane: Sender<Event>,
        state: Arc<State>,
        failpoints: Failpoints,
        keeps_without_quorum: bool,
    ) -> LeaderSession {
        let (lease, report) = Default::default();
        LeaderSession {
            fence,
            plane,
            state,
            failpoints,
            keeps_without_quorum,
            stream: None,
            lease,
            report,
            stopping: None,
            lapsed: None,
            refused: 0,
        }
    }

    /// Ends after `stop` has named the last lease, or when the data plane has failed.
    pub async fn run(
        mut self,
        mut leaders: mpsc::Receiver<Leader>,
        mut reports: mpsc::UnboundedReceiver<v1::NodeReport>,
        mut stop: oneshot::Receiver<Duration>,
    ) -> io::Result<()> {
        let mut heartbeats = interval(HEARTBEAT);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.stopping.is_none_or(|(since, _)| since.elapsed() < FAREWELL) {
            let order = async {
                if let Some(stream) = &mut self.stream { stream.leader.order().await } else { pending().await }
            };
            let result = tokio::select! {
                biased;
                report = reports.recv() => {
                    self.report = report.ok_or_else(|| io::Error::other("the data plane has ended"))?;
                    self.beat()
                }
                Some(leader) = leaders.recv() => {
                    self.lease = leader.lease;
                    self.stream = Some(Stream { leader, obeyed: 0, heard: Instant::now(), armed: VecDeque::new() });
                    self.beat()
                }
                last_lease = &mut stop, if self.stopping.is_none() => {
                    self.stopping = Some((Instant::now(), last_lease.unwrap_or_default()));
                    self.beat()
                }
                _ = heartbeats.tick() => self.look_at_lease().and_then(|()| self.beat()),
                order = order => match order.and_then(|order| self.obey(order)) {
                    Ok(true) => return Ok(()),
                    result => result.map(drop),
                },
            };
            let mut readings = self.state.readings();
            readings.lease_end = self.fence.lease_end();
            if let Err(why) = result {
                if readings.refusal.as_ref() != Some(&why) {
                    warn!(why, "the stream to the leader has ended");
                }
                (self.stream, readings.refusal) = (None, Some(why));
            }
        }
        warn!("no leader has answered, so this Node's Egress addresses end with their lease");
        Ok(())
    }

    fn look_at_lease(&mut self) -> Result<(), String> {
        let (end, now) = (self.fence.lease_end(), Instant::now());
        if end.is_some_and(|end| end <= now) {
            if std::mem::replace(&mut self.lapsed, end) != end && !self.fence.carried().is_empty() {
                warn!("the lease has lapsed, and the kernel drops what leaves from Egress addresses");
                self.state.lapses.inc();
            }
        } else if self.keeps_without_quorum && end.is_some_and(|end| end < now + self.lease * 2 / 3) {
            self.fence.prolong(self.lease).map_err(|error| error.to_string())?;
            // A late answer would shorten the lease again.
            self.stream.iter_mut().for_each(|stream| stream.armed.clear());
        }
        // A new connection is sooner than TCP's next attempt on the old one. The first order may wait for the ledger.
        let patience = |stream: &Stream| if stream.obeyed == 0 { self.lease } else { self.lease / 2 };
        if self.stream.as_ref().is_some_and(|stream| now > stream.heard + patience(stream)) {
            return Err("the leader does not answer".to_owned());
        }
        Ok(())
    }

    fn beat(&mut self) -> Result<(), String> {
        let hand_overs = std::mem::take(&mut self.report.hand_overs);
        let Some(stream) = &mut self.stream else { return Ok(()) };
        let mut report = v1::NodeReport { hand_overs, obeyed: stream.obeyed, ..self.report.clone() };
        let known: BTreeSet<_> = by_address(&report.carried, |it| &it.address).map(|(address, _)| address).collect();
        for (address, &epoch) in self.fence.carried().iter().filter(|(address, _)| !known.contains(*address)) {
            report.carried.push(v1::CarriedAddress { address: address.to_string(), epoch, ..Default::default() });
        }
        let last = self.stopping.map(|(_, last)| last);
        report.last_lease_ms = last.map(|last| u64::try_from(last.as_millis()).unwrap_or(u64::MAX));
        self.failpoints.reach("arming");
        let armed =
            self.fence.arm(self.lease).and_then(|it| Ok((it, last.map(|last| self.fence.arm(last)).transpose()?)));
        self.failpoints.reach("armed");
        match armed {
            Ok(leases) => {
                report.lease = leases.0.key;
                stream.armed.push_back(leases);
            }
            Err(error) => report.trouble = error.to_string(),
        }
        if self.refused >= REFUSED_MAX {
            "the kernel refuses to renew the lease: the agent's log says why".clone_into(&mut report.trouble);
        }
        self.state.readings().trouble = Some(report.trouble.clone()).filter(|why| !why.is_empty());
        stream.leader.send(report)?;
        self.failpoints.reach("sent");
        Ok(())
    }

    /// Returns whether the agent may stop.
    fn obey(&mut self, order: v1::NodeOrder) -> Result<bool, String> {
        let Some(stream) = &mut self.stream else { return Ok(false) };
        let answered = stream.armed.iter().position(|(lease, _)| lease.key == order.lease);
        let leases = answered.and_then(|at| stream.armed.drain(..=at).next_back());
        let lease = leases.map(|(usual, last)| last.filter(|_| order.farewell).unwrap_or(usual));
        let before = self.fence.carried().clone();
        let addresses: Option<Epochs> = match &order.assignments {
            Some(all) => {
                Some(by_address(&all.items, |it| &it.address).map(|(address, it)| (address, it.epoch)).collect())
            }
            None => order.number.is_multiple_of(REPAIR).then(|| before.clone()),
        };
        self.failpoints.reach("answered");
        let obeyed = self.fence.obey(lease, addresses);
        self.refused = if obeyed.is_ok() { 0 } else { self.refused.saturating_add(1) };
        obeyed.map_err(|error| error.to_string())?;
        if stream.obeyed == 0 {
            info!("a leader has accepted the session");
            self.state.readings().refusal = None;
        }
        (stream.obeyed, stream.heard) = (order.number, Instant::now());
        self.state.renewals.inc_by(lease.is_some().into());
        let lacks = |these: &Epochs, those: &Epochs| those.keys().any(|address| !these.contains_key(address));
        let after = self.fence.carried();
        let steps =
            [("renewed", lease.is_some()), ("fenced", lacks(after, &before)), ("assigned", lacks(&before, after))];
        steps.iter().filter(|(_, is_reached)| *is_reached).for_each(|(step, _)| self.failpoints.reach(step));
        let may_stop = order.farewell && lease.is_some();
        let rest = v1::NodeOrder { number: 0, lease: 0, farewell: false, ..order };
        if rest != v1::NodeOrder::default() {
            // `run` notices a data plane that has ended.
            drop(self.plane.send(Event::Order(rest)));
        }
        Ok(may_stop)
    }
}
