//! Replicas that are sick and not dead: slow, stuck in one operation, or cut off in one direction
//! or from one party.

use std::time::{Duration, Instant};

use holdfast_raft::Node;
use holdfast_statemachine::store::Operation;

use super::{Report, Schedule};
use crate::disk::Death;
use crate::network::{Filter, Link};
use crate::workload::Fate;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const FOREVER: Duration = Duration::from_hours(1);
/// An entry of this size uses the bulk connection.
const LARGE_BYTES: usize = 80_000;
const AGENTS: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    Disk(Operation, Duration),
    NoApiServer,
    NoAgents,
    Filtered(Filter),
    CannotSend,
    CannotReceive,
    CutFrom(usize),
    Latency(Duration),
}

/// The first kinds of faults are those that all replicas can share and survive.
const SHARED_KINDS: usize = 4;
const KINDS: usize = 12;

impl Schedule {
    /// Makes one replica after another sick, and checks that the others serve in the promised time.
    pub fn run_with_gray_faults(self) -> Report {
        self.report(|schedule| {
            for round in 0..2 {
                let (leader, follower) = schedule.formed()?;
                // Consecutive seeds try each kind on the leader.
                let (sick, kind) = if round == 0 {
                    (leader, schedule.seed_modulo(KINDS))
                } else {
                    (
                        [leader, follower, follower][schedule.dice.below(3)],
                        schedule.dice.below(KINDS),
                    )
                };
                let fault = schedule.choose_fault(kind, sick);

                schedule.set_fault(sick, fault, true);
                schedule.expect_progress(sick, fault)?;
                if schedule.dice.one_in(2) {
                    schedule.unseat_leader(sick, fault)?;
                    schedule.expect_progress(sick, fault)?;
                }
                schedule.set_fault(sick, fault, false);
                schedule.pass_with(&[], fault, 3)?;
                schedule.recover()?;
            }
            schedule.check()
        })
    }

    /// Gives all replicas the same fault, and checks that the leader stays, and keeps its lease.
    pub fn run_with_shared_fault(self) -> Report {
        self.report(|schedule| {
            schedule.formed()?;
            let fault = schedule.choose_fault(schedule.seed_modulo(SHARED_KINDS), 0);
            schedule.pass_with(&[], fault, 3)?;
            let (leader, _) = schedule.formed()?;
            let mut leadership = schedule
                .with_node(leader, Node::leadership)
                .expect("it runs");
            leadership.mark_unchanged();

            let all: Vec<usize> = (0..schedule.hosts.len()).collect();
            for host in &all {
                schedule.set_fault(*host, fault, true);
            }
            schedule.pass_with(&all, fault, 10)?;
            schedule.write_on(leader, "patient", 1, SECOND * 25);
            schedule.pass_with(&all, fault, 25)?;
            for host in &all {
                schedule.set_fault(*host, fault, false);
            }
            schedule.pass_with(&[], fault, 35)?;

            let fate = schedule.fate("patient");
            if !matches!(leadership.has_changed(), Ok(false))
                || !matches!(fate, Some(Fate::Done(_)))
            {
                return Err(format!(
                    "{fault:?} on all replicas interrupted the leader: {fate:?}"
                ));
            }
            schedule.check()
        })
    }

    /// Gives the leader a wrong MTU while a follower still reports a past stall of its disk.
    pub fn run_with_recovered_follower(self) -> Report {
        self.report(|schedule| {
            let (_, follower) = schedule.formed()?;
            let stall = Fault::Disk(Operation::SyncLog, FOREVER);
            schedule.set_fault(follower, stall, true);
            schedule.expect_progress(follower, stall)?;
            schedule.set_fault(follower, stall, false);
            schedule.pass_with(&[], stall, 3)?;

            let (leader, _) = schedule.formed()?;
            let wrong_mtu = Fault::Filtered(Filter::LargeMessages);
            schedule.set_fault(leader, wrong_mtu, true);
            schedule.expect_progress(leader, wrong_mtu)?;
            schedule.set_fault(leader, wrong_mtu, false);

            schedule.recover()?;
            schedule.check()
        })
    }

    fn seed_modulo(&self, count: usize) -> usize {
        usize::try_from(self.world.seed % count as u64).expect("the number is small")
    }

    fn choose_fault(&mut self, kind: usize, host: usize) -> Fault {
        let delay = self.dice.millis(1_050, 6_000);
        let faults: [Fault; KINDS] = [
            Fault::Disk(Operation::WriteStore, delay),
            Fault::Disk(Operation::SyncLog, delay),
            Fault::NoApiServer,
            Fault::NoAgents,
            Fault::Disk(Operation::WriteStore, FOREVER),
            Fault::Disk(Operation::SyncLog, FOREVER),
            Fault::Filtered(Filter::IncomingCalls),
            Fault::Filtered(Filter::OutgoingCalls),
            Fault::Filtered(Filter::LargeMessages),
            Fault::CannotSend,
            Fault::CannotReceive,
            Fault::CutFrom(self.other_than(host)),
        ];
        faults[kind]
    }

