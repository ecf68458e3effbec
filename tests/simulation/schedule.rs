//! One simulation run. The seed determines which faults occur, and when.

mod disks;
mod gray_faults;
mod leader_loss;
mod requests;
mod trouble;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_raft::{Node, NodeId};

#[cfg(feature = "scenarios")]
pub use self::{gray_faults::Fault, leader_loss::Loss};
use crate::checks;
use crate::dice::Dice;
use crate::disk::{Death, Full, Steps, Trouble};
use crate::host::{Host, Request, World};
use crate::machine::Machine;
use crate::network::Link;

/// The hosts run one after another, for this long each.
const STEP: Duration = Duration::from_millis(10);
/// For how long there is trouble.
const TROUBLE: Duration = Duration::from_secs(20);
/// How long the cluster may take to recover afterwards.
const RECOVERY: Duration = Duration::from_mins(2);
/// A leader that has had no trouble for this long must not be deposed.
const CALM: Duration = Duration::from_secs(5);

/// One run of a cluster.
pub struct Schedule {
    world: World,
    hosts: Vec<Host>,
    /// The directory with all disks.
    root: PathBuf,
    /// The machine of the simulation's own thread.
    outside: &'static Machine,
    dice: Dice,
    now: Duration,
    /// What went wrong, and when.
    log: String,
    /// Until when each host is paused.
    paused: Vec<Option<Duration>>,
    /// When each host starts again.
    starts: Vec<Option<Duration>>,
    /// The hosts that were asked to stop, and when each is powered off at the latest.
    stopping: Vec<Option<Duration>>,
    /// Until when each host's disk is full.
    full: Vec<Option<Duration>>,
    /// The last trouble that came at a step of each host's disk.
    disk_trouble: Vec<Option<Trouble>>,
    /// When links are mended, and which.
    mends: Vec<(Duration, usize, usize)>,
    /// The host that has lost its data and is not replaced yet.
    lost: Option<usize>,
    /// The previous id of its replica, if that is removed and another one is added. Otherwise it is
    /// replaced.
    removed: Option<NodeId>,
    /// The host that was requested to replace it.
    replaced_by: Option<usize>,
    /// A replica that ended although its disk took all writes.
    unexplained_end: Option<String>,
    /// The leader and its term, if it has no trouble, and since when.
    calm: Option<(Duration, usize, u64)>,
    highest_term: u64,
    /// The members as the latest leader saw them.
    last_members: BTreeMap<NodeId, bool>,
    /// The replicas that have had an entry in their log.
    nodes_with_data: BTreeSet<NodeId>,
    /// The hosts that have had a gray fault, and so may resign.
    gray_hosts: BTreeSet<usize>,
    /// The hosts whose clock has been ahead by more than the history's retention.
    hosts_years_ahead: BTreeSet<usize>,
}

/// The result of a run.
pub struct Report {
    /// What the run violated, if anything.
    pub violation: Option<String>,
    /// What went wrong, and when.
    pub log: String,
    /// How many commands were applied.
    pub done: usize,
}

impl Schedule {
    /// A cluster of so many replicas, with their files in this directory.
    pub fn new(seed: u64, root: &Path, replicas: usize) -> Schedule {
        let world = World {
            names: ('a'..).take(replicas).map(String::from).collect(),
            network: crate::network::Network::default(),
            history: crate::workload::History::default(),
            seed,
            leader_delay: Duration::ZERO,
            has_self_repair: false,
            has_default_timers: false,
            disk_delay_at_start: None,
        };
        let outside = Machine::new(0, seed, None);
        let hosts: Vec<Host> = outside.enter(|| {
            (0..replicas)
                .map(|index| Host::new(index, &world, root))
                .collect()
        });
        Schedule {
            hosts,
            root: root.to_owned(),
            outside,
            dice: Dice::new(seed),
            now: Duration::ZERO,
            log: String::new(),
            paused: vec![None; replicas],
            starts: vec![Some(Duration::ZERO); replicas],
            stopping: vec![None; replicas],
            full: vec![None; replicas],
            disk_trouble: vec![None; replicas],
            mends: Vec::new(),
            lost: None,
            removed: None,
            replaced_by: None,
            unexplained_end: None,
            calm: None,
            highest_term: 0,
            last_members: BTreeMap::new(),
            nodes_with_data: BTreeSet::new(),
            gray_hosts: BTreeSet::new(),
            hosts_years_ahead: BTreeSet::new(),
            world,
        }
    }

