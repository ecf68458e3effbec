//! This replica's role, its vote and the voters, for the tasks that wait for a change of them.

use std::collections::BTreeSet;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;

use crate::types::{NodeId, Raft, TypeConfig, Vote};

/// The part of openraft's server metrics that changes rarely. They also have the time of the last
/// append.
#[derive(Clone, Debug)]
pub(crate) struct Standing {
    pub(crate) state: ServerState,
    /// The last vote that the log has stored.
    pub(crate) vote: Vote,
    pub(crate) voter_sets: Vec<BTreeSet<NodeId>>,
    node: NodeId,
}

impl Standing {
    /// The second value is the task that keeps the first up to date, and closes it when openraft
    /// stops. The caller spawns it.
    pub(crate) fn watch(
        raft: &Raft,
    ) -> (
        watch::Receiver<Standing>,
        impl Future<Output = ()> + Send + use<>,
    ) {
        let mut server = raft.server_metrics();
        let (sender, receiver) = watch::channel(Standing::new(&server.borrow_and_update()));

        let task = async move {
            while server.changed().await.is_ok() {
                let server = server.borrow_and_update();
                if !sender.borrow().matches(&server) {
                    sender.send_replace(Standing::new(&server));
                }
            }
        };
        (receiver, task)
    }

    fn new(server: &RaftServerMetrics<TypeConfig>) -> Standing {
        Standing {
            state: server.state,
            vote: server.vote,
            voter_sets: server.membership_config.get_joint_config().clone(),
            node: server.id,
        }
    }

    fn matches(&self, server: &RaftServerMetrics<TypeConfig>) -> bool {
        (self.state, self.vote) == (server.state, server.vote)
            && self.voter_sets == *server.membership_config.get_joint_config()
    }

    /// The vote by which this replica is elected. openraft reports the role before that vote.
    pub(crate) fn find_winning_vote(&self) -> Option<Vote> {
        let has_won = self.vote.committed && self.vote.leader_id.node_id == self.node;
        if self.state != ServerState::Leader || !has_won {
            return None;
        }
        Some(self.vote)
    }
}
