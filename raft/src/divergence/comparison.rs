//! The leader compares the members' ledgers. A replica that has diverged from the majority stops.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::Store;
use holdfast_statemachine::store::KindDigests;
use parking_lot::Mutex;

use super::checkpoints::Checkpoints;
use super::error::CompareError;
use super::marks::MARK_TTL;
use super::rows::{RowComparer, with_deadline};
use crate::error::Error;
use crate::lifecycle::Lifecycle;
use crate::network::members::Members;
use crate::network::{Peers, wire};
use crate::storage::data_dir::Marker;
use crate::telemetry::Telemetry;
use crate::time::deadline::millis_until;
use crate::types::NodeId;

/// How long a diverged replica may keep running, so that the differing rows can be identified.
const ROW_DIFF_TIMEOUT: Duration = Duration::from_secs(10);

/// Compares the members' ledgers on the leader, and the local ledger with the digest that a leader
/// sends.
pub(crate) struct DivergenceDetector {
    pub(crate) checkpoints: Arc<Checkpoints>,
    pub(crate) rows: RowComparer,
    /// The members known to have diverged, each with a description of the differing rows if there
    /// is one.
    pub(crate) diverged: Mutex<BTreeMap<NodeId, Option<String>>>,
    pub(crate) members: Members,
    pub(crate) peers: Peers,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) telemetry: Arc<Telemetry>,
    /// This replica's id and name.
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    /// The timeout for a divergence notification.
    pub(crate) timeout: Duration,
}

impl DivergenceDetector {
    /// Compares the digests of all voters, and notifies each one that differs from the majority. A
    /// voter that did not answer has no digests. `voters` is empty on a follower.
    pub(crate) async fn compare_digests(&self, voters: &BTreeMap<NodeId, BTreeMap<u64, u128>>) {
        self.rows.marks.drop_expired();
        if voters.is_empty() {
            // Only a leader compares rows, so nothing else would ever clear these.
            self.telemetry.metrics.rows_disputed.set(0);
            self.telemetry.metrics.comparisons_failed.set(0);
        }

        // A diverged leader stops only now, so that the caller of the comparison gets its response
        // first.
        if let Some(what) = self.known_row_difference(self.node) {
            return self.stop_as_diverged(what);
        }

        let Some((index, digest, differing)) = find_diverged_voters(voters) else {
            return;
        };
        // The newest digest is kept only until the next entry. Later rounds compare others.
        let Some((own, kinds)) = self.checkpoints.digest_at(index) else {
            return;
        };
        // This replica knows the parts of the majority's digest only if it belongs to the majority.
        let kinds = if own == digest {
            kinds
        } else {
            KindDigests::default()
        };

        // A replica stops once it is notified, so the differing rows must be identified first.
        if differing.iter().any(|node| !self.has_diverged(*node)) {
            self.compare_rows_within(ROW_DIFF_TIMEOUT).await;
            if self.rows.leadership.term().is_none() {
                // The next leader finds the difference, too, and can name the rows.
                return;
            }
        }

        for node in differing {
            self.broadcast_divergence(node, "").await;
            let rows = self.diverged.lock().entry(node).or_default().clone();
            if node != self.node {
                let request = pb::DiffersRequest {
                    route: None,
                    index,
                    digest: wire::encode_digest(digest),
                    kinds: wire::encode_kind_digests(&kinds),
                    rows: rows.unwrap_or_default(),
                    other: None,
                };
                self.notify_diverged_member(node, request).await;
            } else if let Some(what) = rows {
                self.stop_as_diverged(what);
            } else {
                self.verify_own_digest(index, digest, &kinds);
            }
        }
    }

    /// Compares the rows of all members as leader, and notifies each one that differs from the
    /// majority. A member that was stopped for that before is reported as it was then.
    pub(crate) async fn compare_rows_as_leader(
        &self,
        deadline: Instant,
    ) -> Result<pb::CompareResponse, CompareError> {
        let mut compared = self.rows.compare_members(deadline).await?;

        let metrics = &self.telemetry.metrics;
        if compared.has_majority {
            metrics.rows_disputed.set(0);
        }
        if describe_skipped_voter(&compared).is_none() {
            metrics.comparisons_failed.set(0);
        }

        for member in &mut compared.members {
            if member.unknown.is_some() {
                member.difference = self.known_row_difference(member.node);
            } else if let Some(rows) = member.difference.clone() {
                tracing::error!(
                    member = member.name,
                    how = rows,
                    "a replica's ledger rows have diverged"
                );

                // Without a majority, nothing shows which replica is wrong, so none is stopped.
                if !compared.has_majority {
                    metrics.rows_disputed.set(1);
                    continue;
                }

                self.broadcast_divergence(member.node, &rows).await;
                self.diverged.lock().insert(member.node, Some(rows.clone()));
                // A diverged leader stops in the next `compare_digests`, after this response.
                if member.node != self.node {
                    let request = pb::DiffersRequest {
                        index: compared.index,
                        rows,
                        ..pb::DiffersRequest::default()
                    };
                    self.notify_diverged_member(member.node, request).await;
                }
            }
        }
        Ok(compared)
    }

