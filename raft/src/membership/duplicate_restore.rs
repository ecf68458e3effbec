//! Detects that several replicas were restored, each as a Raft cluster of its own. All would
//! allocate the same IPs.
//!
//! A restored replica knows no other member, so it asks the initial members.

use std::collections::BTreeSet;

use futures::future::join_all;
use holdfast_api::raft::v1::IdentifyResponse;

use crate::network::{JoinClient, wire};
use crate::types::{ClusterId, NodeId};

pub(crate) struct DuplicateRestoreCheck {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) initial_members: Vec<(String, String)>,
    /// The members of the clusters from which this replica was restored.
    pub(crate) previous_members: BTreeSet<NodeId>,
    pub(crate) join_client: JoinClient,
}

impl DuplicateRestoreCheck {
    /// For a sole member: describes the other restored replica to which it must yield, if there is
    /// one.
    pub(crate) async fn find_conflicting_restore(&self, is_starting: bool) -> Option<String> {
        let others = self
            .initial_members
            .iter()
            .filter(|(name, _)| *name != self.name && !self.previous_members.is_empty());
        let answers = join_all(others.map(async |(name, address)| {
            self.join_client
                .identify(address)
                .await
                .ok()
                .filter(|answer| answer.name == *name)
        }));
        let rival = answers
            .await
            .into_iter()
            .flatten()
            .find(|answer| self.must_yield_to(answer, is_starting))?;
        let name = rival.name;
        let cluster = ClusterId(rival.cluster);
        Some(format!(
            "only one replica may be restored, and {name} was restored too, as Raft cluster {cluster}"
        ))
    }

    /// Of two replicas that both run this check, exactly one yields.
    fn must_yield_to(&self, other: &IdentifyResponse, is_starting: bool) -> bool {
        // The other replica was restored from a cluster that had this one as a member.
        if other.former.contains(&self.node) {
            return true;
        }

        let membership = wire::decode_membership(&other.membership).unwrap_or_default();
        let members: Vec<_> = membership
            .membership()
            .nodes()
            .map(|(_, member)| &member.name)
            .collect();

        // The cluster that this one supersedes stops by itself.
        let is_superseded =
            self.previous_members.contains(&other.node) || members.contains(&&self.name);
        let was_restored = !other.former.is_empty() && !other.empty;

        // A cluster that has gained members prevails over this sole member. Between two sole
        // members, one that is still starting yields to one that runs, because only the latter may
        // have allocated IPs. Otherwise the greater name yields, on which both agree.
        was_restored
            && !is_superseded
            && (members.len() > 1 || (is_starting, &self.name) > (other.is_starting, &other.name))
    }
}
