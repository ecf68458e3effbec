//! One TCP connection that lasts, and new ones beside it, because NAT treats the two differently.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with};

use super::route::Route;

const INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(5));

pub struct TcpFlow {
    route: Route,
    listener: TcpListener,
    lasting: Connection,
}

impl TcpFlow {
    pub fn establish(route: &Route) -> io::Result<TcpFlow> {
        let server = &route.server;
        let listener = server.enter(|| TcpListener::bind((server.ip, 0)))?;
        // This limits `accept`, and the reads of the sockets that it returns.
        set_socket_timeout(&listener, Timeout::Recv, TIMEOUT)?;

        Ok(TcpFlow {
            lasting: Connection::open(route, &listener)?,
            route: route.clone(),
            listener,
        })
    }

    /// Sends until `stop` is set or a connection fails, and returns the number of round trips.
    pub fn run(mut self, stop: &AtomicBool) -> io::Result<u32> {
        let mut round_trips = 0;
        loop {
            // The last round begins after the stop, so it sees all that the test has done.
            let is_last = stop.load(Ordering::Relaxed);

            self.lasting.echo()?;
            Connection::open(&self.route, &self.listener)
                .and_then(|mut connection| connection.echo())
                .map_err(|error| io::Error::other(format!("a new connection: {error}")))?;
            round_trips += 2;

            if is_last {
                return Ok(round_trips);
            }
            thread::sleep(INTERVAL);
        }
    }
}

struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    fn open(route: &Route, listener: &TcpListener) -> io::Result<Connection> {
        let family = if route.client.ip.is_ipv4() {
            AddressFamily::INET
        } else {
            AddressFamily::INET6
        };
        let open = || {
            Ok(socket_with(
                family,
                SocketType::STREAM,
                SocketFlags::CLOEXEC,
                None,
            )?)
        };
        let client = TcpStream::from(route.client.enter(open)?);
        client.set_read_timeout(TIMEOUT)?;
        client.set_write_timeout(TIMEOUT)?;

        // The router has several addresses, and would choose the one on the LAN.
        bind(&client, &SocketAddr::new(route.client.ip, 0))?;
        let port = listener.local_addr()?.port();
        connect(&client, &SocketAddr::new(route.destination, port))?;

        let (server, source) = listener.accept()?;
        if source.ip() != route.source {
            return Err(io::Error::other(format!("the server sees {source}")));
        }
        Ok(Connection { client, server })
    }

    fn echo(&mut self) -> io::Result<()> {
        let mut byte = [0];
        self.client.write_all(&byte)?;
        self.server.read_exact(&mut byte)?;

        self.server.write_all(&byte)?;
        self.client.read_exact(&mut byte)
    }
}
