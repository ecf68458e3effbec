//! The trait through which the gRPC services use a replica.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::v1::CompareResponse;
use holdfast_raft::{
    ClusterId, MemberChange, MemberError, ProposeError, Proposed, ReadError, Status,
};
use holdfast_statemachine::{Command, Millis, Revision, Store};
use tokio::sync::watch;

/// A replica that has not heard from a leader for this long is not ready, and ends its watches.
pub(crate) const STALENESS_MAX: Duration = Duration::from_secs(10);

/// The interface between the gRPC services and a replica. [`Node`](holdfast_raft::Node) implements
/// it; tests use a mock.
pub trait Replica: Clone + Send + Sync + 'static {
    /// Proposes commands as one log entry, and waits until it is applied.
    fn propose(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> impl Future<Output = Result<Proposed, ProposeError>> + Send;

    /// Waits until the ledger here shows every write that was acknowledged before the call.
    fn read_index(&self, deadline: Instant) -> impl Future<Output = Result<(), ReadError>> + Send;

    /// How stale a read without [`read_index`](Replica::read_index) may be, if that is known.
    fn staleness(&self) -> Option<Duration>;

    /// The longest time that a follower waits for its leader before it campaigns.
    fn election_timeout(&self) -> Duration {
        Duration::ZERO
    }

    /// The Raft cluster's ID; `None` before bootstrap.
    fn cluster(&self) -> Option<ClusterId>;

    /// The last log index applied here.
    fn applied_index(&self) -> Option<u64>;

    /// The ledger and its history.
    fn store(&self) -> Arc<Store>;

    /// The approximate timestamp of the next entry.
    fn now(&self) -> Millis {
        self.store().read(|ledger| ledger.tables().clock().time)
    }

    /// Subscribes to the ledger's revision.
    fn subscribe(&self) -> watch::Receiver<Revision>;

    /// Resolves when the replica is a member of its cluster and a leader is known.
    fn ready(&self, deadline: Instant) -> impl Future<Output = Result<(), ReadError>> + Send;

    /// This replica's status and its view of the Raft cluster.
    fn status(&self) -> impl Future<Output = Status> + Send;

    /// Why this replica is unfit to lead, if it is.
    fn describe_unfitness(&self) -> Option<String> {
        None
    }

    /// What keeps this replica from electing or following a leader, one sentence for each cause.
    fn list_obstacles(&self) -> Vec<String> {
        Vec::new()
    }

    /// Changes the members or the leader.
    fn change(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), MemberError>> + Send;

    /// Takes a snapshot of all applied entries, and returns its last log index.
    fn snapshot(&self, deadline: Instant) -> impl Future<Output = Result<u64, MemberError>> + Send;

    /// The file of the newest snapshot.
    fn snapshot_file(&self) -> Option<PathBuf>;

    /// Compares the rows of all members at one entry.
    fn compare(
        &self,
        deadline: Instant,
    ) -> impl Future<Output = Result<CompareResponse, ReadError>> + Send;
}