    /// Injects random faults, lets the cluster recover, and checks it.
    pub fn run(self) -> Report {
        self.report(|schedule| {
            // A follower's answer takes two steps, so the leader's sync ends before it in some runs
            // and after it in others.
            let steps = [0, 1, 5][schedule.dice.below(3)];
            schedule.delay_leader_syncs(STEP * steps);
            schedule.trouble()?;
            schedule.recover()?;
            schedule.check()
        })
    }

    /// Makes a run and reports on it.
    pub fn report(mut self, run: impl FnOnce(&mut Schedule) -> Result<(), String>) -> Report {
        self.outside.enter(|| {
            let violation = run(&mut self).err().map(|what| what + &self.state());
            let calls = self.world.history.calls();
            let done = checks::done(&calls);
            drop(calls);
            Report {
                violation,
                log: std::mem::take(&mut self.log),
                done,
            }
        })
    }

    fn state(&self) -> String {
        let mut text = String::new();
        for host in &self.hosts {
            let view = host.view();
            let node = view.client.as_ref().map(|client| &client.node);
            let applied = node.map(Node::applied_index);
            let phase = node.map(|node| node.phase().borrow().clone());
            let name = &host.name;
            let is_on = host.is_on();
            let term = view.term;
            let leads = view.is_leader;
            let ended = &view.ended;
            write!(
                text,
                "\n  {name}: on {is_on}, term {term}, leads {leads}, applied {applied:?}, {phase:?}, ended {ended:?}"
            )
            .expect("writing to a string cannot fail");
        }
        text
    }

    fn note(&mut self, what: impl std::fmt::Display) {
        writeln!(self.log, "{:7.3} {what}", self.now.as_secs_f64())
            .expect("writing to a string cannot fail");
    }

    fn trouble(&mut self) -> Result<(), String> {
        // Half of the clusters are left in peace while they form.
        let mut next = if self.dice.one_in(2) {
            Duration::from_secs(2)
        } else {
            Duration::ZERO
        };
        while self.now < TROUBLE {
            if self.now >= next {
                self.make_trouble();
                next = self.now + self.dice.millis(50, 1_500);
            }
            self.step()?;
        }
        Ok(())
    }

    /// Whether a command was applied.
    pub fn is_formed(&self) -> bool {
        let calls = self.world.history.calls();
        checks::done(&calls) > 0
    }

    /// A host dies, and starts again within three seconds.
    pub fn die(&mut self, host: usize, death: Death) {
        let again = self.now + self.dice.millis(100, 3_000);
        self.note(format!(
            "{} dies: {death:?}; starts again at {again:?}",
            self.name(host)
        ));
        self.hosts[host].die(&self.world, death);
        self.note_turned_off(host, again);
    }

    fn note_turned_off(&mut self, host: usize, again: Duration) {
        self.stopping[host] = None;
        self.paused[host] = None;
        self.full[host] = None;
        self.starts[host] = Some(again);
        if self.replaced_by == Some(host) {
            self.replaced_by = None;
        }
    }

    /// A host is killed and starts again at once.
    pub fn restart(&mut self, host: usize) {
        self.die(host, Death::Kill);
        self.starts[host] = Some(self.now + STEP);
    }

    /// Another host, which the seed chooses.
    fn other_than(&mut self, host: usize) -> usize {
        let count = self.hosts.len();
        (host + 1 + self.dice.below(count - 1)) % count
    }

    /// Loses all connections between two hosts without a word to either. New ones can be opened.
    pub fn lose_connections(&mut self, one: usize, other: usize) {
        self.note(format!(
            "the connections between {} and {} are lost",
            self.name(one),
            self.name(other)
        ));
        self.world.network.lose_connections(one, other);
    }

    /// A replica's name.
    pub fn name(&self, host: usize) -> String {
        self.world.names[host].clone()
    }

    /// Asks a replica to stop. It starts again afterwards.
    fn stop(&mut self, host: usize) {
        self.note(format!("{} is told to stop", self.name(host)));
        self.stopping[host] = Some(self.now + Duration::from_secs(8));
        self.hosts[host].request(Request::Stop, |node| async move {
            node.shutdown(Instant::now() + Duration::from_secs(5)).await;
            Ok(())
        });
    }

    fn set_link(&mut self, from: usize, to: usize, link: Link, until: Duration) {
        self.world.network.set(from, to, link);
        self.mends.push((until, from, to));
    }

