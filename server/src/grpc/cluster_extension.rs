//! The `ClusterExtension` gRPC service.

use holdfast_api::v1;
use holdfast_api::v1::cluster_extension_server::ClusterExtension;
use holdfast_statemachine::Ledger;
use tonic::{Request, Response};

use super::disk_reads;
use super::ledger::RpcResult;
use super::replica::Replica;

/// `holdfast.v1.ClusterExtension`.
pub struct ClusterExtensionService<R> {
    pub replica: R,
}

#[tonic::async_trait]
impl<R: Replica> ClusterExtension for ClusterExtensionService<R> {
    async fn status_details(
        &self,
        _: Request<v1::StatusDetailsRequest>,
    ) -> RpcResult<v1::StatusDetailsResponse> {
        // The ledger stays locked while a write to a slow disk lasts.
        let time_in_doubt = disk_reads::read_blocking(self.replica.store(), |store| {
            Ok(store.read(Ledger::is_time_in_doubt))
        })
        .await?;
        Ok(Response::new(v1::StatusDetailsResponse { time_in_doubt }))
    }
}
