//! The client's side of a dry run.

use std::time::Duration;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use tonic::{Code, Request, Streaming};

use super::{Client, ClientError, RetryPolicy, ledger_extension, with_causes};
use crate::v1;

/// A private copy of the ledger on one replica. Dropping this discards the copy.
#[derive(Debug)]
pub struct DryRun {
    /// The ledger state that was copied.
    pub header: v1::Header,
    /// The changes that the proposals so far would make, in order.
    pub changes: Vec<v1::Change>,
    requests: UnboundedSender<v1::ExtendedDryRunRequest>,
    responses: Streaming<v1::DryRunResponse>,
    timeout: Duration,
}

impl Client {
    /// Starts a dry run on the first replica that responds. Its copy of the ledger has every
    /// acknowledged write.
    pub async fn dry_run(&self) -> Result<DryRun, ClientError> {
        let open = |channel, request: Request<()>| async move {
            let (requests, sent) = unbounded();
            let request = request.map(|()| sent);
            let responses = ledger_extension(channel).dry_run(request).await?;
            Ok(responses.map(|responses| (requests, responses)))
        };
        let (requests, responses) = self.call_with_failover(RetryPolicy::Read, (), open).await?;

        let mut run = DryRun {
            header: v1::Header::default(),
            changes: Vec::new(),
            requests,
            responses,
            timeout: self.timeout,
        };
        run.header = run.next_response().await?.header.unwrap_or_default();
        Ok(run)
    }
}

impl DryRun {
    /// The results that [`Client::propose`] would return.
    pub async fn propose(
        &mut self,
        request: v1::ProposeRequest,
    ) -> Result<Vec<v1::CommandResult>, ClientError> {
        self.propose_extended(request.into()).await
    }

    /// The results that [`Client::propose_extended`] would return.
    pub async fn propose_extended(
        &mut self,
        request: v1::ExtendedProposeRequest,
    ) -> Result<Vec<v1::CommandResult>, ClientError> {
        let call = v1::ExtendedDryRunRequest {
            propose: Some(request),
            declarations: None,
        };
        let parts = self.send_call(call).await?;
        Ok(parts.into_iter().flat_map(|part| part.results).collect())
    }

    /// The result that [`Client::declarations`] would return after the proposals so far.
    pub async fn declarations(&mut self) -> Result<Vec<v1::DeclarationsResponse>, ClientError> {
        let call = v1::ExtendedDryRunRequest {
            propose: None,
            declarations: Some(v1::DeclarationsRequest {}),
        };
        let parts = self.send_call(call).await?;
        Ok(parts
            .into_iter()
            .filter_map(|part| part.declarations)
            .collect())
    }

    async fn send_call(
        &mut self,
        call: v1::ExtendedDryRunRequest,
    ) -> Result<Vec<v1::DryRunResponse>, ClientError> {
        // If the stream has ended, the response says why.
        drop(self.requests.unbounded_send(call));

        let mut parts: Vec<v1::DryRunResponse> = Vec::new();
        while parts.last().is_none_or(|part| part.more) {
            let mut part = self.next_response().await?;
            self.changes.extend(std::mem::take(&mut part.changes));
            parts.push(part);
        }
        Ok(parts)
    }

    async fn next_response(&mut self) -> Result<v1::DryRunResponse, ClientError> {
        let ended = |code, why: &str| ClientError::Other {
            code,
            message: format!("the dry run did not finish: {why}"),
        };
        match tokio::time::timeout(self.timeout, self.responses.message()).await {
            Ok(Ok(Some(response))) => Ok(response),
            Ok(Ok(None)) => Err(ended(Code::Unavailable, "the replica ended it")),
            Ok(Err(status)) => Err(ClientError::from_status(&status)
                .unwrap_or_else(|| ended(status.code(), &with_causes(&status)))),
            Err(_) => Err(ended(
                Code::DeadlineExceeded,
                "no response within the timeout",
            )),
        }
    }
}
