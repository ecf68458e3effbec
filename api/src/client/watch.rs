//! A watch that continues after its connection is lost.

use std::time::{Duration, Instant};

use futures::future::{join_all, pending};
use tonic::Streaming;

use super::cluster_check::find_cluster_id;
use super::{BACKOFF, Client, ClientError, RetryPolicy, ledger};
use crate::v1::{WatchRequest, WatchResponse};

/// How often a watch without a connection asks whether the endpoints have another Raft cluster.
const RESTORE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The changes after a revision. It resumes after a lost connection.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    request: WatchRequest,
    stream: Option<Streaming<WatchResponse>>,
}

impl Watch {
    pub(super) fn new(client: Client, request: WatchRequest) -> Watch {
        Watch {
            client,
            request,
            stream: None,
        }
    }

    /// Waits for the next changes. If the connection is lost, or its replica has lost the leader,
    /// the watch resumes at any endpoint. It fails only if no endpoint answers within the client's
    /// timeout, if the next changes are no longer kept, if the cluster was restored, or if the
    /// request is not allowed.
    pub async fn next(&mut self) -> Result<WatchResponse, ClientError> {
        loop {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                None => self.stream.insert(tokio::select! {
                    opened = open_watch_stream(&self.client, &self.request) => opened?,
                    error = wait_for_cluster_change(&self.client) => return Err(error),
                }),
            };
            match stream.message().await {
                Ok(Some(response)) => {
                    self.request.after_revision = Some(response.revision);
                    return Ok(response);
                }
                Ok(None) => self.stream = None,
                Err(status) => {
                    self.stream = None;
                    if let Some(
                        error @ (ClientError::TooOld { .. } | ClientError::Invalid { .. }),
                    ) = ClientError::from_status(&status)
                    {
                        return Err(error);
                    }

                    // A replica that is cut off would let the next call wait for its leader.
                    self.client.prefer_next_endpoint();
                    tokio::time::sleep(BACKOFF).await;
                }
            }
        }
    }
}

/// Opens the stream at any endpoint. It retries until the client's timeout has passed.
async fn open_watch_stream(
    client: &Client,
    request: &WatchRequest,
) -> Result<Streaming<WatchResponse>, ClientError> {
    let deadline = Instant::now() + client.timeout;
    loop {
        let opened = client
            .call_with_failover(
                RetryPolicy::Read,
                request.clone(),
                |channel, request| async move { ledger(channel).watch(request).await },
            )
            .await;
        match opened {
            Err(ClientError::Unreachable { .. }) if Instant::now() + BACKOFF < deadline => {
                tokio::time::sleep(BACKOFF).await;
            }
            opened => return opened,
        }
    }
}

/// Returns once all responding endpoints belong to another Raft cluster than the one that the
/// client first found.
async fn wait_for_cluster_change(client: &Client) -> ClientError {
    let Some(own) = client.cluster.as_ref().and_then(|it| it.to_str().ok()) else {
        return pending().await;
    };
    let unbound = Client {
        cluster: None,
        ..client.clone()
    };
    loop {
        tokio::time::sleep(RESTORE_CHECK_INTERVAL).await;
        let answers = join_all(
            unbound
                .endpoints
                .iter()
                .map(|it| unbound.fetch_members(it, RESTORE_CHECK_INTERVAL)),
        )
        .await;
        let lists = answers.iter().flatten().flatten();
        let found: Vec<_> = lists.filter_map(find_cluster_id).collect();
        if let Some(other) = found.first().filter(|_| found.iter().all(|id| *id != own)) {
            let why = format!(
                "Raft cluster {own} was replaced by {other}, as by a restore: list again, and watch from there"
            );
            return ClientError::Refused { why };
        }
    }
}
