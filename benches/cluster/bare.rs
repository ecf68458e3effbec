//! A gRPC client without generated code or retries.

use holdfast_api::Access;
use prost::Message;
use tonic::Request;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

/// A client with a connection of its own.
pub struct BareClient(Grpc<Channel>);

impl BareClient {
    /// A client of `host:port`.
    pub fn new(address: &str, access: &Access) -> BareClient {
        BareClient(Grpc::new(access.channel(
            &Endpoint::from_shared(format!("http://{address}")).expect("a URL"),
        )))
    }

    /// Makes one call. `None` if it fails.
    pub async fn call<A: Message + Default + 'static>(
        &mut self,
        path: &str,
        request: impl Message + 'static,
    ) -> Option<A> {
        self.0.ready().await.ok()?;
        let answer = self
            .0
            .unary(
                Request::new(request),
                path.parse().expect("a path"),
                ProstCodec::default(),
            )
            .await;
        Some(answer.ok()?.into_inner())
    }
}
