//! Row-level comparison: the leader appends a mark to the log, and compares the members' rows at
//! that index.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::Key;
use holdfast_statemachine::store::RowDigests;
use tokio::sync::{Mutex, watch};

use super::error::CompareError;
use super::marks::Marks;
use crate::election::Leadership;
use crate::network::members::Members;
use crate::network::{Peers, wire};
use crate::storage::applied::Applied;
use crate::storage::disk::Watermark;
use crate::time::deadline::millis_until;
use crate::types::{NodeId, Proposal, Raft};

/// The rows in one response. They fit into a message even with the longest keys.
const PAGE_ROWS: usize = 2_048;

/// Compares the rows of all members on the leader, and serves this replica's own.
pub(crate) struct RowComparer {
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) peers: Peers,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) watermark: Arc<Watermark>,
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) marks: Arc<Marks>,
    /// Held during a comparison, because a member keeps only the latest mark.
    pub(crate) comparing: Mutex<()>,
}

impl RowComparer {
    /// Compares each member with the majority, or with the first one that answers if there is no
    /// majority.
    pub(super) async fn compare_members(
        &self,
        deadline: Instant,
    ) -> Result<pb::CompareResponse, CompareError> {
        let turn = tokio::time::timeout_at(deadline.into(), self.comparing.lock()).await;
        let _turn = turn.map_err(|_| CompareError::InProgress)?;

        let index = with_deadline(deadline, self.propose_mark()).await?;
        let members = self.members.all();
        // An unreachable member must leave time to fetch the rows of diverged ones.
        let halfway = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
        let requests: Vec<_> = members
            .iter()
            .map(|(node, ..)| self.request_rows(*node, index, None, halfway))
            .collect();
        let answers = join_all(requests).await;

        let digests: Vec<Option<&Bytes>> = answers
            .iter()
            .map(|answer| answer.as_ref().ok().map(|it| &it.digest))
            .collect();
        let voters: Vec<usize> = (0..members.len()).filter(|at| members[*at].2).collect();
        let majority = voters.iter().copied().find(|at| {
            let alike = voters
                .iter()
                .filter(|other| digests[**other] == digests[*at]);
            digests[*at].is_some() && alike.count() > voters.len() / 2
        });
        let reference = majority
            .or_else(|| digests.iter().position(Option::is_some))
            .unwrap_or(0);

        let mut compared = Vec::new();
        for ((node, member, voter), answer) in members.iter().zip(&answers) {
            let mut difference = None;
            if answer
                .as_ref()
                .is_ok_and(|answer| Some(&answer.digest) != digests[reference])
            {
                let (other, known, _) = &members[reference];
                let reference_name = if majority.is_some() {
                    "the majority"
                } else {
                    known.name.as_str()
                };
                let rows = self.diff_members(*node, *other, index, deadline).await;
                let rows = rows.map_or_else(
                    |why| format!("cannot compare its rows: {why}"),
                    |keys| describe_differing_keys(&keys),
                );
                difference = Some(format!(
                    "at entry {index} its ledger differs from that of {reference_name}; {rows}"
                ));
            }

            let name = member.name.clone();
            let unknown = answer.as_ref().err().map(ToString::to_string);
            compared.push(pb::ComparedMember {
                node: *node,
                name,
                difference,
                unknown,
                voter: *voter,
            });
        }

        Ok(pb::CompareResponse {
            index,
            members: compared,
            has_majority: majority.is_some(),
        })
    }

    /// Waits until the mark is applied, and returns the local digest with the page of rows that
    /// follows `after`.
    pub(crate) async fn list_local_rows(
        &self,
        index: u64,
        after: Option<Bytes>,
        deadline: Instant,
    ) -> Result<pb::RowsResponse, CompareError> {
        let mut applied = self.applied.clone();
        let read = async {
            // An error means that the replica stops, and then it has no such mark.
            drop(
                applied
                    .wait_for(|applied| applied.index() >= Some(index))
                    .await,
            );
            self.marks.rows_at(index).await
        };
        let all = with_deadline(deadline, read).await?;
        let mut answer = pb::RowsResponse {
            digest: wire::encode_digest(all.sum()),
            rows: Vec::new(),
        };
        if let Some(after) = after {
            let behind = all
                .0
                .range::<Vec<u8>, _>((Bound::Excluded(after.to_vec()), Bound::Unbounded));
            for (key, digest) in behind.take(PAGE_ROWS) {
                answer.rows.push(pb::rows_response::Row {
                    key: key.clone().into(),
                    digest: wire::encode_digest(*digest),
                });
            }
        }
        Ok(answer)
    }

