//! The simulated clients, and the history of their calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_raft::{Node, ProposeError};
use holdfast_statemachine::command::{Kubelet, PutNode};
use holdfast_statemachine::{Action, Command, Source};
use parking_lot::{Mutex, MutexGuard};

use crate::dice::Dice;
use crate::machine::Machine;

/// All calls of a simulation. One thread runs all machines, so the calls' beginnings and ends have
/// an order.
#[derive(Clone, Default)]
pub struct History(Arc<Mutex<Calls>>);

/// The calls so far.
#[derive(Default)]
pub struct Calls {
    /// The simulation's time.
    pub now: Duration,
    /// Whether the clients have stopped calling.
    pub closed: bool,
    /// The number of beginnings and ends so far.
    events: u64,
    /// The commands, by the names that they give to Nodes.
    pub writes: BTreeMap<String, Write>,
    /// The reads, in the order of their ends.
    pub reads: Vec<Read>,
    /// The reads that were not confirmed.
    pub stale_reads: Vec<StaleRead>,
}

/// A command that adds a Node. Its name is used only once.
#[derive(Debug)]
pub struct Write {
    /// The event of its beginning.
    pub began: u64,
    /// The time of its beginning.
    pub began_at: Duration,
    /// It is applied by then or never.
    pub deadline: Duration,
    /// The caller's answer, and the event of that. A caller on a machine that died has none.
    pub answer: Option<(u64, Fate)>,
    /// The time of the answer.
    pub answered_at: Option<Duration>,
}

/// The outcome that a caller received for its command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is applied, in this entry.
    Done(u64),
    /// It is not applied, and never will be.
    NotDone,
    /// It may be either.
    Unknown,
}

/// A read that was confirmed.
#[derive(Debug)]
pub struct Read {
    /// The event of its beginning.
    pub began: u64,
    /// What the reader had applied.
    pub applied: u64,
}

/// A read that was not confirmed.
#[derive(Debug)]
pub struct StaleRead {
    /// The reader has everything that was acknowledged by then, as its replica says.
    pub up_to_date: Duration,
    /// What the reader had applied.
    pub applied: u64,
}

impl History {
    /// Locks the calls.
    pub fn calls(&self) -> MutexGuard<'_, Calls> {
        self.0.lock()
    }
}

impl Calls {
    /// Counts an event, and returns its number.
    pub fn event(&mut self) -> u64 {
        self.events += 1;
        self.events
    }
}

/// A client of a replica, on the replica's machine.
#[derive(Clone)]
pub struct Client {
    /// The replica.
    pub node: Node,
    /// The machine of both. Answers on a dead machine do not count.
    pub machine: &'static Machine,
    /// Where its calls are recorded.
    pub history: History,
}

impl Client {
    /// Calls at random times until the history is closed or the replica's machine is turned off.
    pub async fn run(self, name: String, seed: u64) {
        let mut dice = Dice::new(seed);
        for number in 0.. {
            let pause = if dice.one_in(20) {
                dice.millis(100, 2_000)
            } else {
                dice.millis(5, 300)
            };
            tokio::time::sleep(pause).await;
            if self.history.calls().closed {
                return;
            }
            self.read_stale();
            if dice.one_in(4) {
                self.read(dice.millis(200, 3_000)).await;
            } else {
                let bytes = if dice.one_in(15) {
                    dice.below(60_000)
                } else {
                    dice.below(1_000)
                };
                self.write(format!("{name}-{number}"), bytes, dice.millis(50, 3_000))
                    .await;
            }
        }
    }

    async fn read(&self, patience: Duration) {
        let began = self.history.calls().event();
        if self
            .node
            .read_index(Instant::now() + patience)
            .await
            .is_ok()
            && !self.machine.is_dead()
        {
            let applied = self.node.applied_index().unwrap_or(0);
            self.history.calls().reads.push(Read { began, applied });
        }
    }

    fn read_stale(&self) {
        // As in a server, the age comes first.
        let age = self.node.staleness();
        let applied = self.node.applied_index().unwrap_or(0);
        if let Some(age) = age.filter(|_| !self.machine.is_dead()) {
            let mut calls = self.history.calls();
            let up_to_date = calls.now.saturating_sub(age);
            calls.stale_reads.push(StaleRead {
                up_to_date,
                applied,
            });
        }
    }

    /// Proposes a Node of this name, with a label of so many bytes.
    pub async fn write(&self, name: String, bytes: usize, patience: Duration) -> Fate {
        {
            let mut calls = self.history.calls();
            let began = calls.event();
            let began_at = calls.now;
            let write = Write {
                began,
                began_at,
                deadline: began_at + patience,
                answer: None,
                answered_at: None,
            };
            calls.writes.insert(name.clone(), write);
        }
        let labels = BTreeMap::from([("weight".into(), "x".repeat(bytes).into())]);
        let node = name.as_str().into();
        let kubelet = Kubelet::Ready;
        let put = PutNode {
            name: node,
            uid: "1".into(),
            labels,
            ready: true,
            capacity: None,
            kubelet,
        };
        let command = Command {
            source: Source::Api,
            only_in_term: None,
            action: Action::from(put),
        };
        let fate = match self
            .node
            .propose(vec![command], Instant::now() + patience)
            .await
        {
            Ok(proposed) => {
                assert!(
                    proposed.outcomes.iter().all(Result::is_ok),
                    "{:?}",
                    proposed.outcomes
                );
                Fate::Done(proposed.index)
            }
            Err(ProposeError::Unknown { .. }) => Fate::Unknown,
            Err(_) => Fate::NotDone,
        };
        if self.machine.is_dead() {
            return Fate::Unknown;
        }
        let mut calls = self.history.calls();
        let event = calls.event();
        let now = calls.now;
        if let Some(write) = calls.writes.get_mut(&name) {
            write.answer = Some((event, fate.clone()));
            write.answered_at = Some(now);
        }
        fate
    }
}
