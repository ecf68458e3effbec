//! The leader polls all members for their free disk space, build and ledger digests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::Millis;

use crate::divergence::Checkpoints;
use crate::network::members::Members;
use crate::network::{Peers, wire};
use crate::status::Build;
use crate::storage::disk::DataDisk;
use crate::time::deadline::millis;
use crate::time::leader_clock::CLOCK_TOLERANCE;
use crate::time::wall_clock::{WallClock, find_majority_time};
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

    /// The time that the steady clocks of a majority of voters have reached.
    pub(crate) async fn confirm_clock(&self, own: WallClock) -> Option<Millis> {
        let began = Instant::now();
        let read_clock = |(node, member, _): (NodeId, Member, bool)| async move {
            let clock = if node == self.node {
                own.now_if_steady()
            } else {
                self.poll_member(node, &member, POLL_TIMEOUT)
                    .await?
                    .steady_clock_ms
            };
            // The answers arrive at different times, and are compared as of `began`.
            clock?.checked_sub(millis(began.elapsed()))
        };
        let voters = self
            .members
            .all()
            .into_iter()
            .filter(|(_, _, voter)| *voter);
        let mut answers: FuturesUnordered<_> = voters.map(read_clock).collect();
        let count = answers.len();

        let mut clocks = Vec::new();
        let mut majority = None;
        while let Some(answer) = answers.next().await {
            clocks.extend(answer);
            majority = find_majority_time(&clocks, count);
            // Once a majority agrees, a voter that is down need not be waited for.
            if majority.is_some_and(|time| {
                clocks
                    .iter()
                    .all(|clock| clock.saturating_sub(time) <= CLOCK_TOLERANCE)
            }) {
                break;
            }
        }
        Some(majority?.saturating_add(millis(began.elapsed())))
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
