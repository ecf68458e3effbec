//! Sends traffic between two hosts. The test holds both sockets, so no server is needed.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_linger, set_socket_timeout};

use super::host::{Dual, Host, MANY, PARTNER, V4, V6, ip, of_many};
use super::wait::{PATIENCE, until};

/// The port of the servers.
pub const PORT: u16 = 7;
/// How long one attempt waits. The kernel usually delivers a packet before the call that sends it
/// returns.
const ATTEMPT: Duration = Duration::from_millis(100);

/// The way from a client to a server.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub client: Host,
    /// The address that the client binds, except in [`Route::tcp`].
    pub binds: IpAddr,
    pub dials: SocketAddr,
    pub server: Host,
    pub listens: IpAddr,
}

impl Route {
    pub fn new(client: Host, server: Host, family: usize) -> Route {
        Route::to(client, server, server.addresses()[family])
    }

    /// The route to one of the server's addresses.
    pub fn to(client: Host, server: Host, listens: IpAddr) -> Route {
        let binds = ip(if listens.is_ipv4() { "0.0.0.0" } else { "::" });
        Route {
            client,
            binds,
            dials: SocketAddr::new(listens, PORT),
            server,
            listens,
        }
    }

    /// The routes of both families from each of these Pods to the partner.
    pub fn to_partner(pods: &[Host]) -> Vec<Route> {
        pods.iter()
            .flat_map(|pod| PARTNER.map(|partner| Route::to(*pod, Host::Outside, partner)))
            .collect()
    }

    /// The route from one of the many Pods to an address of the outside host.
    pub fn of_many(number: u32, listens: IpAddr) -> Route {
        Route {
            binds: of_many(number),
            ..Route::to(MANY, Host::Outside, listens)
        }
    }

    /// The same route, by an address and a port that a Node translates.
    #[must_use]
    pub fn dialling(self, address: IpAddr, port: u16) -> Route {
        Route {
            dials: SocketAddr::new(address, port),
            ..self
        }
    }

    /// The client's socket and the server's.
    pub fn udp_sockets(self, port: u16) -> io::Result<[UdpSocket; 2]> {
        let client = self.client.enter(|| UdpSocket::bind((self.binds, 0)))?;
        Ok([
            client,
            self.server
                .enter(|| UdpSocket::bind((self.listens, port)))?,
        ])
    }

    /// Sends a datagram of this size there and back, and returns the source that the server saw.
    pub fn udp(self, bytes: usize) -> io::Result<IpAddr> {
        let [client, server] = self.udp_sockets(PORT)?;
        let mut buffer = vec![0; bytes];
        client.set_read_timeout(Some(ATTEMPT))?;
        server.set_read_timeout(Some(ATTEMPT))?;
        client.connect(self.dials)?;
        client.send(&buffer)?;
        let (received, source) = server.recv_from(&mut buffer)?;
        server.send_to(&buffer[..received], source)?;
        if client.recv(&mut buffer)? == bytes {
            Ok(source.ip())
        } else {
            Err(io::Error::other("it is too short"))
        }
    }

    /// Sends one datagram, and fails if the server gets it from another source than this.
    #[track_caller]
    pub fn expect_no_source_but(self, allowed: IpAddr) {
        let [client, server] = self.udp_sockets(PORT).expect("binds");
        server.set_read_timeout(Some(ATTEMPT)).expect("a timeout");
        client.send_to(&[0], self.dials).expect("it has a route");

        if let Ok((_, source)) = server.recv_from(&mut [0]) {
            assert_eq!(source.ip(), allowed, "{self:?}");
        }
    }

    /// Makes one attempt at a connection.
    pub fn tcp(self) -> io::Result<Connection> {
        let listener = self
            .server
            .enter(|| TcpListener::bind((self.listens, PORT)))?;
        set_socket_timeout(&listener, Timeout::Recv, Some(ATTEMPT))?;
        let client = self
            .client
            .enter(|| TcpStream::connect_timeout(&self.dials, ATTEMPT))?;
        self.accept(&listener, client)
    }

    fn accept(self, listener: &TcpListener, client: TcpStream) -> io::Result<Connection> {
        let (server, source) = listener.accept()?;
        configure(&client).and(configure(&server))?;
        Ok(Connection {
            client,
            server,
            source: source.ip(),
            route: self,
        })
    }

    /// The server's socket, for connections that may take long.
    pub fn listen(self) -> TcpListener {
        let listener = self
            .server
            .enter(|| TcpListener::bind((self.listens, PORT)))
            .expect("the port is free");
        set_socket_timeout(&listener, Timeout::Recv, Some(PATIENCE)).expect("Linux has it");
        listener
    }

