//! Detects that a restored Raft cluster has superseded this one. Both would allocate the same IPs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_api::raft::v1::IdentifyResponse;

use super::duplicate_restore::DuplicateRestoreCheck;
use crate::election::LeaderContact;
use crate::error::Error;
use crate::lifecycle::Lifecycle;
use crate::network::JoinClient;
use crate::storage::data_dir::Marker;
use crate::types::{ClusterId, Member, NodeId, Raft};

/// Stops this replica once a member's address answers for a cluster that supersedes this one.
pub(crate) struct SupersededCheck {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) raft: Raft,
    pub(crate) join_client: JoinClient,
    pub(crate) duplicate_restore_check: DuplicateRestoreCheck,
    pub(crate) contact: Arc<LeaderContact>,
    pub(crate) lifecycle: Lifecycle,
}

impl SupersededCheck {
    /// Checks at startup, before this replica may vote, and then whenever it follows no leader. So
    /// a leader checks too: the lost members may come back together and form a quorum.
    pub(crate) async fn run(self) {
        loop {
            if let Some(what) = self.find_superseding_cluster().await {
                return self.lifecycle.report_fatal(&mark_superseded(
                    &self.data_dir,
                    &self.name,
                    what,
                ));
            }
            loop {
                let last_contact = self.contact.last_contact();
                tokio::time::sleep(self.join_client.timings.election_max).await;
                if self.contact.last_contact() == last_contact {
                    break;
                }
            }
        }
    }

    /// Describes the cluster that has superseded this replica's, if there is one.
    async fn find_superseding_cluster(&self) -> Option<String> {
        // Neither the ledger's store nor openraft's metrics need have the members right after the
        // start.
        let members = self.raft.with_raft_state(|state| {
            let nodes = state.membership_state.effective().nodes();
            nodes
                .map(|(node, member)| (*node, member.clone()))
                .collect::<BTreeMap<NodeId, Member>>()
        });
        let members = members.await.ok()?;
        if members.keys().eq([&self.node]) {
            return self
                .duplicate_restore_check
                .find_conflicting_restore(false)
                .await;
        }
        let own = self.join_client.peers.cluster()?;
        let mut answers = FuturesUnordered::new();
        for (_, member) in members.iter().filter(|(node, _)| **node != self.node) {
            answers.push(self.join_client.identify(&member.address));
        }
        while let Some(answer) = answers.next().await {
            if let Ok(answer) = answer
                && supersedes(&answer, own, &members)
            {
                let next = ClusterId(answer.cluster);
                let name = answer.name;
                return Some(format!(
                    "Raft cluster {own} was superseded by Raft cluster {next}, which was restored on {name}"
                ));
            }
        }
        None
    }
}

/// Whether the replica that answers at a member's address has superseded the cluster `own`.
///
/// Its snapshot may know none of the members, if it was restored before or they were all replaced
/// since. Then the name counts. Two such clusters may each find the other, so only the older one
/// yields.
fn supersedes(
    answer: &IdentifyResponse,
    own: ClusterId,
    members: &BTreeMap<NodeId, Member>,
) -> bool {
    if answer.former.iter().any(|node| members.contains_key(node)) {
        return answer.cluster != own.0;
    }
    let was_restored = !answer.former.is_empty();
    was_restored
        && answer.cluster > own.0
        && members.values().any(|member| member.name == answer.name)
}

/// Writes the marker that prevents a restart, and returns the fatal error.
pub(crate) fn mark_superseded(data_dir: &Path, name: &str, what: String) -> Error {
    if let Err(error) = Marker::Superseded.write(data_dir, &what) {
        tracing::error!(%error, "cannot write the `superseded` marker");
    }
    Error::Superseded {
        path: data_dir.to_owned(),
        what,
        name: name.to_owned(),
    }
}

pub(crate) fn ensure_not_superseded(data_dir: &Path, name: &str) -> Result<(), Error> {
    match Marker::Superseded.read(data_dir)? {
        Some(what) => Err(Error::Superseded {
            path: data_dir.to_owned(),
            what,
            name: name.to_owned(),
        }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_superseded_by_one_restored_from_it_or_restored_later_under_a_member_name() {
        let members = BTreeMap::from([(
            1,
            Member {
                name: "a".to_owned(),
                ..Member::default()
            },
        )]);
        let ends = |cluster, name: &str, former| {
            let answer = IdentifyResponse {
                cluster,
                name: name.to_owned(),
                former,
                ..IdentifyResponse::default()
            };
            supersedes(&answer, ClusterId(20), &members)
        };
        assert!(
            ends(10, "x", vec![1]),
            "ids count, whatever the clocks said"
        );
        assert!(ends(30, "a", vec![9]));
        assert!(!ends(10, "a", vec![9]), "it is older");
        assert!(!ends(20, "a", vec![9]), "it is of this group");
        assert!(!ends(30, "x", vec![9]), "it has only the address");
        assert!(!ends(30, "a", vec![]), "it was not restored");
    }
}