    pub(super) fn with_node<T>(&self, host: usize, call: impl FnOnce(&Node) -> T) -> Option<T> {
        let view = self.hosts[host].view();
        let client = view.client.as_ref()?;
        Some(client.machine.enter(|| call(&client.node)))
    }

    pub(super) fn set_fault(&mut self, host: usize, fault: Fault, is_on: bool) {
        self.note(format!("{} has {fault:?}: {is_on}", self.name(host)));
        if is_on {
            self.gray_hosts.insert(host);
        }

        let network = &self.world.network;
        let link = Link {
            cut: is_on,
            ..Link::default()
        };
        let others = (0..self.hosts.len()).filter(|other| *other != host);
        match fault {
            Fault::Disk(operation, delay) => {
                self.with_node(host, |node| {
                    node.simulate_disk_delay(is_on.then_some((operation, delay)));
                });
            }
            Fault::Filtered(filter) => network.set_filter(is_on.then_some((host, filter))),
            Fault::CannotSend => others.for_each(|other| network.set(host, other, link)),
            Fault::CannotReceive => others.for_each(|other| network.set(other, host, link)),
            Fault::CutFrom(other) => self.set_links_between(host, other, link),
            Fault::Latency(latency) => {
                let usual = Link::default();
                self.set_all_links(
                    host,
                    if is_on {
                        Link { latency, ..usual }
                    } else {
                        usual
                    },
                );
            }
            Fault::NoApiServer | Fault::NoAgents => {}
        }
    }

    /// Lets seconds pass, and plays the API server and the agents for those that they reach.
    pub(super) fn pass_with(
        &mut self,
        sick: &[usize],
        fault: Fault,
        seconds: u32,
    ) -> Result<(), String> {
        let has = |host: usize, wanted| fault == wanted && sick.contains(&host);
        for _ in 0..seconds {
            let hosts = 0..self.hosts.len();
            let serving = hosts
                .clone()
                .find(|host| self.leads(*host) && !has(*host, Fault::NoAgents));
            for host in hosts {
                let is_called =
                    !has(host, Fault::NoAgents) && serving.is_none_or(|leader| leader == host);
                self.with_node(host, |node| {
                    node.set_calling_agents(if is_called { AGENTS } else { 0 });
                    if !has(host, Fault::NoApiServer) {
                        node.record_api_server_contact(Instant::now());
                    }
                });
            }
            self.pass(SECOND)?;
        }
        Ok(())
    }

    /// Gives the sick replica a chance to lead: the leader restarts, cleanly or not.
    fn unseat_leader(&mut self, sick: usize, fault: Fault) -> Result<(), String> {
        let (leader, _) = self.formed()?;
        if leader == sick {
            return Ok(());
        }

        if self.dice.one_in(2) {
            self.stop(leader);
        } else {
            self.die(leader, Death::Kill);
        }
        while self.stopping[leader].is_some() || !self.hosts[leader].is_on() {
            self.pass_with(&[sick], fault, 1)?;
        }
        Ok(())
    }

    fn expect_progress(&mut self, sick: usize, fault: Fault) -> Result<(), String> {
        let has_lost_party = matches!(
            fault,
            Fault::NoApiServer | Fault::NoAgents | Fault::Filtered(Filter::IncomingCalls)
        );
        let promised = if has_lost_party { 30 } else { 15 };

        self.pass_with(&[], fault, 1)?;
        self.write_on(
            sick,
            &format!("large-{}", self.now.as_millis()),
            LARGE_BYTES,
            SECOND * 5,
        );
        self.pass_with(&[sick], fault, promised - 2)?;

        let healthy = (0..self.hosts.len()).filter(|host| *host != sick);
        let probes: Vec<_> = healthy
            .map(|host| (host, format!("probe-{host}-{}", self.now.as_millis())))
            .collect();
        for (host, name) in &probes {
            self.write_on(*host, name, LARGE_BYTES, SECOND);
        }
        self.pass_with(&[sick], fault, 1)?;

        let is_served = probes
            .iter()
            .any(|(_, name)| matches!(self.fate(name), Some(Fate::Done(_))));
        if !is_served || (has_lost_party && self.leads(sick)) {
            return Err(format!("no progress {promised} s after {fault:?}"));
        }
        Ok(())
    }
}
