//! The Nodes, and what Kubernetes makes of a dead one.

use jiff::Timestamp;
use serde_json::{Value, json};

pub const NODE_COUNT: usize = 3;

/// Both are shorter than in Kubernetes, so that Pods are replaced while the lease still runs.
const UNREADY_SECONDS: u32 = 5;
const EVICTION_SECONDS: u32 = 10;
const LEASE_SECONDS: u32 = 40;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// The seconds since its power failed.
    pub dead_for: Option<u32>,
    /// The seconds since its agent's last heartbeat.
    pub silent_for: Option<u32>,
}

impl Node {
    pub fn advance(&mut self) {
        for seconds in self.dead_for.iter_mut().chain(&mut self.silent_for) {
            *seconds = LEASE_SECONDS.min(*seconds + 1);
        }
    }

    pub fn is_alive(self) -> bool {
        self.dead_for.is_none()
    }

    pub fn is_ready(self) -> bool {
        self.dead_for < Some(UNREADY_SECONDS)
    }

    pub fn evicts_pods(self) -> bool {
        self.dead_for >= Some(EVICTION_SECONDS)
    }

    pub fn has_agent(self) -> bool {
        self.silent_for.is_none()
    }

    pub fn has_lease(self) -> bool {
        self.silent_for < Some(LEASE_SECONDS)
    }

    pub fn build_manifest(self, number: usize) -> Value {
        let unreachable = json!({"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"});
        let (status, taints) = if self.is_ready() {
            ("True", vec![])
        } else {
            ("Unknown", vec![unreachable])
        };
        json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name_node(number), "labels": select_node(Some(number))},
            "spec": {"taints": taints},
            "status": {"conditions": [{"type": "Ready", "status": status}]},
        })
    }
}

pub fn name_node(number: usize) -> String {
    format!("n{number}")
}

/// The labels that select one Node, or all.
pub fn select_node(number: Option<usize>) -> Value {
    number.map_or(json!({}), |number| json!({"name": name_node(number)}))
}

/// A second of a history, as a time that has passed by the wall clock and by the ledger's.
pub fn to_timestamp(second: u32) -> Timestamp {
    Timestamp::from_second(1_700_000_000 + i64::from(second)).unwrap()
}
