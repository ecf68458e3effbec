//! The work queues of a leader session.

use std::time::Duration;

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use tokio::sync::Notify;

use super::lane_queues::LaneQueues;
use super::queue::Queue;
use super::seen_set::SeenSet;
use crate::diagnostics::trace::WaitingTraces;

/// The delay of a Reservation or record write. It batches changes, and lets the writes that Pods
/// and Egresses wait for go first.
const RESERVATION_WRITE_DELAY: Duration = Duration::from_millis(500);

/// The keys that wait for a reconcile, and those that wait for a write.
///
/// These queues are the only way in which the two directions hand work to each other.
#[derive(Debug, Default)]
pub struct WorkQueues {
    /// Objects that may need a ledger action.
    pub reconcile: LaneQueues,
    /// Objects whose status or spec may be stale. Only [`WorkQueues::MIRRORED`] kinds are queued.
    pub mirror: LaneQueues,
    /// The traces of the requests that caused those writes.
    pub(crate) traces: WaitingTraces,
    /// StatefulSets whose Reservation may be stale.
    pub reservations: Queue,
    /// Notified when the Cilium policies may need ledger actions. They share IPs, so all are
    /// reconciled at once.
    pub cilium: Notify,
    /// StatefulSets, IPAMClaims and Egresses whose IPs or record may have changed.
    pub records: Queue,
    /// The same for Pods, of which there may be so many that the others would wait.
    pub pod_records: Queue,
    /// The Pods whose floating IPs may have changed.
    pub floating: Queue,
    /// The objects whose recorded IPs are set aside, by UID. Any other record must not be
    /// overwritten yet.
    pub read_records: SeenSet,
    /// The resourceVersion of each IPAMClaim that the ledger reflects. A user's `status.ips` stays
    /// until then.
    pub reconciled_claims: SeenSet,
}

impl WorkQueues {
    /// The kinds that the bridge writes.
    pub const MIRRORED: [Kind; 5] = [
        Kind::IpPool,
        Kind::ExternalIpPool,
        Kind::Egress,
        Kind::IpamClaim,
        Kind::CiliumPolicy,
    ];

    /// Queues the comparison of an object's IPs with those that it had.
    pub fn queue_record(&self, key: &Key) {
        match key.kind {
            Kind::Pod => self
                .pod_records
                .add_after(key.clone(), RESERVATION_WRITE_DELAY),
            Kind::StatefulSet | Kind::IpamClaim | Kind::Egress | Kind::CiliumPolicy => {
                self.records.add_after(key.clone(), RESERVATION_WRITE_DELAY);
            }
            _ => {}
        }
    }

    /// Queues a write of an object if the bridge writes its kind. For a StatefulSet, queues its
    /// Reservation.
    pub fn queue_write(&self, key: &Key) {
        if WorkQueues::MIRRORED.contains(&key.kind) {
            self.mirror.add(key.clone());
        } else if key.kind == Kind::StatefulSet {
            self.reservations
                .add_after(key.clone(), RESERVATION_WRITE_DELAY);
        }
    }
}