    async fn propose_mark(&self) -> Result<u64, CompareError> {
        if self.leadership.term().is_none() || self.leadership.is_transferring() {
            return Err(CompareError::NotLeader);
        }
        self.watermark
            .check_space_for(&[])
            .map_err(CompareError::Watermark)?;
        let written = self.raft.client_write(Proposal::comparison_mark()).await;
        written
            .map(|written| written.log_id.index)
            .map_err(|error| CompareError::MarkNotWritten(Box::new(error)))
    }

    async fn diff_members(
        &self,
        a: NodeId,
        b: NodeId,
        index: u64,
        deadline: Instant,
    ) -> Result<BTreeSet<Key>, CompareError> {
        let ours = self.fetch_all_rows(a, index, deadline).await?;
        let theirs = self.fetch_all_rows(b, index, deadline).await?;
        tokio::task::spawn_blocking(move || ours.differing(&theirs))
            .await
            .map_err(CompareError::Task)
    }

    async fn fetch_all_rows(
        &self,
        node: NodeId,
        index: u64,
        deadline: Instant,
    ) -> Result<RowDigests, CompareError> {
        let mut all = RowDigests::default();
        let mut after = Bytes::new();
        loop {
            let page = self
                .request_rows(node, index, Some(after), deadline)
                .await?
                .rows;
            let Some(last) = page.last() else {
                return Ok(all);
            };
            after = last.key.clone();
            all.0.extend(
                page.iter()
                    .filter_map(|row| Some((row.key.to_vec(), wire::decode_digest(&row.digest)?))),
            );
        }
    }

    async fn request_rows(
        &self,
        node: NodeId,
        index: u64,
        after: Option<Bytes>,
        deadline: Instant,
    ) -> Result<pb::RowsResponse, CompareError> {
        if node == self.node {
            return self.list_local_rows(index, after, deadline).await;
        }
        let member = self.members.get(node).ok_or(CompareError::NotMember)?;
        let mut client = self.peers.bulk_client(&member.address)?;
        let route = Some(self.peers.route_to(node));
        let request = pb::RowsRequest {
            route,
            index,
            timeout_ms: millis_until(deadline),
            after,
        };
        let answer = async {
            let answer = match client.rows(request.clone()).await {
                // A restart of the member may have broken the connection. The next call reconnects.
                Err(_) => client.rows(request).await,
                answer => answer,
            };
            answer
                .map(tonic::Response::into_inner)
                .map_err(CompareError::Call)
        };
        with_deadline(deadline, answer).await
    }
}

/// Cancels `work` at the deadline. It is boxed, because the futures of gRPC calls are large.
pub(super) fn with_deadline<T>(
    deadline: Instant,
    work: impl Future<Output = Result<T, CompareError>>,
) -> impl Future<Output = Result<T, CompareError>> {
    let timed = tokio::time::timeout_at(deadline.into(), Box::pin(work));
    async move { timed.await.map_err(|_| CompareError::TimedOut)? }
}

/// Names the first differing row. The clock row is skipped if possible: it counts changes, so it
/// nearly always differs.
fn describe_differing_keys(keys: &BTreeSet<Key>) -> String {
    let Some(first) = keys
        .iter()
        .find(|key| **key != Key::Clock(()))
        .or(keys.first())
    else {
        return "a stored key is not a valid row key".to_owned();
    };
    let mut kinds: Vec<&str> = keys.iter().map(Key::kind).collect();
    kinds.dedup();
    format!(
        "tables that differ: {}; {} in all, first {first:?}",
        kinds.join(", "),
        keys.len()
    )
}
