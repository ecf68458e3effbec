//! Asks all endpoints at once which Raft cluster they belong to.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use super::{AttemptError, Client, ClientError};
use crate::v1::MemberListResponse;

/// How long to wait for the other endpoints once one has responded. A hanging endpoint costs this
/// much.
const SLOW_ENDPOINT_GRACE: Duration = Duration::from_secs(1);

/// The responses by endpoint index. An endpoint that did not respond is missing.
pub(super) type MemberLists = BTreeMap<usize, Result<Option<MemberListResponse>, AttemptError>>;

/// The ID of a replica's Raft cluster. `None` if it is not a member yet.
pub(super) fn find_cluster_id(list: &MemberListResponse) -> Option<&str> {
    let is_member = !list.cluster_id.is_empty() && !list.items.is_empty();
    is_member.then_some(&list.cluster_id)
}

impl Client {
    /// Checks that the endpoints belong to one Raft cluster, and prefers the first of them that
    /// answers.
    ///
    /// Later calls name that cluster, so a replica of another one refuses them even if it is down
    /// or slow now. If nothing listens yet, the client is returned as it is.
    pub async fn verify_single_cluster(mut self) -> Result<Client, ClientError> {
        // A sole endpoint is used whatever it answers here, so the wait for it is short.
        let wait = if self.endpoints.len() == 1 {
            SLOW_ENDPOINT_GRACE.min(self.timeout)
        } else {
            self.timeout
        };
        let mut answers = self.fetch_member_lists(wait, |_| false).await;

        let mut clusters: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (at, answer) in &answers {
            if let Ok(Some(list)) = answer
                && let Some(id) = find_cluster_id(list)
            {
                clusters.entry(id.to_owned()).or_default().push(*at);
            }
        }

        if clusters.len() > 1 {
            let names = |all: Vec<usize>| {
                all.into_iter()
                    .map(|at| self.endpoints[at].name.clone())
                    .collect()
            };
            let clusters = clusters
                .into_iter()
                .map(|(id, all)| (id, names(all)))
                .collect();
            return Err(ClientError::SeveralClusters { clusters });
        }

        let is_any_silent = self.endpoints.len() > 1 && answers.len() < self.endpoints.len();
        let is_any_rejected = answers
            .values()
            .any(|answer| matches!(answer, Err(AttemptError::ProtocolMismatch(_))));
        let Some(answered) = answers
            .iter()
            .find_map(|(at, answer)| answer.is_ok().then_some(*at))
        else {
            if !is_any_silent && !is_any_rejected {
                return Ok(self);
            }
            let tried = self.endpoints.iter().enumerate().map(|(at, endpoint)| {
                let why = answers
                    .remove(&at)
                    .and_then(Result::err)
                    .map(AttemptError::into_message);
                (
                    endpoint.name.clone(),
                    why.unwrap_or_else(|| format!("no response within {:?}", self.timeout)),
                )
            });
            return Err(ClientError::Unreachable {
                tried: tried.collect(),
            });
        };

        let cluster = clusters.pop_first();
        self.preferred.store(
            cluster.as_ref().map_or(answered, |(_, all)| all[0]),
            Ordering::Relaxed,
        );
        self.cluster = cluster.and_then(|(id, _)| id.parse().ok());
        self.leader_may_hang.store(is_any_silent, Ordering::Relaxed);

        Box::pin(self.report_lost_quorum(&answers)).await;
        Ok(self)
    }

    /// Asks all endpoints at once, until a response `is_enough`.
    pub(super) async fn fetch_member_lists(
        &self,
        wait: Duration,
        is_enough: fn(&MemberListResponse) -> bool,
    ) -> MemberLists {
        let mut deadline = Instant::now() + wait;
        let ask = |(at, endpoint)| async move {
            (
                at,
                self.fetch_members(endpoint, wait + SLOW_ENDPOINT_GRACE)
                    .await,
            )
        };
        let mut pending: FuturesUnordered<_> = self.endpoints.iter().enumerate().map(ask).collect();

        let mut answers = BTreeMap::new();
        while let Ok(Some((at, answer))) = timeout_at(deadline, pending.next()).await {
            if answer.is_ok() {
                deadline = deadline.min(Instant::now() + SLOW_ENDPOINT_GRACE);
            }

            let is_done = matches!(&answer, Ok(Some(list)) if is_enough(list));
            answers.insert(at, answer);
            if is_done {
                break;
            }
        }
        answers
    }
}