    /// Runs the row comparison locally on the leader, or forwards it there.
    pub(crate) async fn compare_rows_or_forward(
        &self,
        deadline: Instant,
    ) -> Result<pb::CompareResponse, CompareError> {
        let Some((node, leader)) = self.members.remote_leader() else {
            return self.compare_rows_as_leader(deadline).await;
        };
        let mut client = self.peers.message_client(&leader.address)?;
        let request = pb::CompareRequest {
            route: Some(self.peers.route_to(node)),
            timeout_ms: millis_until(deadline),
        };
        let answer = async { client.compare(request).await.map_err(CompareError::Call) };
        Ok(with_deadline(deadline, answer).await?.into_inner())
    }

    /// Periodically checks the local ledger's invariants and, on the leader, compares all members'
    /// rows.
    pub(crate) async fn run(self: Arc<Self>, store: Arc<Store>, every: Duration) {
        loop {
            tokio::time::sleep(every.mul_f64(rand::random_range(0.75..1.25))).await;
            if self.rows.leadership.term().is_some() {
                self.compare_rows_within(MARK_TTL).await;
            }
            let store = store.clone();
            let checked = tokio::task::spawn_blocking(move || store.check()).await;
            self.telemetry
                .metrics
                .ledger_broken
                .set(i64::from(!matches!(checked, Ok(Ok(_)))));
            // This stops no replica, because a bug in the state machine would stop them all.
            if let Ok(Err(error)) = checked {
                tracing::error!(%error, "the ledger failed its consistency check: run `holdfast check`");
            }
        }
    }

    /// Whether this replica has learned since its start that a member differs from the majority.
    pub(crate) fn has_diverged(&self, node: NodeId) -> bool {
        self.diverged.lock().contains_key(&node)
    }

    /// Notifies the other members of a newly diverged one. That member stops and cannot report it,
    /// and it may be this leader.
    async fn broadcast_divergence(&self, differing: NodeId, rows: &str) {
        if self.has_diverged(differing) {
            return;
        }

        let mut notifications = Vec::new();
        for (node, member, _) in self.members.all() {
            if ![self.node, differing].contains(&node)
                && let Ok(mut client) = self.peers.message_client(&member.address)
            {
                let route = Some(self.peers.route_to(node));
                let rows = rows.to_owned();
                let request = pb::DiffersRequest {
                    route,
                    rows,
                    other: Some(differing),
                    ..pb::DiffersRequest::default()
                };
                notifications.push(async move { client.differs(request).await });
            }
        }

        drop(tokio::time::timeout(self.timeout, join_all(notifications)).await);
    }

    /// Records that the leader has found another member to have diverged. `rows` describes the
    /// difference, or is empty.
    pub(crate) fn record_divergence(&self, node: NodeId, rows: String) {
        self.diverged
            .lock()
            .entry(node)
            .or_insert((!rows.is_empty()).then_some(rows));
    }

    /// Compares this replica's ledger with the majority's digest at an entry, and stops if they
    /// differ. `kinds` are the parts of the majority's digest, or empty if they are not known.
    pub(crate) fn verify_own_digest(&self, index: u64, majority: u128, kinds: &KindDigests) {
        let Some((own, own_kinds)) = self.checkpoints.digest_at(index) else {
            return;
        };
        if own == majority {
            return;
        }

        let differing = own_kinds.differing(kinds);
        let rows = if kinds.sums().next().is_none() || differing.is_empty() {
            String::new()
        } else {
            format!("; tables that differ: {}", differing.join(", "))
        };
        let what = format!(
            "at entry {index} the ledger has digest {own:032x}, but the majority has {majority:032x}{rows}"
        );
        self.stop_as_diverged(what);
    }

