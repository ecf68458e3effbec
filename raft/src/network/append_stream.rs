//! One call that carries a member's appends in turn. A call for each would cost more CPU than the
//! append itself.

use holdfast_api::raft::v1 as pb;
use holdfast_api::raft::v1::peer_client::PeerClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

#[derive(Default)]
pub(super) enum AppendStream {
    #[default]
    Closed,
    Open {
        requests: mpsc::UnboundedSender<pb::AppendRequest>,
        responses: Box<Streaming<pb::AppendResponse>>,
    },
    /// COMPAT(0.7.0): that release has only single calls.
    Refused,
}

impl AppendStream {
    /// Returns `None` if the stream has failed, for example because the member has restarted since
    /// the last append. The caller then makes a single call, which is safe to repeat and says why.
    pub(super) async fn send(
        &mut self,
        client: &mut PeerClient<Channel>,
        request: &pb::AppendRequest,
    ) -> Option<pb::AppendResponse> {
        if matches!(self, AppendStream::Closed) {
            *self = AppendStream::open(client).await;
        }
        let AppendStream::Open {
            requests,
            responses,
        } = self
        else {
            return None;
        };

        if requests.send(request.clone()).is_ok()
            && let Ok(Some(response)) = responses.message().await
        {
            return Some(response);
        }
        *self = AppendStream::Closed;
        None
    }

    async fn open(client: &mut PeerClient<Channel>) -> AppendStream {
        let (requests, queue) = mpsc::unbounded_channel();
        match client.appends(UnboundedReceiverStream::new(queue)).await {
            Ok(responses) => AppendStream::Open {
                requests,
                responses: Box::new(responses.into_inner()),
            },
            Err(status) => {
                tracing::debug!(%status, "cannot stream appends; using single calls");
                AppendStream::Refused
            }
        }
    }
}