    fn set_links(&mut self, host: usize, link: Link, until: Duration) {
        for other in (0..self.hosts.len()).filter(|other| *other != host) {
            self.set_link(host, other, link, until);
            self.set_link(other, host, link, until);
        }
    }

    /// Lets all hosts run for one step, in an order that the seed determines.
    fn step(&mut self) -> Result<(), String> {
        self.now += STEP;
        self.world.history.calls().now = self.now;
        self.outside.set_elapsed(self.now);
        let now = self.now;
        let (due, later) = std::mem::take(&mut self.mends)
            .into_iter()
            .partition(|(until, _, _)| *until <= now);
        self.mends = later;
        for (_, from, to) in due {
            self.world.network.set(from, to, Link::default());
        }
        let machines: Vec<_> = self.hosts.iter().map(|host| host.machine).collect();
        self.world.network.tick(now, &machines);
        let count = self.hosts.len();
        let first = self.dice.below(count);
        for host in (0..count).map(|i| (first + i) % count) {
            self.step_host(host);
        }
        self.replace_lost();
        self.check_step()
    }

    fn step_host(&mut self, host: usize) {
        let now = self.now;
        if self.starts[host].is_some_and(|at| at <= now) {
            self.starts[host] = None;
            self.note(format!("{} starts", self.name(host)));
            self.hosts[host].start(&self.world, now);
        }
        if self.full[host].is_some_and(|until| until <= now) {
            self.full[host] = None;
            self.hosts[host].machine.disk().set_full(Full::Nothing);
        }
        if self.paused[host].is_some_and(|until| until > now) || !self.hosts[host].is_on() {
            return;
        }
        self.paused[host] = None;
        self.hosts[host].run(now);
        if self.last_log(host) > 0 {
            self.nodes_with_data.extend(self.node(host));
        }

        let trouble = self.hosts[host].machine.disk().take_trouble();
        if let Some(trouble) = trouble {
            self.note(format!(
                "at a step of {}'s disk: {trouble:?}",
                self.name(host)
            ));
            self.disk_trouble[host] = Some(trouble);
            match trouble {
                Trouble::Dies(death) => return self.die(host, death),
                Trouble::DiskFull => self.full[host] = Some(now + Duration::from_secs(1)),
                Trouble::ToldToStop if self.stopping[host].is_none() => self.stop(host),
                Trouble::ToldToStop => {}
            }
        }
        let (ended, has_stopped) = {
            let view = self.hosts[host].view();
            (view.ended.clone(), view.done.contains_key(&Request::Stop))
        };
        if let Some(ended) = ended {
            self.note(format!("{} ended: {ended}", self.name(host)));
            // A returning disk may be that of a member that was replaced meanwhile.
            let is_replaced =
                self.world.has_self_repair && ended.contains("was removed from Raft cluster");
            if !is_replaced && !self.hosts[host].machine.disk().has_refused() {
                self.unexplained_end = Some(format!(
                    "{} ended, and its disk took all writes: {ended}",
                    self.name(host)
                ));
            }
            self.die(host, Death::Kill);
        } else if let Some(latest) = self.stopping[host]
            && (has_stopped || latest <= now)
        {
            self.note(format!("{} has stopped: {has_stopped}", self.name(host)));
            self.hosts[host].stop(&self.world);
            let again = now + self.dice.millis(50, 1_000);
            self.note_turned_off(host, again);
        }
    }

    /// Checks what must hold at every step.
    fn check_step(&mut self) -> Result<(), String> {
        if let Some(end) = self.unexplained_end.take() {
            return Err(end);
        }
        let mut leaders = Vec::new();
        for (index, host) in self.hosts.iter().enumerate() {
            if let Some(panic) = host.machine.panics().first() {
                return Err(format!("{} panicked: {panic}", host.name));
            }
            let view = host.view();
            if let Some(client) = view
                .client
                .as_ref()
                .filter(|_| self.paused[index].is_none())
                && let Some(term) = *client.node.leadership().borrow()
            {
                leaders.push((index, term));
                self.last_members.clone_from(&view.members);
            }
        }
        if leaders.len() > 1 {
            return Err(format!("two replicas lead at once: {leaders:?}"));
        }
        self.check_terms(leaders.first().copied())
    }

