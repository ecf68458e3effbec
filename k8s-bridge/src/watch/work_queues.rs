//! The work queues of a leader session.

use std::time::Duration;

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;

use super::lane_queues::LaneQueues;
use super::queue::Queue;
use crate::diagnostics::trace::WaitingTraces;

/// A Reservation is written this long after the first change, so that what Pods and Egresses wait for is written before
/// it, and so that many changes in a row lead to one write.
const LAG: Duration = Duration::from_millis(500);

/// The keys that wait for a reconcile, and those that wait for a write.
///
/// These queues are the only way in which the two directions hand work to each other.
#[derive(Debug, Default)]
pub struct WorkQueues {
    /// Objects that may ask something new of the ledger.
    pub reconcile: LaneQueues,
    /// Objects that may not show what the ledger says. Only [`WorkQueues::MIRRORED`] kinds are in it.
    pub mirror: LaneQueues,
    /// The traces of the requests for which those are queued.
    pub(crate) traces: WaitingTraces,
    /// StatefulSets whose Reservation may not show what the ledger says.
    pub reservations: Queue,
}

impl WorkQueues {
    /// The kinds that the bridge writes.
    pub const MIRRORED: [Kind; 3] = [Kind::IpPool, Kind::ExternalIpPool, Kind::Egress];

    /// Queues an object for a write, if its kind is written. Of a StatefulSet its Reservation is.
    pub fn mirror_if_written(&self, key: &Key) {
        if WorkQueues::MIRRORED.contains(&key.kind) {
            self.mirror.add(key.clone());
        } else if key.kind == Kind::StatefulSet {
            self.show_reservation(key.clone());
        }
    }

    /// Queues the Reservation of a StatefulSet for a write, after a short while.
    pub fn show_reservation(&self, stateful_set: Key) {
        self.reservations.add_after(stateful_set, LAG);
    }
}
