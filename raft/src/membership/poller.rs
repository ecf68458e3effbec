//! The leader polls all members for their free disk space, build and ledger digests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::Millis;

use crate::divergence::Checkpoints;
use crate::network::members::Members;
use crate::network::{Peers, wire};
use crate::status::Build;
use crate::storage::disk::DataDisk;
use crate::time::wall_clock::{WallClock, clocks_agree};
use crate::types::{Member, NodeId};

const POLL_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct MemberPoller {
    /// This replica, which is polled locally.
    pub(crate) node: NodeId,
    pub(crate) members: Members,
    pub(crate) peers: Peers,
    pub(crate) disk: DataDisk,
    pub(crate) checkpoints: Arc<Checkpoints>,
}

/// One member's response to a poll.
pub(crate) struct MemberReport {
    pub(crate) name: String,
    pub(crate) voter: bool,
    /// Its free space in bytes, if reported.
    pub(crate) free: Option<u64>,
    /// Its build, if reported.
    pub(crate) build: Option<Build>,
    /// The digests of its ledger, by index. Empty if it did not answer.
    pub(crate) checkpoints: BTreeMap<u64, u128>,
}

impl MemberPoller {
    /// Polls voters and learners concurrently. Each gets a report, even if it did not respond.
    pub(crate) async fn poll_all(&self) -> BTreeMap<NodeId, MemberReport> {
        let requests = self
            .members
            .all()
            .into_iter()
            .map(|(node, member, voter)| async move {
                let (free, build, checkpoints) = if node == self.node {
                    (
                        self.disk.free_bytes(),
                        Some(Build::current()),
                        self.checkpoints.digests_by_index(),
                    )
                } else {
                    let answer = self
                        .poll_member(node, &member, POLL_TIMEOUT)
                        .await
                        .unwrap_or_default();
                    let free = answer.space.and_then(|space| space.free_bytes);
                    (
                        free,
                        wire::decode_build(answer.build),
                        wire::decode_checkpoints(&answer.checkpoints),
                    )
                };
                (
                    node,
                    MemberReport {
                        name: member.name,
                        voter,
                        free,
                        build,
                        checkpoints,
                    },
                )
            });
        join_all(requests).await.into_iter().collect()
    }

    /// The time of this replica's wall clock, if it is steady and the steady clocks of a majority
    /// of voters agree.
    pub(crate) async fn confirm_clock(&self, own: WallClock) -> Option<Millis> {
        let now = own.now_if_steady()?;
        let voters = self
            .members
            .all()
            .into_iter()
            .filter(|(_, _, voter)| *voter);
        let ask = |(node, member, _): (NodeId, Member, bool)| async move {
            if node == self.node {
                Some(now)
            } else {
                self.poll_member(node, &member, POLL_TIMEOUT)
                    .await?
                    .steady_clock_ms
            }
        };
        let mut answers: FuturesUnordered<_> = voters.map(ask).collect();
        let mut missing = answers.len() / 2 + 1;
        while missing > 0 {
            missing -= usize::from(
                answers
                    .next()
                    .await?
                    .is_some_and(|theirs| clocks_agree(now, theirs)),
            );
        }
        own.now_if_steady()
            .filter(|later| clocks_agree(now, *later))
    }

    /// Returns `None` if the member does not respond in time.
    pub(crate) async fn poll_member(
        &self,
        node: NodeId,
        member: &Member,
        timeout: Duration,
    ) -> Option<pb::SpaceResponse> {
        let mut client = self.peers.message_client(&member.address).ok()?;
        let request = pb::SpaceRequest {
            route: Some(self.peers.route_to(node)),
        };
        let answer = async {
            match client.space(request).await {
                // A restart of the member may have broken the connection. The next call reconnects.
                Err(_) => client.space(request).await,
                answer => answer,
            }
        };
        Some(
            tokio::time::timeout(timeout, answer)
                .await
                .ok()?
                .ok()?
                .into_inner(),
        )
    }
}
