//! The accept loop.

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout_at};

use crate::admission::{Admission, WarningLimiter};
use crate::limits::Limits;
use crate::socket::Socket;

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The most connections that wait to be accepted: Linux's default `somaxconn`.
pub(crate) const BACKLOG: u32 = 4_096;

/// A listening socket.
pub trait Accept {
    /// A connection.
    type Stream: Send + 'static;

    /// The next connection, and its client's address.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Self::Stream, SocketAddr)>>;
}

impl Accept for TcpListener {
    type Stream = TcpStream;

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        TcpListener::poll_accept(self, cx)
            .map_ok(|(stream, from)| (with_nodelay(stream), unmap_ipv4(from)))
    }
}

impl Accept for UnixListener {
    type Stream = UnixStream;

    /// All clients count as one address.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(UnixStream, SocketAddr)>> {
        UnixListener::poll_accept(self, cx)
            .map_ok(|(stream, _)| (stream, (Ipv4Addr::LOCALHOST, 0).into()))
    }
}

/// A dual-stack socket reports an IPv4 client as `::ffff:a.b.c.d`.
fn unmap_ipv4(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

fn with_nodelay(stream: TcpStream) -> TcpStream {
    // Without it the connection works, but slower.
    drop(stream.set_nodelay(true));
    stream
}

/// A listening socket with [`Limits`].
pub struct Listener<L> {
    pub(crate) socket: L,
    admission: Arc<Admission>,
    failure: WarningLimiter,
}

impl<L: Accept> Listener<L> {
    /// Wraps a listening socket.
    pub fn new(socket: L, limits: Limits) -> Listener<L> {
        Listener {
            socket,
            admission: Arc::new(Admission::new(limits)),
            failure: WarningLimiter::default(),
        }
    }

    /// The next connection, which is anonymous. It retries after every error, and is cancel safe.
    ///
    /// Anonymous connections time out only while this is awaited.
    pub async fn accept(&mut self) -> (Socket<L::Stream>, SocketAddr) {
        loop {
            let next_timeout = self.admission.close_expired();
            if self.admission.is_full() {
                // A burst must not push out a connection before its task has had a turn.
                yield_now().await;
            }
            match timeout_at(next_timeout, poll_fn(|cx| self.socket.poll_accept(cx))).await {
                Ok(Ok((stream, from))) => {
                    return (Socket::new(stream, from.ip(), &self.admission), from);
                }
                Ok(Err(error)) => {
                    if self.failure.should_log() {
                        tracing::warn!(%error, will_retry = true, "failed to accept a connection; retrying");
                    }
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
                Err(_) => {}
            }
        }
    }
}

impl Listener<TcpListener> {
    /// Stops listening, and returns the connections in the backlog. Their clients may have sent
    /// requests already.
    pub fn close(self) -> Vec<(Socket<TcpStream>, SocketAddr)> {
        // This asks the kernel, because tokio may not have seen the newest connections. It does not
        // block.
        let Ok(socket) = self.socket.into_std() else {
            return Vec::new();
        };
        let admit = |(stream, from): (std::net::TcpStream, SocketAddr)| {
            let stream = stream
                .set_nonblocking(true)
                .and_then(|()| TcpStream::from_std(stream))
                .ok()?;
            Some((
                Socket::new(with_nodelay(stream), from.ip(), &self.admission),
                unmap_ipv4(from),
            ))
        };
        (0..BACKLOG)
            .map_while(|_| socket.accept().ok())
            .filter_map(admit)
            .collect()
    }
}