    /// Stops this replica, and writes the marker that prevents a restart.
    pub(crate) fn stop_as_diverged(&self, what: String) {
        if let Err(error) = Marker::Diverged.write(&self.data_dir, &what) {
            tracing::error!(%error, "cannot write the `diverged` marker; nothing prevents a restart");
        }
        self.lifecycle.report_fatal(&Error::Diverged {
            path: self.data_dir.clone(),
            what,
            name: self.name.clone(),
        });
    }

    async fn compare_rows_within(&self, time: Duration) {
        let compared = self.compare_rows_as_leader(Instant::now() + time).await;
        if let Some(why) = compared.map_or_else(
            |error| Some(error.to_string()),
            |compared| describe_skipped_voter(&compared),
        ) {
            self.telemetry.metrics.comparisons_failed.inc();
            tracing::warn!(why, "failed to compare the members' ledger rows");
        }
    }

    async fn notify_diverged_member(&self, node: NodeId, request: pb::DiffersRequest) {
        let Some(member) = self.members.get(node) else {
            return;
        };
        let index = request.index;
        tracing::error!(
            member = member.name,
            index,
            "a replica's ledger has diverged from the majority"
        );
        let Ok(mut client) = self.peers.message_client(&member.address) else {
            return;
        };
        let request = pb::DiffersRequest {
            route: Some(self.peers.route_to(node)),
            ..request
        };
        // A replica that does not answer is notified again by the next comparison.
        drop(tokio::time::timeout(self.timeout, client.differs(request)).await);
    }

    fn known_row_difference(&self, node: NodeId) -> Option<String> {
        self.diverged.lock().get(&node)?.clone()
    }
}

/// Names a voter that was not compared, and says why.
fn describe_skipped_voter(compared: &pb::CompareResponse) -> Option<String> {
    let mut voters = compared.members.iter().filter(|member| member.voter);
    voters.find_map(|member| Some(format!("{}: {}", member.name, member.unknown.as_ref()?)))
}

/// The newest entry at which more than half of the voters have the same digest, that digest, and
/// the voters that have another one there.
fn find_diverged_voters(
    voters: &BTreeMap<NodeId, BTreeMap<u64, u128>>,
) -> Option<(u64, u128, Vec<NodeId>)> {
    let mut counts: BTreeMap<u64, BTreeMap<u128, usize>> = BTreeMap::new();
    for (index, digest) in voters.values().flatten() {
        *counts
            .entry(*index)
            .or_default()
            .entry(*digest)
            .or_default() += 1;
    }

    // The majority is of all voters, including those that did not answer, so two digests cannot
    // both have one.
    let (index, digest) = counts.iter().rev().find_map(|(index, digests)| {
        let (digest, _) = digests
            .iter()
            .find(|(_, count)| **count > voters.len() / 2)?;
        Some((*index, *digest))
    })?;

    // A voter without a digest at that entry is not known to differ.
    let differing = voters
        .iter()
        .filter(|(_, own)| own.get(&index).is_some_and(|own| *own != digest));
    Some((index, digest, differing.map(|(node, _)| *node).collect()))
}

pub(crate) fn ensure_not_diverged(data_dir: &Path, name: &str) -> Result<(), Error> {
    match Marker::Diverged.read(data_dir)? {
        Some(what) => Err(Error::Diverged {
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
    fn only_a_replica_that_differs_from_a_majority_of_all_voters_is_named() {
        let differing = |voters: &[(NodeId, &[(u64, u128)])]| {
            find_diverged_voters(
                &voters
                    .iter()
                    .map(|(node, own)| (*node, own.iter().copied().collect()))
                    .collect(),
            )
        };
        assert_eq!(
            differing(&[(1, &[(64, 7)]), (2, &[(64, 7)]), (3, &[(64, 7)])]),
            Some((64, 7, vec![]))
        );
        assert_eq!(
            differing(&[(1, &[(64, 7)]), (2, &[(64, 8)]), (3, &[(64, 7)])]),
            Some((64, 7, vec![2]))
        );
        assert_eq!(
            differing(&[(1, &[(64, 7)]), (2, &[(64, 8)]), (3, &[])]),
            None,
            "no majority, so nobody is right"
        );
        assert_eq!(
            differing(&[
                (1, &[(64, 7), (128, 9)]),
                (2, &[(64, 7)]),
                (3, &[(64, 8), (128, 5)])
            ]),
            Some((64, 7, vec![3]))
        );
        assert_eq!(
            differing(&[(1, &[(128, 9)]), (2, &[(64, 7)])]),
            None,
            "they never have a digest at one entry"
        );
        assert_eq!(differing(&[]), None);
    }
}
