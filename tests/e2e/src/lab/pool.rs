//! Many TCP connections of one Pod to one server, as a connection pool has them.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use rustix::net::sockopt::{Timeout, set_socket_linger, set_socket_timeout};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::host::Host;
use super::wait::PATIENCE;

/// The first of the ports that belong to no Pod's block.
const FIRST_SHARED_PORT: u16 = 33_280;

/// Each connection's client and server.
pub struct ConnectionPool(Vec<[TcpStream; 2]>);

/// A server on the outside host.
pub fn listen(address: IpAddr) -> TcpListener {
    let listener = Host::Outside.enter(|| TcpListener::bind((address, 0)));
    let listener = listener.expect("a socket");
    set_socket_timeout(&listener, Timeout::Recv, Some(PATIENCE)).expect("Linux has it");
    listener
}

/// Call it on the client's host.
#[track_caller]
fn connect(listener: &TcpListener) -> [TcpStream; 2] {
    let address = listener.local_addr().expect("it is bound");
    let client = TcpStream::connect_timeout(&address, PATIENCE).expect("it connects");
    let (server, _) = listener.accept().expect("it arrives");
    [client, server]
}

/// Opens and closes connections, whose ports then stay in `TIME_WAIT`.
#[track_caller]
pub fn churn_connections(pod: Host, listener: &TcpListener, count: usize) {
    pod.enter(|| (0..count).for_each(|_| drop(connect(listener))));
}

impl ConnectionPool {
    #[track_caller]
    pub fn open(pod: Host, listener: &TcpListener, count: usize) -> ConnectionPool {
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(
            Resource::Nofile,
            Rlimit {
                current: maximum,
                maximum,
            },
        )
        .expect("it is allowed");

        let all: Vec<_> = pod.enter(|| (0..count).map(|_| connect(listener)).collect());
        for end in all.iter().flatten() {
            // A socket that lingers would go on sending in the next case.
            set_socket_linger(end, Some(Duration::ZERO)).expect("Linux has it");
            end.set_nonblocking(true).expect("it need not block");
        }
        ConnectionPool(all)
    }

    /// How many of them the server sees on shared ports.
    pub fn count_shared(&self) -> usize {
        let is_shared = |source: SocketAddr| source.port() >= FIRST_SHARED_PORT;
        let servers = self.0.iter().map(|[_, server]| server);
        servers
            .filter(|server| server.peer_addr().is_ok_and(is_shared))
            .count()
    }

    /// Sends a byte each way, and returns on how many connections both arrive. It waits for those
    /// that are not reset until `enough` have passed.
    pub fn count_alive(&self, enough: usize) -> usize {
        let mut waiting: Vec<_> = self
            .0
            .iter()
            .flat_map(|[a, b]| [(a, b), (b, a)])
            .map(Some)
            .collect();
        let mut has_arrived = vec![false; waiting.len()];
        for way in &mut waiting {
            way.take_if(|(from, _)| from.write_all(b"x").is_err());
        }

        let deadline = Instant::now() + PATIENCE;
        loop {
            for (way, has_arrived) in waiting.iter_mut().zip(&mut has_arrived) {
                way.take_if(|(_, to)| match to.read(&mut [0; 64]) {
                    Ok(length) => {
                        *has_arrived = length > 0;
                        true
                    }
                    Err(error) => error.kind() != ErrorKind::WouldBlock,
                });
            }

            let alive = has_arrived
                .chunks(2)
                .filter(|both| *both == [true; 2])
                .count();
            if alive >= enough || waiting.iter().all(Option::is_none) || Instant::now() > deadline {
                return alive;
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    #[track_caller]
    pub fn expect_all_alive(&self) {
        assert_eq!(self.count_alive(self.0.len()), self.0.len());
    }
}
