//! A cluster with the default timers loses its leader while all replicas share a trouble.

use std::time::{Duration, Instant};

use holdfast_raft::Node;
use holdfast_statemachine::store::Operation;

use super::Schedule;
use super::gray_faults::{FOREVER, Fault, SECOND};
use crate::disk::Death;
use crate::host::Request;
use crate::network::Link;
use crate::workload::Fate;

/// The seconds within which writes must resume.
const PROMISED: u32 = 30;

/// A way of losing the leader.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Loss {
    /// It stays down.
    Death(Death),
    Restart,
    Shutdown,
    Transfer,
    /// Its log stalls until it has resigned.
    Resignation,
    Partition,
}

impl Loss {
    pub const ALL: [Loss; 7] = [
        Loss::Resignation,
        Loss::Death(Death::Kill),
        Loss::Death(Death::PowerCut),
        Loss::Restart,
        Loss::Shutdown,
        Loss::Transfer,
        Loss::Partition,
    ];
}

impl Schedule {
    /// Gives the replicas these faults in turn, and loses the leader. Returns the seconds until a
    /// write succeeds.
    pub fn lose_leader_with(&mut self, faults: &[Fault], loss: Loss) -> Result<u32, String> {
        let leader = self.form_with(faults)?;
        self.lose_leader(leader, faults[leader % faults.len()], loss)?;
        let took = self.expect_write(faults[0], PROMISED)?;

        self.mend_and_check()?;
        Ok(took)
    }

    /// The leader's log stalls, and an election would take too long on the others' disks.
    pub fn stall_leader_of_slow_voters(&mut self, sync: Duration) -> Result<(), String> {
        let fault = Fault::Disk(Operation::SyncLog, sync);
        let leader = self.form_with(&[fault])?;
        self.pass(sync * 2)?;

        self.set_fault(leader, Fault::Disk(Operation::SyncLog, FOREVER), true);
        self.pass(SECOND * 28)?;
        self.expect_no_resignation()?;

        // Without a choice, they do elect one.
        self.lose_leader(leader, fault, Loss::Death(Death::Kill))?;
        self.expect_write(fault, PROMISED * 2)?;
        self.mend_and_check()
    }

    /// Bootstraps on slow disks, and then replaces a replica that has lost its data.
    pub fn form_and_repair_with(&mut self, sync: Duration) -> Result<(), String> {
        self.world.has_default_timers = true;
        self.world.has_self_repair = true;
        self.world.disk_delay_at_start = Some((Operation::SyncLog, sync));
        self.until_slowly("it is formed", Schedule::is_formed)?;

        let (_, follower) = self.formed()?;
        self.lose(follower);
        self.until_slowly("the replica is replaced", Schedule::is_repaired)?;
        self.mend_and_check()
    }

    fn until_slowly(&mut self, what: &str, holds: fn(&Schedule) -> bool) -> Result<(), String> {
        let began = self.now;
        while !holds(self) {
            if self.now > began + SECOND * 90 {
                return Err(format!("not within 90 s: {what}"));
            }
            self.pass(SECOND)?;
        }
        println!("{what} after {:.0?}", self.now.saturating_sub(began));
        Ok(())
    }

    /// The leader is asked to hand over, and the others' disks are too slow for an election.
    pub fn transfer_to_slow_voters(&mut self, sync: Duration) -> Result<(), String> {
        let leader = self.form_with(&[Fault::Disk(Operation::SyncLog, sync)])?;
        self.pass(sync * 2)?;

        let term = self.term();
        self.hosts[leader].request(Request::Other, transfer_patiently);
        self.pass(SECOND * 28)?;
        if self.term() != term || !self.leads(leader) {
            return Err("the leader has handed over".to_owned());
        }
        self.mend_and_check()
    }

    fn form_with(&mut self, faults: &[Fault]) -> Result<usize, String> {
        self.world.has_default_timers = true;
        let (leader, _) = self.formed()?;
        self.pass_with(&[], faults[0], 1)?;

        for (host, fault) in (0..self.hosts.len()).zip(faults.iter().cycle()) {
            self.set_fault(host, *fault, true);
        }
        if let Fault::Disk(operation, delay) = faults[leader % faults.len()] {
            self.world.disk_delay_at_start = Some((operation, delay));
        }

        let offset = self.dice.millis(0, 2_000);
        self.pass(offset)?;
        self.pass_with_shared(faults[0], 8)?;
        Ok(self.formed()?.0)
    }

    fn pass_with_shared(&mut self, fault: Fault, seconds: u32) -> Result<(), String> {
        let all: Vec<usize> = (0..self.hosts.len()).collect();
        self.pass_with(&all, fault, seconds)
    }

