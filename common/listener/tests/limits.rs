//! The listener's limits, with in-memory connections and a paused clock.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use holdfast_listener::{Accept, Limits, Listener, Socket};
use tokio::io::{AsyncReadExt, AsyncWrite, DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout};

const LIMITS: Limits = Limits {
    anonymous: 20,
    timeout: Duration::from_secs(10),
    authenticated: 20,
};

type Accepted = io::Result<(DuplexStream, SocketAddr)>;

struct Backlog(RefCell<UnboundedReceiver<Accepted>>);

impl Accept for Backlog {
    type Stream = DuplexStream;

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Accepted> {
        self.0
            .borrow_mut()
            .poll_recv(cx)
            .map(|next| next.expect("the test has the sender"))
    }
}

struct Port {
    listener: Listener<Backlog>,
    backlog: UnboundedSender<Accepted>,
    clients: Vec<DuplexStream>,
}

impl Port {
    fn new() -> Port {
        let (backlog, waiting) = unbounded_channel();
        Port {
            listener: Listener::new(Backlog(RefCell::new(waiting)), LIMITS),
            backlog,
            clients: Vec::new(),
        }
    }

    /// The server's end of a connection from 10.0.0.`host`, which authenticates as `client` if
    /// there is one.
    async fn connect(&mut self, host: u8, client: Option<&str>) -> Socket<DuplexStream> {
        let (near, far) = duplex(64);
        self.clients.push(far);
        self.backlog
            .send(Ok((near, ([10, 0, 0, host], 1).into())))
            .expect("it listens");
        let (socket, _) = self.listener.accept().await;
        if let Some(client) = client {
            socket.ticket().authenticate(|| client.to_owned());
        }
        socket
    }
}

/// The indexes of the sockets that are still open.
fn open(sockets: &mut [Socket<DuplexStream>]) -> Vec<usize> {
    let cx = &mut Context::from_waker(Waker::noop());
    let all = 0..sockets.len();
    let is_open = |at: &usize| {
        matches!(
            std::pin::Pin::new(&mut sockets[*at]).poll_flush(cx),
            Poll::Ready(Ok(()))
        )
    };
    all.filter(is_open).collect()
}

#[tokio::test(start_paused = true)]
async fn a_flood_from_one_address_closes_only_its_own_oldest_connections() {
    let mut port = Port::new();
    let mut all = vec![
        port.connect(1, None).await,
        port.connect(2, Some("agent")).await,
    ];
    for _ in 0..100 {
        all.push(port.connect(2, None).await);
    }
    assert_eq!(
        open(&mut all),
        [0, 1].into_iter().chain(83..102).collect::<Vec<_>>()
    );
}

#[tokio::test(start_paused = true)]
async fn a_flood_from_many_addresses_does_not_single_out_a_client_with_two_connections() {
    let mut port = Port::new();
    let mut all = Vec::new();
    for host in (1..30).chain([200, 200]).chain(30..40) {
        all.push(port.connect(host, None).await);
    }
    assert_eq!(open(&mut all), (21..41).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn only_anonymous_connections_time_out() {
    let mut port = Port::new();
    let began = Instant::now();
    let mut known = [
        port.connect(1, Some("agent")).await,
        port.connect(1, None).await,
    ];
    known[1].ticket().exempt();
    let mut silent = port.connect(1, None).await;
    let reading = tokio::spawn(async move {
        (
            silent.read_u8().await.map_err(|it| it.kind()),
            began.elapsed(),
        )
    });
    assert!(
        timeout(Duration::from_hours(1), port.listener.accept())
            .await
            .is_err()
    );
    assert_eq!(
        reading.await.expect("it ends"),
        (Err(ErrorKind::ConnectionAborted), LIMITS.timeout)
    );
    assert_eq!(open(&mut known), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn one_client_may_have_all_connections_until_another_needs_one() {
    let mut port = Port::new();
    let mut all = Vec::new();
    for client in ["greedy"; 25].into_iter().chain(["agent"]) {
        all.push(port.connect(1, Some(client)).await);
    }
    assert_eq!(open(&mut all), (0..19).chain([25]).collect::<Vec<_>>());
    all.clear();
    assert_eq!(
        open(&mut [port.connect(1, Some("greedy")).await]),
        [0],
        "closed connections no longer count"
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_accept_is_retried() {
    let mut port = Port::new();
    for error in [
        rustix::io::Errno::MFILE,
        rustix::io::Errno::CONNABORTED,
        rustix::io::Errno::NOMEM,
    ] {
        port.backlog.send(Err(error.into())).expect("it listens");
    }
    assert_eq!(open(&mut [port.connect(1, None).await]), [0]);
}