    /// Sends a SYN from this port, and does not wait for the answer. The first write does.
    pub fn dial(self, port: u16) -> io::Result<TcpStream> {
        let family = if self.binds.is_ipv4() {
            AddressFamily::Inet
        } else {
            AddressFamily::Inet6
        };
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let client = TcpStream::from(
            self.client
                .enter(|| socket(family, SockType::Stream, flags, None))?,
        );
        rustix::net::bind(&client, &SocketAddr::new(self.binds, port))?;
        match rustix::net::connect(&client, &self.dials) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(error) => return Err(error.into()),
        }
        client
            .set_nonblocking(false)
            .and(configure(&client))
            .map(|()| client)
    }

    /// Connects from the address that the client binds, and from this port.
    #[track_caller]
    pub fn connect_from(self, port: u16) -> Connection {
        let listener = self.listen();
        let connection = self
            .dial(port)
            .and_then(|client| self.accept(&listener, client));
        connection.unwrap_or_else(|error| panic!("{self:?} does not connect: {error}"))
    }

    #[track_caller]
    pub fn connect(self) -> Connection {
        until(&format!("{self:?} connects"), || self.tcp(), Result::is_ok)
            .expect("it has connected")
    }

    /// Sends an ICMP echo request, and receives the reply.
    pub fn ping(self) -> io::Result<()> {
        let (client, request) = self.echo_request()?;
        client.set_read_timeout(Some(ATTEMPT))?;
        client.send(&request)?;
        client.recv(&mut [0; 8]).map(drop)
    }

    /// A connected ICMP socket, and the echo request to send by it.
    pub fn echo_request(self) -> io::Result<(UdpSocket, Vec<u8>)> {
        let (family, protocol, request) = match self.dials {
            SocketAddr::V4(_) => (AddressFamily::Inet, SockProtocol::Icmp, 8),
            SocketAddr::V6(_) => (AddressFamily::Inet6, SockProtocol::IcmpV6, 128),
        };
        let made = self
            .client
            .enter(|| socket(family, SockType::Datagram, SockFlag::SOCK_CLOEXEC, protocol));
        let client = UdpSocket::from(made?);
        client.connect(self.dials)?;
        Ok((client, vec![request, 0, 0, 0, 0, 0, 0, 0]))
    }

    /// Waits until the server sees this source, for UDP and for TCP.
    #[track_caller]
    pub fn expect_source(self, source: IpAddr) {
        let is_right = |seen: &io::Result<IpAddr>| seen.as_ref().is_ok_and(|seen| *seen == source);
        self.expect_udp_source(source);
        drop(until(
            &format!("TCP of {self:?} comes from {source}"),
            || self.tcp().map(|it| it.source),
            is_right,
        ));
    }

    /// Waits until the server sees this source for UDP.
    #[track_caller]
    pub fn expect_udp_source(self, source: IpAddr) {
        let is_right = |seen: &io::Result<IpAddr>| seen.as_ref().is_ok_and(|seen| *seen == source);
        drop(until(
            &format!("UDP of {self:?} comes from {source}"),
            || self.udp(1),
            is_right,
        ));
    }

    /// Waits until three datagrams in a row get no answer.
    #[track_caller]
    pub fn expect_dropped(self) {
        let answered = || (0..3).find_map(|_| self.udp(1).ok());
        until(&format!("{self:?} is dropped"), answered, Option::is_none);
    }
}

fn configure(end: &TcpStream) -> io::Result<()> {
    // A socket that lingers would go on sending in the next case.
    set_socket_linger(end, Some(Duration::ZERO))?;
    end.set_read_timeout(Some(PATIENCE))?;
    end.set_write_timeout(Some(PATIENCE))?;
    end.set_nodelay(true)
}

/// Waits until the outside host sees these Pods under these sources.
#[track_caller]
pub fn expect_sources(pods: &[Host], sources: Dual) {
    for pod in pods {
        for family in [V4, V6] {
            Route::new(*pod, Host::Outside, family).expect_source(sources[family]);
        }
    }
}

/// Waits until the outside host sees these Pods as it does without a gateway.
#[track_caller]
pub fn expect_usual_sources(pods: &[Host]) {
    for pod in pods {
        expect_sources(&[*pod], pod.usual_sources());
    }
}

/// Both ends of a TCP connection.
#[derive(Debug)]
pub struct Connection {
    pub client: TcpStream,
    pub server: TcpStream,
    /// The client's address as the server sees it.
    pub source: IpAddr,
    pub route: Route,
}

impl Connection {
    #[track_caller]
    pub fn upload(&self, bytes: usize) {
        let done = transfer(&self.client, &self.server, bytes);
        assert!(
            done.is_ok(),
            "the client of {:?} is not heard: {done:?}",
            self.route
        );
    }

    #[track_caller]
    pub fn download(&self, bytes: usize) {
        let done = transfer(&self.server, &self.client, bytes);
        assert!(
            done.is_ok(),
            "the server of {:?} is not heard: {done:?}",
            self.route
        );
    }
}

fn transfer(mut from: &TcpStream, mut to: &TcpStream, bytes: usize) -> io::Result<()> {
    std::thread::scope(|scope| {
        let writer = scope.spawn(move || from.write_all(&vec![0; bytes]));
        to.read_exact(&mut vec![0; bytes])?;
        writer.join().expect("writing does not panic")
    })
}
