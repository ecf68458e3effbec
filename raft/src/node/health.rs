//! The handle's methods that report a replica's health, and that take inputs to it.

use std::time::{Duration, Instant};

use holdfast_statemachine::rules::FLOOR;
use holdfast_statemachine::store::Operation;

use super::handle::Node;
use super::reachability::is_in_touch;
use super::replica::UnreachablePeers;
use crate::fitness::Fitness;

impl Node {
    /// Whether this replica is fit to lead. This waits neither for Raft nor for the disk.
    pub fn fitness(&self) -> Fitness {
        self.replica.fitness.assess()
    }

    /// Names each peer that this replica cannot reach, with its address and the cause. This is empty
    /// while the replica is in touch with a leader.
    pub fn describe_unreachable_peers(&self) -> Vec<String> {
        self.list_unreachable_peers()
            .iter()
            .map(|((name, address), why)| format!("cannot reach {name} at {address}: {why}"))
            .collect()
    }

    pub(super) fn list_unreachable_peers(&self) -> UnreachablePeers {
        if is_in_touch(&self.replica) {
            return UnreachablePeers::new();
        }
        self.replica.unreachable_peers.lock().clone()
    }

    /// Why this replica serves nothing as the leader, or what it would do as the leader first.
    pub fn describe_version_below_floor(&self) -> Option<String> {
        let leadership = &self.replica.running()?.leadership;
        let why = leadership.check_floor().err()?;
        if leadership.term().is_some() {
            return Some(why);
        }

        self.has_leader().then(|| {
            format!(
                "once this replica leads, it raises the cluster version to {FLOOR}, and serves nothing \
                 while a member does not support that"
            )
        })
    }

    /// Names this replica's disk, if it delays the present election or is too slow for the next.
    pub fn describe_slow_disk(&self) -> Option<String> {
        self.fitness().describe_slow_disk(self.has_leader())
    }

    /// From now on, the replica needs the API server to stay fit. This records no contact.
    pub fn expect_api_server_contact(&self) {
        self.replica.fitness.expect_api_server_contact();
    }

    /// Records when the API server last served this replica. From the first call on, the replica
    /// is fit only while that is a few seconds ago.
    pub fn record_api_server_contact(&self, at: Instant) {
        self.replica.fitness.record_api_server_contact(at);
    }

    /// Sets the number of agents that have recently called this replica. A leader hands over to a
    /// follower that has twice as many.
    pub fn set_calling_agents(&self, count: u64) {
        self.replica.fitness.set_agents(count);
    }

    /// How often this replica has resigned as an unfit leader.
    pub fn count_resignations(&self) -> u64 {
        self.replica.fitness.resignations.get()
    }

    /// How often a compaction of the store has failed, or has lacked the disk space.
    pub fn count_failed_compactions(&self) -> u64 {
        self.replica.telemetry.compactions_failed.get()
    }

    /// How often the check of the store's files has lacked the disk space.
    pub fn count_skipped_file_checks(&self) -> u64 {
        self.replica.telemetry.file_checks_skipped.get()
    }

    /// Delays each store write or log sync of a simulated replica.
    #[doc(hidden)]
    pub fn simulate_disk_delay(&self, delay: Option<(Operation, Duration)>) {
        self.replica.delays.set(delay);
    }
}
