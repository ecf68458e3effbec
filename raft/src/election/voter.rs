//! Casts this replica's vote.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::raft::{VoteRequest, VoteResponse};
use tonic::Status;
use tracing::debug;

use super::leader_contact::LeaderContact;
use super::leadership::Leadership;
use crate::types::{Raft, TypeConfig, Vote};

pub(super) const HAS_LEADER_REASON: &str = "it is in contact with a leader";
pub(super) const IS_LEADER_REASON: &str = "it is the leader and has a quorum";

pub(crate) struct Voter {
    pub(crate) raft: Raft,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) contact: Arc<LeaderContact>,
    /// Shared while openraft handles an append, and exclusive while it handles a vote.
    pub(crate) appending: Arc<tokio::sync::RwLock<()>>,
    /// When this replica last granted or repeated its vote for another.
    pub(crate) voted: parking_lot::Mutex<Option<Instant>>,
    /// The request of this replica's own campaign, while that lasts.
    pub(crate) own_request: parking_lot::Mutex<Option<VoteRequest<TypeConfig>>>,
    pub(crate) election_min: Duration,
}

impl Voter {
    pub(crate) async fn handle_vote_request(
        &self,
        mut request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Status> {
        let _appending = self.appending.write().await;
        let ballot = request.vote;
        let refuse = |why: &'static str| {
            debug!(%ballot, why, "refusing a vote");
            Status::unavailable(why)
        };

        // A campaign may outlast the silence that has started it.
        if self.leadership.term().is_some() {
            return Err(refuse(IS_LEADER_REASON));
        }
        // Otherwise two simultaneous candidates would give way to each other.
        if self.outranks(&request) {
            return Err(refuse("it campaigns with a higher ballot"));
        }
        // A winner's repeated request may arrive after its first append.
        if self.contact.follows(ballot) {
            return Err(refuse(HAS_LEADER_REASON));
        }
        // The leader's lease counts on this replica for that long after each acknowledgement.
        if !self.contact.try_stop_following(self.election_min) {
            return Err(refuse(HAS_LEADER_REASON));
        }

        // The checks above decide on the lease. With its leader's consent, openraft ignores its own.
        request.leadership_transfer_from = self.read_synced_vote().await;
        let response = self.raft.vote(request).await;
        let response = response.map_err(|error| Status::unavailable(error.to_string()))?;

        // Once it helps to elect another, no late acknowledgement may restore its own lease.
        if response.vote_granted {
            *self.voted.lock() = Some(Instant::now());
            self.leadership.give_up_lease(response.vote.leader_id.term);
        }

        debug!(%ballot, is_granted = response.vote_granted, "answered a vote request");
        Ok(response)
    }

    /// openraft answers after the sync of its vote. `None` if it has stopped.
    pub(super) async fn read_synced_vote(&self) -> Option<Vote> {
        let vote = self.raft.with_raft_state(|state| *state.vote_ref());
        vote.await.ok()
    }

    /// Whether a campaign could depose a winner whose first append has not arrived yet.
    pub(super) fn has_just_voted(&self) -> bool {
        self.voted
            .lock()
            .is_some_and(|at| at.elapsed() < self.election_min / 2)
    }

    fn outranks(&self, other: &VoteRequest<TypeConfig>) -> bool {
        let own = self.own_request.lock();
        own.as_ref()
            .is_some_and(|own| own.vote > other.vote && own.last_log_id >= other.last_log_id)
    }
}
