//! Detects that this replica was removed from the Raft cluster.
//!
//! openraft sends a removed member nothing more, not even the entry that removes it
//! (`ReplicationHandler::append_membership`). So a replica without a leader asks the others for the
//! membership.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use futures::future::join_all;
use holdfast_statemachine::Store;

use crate::config::Timings;
use crate::election::{LeaderContact, Leadership};
use crate::error::Error;
use crate::lifecycle::Lifecycle;
use crate::network::{JoinClient, wire};
use crate::storage::applied::Position;
use crate::storage::data_dir::Marker;
use crate::types::{NodeId, StoredMembership};

/// Stops this replica once it has been removed from the cluster.
pub(crate) struct RemovalCheck {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) store: Arc<Store>,
    pub(crate) join_client: JoinClient,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) contact: Arc<LeaderContact>,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) timings: Timings,
}

impl RemovalCheck {
    /// Queries the other members whenever no leader has been in contact for the maximum election
    /// timeout.
    pub(crate) async fn run(self) {
        loop {
            let silent_since = Instant::now();
            tokio::time::sleep(self.timings.election_max).await;
            let has_leader = self
                .contact
                .last_contact()
                .is_some_and(|last_contact| last_contact > silent_since);
            if has_leader || self.leadership.term().is_some() {
                continue;
            }
            if let Some(index) = self.find_removal_index().await {
                return self.stop_as_removed(index);
            }
        }
    }

    /// The index of a committed membership without this replica that is later than one with it. An
    /// id that was removed is never added again.
    async fn find_removal_index(&self) -> Option<u64> {
        let own = Position::decode(self.store.position().as_deref())
            .ok()?
            .membership;
        own.membership().get_node(&self.node)?;
        let others = own
            .membership()
            .nodes()
            .filter(|(node, _)| **node != self.node);
        let answers =
            join_all(others.map(|(_, member)| self.join_client.identify(&member.address))).await;
        let cluster = self.join_client.peers.cluster()?;
        let of_group = answers
            .into_iter()
            .flatten()
            .filter(|answer| answer.cluster == cluster.0);
        let memberships =
            of_group.filter_map(|answer| wire::decode_membership(&answer.membership).ok());
        let without = |theirs: &StoredMembership| {
            theirs.log_id() > own.log_id() && theirs.membership().get_node(&self.node).is_none()
        };
        memberships
            .filter(without)
            .filter_map(|theirs| theirs.log_id().map(|id| id.index))
            .max()
    }

    fn stop_as_removed(&self, index: u64) {
        let group = self
            .join_client
            .peers
            .cluster()
            .map_or_else(String::new, |cluster| format!("{cluster} "));
        let what = format!(
            "{} was removed from Raft cluster {group}at or before entry {index}",
            self.name
        );
        if let Err(error) = Marker::Removed.write(&self.data_dir, &what) {
            tracing::error!(%error, "cannot write the `removed` marker; nothing prevents a restart");
        }
        self.lifecycle.report_fatal(&Error::Removed {
            path: self.data_dir.clone(),
            what,
            name: self.name.clone(),
        });
    }
}

pub(crate) fn ensure_not_removed(data_dir: &Path, name: &str) -> Result<(), Error> {
    match Marker::Removed.read(data_dir)? {
        Some(what) => Err(Error::Removed {
            path: data_dir.to_owned(),
            what,
            name: name.to_owned(),
        }),
        None => Ok(()),
    }
}
