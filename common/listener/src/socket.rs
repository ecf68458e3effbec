//! An accepted stream that its listener can close.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::admission::{Admission, Ticket};
use crate::pool::Close;

/// An accepted stream. Once its listener has closed it, every operation fails with
/// `ConnectionAborted`.
pub struct Socket<S> {
    shared: Arc<Mutex<Shared<S>>>,
    ticket: Ticket,
}

/// The listener drops the stream itself, so the file is free at once, whatever the connection's
/// task is waiting for.
struct Shared<S> {
    stream: Option<S>,
    /// The tasks that wait to read and to write.
    wakers: [Waker; 2],
}

const READ: usize = 0;
const WRITE: usize = 1;

impl<S: Send> Close for Mutex<Shared<S>> {
    fn close(&self) {
        let mut shared = self.lock();
        shared.stream = None;
        shared.wakers.iter().for_each(Waker::wake_by_ref);
    }
}

impl<S: Send + 'static> Socket<S> {
    pub(crate) fn new(stream: S, from: std::net::IpAddr, admission: &Arc<Admission>) -> Socket<S> {
        let wakers = [Waker::noop().clone(), Waker::noop().clone()];
        let shared = Arc::new(Mutex::new(Shared {
            stream: Some(stream),
            wakers,
        }));
        Socket {
            ticket: admission.admit_anonymous(from, shared.clone()),
            shared,
        }
    }
}

impl<S: Unpin> Socket<S> {
    /// The handle by which the server reports this connection's client.
    pub fn ticket(&self) -> &Ticket {
        &self.ticket
    }

    fn poll<T>(
        &self,
        side: usize,
        cx: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut shared = self.shared.lock();
        let Some(stream) = &mut shared.stream else {
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        };
        let polled = operation(Pin::new(stream), cx);
        if polled.is_pending() {
            shared.wakers[side].clone_from(cx.waker());
        }
        polled
    }
}

impl<S> Drop for Socket<S> {
    fn drop(&mut self) {
        self.ticket.exempt();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(READ, cx, |stream, cx| stream.poll_read(cx, into))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(WRITE, cx, |stream, cx| stream.poll_write(cx, from))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(WRITE, cx, |stream, cx| stream.poll_write_vectored(cx, from))
    }

    fn is_write_vectored(&self) -> bool {
        self.shared
            .lock()
            .stream
            .as_ref()
            .is_some_and(S::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(WRITE, cx, S::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(WRITE, cx, S::poll_shutdown)
    }
}
