//! Accepts and closes the connections of the gRPC port, and runs their TLS handshakes.
//!
//! Connections are closed without a reset, which would leave the outcome of a client's calls
//! unknown.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::stream::{Stream, StreamExt, iter, unfold};
use holdfast_listener::{Limits, Listener, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep, timeout_at};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::security::Security;
use crate::auth::Connected;

/// How long to wait for a client to close its side, or to finish its TLS handshake during shutdown.
const LINGER: Duration = Duration::from_secs(1);

/// Accepts connections. With `security`, each is yielded after its TLS handshake, which runs on
/// `runtime`.
///
/// After `stop` the listener closes, and the stream ends with the connections that clients have
/// opened by then.
pub(super) fn accept_connections(
    listener: TcpListener,
    security: Option<Security>,
    runtime: Handle,
    stop: impl Future<Output = ()>,
) -> impl Stream<Item = Connection> {
    let handshakes = Handshakes {
        security,
        runtime,
        running: JoinSet::new(),
    };
    let state = (
        Listener::new(listener, Limits::api()),
        handshakes,
        Box::pin(stop),
    );
    let batches = unfold(Some(state), |state| async move {
        let (mut listener, mut handshakes, mut stop) = state?;
        let next = tokio::select! {
            biased;
            () = &mut stop => None,
            connection = handshakes.next_connection(&mut listener) => Some(connection),
        };
        Some(match next {
            Some(connection) => (vec![connection], Some((listener, handshakes, stop))),
            None => (handshakes.close_and_drain(listener).await, None),
        })
    });
    batches.flat_map(iter)
}

/// The TLS handshakes in progress. The listener bounds their number and their duration.
struct Handshakes {
    security: Option<Security>,
    runtime: Handle,
    running: JoinSet<Option<Connection>>,
}

impl Handshakes {
    async fn next_connection(&mut self, listener: &mut Listener<TcpListener>) -> Connection {
        loop {
            let connection = tokio::select! {
                (socket, from) = listener.accept() => self.start_handshake(socket, from),
                Some(ended) = self.running.join_next() => ended.ok().flatten(),
            };
            if let Some(connection) = connection {
                return connection;
            }
        }
    }

    /// Closes the listener, and returns the connections in its backlog or in their handshakes.
    /// Their clients may have sent calls already.
    async fn close_and_drain(mut self, listener: Listener<TcpListener>) -> Vec<Connection> {
        let mut last: Vec<_> = listener
            .close()
            .into_iter()
            .filter_map(|(socket, from)| self.start_handshake(socket, from))
            .collect();
        let deadline = Instant::now() + LINGER;
        while let Ok(Some(ended)) = timeout_at(deadline.into(), self.running.join_next()).await {
            last.extend(ended.ok().flatten());
        }
        last
    }

    /// Returns the connection if it needs no handshake.
    fn start_handshake(
        &mut self,
        socket: Socket<TcpStream>,
        from: SocketAddr,
    ) -> Option<Connection> {
        let mut client = Connected {
            address: Some(from),
            certificate: None,
            ticket: socket.ticket().clone(),
        };
        let Some(Security { credentials, guard }) = self.security.clone() else {
            return Some(Connection {
                stream: Either::Left(socket),
                client,
                linger: None,
            });
        };
        let handshake = async move {
            let agreed = credentials.accept(socket).await;
            let (stream, certificate) = agreed
                .inspect_err(|error| tracing::debug!(%from, %error, "TLS handshake failed"))
                .ok()?;
            match &certificate {
                // However many clients there are, the replicas must reach each other.
                Some(identity) if identity.is_in(&guard.replicas) => client.ticket.exempt(),
                Some(identity) => client
                    .ticket
                    .authenticate(|| identity.user.clone())
                    .then_some(())?,
                None => {}
            }
            client.certificate = certificate;
            Some(Connection {
                stream: Either::Right(Box::new(stream)),
                client,
                linger: None,
            })
        };
        self.running.spawn_on(handshake, &self.runtime);
        None
    }
}

pub(super) struct Connection {
    stream: Either<Socket<TcpStream>, Box<TlsStream<Socket<TcpStream>>>>,
    client: Connected,
    /// Starts when this side has shut down.
    linger: Option<Pin<Box<Sleep>>>,
}

impl Connection {
    /// Whether it has TLS without a client certificate, as those of agents do.
    pub(super) fn needs_token(&self) -> bool {
        matches!(self.stream, Either::Right(_)) && self.client.certificate.is_none()
    }
}

impl tonic::transport::server::Connected for Connection {
    type ConnectInfo = Connected;

    fn connect_info(&self) -> Connected {
        self.client.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, into)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, from)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, from)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Shuts down this side, and discards incoming data until the client closes its own. A socket
    /// that is closed earlier sends a reset, and the client may lose the last responses: RFC 9112,
    /// section 9.6.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Connection { stream, linger, .. } = self.get_mut();
        if linger.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
        }
        let linger = linger.get_or_insert_with(|| Box::pin(sleep(LINGER)));
        let mut bytes = [0; 4_096];
        while linger.as_mut().poll(cx).is_pending() {
            let mut unread = ReadBuf::new(&mut bytes);
            if ready!(Pin::new(&mut *stream).poll_read(cx, &mut unread)).is_err()
                || unread.filled().is_empty()
            {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_client_in_the_listen_backlog_is_served_during_shutdown() {
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port on loopback");
        let mut client = TcpStream::connect(listener.local_addr().expect("it is bound"))
            .await
            .expect("it listens");
        client.write_all(b"never read").await.expect("it is open");
        let mut last: Vec<_> = accept_connections(listener, None, Handle::current(), async {})
            .collect()
            .await;
        let mut connection = last.pop().expect("the backlog is accepted");
        connection.write_all(b"answer").await.expect("it is open");
        assert!(
            connection.shutdown().now_or_never().is_none(),
            "the client has not ended its side"
        );
        let mut answer = String::new();
        client
            .read_to_string(&mut answer)
            .await
            .expect("it is not reset");
        assert_eq!(answer, "answer");
        drop(client);
        connection.shutdown().await.expect("both sides have ended");
    }
}
