//! A bidirectional gRPC stream that keeps no send buffer between its messages.
//!
//! tonic 0.14 encodes a stream into one buffer, which keeps the size of its largest message. An
//! agent's first orders have the topology and all its routes, and its stream then carries a few
//! bytes at a time for weeks.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use tonic::codec::BufferSettings;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstDecoder;

/// The initial size of the receive buffer, which suffices for a heartbeat.
const RECEIVE_BUFFER_BYTES: usize = 512;
/// A message begins with the flag "compressed", and its length.
const PREFIX_BYTES: usize = 5;

type Messages<M> = BoxStream<'static, Result<M, Status>>;

/// Reads a request as a stream of uncompressed messages of at most `bytes_max`.
pub fn decode_request<M: Message + Default + 'static>(
    request: http::Request<Body>,
    bytes_max: usize,
) -> Request<Streaming<M>> {
    let decoder = ProstDecoder::new(BufferSettings::new(
        RECEIVE_BUFFER_BYTES,
        RECEIVE_BUFFER_BYTES,
    ));
    Request::from_http(
        request.map(|body| Streaming::new_request(decoder, body, None, Some(bytes_max))),
    )
}

/// Sends each message from an allocation of its own. The first error ends the stream.
pub fn encode_response<M: Message + 'static>(
    response: Result<Response<Messages<M>>, Status>,
) -> http::Response<Body> {
    let messages = match response {
        Ok(response) => response.into_inner(),
        Err(status) => return status.into_http(),
    };

    let frames = stream::unfold(Some(messages), async |messages| {
        let mut messages = messages?;
        let next = messages.next().await.unwrap_or_else(|| Err(Status::ok("")));
        Some(match next.and_then(|message| encode_message(&message)) {
            Ok(bytes) => (Frame::data(bytes), Some(messages)),
            Err(status) => (Frame::trailers(encode_trailers(&status)), None),
        })
    });

    let mut response =
        http::Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

fn encode_message(message: &impl Message) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let prefix = u32::try_from(length)
        .map_err(|_| Status::out_of_range("the message is longer than 4 GiB"))?;

    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.push(0);
    bytes.extend(prefix.to_be_bytes());
    message
        .encode(&mut bytes)
        .expect("a vector grows as needed");
    Ok(bytes.into())
}

/// Without a `grpc-status`, which only unencodable details can cause, the client reports an unknown
/// error.
fn encode_trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    drop(status.add_header(&mut trailers));
    trailers
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    /// Encodes these results, and decodes them as tonic's client does.
    async fn round_trip(sent: Vec<Result<String, Status>>) -> Vec<Result<String, Code>> {
        let response = encode_response(Ok(Response::new(stream::iter(sent).boxed())));
        let decoder = ProstDecoder::<String>::default();
        let status = response.status();
        let received = Streaming::new_response(decoder, response.into_body(), status, None, None);
        received
            .map(|result| result.map_err(|status| status.code()))
            .collect()
            .await
    }

    #[tokio::test]
    async fn tonic_reads_the_messages_and_the_first_error() {
        let texts = [String::new(), "x".repeat(100_000), "small".to_owned()];
        assert_eq!(
            round_trip(texts.clone().map(Ok).into()).await,
            texts.map(Ok)
        );

        let refused = vec![
            Ok("first".to_owned()),
            Err(Status::aborted("why")),
            Ok("never".to_owned()),
        ];
        assert_eq!(
            round_trip(refused).await,
            [Ok("first".to_owned()), Err(Code::Aborted)]
        );
    }
}
