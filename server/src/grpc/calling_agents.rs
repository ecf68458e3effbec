//! Counts the agents that reach this replica. An agent calls followers only while it finds no
//! leader, so the counts show a leader that is cut off from the Nodes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_raft::Node;
use holdfast_statemachine::Name;
use parking_lot::Mutex;

/// Longer than the longest interval between an agent's heartbeats.
const WINDOW: Duration = Duration::from_secs(12);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The time of each agent's last message. Clones share the state.
#[derive(Clone, Default)]
pub struct CallingAgents(Arc<Mutex<HashMap<Name, Instant>>>);

impl CallingAgents {
    pub fn record_call(&self, node: &Name) {
        self.0.lock().insert(node.clone(), Instant::now());
    }

    /// Keeps the replica's count up to date. This never ends.
    pub async fn report_count(self, replica: Node) {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;

            let now = Instant::now();
            let mut calls = self.0.lock();
            calls.retain(|_, at| now < *at + WINDOW);
            replica.set_calling_agents(calls.len() as u64);
        }
    }
}
