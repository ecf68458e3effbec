//! Notices that a new group was restored from this replica's group. Both would give the same addresses.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt};

use crate::data_dir::Marker;
use crate::election::LeaderContact;
use crate::error::Error;
use crate::lifecycle::Lifecycle;
use crate::peer::Inviter;
use crate::types::{ClusterId, Member, NodeId, Raft};

/// Stops this replica once it finds its group's successor at the address of a member.
pub(crate) struct Succession {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) raft: Raft,
    pub(crate) inviter: Inviter,
    pub(crate) contact: Arc<LeaderContact>,
    pub(crate) lifecycle: Lifecycle,
}

impl Succession {
    /// Asks at the start, which is before this replica may vote, and then whenever it follows no leader. So a leader
    /// asks, too: the lost members may come back together and be a quorum.
    pub(crate) async fn watch(self) {
        loop {
            if let Some(what) = self.successor().await {
                if let Err(error) = Marker::Removed.write(&self.data_dir, &what) {
                    tracing::error!(%error, "the marker of a superseded replica cannot be written");
                }
                return self.lifecycle.fail(&Error::Removed { path: self.data_dir, what, name: self.name });
            }
            loop {
                let heard = self.contact.last_followed();
                tokio::time::sleep(self.inviter.timings.election_max).await;
                if self.contact.last_followed() == heard {
                    break;
                }
            }
        }
    }

    /// Says which group has taken the place of this replica's, if one has.
    async fn successor(&self) -> Option<String> {
        // Neither the ledger's store nor openraft's metrics need have the members right after the start.
        let members = self.raft.with_raft_state(|state| {
            let nodes = state.membership_state.effective().nodes();
            nodes.map(|(node, member)| (*node, member.clone())).collect::<BTreeMap<NodeId, Member>>()
        });
        let members = members.await.ok()?;
        let own = self.inviter.peers.cluster()?;
        let mut answers = FuturesUnordered::new();
        for (_, member) in members.iter().filter(|(node, _)| **node != self.node) {
            answers.push(self.inviter.identify(&member.address));
        }
        while let Some(answer) = answers.next().await {
            if let Ok(answer) = answer
                && answer.cluster != own.0
                && answer.former.iter().any(|node| members.contains_key(node))
            {
                let (next, name) = (ClusterId(answer.cluster), answer.name);
                return Some(format!("group {own} was superseded by group {next}, which was restored at {name}"));
            }
        }
        None
    }
}
