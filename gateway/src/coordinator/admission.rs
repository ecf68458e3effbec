//! The queue of streams that wait for their `Welcome`.
//!
//! A waiting stream costs nothing, and has no timeout. One is admitted for each first heartbeat
//! that has been handled, so a slow leader admits slowly, and no agent gives up halfway.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use holdfast_statemachine::Name;
use holdfast_statemachine::attachment::PutAgent;

use crate::messages::Hello;

/// The most streams between their `Welcome` and their first heartbeat.
const IN_PROGRESS_MAX: usize = 250;
/// After this timeout, the stream of a possibly dead Node gives up its slot.
const FIRST_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Admission {
    waiting: BTreeMap<Name, (u64, Hello)>,
    /// The Nodes in order of arrival. May contain Nodes that no longer wait.
    arrivals: VecDeque<Name>,
    in_progress: BTreeMap<Name, Instant>,
}

impl Admission {
    /// Returns the Node's previous waiting stream, which this one replaces.
    pub fn enqueue(&mut self, stream: u64, hello: Hello) -> Option<u64> {
        let node = hello.agent.node.clone();
        let previous = self.waiting.insert(node.clone(), (stream, hello));
        self.arrivals.extend(previous.is_none().then_some(node));
        previous.map(|(stream, _)| stream)
    }

    pub fn waiting_agents(&self) -> impl Iterator<Item = &PutAgent> {
        self.waiting.values().map(|(_, hello)| &hello.agent)
    }

    pub fn remove_closed(&mut self, node: &Name, stream: u64) {
        if self
            .waiting
            .get(node)
            .is_some_and(|(waiting, _)| *waiting == stream)
        {
            self.waiting.remove(node);
        }
    }

    /// The Node that has waited longest, if there is room for it.
    pub fn next_node(&mut self, now: Instant) -> Option<Name> {
        self.in_progress
            .retain(|_, since| now < *since + FIRST_HEARTBEAT_TIMEOUT);
        if self.in_progress.len() < IN_PROGRESS_MAX {
            self.arrivals.pop_front()
        } else {
            None
        }
    }

    /// Dequeues a Node's stream, regardless of its position.
    pub fn begin_admission(&mut self, node: &Name, now: Instant) -> Option<(u64, Hello)> {
        self.waiting
            .remove(node)
            .inspect(|_| _ = self.in_progress.insert(node.clone(), now))
    }

    pub fn end_admission(&mut self, node: &Name) {
        self.in_progress.remove(node);
    }
}
