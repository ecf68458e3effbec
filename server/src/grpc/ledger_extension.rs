//! The `LedgerExtension` gRPC service.

use std::sync::Arc;

use holdfast_api::v1;
use holdfast_api::v1::ledger_extension_server::LedgerExtension;
use holdfast_bridge::pods::PodView;
use tonic::{Request, Response, Status, Streaming};

use super::floating_ips::{Verdicts, list_floating_ips};
use super::floating_pages::{FloatingPages, RemainingRows};
use super::ledger::{LedgerService, ResponseStream, RpcResult, parse_subjects};
use super::page::PageRequest;
use super::replica::Replica;
use super::status;

/// `holdfast.v1.LedgerExtension`.
pub struct ExtensionService<R> {
    /// It is shared with `Ledger`, so that both count against the same limits.
    pub ledger: Arc<LedgerService<R>>,
    /// `None` without a Kubernetes bridge.
    pub pods: Option<Arc<PodView>>,
    pub floating_pages: FloatingPages,
}

impl<R> ExtensionService<R> {
    fn read_verdicts(&self, is_ledger_only: bool) -> Result<Verdicts, Status> {
        let Some(pods) = self.pods.as_ref().filter(|_| !is_ledger_only) else {
            return Ok(Verdicts::new());
        };

        let why = "this replica is not the leader, or does not watch the Kubernetes API yet";
        pods.list_floating_states()
            .ok_or_else(|| status::unavailable(why, None))
    }
}

#[tonic::async_trait]
impl<R: Replica> LedgerExtension for ExtensionService<R> {
    async fn propose(
        &self,
        request: Request<v1::ExtendedProposeRequest>,
    ) -> RpcResult<v1::ProposeResponse> {
        self.ledger.propose_commands(request).await
    }

    type DryRunStream = ResponseStream<v1::DryRunResponse>;

    async fn dry_run(
        &self,
        request: Request<Streaming<v1::ExtendedDryRunRequest>>,
    ) -> RpcResult<Self::DryRunStream> {
        let (metadata, _, requests) = request.into_parts();
        self.ledger
            .open_dry_run(&metadata, Box::pin(requests))
            .await
    }

    async fn list_floating_ips(
        &self,
        request: Request<v1::ListFloatingIpsRequest>,
    ) -> RpcResult<v1::ListFloatingIpsResponse> {
        let (metadata, _, request) = request.into_parts();
        let of = parse_subjects(request.of.clone())?;
        let page = PageRequest::from_read_options(request.read.clone().unwrap_or_default())
            .map_err(status::invalid)?;

        let mut response = v1::ListFloatingIpsResponse::default();
        let revision;
        (response.header, revision) = self
            .ledger
            .read_ledger(&metadata, request.read.clone(), |ledger| {
                ledger.tables().clock().revision
            })
            .await?;

        let rows = if let Some(rows) = self.floating_pages.take_rows(&request, revision) {
            rows
        } else {
            let verdicts = self.read_verdicts(request.is_ledger_only)?;
            let page = page.clone();
            let namespace = request.namespace.clone();
            let listed = self.ledger.read_from_disk(move |store| {
                Ok(list_floating_ips(store, &verdicts, &page, &namespace, &of))
            });
            RemainingRows::new(listed.await?.map_err(status::invalid)?, revision)
        };
        (response.items, response.next_page_token) =
            self.floating_pages.split_page(request, &page, rows);
        Ok(Response::new(response))
    }
}
