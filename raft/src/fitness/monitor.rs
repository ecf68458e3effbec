//! Collects the inputs of a replica's fitness. No lock here is held during I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_api::raft::v1::Vitals;
use holdfast_statemachine::store::Operations;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::rules::{Fitness, Inputs, LeaderInputs, assess};
use crate::log::SyncTimes;
use crate::time::peer_clocks::PeerClocks;
use crate::types::NodeId;

/// Shorter election timeouts do not make a disk or an API server faster.
const UNIT_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct FitnessMonitor {
    /// The unit of all limits.
    pub(crate) unit: Duration,
    pub(crate) operations: Operations,
    pub(crate) resignations: Counter,
    sync_times: SyncTimes,
    readings: Mutex<Readings>,
}

#[derive(Debug, Default)]
struct Readings {
    api_server_expected: Option<Instant>,
    api_server_contact: Option<Instant>,
    leader_silence: Duration,
    agents: u64,
    leader: Option<LeaderInputs>,
    /// What each member has last told this replica as its leader, and when.
    peers: BTreeMap<NodeId, (Vitals, Instant)>,
    clocks: PeerClocks,
}

impl FitnessMonitor {
    pub(crate) fn new(
        operations: Operations,
        sync_times: SyncTimes,
        election_min: Duration,
    ) -> FitnessMonitor {
        FitnessMonitor {
            unit: election_min.max(UNIT_MIN),
            operations,
            resignations: Counter::default(),
            sync_times,
            readings: Mutex::default(),
        }
    }

    pub(crate) fn assess(&self) -> Fitness {
        let readings = self.readings.lock();
        let silent_since = readings.api_server_contact.or(readings.api_server_expected);
        assess(&Inputs {
            unit: self.unit,
            running: self.operations.list_running(),
            delays: self.operations.list_delays(),
            log_sync: self.sync_times.estimate_next(),
            api_server_silence: silent_since.map(|since| since.elapsed()),
            awaits_api_server: silent_since.is_some() && readings.api_server_contact.is_none(),
            leader_silence: readings.leader_silence,
            agents: readings.agents,
            leader: readings.leader.clone(),
        })
    }

    pub(crate) fn expect_api_server_contact(&self) {
        self.readings.lock().api_server_expected = Some(Instant::now());
    }

    pub(crate) fn record_api_server_contact(&self, at: Instant) {
        self.readings.lock().api_server_contact = Some(at);
    }

    pub(crate) fn set_leader_silence(&self, silence: Duration) {
        self.readings.lock().leader_silence = silence;
    }

    pub(crate) fn set_agents(&self, count: u64) {
        self.readings.lock().agents = count;
    }

    pub(crate) fn set_leader_inputs(&self, inputs: Option<LeaderInputs>) {
        self.readings.lock().leader = inputs;
    }

    pub(crate) fn record_peer(&self, node: NodeId, vitals: Option<Vitals>) {
        let vitals = vitals.unwrap_or_default();
        let mut readings = self.readings.lock();
        readings.peers.insert(node, (vitals, Instant::now()));
        readings.clocks.record(node, vitals.steady_clock_ms);
    }

    pub(crate) fn find_peer_clock(&self, node: NodeId) -> Option<u64> {
        self.readings.lock().clocks.find(node, self.unit)
    }

    /// A member's vitals, if it has just responded.
    pub(crate) fn find_peer(&self, node: NodeId) -> Option<Vitals> {
        let (vitals, received) = *self.readings.lock().peers.get(&node)?;
        (received.elapsed() < self.unit).then_some(vitals)
    }
}
