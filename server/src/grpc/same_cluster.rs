//! Refuses calls that are meant for another Raft cluster.

use holdfast_api::client::CLUSTER_HEADER;
use holdfast_api::v1::failure::{NoLeader, Reason};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::replica::Replica;

/// Rejects an RPC whose cluster ID header differs from the replica's.
#[derive(Clone)]
pub(super) struct SameCluster<R>(pub(super) R);

impl<R: Replica> Interceptor for SameCluster<R> {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let meant = request
            .metadata()
            .get(CLUSTER_HEADER)
            .and_then(|id| id.to_str().ok());
        match meant.and_then(|meant| Some((meant, self.0.cluster()?.to_string()))) {
            // The client's leader cannot be reached through this replica. Nothing was done, so it
            // tries the next one.
            Some((meant, own)) if meant != own => Err(holdfast_api::status(
                Reason::NoLeader(NoLeader::default()),
                format!("it belongs to Raft cluster {own}, not to {meant}"),
            )),
            _ => Ok(request),
        }
    }
}
