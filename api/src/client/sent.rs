//! Classifies transport errors: could the server have received the failed call?

use std::error::Error;
use std::io;

use tokio::time::error::Elapsed;
use tonic::Status;

/// Whether it is certain that the server has not acted on the call, and never will. Either there
/// was no connection, or the connection closed before the call was written to it, or the server has
/// rejected the call unread.
///
/// In the second case hyper 1.12 reports an error that is "canceled", because it still has the
/// whole request (`client::dispatch::Envelope::drop`, `client::conn::http2::SendRequest`).
#[must_use]
pub fn never_sent(status: &Status) -> bool {
    let is_unread = |error: &hyper::Error| error.is_canceled() || is_refused_by_http2(error);
    is_connect_error(status)
        || causes(status)
            .any(|cause| is_connect_timeout(cause) || cause.downcast_ref().is_some_and(is_unread))
}

/// The message of a status, followed by each of its causes that says more.
pub fn with_causes(status: &Status) -> String {
    let mut text = status.message().to_owned();
    for cause in causes(status)
        .filter(|cause| !cause.is::<tonic::transport::Error>())
        .map(ToString::to_string)
    {
        if !text.contains(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
    }
    text
}

/// Whether the server has promised by `GOAWAY` or `REFUSED_STREAM` not to process the call: RFC
/// 9113, section 8.7.
///
/// h2 0.4 fails a call with the server's `GOAWAY` only if its stream is above the last one that the
/// server accepts (`Streams::recv_go_away`), or if hyper has not begun to send its body
/// (`ClientTask::poll`). hyper does not expose h2's type, so the text decides. If the text changes,
/// the outcome of such calls is unknown, and a test below fails.
fn is_refused_by_http2(error: &hyper::Error) -> bool {
    error.source().map(ToString::to_string).is_some_and(|text| {
        text.starts_with("connection error received: ")
            || text.starts_with("stream error received: refused stream")
    })
}

/// A connect timeout does not count: the server may be busy.
pub(super) fn is_connect_error(status: &Status) -> bool {
    causes(status).any(<dyn Error>::is::<tonic::ConnectError>)
}

/// Whether a TLS handshake has failed because of what the other side sent.
pub(super) fn is_handshake_error(status: &Status) -> bool {
    let is_tls = |error: &io::Error| error.kind() == io::ErrorKind::InvalidData;
    is_connect_error(status) && causes(status).any(|cause| cause.downcast_ref().is_some_and(is_tls))
}

/// Whether an open connection has failed. A timeout does not count.
pub(super) fn is_broken_connection(status: &Status) -> bool {
    let is_late = |cause: &(dyn Error + 'static)| {
        cause.is::<tonic::TimeoutExpired>()
            || cause.downcast_ref().is_some_and(hyper::Error::is_timeout)
            || is_connect_timeout(cause)
    };
    status.source().is_some() && !is_connect_error(status) && !causes(status).any(is_late)
}

/// tonic 0.14 applies the connect timeout outside of its `ConnectError`. A timeout on an open
/// connection has an OS error code instead of `Elapsed`.
fn is_connect_timeout(cause: &(dyn Error + 'static)) -> bool {
    let cause = cause
        .downcast_ref::<io::Error>()
        .and_then(io::Error::get_ref);
    cause.is_some_and(<dyn Error + Send + Sync>::is::<Elapsed>)
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&cause| cause.source())
}

#[cfg(test)]
mod tests {
    use http::Response;
    use http_body_util::Empty;
    use hyper::body::Incoming;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;
    use crate::connection::Connect;

    type Answer = Result<Response<Incoming>, hyper::Error>;

    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;

    fn frame(kind: u8, stream: u8, words: &[u32]) -> Vec<u8> {
        let length = u8::try_from(words.len() * 4).expect("it is short");
        let mut bytes = vec![0, 0, length, kind, 0, 0, 0, 0, stream];
        bytes.extend(words.iter().copied().flat_map(u32::to_be_bytes));
        bytes
    }

    /// The status of a call whose connection ends. With `frames`, the call is written to the
    /// connection first, as stream 1, and the server then sends these.
    async fn call_on_one_that_ends(frames: Option<Vec<u8>>) -> Status {
        let (near, mut far): (DuplexStream, DuplexStream) = tokio::io::duplex(1 << 16);
        let handshake =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(near));
        let (mut sender, connection) = handshake.await.expect("nothing is asked of the other side");
        let request = http::Request::post("http://holdfast/")
            .body(Empty::<&[u8]>::new())
            .expect("a good request");
        let answer: Answer = if let Some(frames) = frames {
            let connection = tokio::spawn(connection);
            let call = tokio::spawn(sender.send_request(request));
            let mut received = Vec::new();
            // The preface is 24 bytes, and a frame's type is its fourth: 1 is that of headers.
            while !has_headers(&received) {
                far.read_buf(&mut received).await.expect("it is open");
            }
            far.write_all(&[frame(SETTINGS, 0, &[]), frames].concat())
                .await
                .expect("it is open");
            far.shutdown().await.expect("it is open");
            drop(connection.await.expect("no panic"));
            call.await.expect("no panic")
        } else {
            let call = sender.send_request(request);
            drop(connection);
            call.await
        };
        let error = answer.map(drop).expect_err("nobody answers");
        Status::from_error(Box::<dyn std::error::Error + Send + Sync>::from(error))
    }

    fn has_headers(received: &[u8]) -> bool {
        let mut rest = received.get(24..).unwrap_or_default();
        while let [a, b, c, of, ..] = *rest {
            if of == 1 {
                return true;
            }
            let length = 9 + (usize::from(a) << 16) + (usize::from(b) << 8) + usize::from(c);
            rest = rest.get(length..).unwrap_or_default();
        }
        false
    }

    #[tokio::test]
    async fn a_call_that_was_never_written_counts_as_not_sent() {
        let status = call_on_one_that_ends(None).await;
        assert!(never_sent(&status), "{status:?}");
        let status = call_on_one_that_ends(Some(Vec::new())).await;
        assert!(!never_sent(&status), "{status:?}");
    }

    #[tokio::test]
    async fn a_written_call_counts_as_not_sent_only_after_goaway_or_refused_stream() {
        let go_away = |last_stream, code| frame(GOAWAY, 0, &[last_stream, code]);
        let graceful = |last_stream| [go_away(u32::MAX >> 1, 0), go_away(last_stream, 0)].concat();
        for (frames, unread, why) in [
            (graceful(0), true, "connection error received"),
            (graceful(1), false, "broken pipe"),
            (go_away(1, 2), false, "broken pipe"),
            (frame(RST_STREAM, 1, &[7]), true, "refused stream"),
            (frame(RST_STREAM, 1, &[2]), false, "internal error"),
        ] {
            let status = call_on_one_that_ends(Some(frames)).await;
            assert_eq!(never_sent(&status), unread, "{status:?}");
            assert!(with_causes(&status).contains(why), "{status:?}");
        }
    }

    #[tokio::test]
    async fn a_refused_connection_counts_as_not_sent() {
        let closed = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a free port");
        let address = closed.local_addr().expect("it is bound");
        drop(closed);
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}"))
            .expect("a good endpoint");
        let mut client = crate::v1::cluster_client::ClusterClient::new(channel.connect_lazy());
        let status = client
            .status(crate::v1::StatusRequest::default())
            .await
            .expect_err("nobody listens");
        assert!(never_sent(&status), "{status:?}");
        assert!(!never_sent(&Status::unavailable("said by the other side")));
    }

    #[tokio::test]
    async fn a_connect_timeout_counts_as_not_sent() {
        let never = Connect::new(|_| Box::pin(std::future::pending()));
        let endpoint = tonic::transport::Endpoint::from_static("http://127.0.0.1:1");
        let channel = never.channel(&endpoint.connect_timeout(std::time::Duration::from_millis(1)));
        let mut client = crate::v1::cluster_client::ClusterClient::new(channel);
        let status = client
            .status(crate::v1::StatusRequest::default())
            .await
            .expect_err("it takes too long");
        assert!(
            never_sent(&status) && !is_connect_error(&status),
            "{status:?}"
        );
    }
}