    /// A leader that has a quorum and no trouble must not be deposed.
    fn check_terms(&mut self, leader: Option<(usize, u64)>) -> Result<(), String> {
        let (term, of) = self
            .hosts
            .iter()
            .map(|host| (host.view().term, host.index))
            .max()
            .unwrap_or_default();
        if term > self.highest_term {
            self.highest_term = term;
            self.note(format!("{} begins term {term}", self.name(of)));
            if let Some((since, host, led)) = self.calm
                && term > led
                && self.now > since + CALM
            {
                return Err(format!(
                    "term {term} began although {} led term {led} and had no trouble since {since:?}",
                    self.name(host)
                ));
            }
        }
        // A leader of an earlier term has yet to hear of the newest one, and will be deposed
        // rightly.
        let is_newest = |term: u64| term == self.highest_term;
        let calm = leader.filter(|(host, term)| {
            is_newest(*term) && self.is_well(*host) && self.has_quorum(*host)
        });
        match (calm, self.calm) {
            (Some((host, term)), Some((_, before, led))) if (host, term) == (before, led) => {}
            (Some((host, term)), _) => self.calm = Some((self.now, host, term)),
            // The leader may have been deposed just now, which is still to be reported.
            (None, Some((_, host, _)))
                if leader.is_none() && self.is_well(host) && self.has_quorum(host) => {}
            (None, _) => self.calm = None,
        }
        Ok(())
    }

    fn is_well(&self, host: usize) -> bool {
        self.hosts[host].is_on()
            && self.paused[host].is_none()
            && self.stopping[host].is_none()
            && self.full[host].is_none()
            && self.lost != Some(host)
            // An empty replica is not part of any quorum.
            && (!self.world.has_self_repair || self.is_voter(host))
    }

    fn is_voter(&self, host: usize) -> bool {
        let views = self.hosts.iter().map(|other| other.view().members.clone());
        self.node(host).is_some_and(|node| {
            views
                .filter(|it| !it.is_empty())
                .all(|it| it.get(&node) == Some(&true))
        })
    }

    fn has_quorum(&self, host: usize) -> bool {
        let is_sound = |host| !self.gray_hosts.contains(&host);
        let usual = |from, to| self.world.network.link(from, to) == Link::default();
        let is_followed_by = |other: &usize| {
            is_sound(host)
                && is_sound(*other)
                && self.is_well(*other)
                && usual(host, *other)
                && usual(*other, host)
        };
        (0..self.hosts.len())
            .filter(|other| *other != host)
            .filter(is_followed_by)
            .count()
            >= self.hosts.len() / 2
    }