    fn lose_leader(&mut self, leader: usize, fault: Fault, loss: Loss) -> Result<(), String> {
        let term = self.term();
        let stall = Fault::Disk(Operation::SyncLog, FOREVER);
        match loss {
            Loss::Death(death) => {
                self.die(leader, death);
                self.starts[leader] = None;
            }
            Loss::Restart => self.restart(leader),
            Loss::Shutdown => self.stop(leader),
            Loss::Transfer => self.hosts[leader].request(Request::Other, transfer_patiently),
            Loss::Resignation => self.set_fault(leader, stall, true),
            Loss::Partition => self.cut_off(leader),
        }

        let give_up = self.now + SECOND * 60;
        while self.leads(leader) && self.term() == term {
            if self.now > give_up {
                return Err("the leader stays".to_owned());
            }
            self.pass_with_shared(fault, 1)?;
        }

        if loss == Loss::Resignation {
            self.set_fault(leader, stall, false);
            self.set_fault(leader, fault, true);
        }
        Ok(())
    }

    fn cut_off(&mut self, host: usize) {
        self.set_fault(host, Fault::CannotSend, true);
        self.set_fault(host, Fault::CannotReceive, true);
    }

    /// Writes on each replica every second, and returns the seconds until one write is done.
    fn expect_write(&mut self, fault: Fault, within: u32) -> Result<u32, String> {
        let mut probes = Vec::new();
        for second in 1..within {
            for host in 0..self.hosts.len() {
                let name = format!("probe-{host}-{}", self.now.as_millis());
                self.write_on(host, &name, 1, SECOND * PROMISED);
                probes.push(name);
            }
            self.pass_with_shared(fault, 1)?;

            let is_done = |name: &String| matches!(self.fate(name), Some(Fate::Done(_)));
            if probes.iter().any(is_done) {
                return Ok(second);
            }
        }
        Err(format!("no write within {within} s"))
    }

    fn expect_no_resignation(&self) -> Result<(), String> {
        let hosts = 0..self.hosts.len();
        let counts = hosts.filter_map(|host| self.with_node(host, Node::count_resignations));
        match counts.sum::<u64>() {
            0 => Ok(()),
            count => Err(format!("{count} resignations for no better successor")),
        }
    }

    fn mend_and_check(&mut self) -> Result<(), String> {
        self.world.disk_delay_at_start = None;
        for host in 0..self.hosts.len() {
            self.set_fault(host, Fault::Disk(Operation::SyncLog, FOREVER), false);
            self.set_all_links(host, Link::default());
            if !self.hosts[host].is_on() {
                self.starts[host] = Some(self.now);
            }
        }
        self.recover()?;
        self.check()
    }

    /// Commits wait for a minority that receives snapshots over slow links, because another follower
    /// is cut off. No leader may resign. With a `loss`, that follower returns, and the leader goes.
    pub fn wait_for_snapshots(&mut self, loss: Option<Loss>) -> Result<u32, String> {
        self.world.has_default_timers = true;
        let (leader, absent) = self.formed()?;
        let count = self.hosts.len();
        let lagging: Vec<usize> = (1..=count / 2).map(|nth| (absent + nth) % count).collect();

        for host in &lagging {
            self.cut_off(*host);
        }
        for number in 0..10 {
            self.write_on(leader, &format!("ballast-{number}"), 80_000, SECOND * 5);
        }
        self.pass(SECOND * 5)?;
        let missed = self.applied(leader);
        self.until("the log is purged", |it| it.purged(leader) > missed + 20)?;

        let slow = Link {
            rate: 40_000,
            ..Link::default()
        };
        for host in &lagging {
            self.set_all_links(*host, slow);
        }
        self.cut_off(absent);
        self.pass(SECOND * 10)?;
        self.expect_no_resignation()?;
        if lagging.iter().any(|host| self.applied(*host) > missed) {
            return Err("a snapshot has arrived too early to show anything".to_owned());
        }

        if let Some(loss) = loss {
            self.set_all_links(absent, Link::default());
            for host in &lagging {
                self.set_all_links(*host, slow);
            }
            self.lose_leader(leader, Fault::NoAgents, loss)?;
        }
        let took = self.expect_write(Fault::NoAgents, PROMISED * 4)?;
        if loss != Some(Loss::Resignation) {
            self.expect_no_resignation()?;
        }

        self.mend_and_check()?;
        Ok(took)
    }
}

/// A transfer is refused while the successor lags.
async fn transfer_patiently(node: Node) -> Result<(), String> {
    while node.leads_now().is_some() {
        drop(
            node.transfer_leadership(None, Instant::now() + SECOND * 10)
                .await,
        );
        tokio::time::sleep(SECOND / 2).await;
    }
    Ok(())
}