    /// Runs until a condition holds.
    pub fn until(&mut self, what: &str, holds: impl Fn(&Schedule) -> bool) -> Result<(), String> {
        let give_up = self.now + RECOVERY;
        while !holds(self) {
            if self.now > give_up {
                return Err(format!("not within {RECOVERY:?}: {what}"));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Runs for this long.
    pub fn pass(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now + time;
        self.until("time passes", |schedule| schedule.now >= end)
    }

    /// Waits until the cluster is formed. Returns its leader and a follower.
    pub fn formed(&mut self) -> Result<(usize, usize), String> {
        let leader =
            |schedule: &Schedule| schedule.hosts.iter().position(|host| host.view().is_leader);
        self.until("it is formed", |schedule| {
            schedule.is_formed() && leader(schedule).is_some()
        })?;
        let leader = leader(self).expect("the leader was just found");
        Ok((leader, (leader + 1) % self.hosts.len()))
    }

    /// Waits until the cluster is formed and cuts off a follower until it needs a snapshot to catch
    /// up. Returns the leader and that follower.
    pub fn follower_that_needs_a_snapshot(&mut self) -> Result<(usize, usize), String> {
        let (leader, follower) = self.formed()?;
        self.set_all_links(
            follower,
            Link {
                cut: true,
                ..Link::default()
            },
        );
        let has = self.applied(follower);
        self.until("the log is purged", |schedule| {
            schedule.purged(leader) > has + 20
        })?;
        // The entries that the leader has sent until now arrive as soon as the link is mended.
        let will_have = self.applied(leader);
        self.until("the log is purged again", |schedule| {
            schedule.purged(leader) > will_have + 20
        })?;
        Ok((leader, follower))
    }

    /// Changes all links of a host from now on.
    pub fn set_all_links(&mut self, host: usize, link: Link) {
        self.note(format!("{}'s links: {link:?}", self.name(host)));
        for other in (0..self.hosts.len()).filter(|other| *other != host) {
            self.world.network.set(host, other, link);
            self.world.network.set(other, host, link);
        }
    }

    /// Changes the links between two hosts from now on.
    pub fn set_links_between(&mut self, one: usize, other: usize, link: Link) {
        self.note(format!(
            "between {} and {}: {link:?}",
            self.name(one),
            self.name(other)
        ));
        self.world.network.set(one, other, link);
        self.world.network.set(other, one, link);
    }

    /// Whether a replica leads.
    pub fn leads(&self, host: usize) -> bool {
        let view = self.hosts[host].view();
        view.client
            .as_ref()
            .is_some_and(|client| client.node.leadership().borrow().is_some())
    }

    /// The last entry that a replica has applied.
    pub fn applied(&self, host: usize) -> u64 {
        self.hosts[host]
            .view()
            .client
            .as_ref()
            .and_then(|client| client.node.applied_index())
            .unwrap_or(0)
    }

    /// The last index that was purged from a replica's log.
    pub fn purged(&self, host: usize) -> u64 {
        self.hosts[host].view().purged
    }

    /// The last index in a replica's log; 0 while it is not running.
    pub fn last_log(&self, host: usize) -> u64 {
        self.hosts[host].view().last_log
    }

    /// Replicas that start from now on leave their own proposals unwritten for this long.
    pub fn delay_leader_syncs(&mut self, delay: Duration) {
        self.world.leader_delay = delay;
    }

    /// How long the simulation has run, by its own clock.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// The highest term that any replica has known.
    pub fn term(&self) -> u64 {
        self.highest_term
    }

    /// Stops all clients.
    pub fn stop_clients(&mut self) {
        self.world.history.calls().closed = true;
    }

    /// Lets trouble come after so many steps of a host.
    pub fn cause(&mut self, trouble: Trouble, host: usize, steps: u32, counted: Steps) {
        self.note(format!(
            "{} will have trouble in {steps} steps ({counted:?}): {trouble:?}",
            self.name(host)
        ));
        self.disk_trouble[host] = None;
        self.hosts[host]
            .machine
            .disk()
            .cause(trouble, steps, counted);
    }

    /// How many steps of a host were counted so far.
    pub fn steps(&self, host: usize) -> u64 {
        self.hosts[host].machine.disk().steps
    }

    /// Whether that trouble has come.
    pub fn has_had_trouble(&self, host: usize) -> bool {
        self.disk_trouble[host].is_some()
    }

    /// Ends all faults and waits until the cluster has recovered.
    pub fn recover(&mut self) -> Result<(), String> {
        self.note("all trouble ends");
        for (until, _, _) in &mut self.mends {
            *until = self.now;
        }
        for host in 0..self.hosts.len() {
            self.paused[host] = self.paused[host].map(|_| self.now);
            self.full[host] = self.full[host].map(|_| self.now);
            self.hosts[host].machine.set_skew(0);
            self.hosts[host].machine.disk().end_trouble();
        }
        let give_up = self.now + RECOVERY;
        let mut last = None;
        while self.now < give_up {
            self.step()?;
            let all_run =
                (0..self.hosts.len()).all(|host| self.is_well(host)) && self.lost.is_none();
            if !all_run {
                last = None;
                continue;
            }
            let began = match last {
                Some(began) => began,
                None => *last.insert(self.world.history.calls().event()),
            };
            // The cluster has recovered once each client has had a command applied that began after
            // the faults.
            if checks::all_serve(&self.world.history.calls(), &self.world.names, began) {
                return Ok(());
            }
        }
        Err("the group does not recover".to_owned())
    }

    /// Stops all clients, waits until the replicas are at rest, and checks what must hold then.
    pub fn check(&mut self) -> Result<(), String> {
        // Calls that have begun still end.
        self.world.history.calls().closed = true;
        let quiet = self.now + Duration::from_secs(4);
        let give_up = self.now + RECOVERY;
        loop {
            self.step()?;
            let applied: Vec<_> = self
                .hosts
                .iter()
                .map(|host| {
                    host.view()
                        .client
                        .as_ref()
                        .and_then(|client| client.node.applied_index())
                })
                .collect();
            if self.now > quiet
                && applied
                    .iter()
                    .all(|index| index.is_some() && *index == applied[0])
            {
                break;
            }
            if self.now > give_up {
                return Err(format!("the replicas do not come to rest: {applied:?}"));
            }
        }
        let clients: Vec<_> = self
            .hosts
            .iter()
            .filter_map(|host| host.view().client.clone())
            .collect();
        let calls = self.world.history.calls();
        // The ledger's time follows a majority of the clocks, even if they are wrong.
        let history_may_expire = self.hosts_years_ahead.len() > self.hosts.len() / 2;
        checks::check(&clients, &calls, history_may_expire)
    }
}
