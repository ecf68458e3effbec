//! Tens of thousands of UDP flows from one Pod to the outside, most of them on shared ports.
//!
//! A flow needs no socket of its own, and a datagram from the server passes only if every Node has
//! the right entry.

use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::Lab;
use super::host::{Host, MAIN, NODES, V4};
use super::wait::PATIENCE;

/// The shared ports of an egress IP suffice for so many flows to one server.
const PER_SERVER: usize = 10_000;
const ATTEMPT: Duration = Duration::from_millis(200);

pub struct Crowd {
    clients: Vec<UdpSocket>,
    /// Each server, with the source that it sees for each client.
    servers: Vec<(UdpSocket, Vec<SocketAddr>)>,
}

impl Crowd {
    /// Opens at least `count` flows.
    pub fn open(lab: &mut Lab, pod: Host, count: usize) -> Crowd {
        lab.expect_shared_udp_ports(&MAIN);
        let files = getrlimit(Resource::Nofile).maximum;
        setrlimit(
            Resource::Nofile,
            Rlimit {
                current: files,
                maximum: files,
            },
        )
        .expect("the hard limit is allowed");
        for node in NODES {
            lab.set_sysctl(Host::Node(node), "netfilter/nf_conntrack_udp_timeout", 180);
            lab.set_sysctl(
                Host::Node(node),
                "netfilter/nf_conntrack_udp_timeout_stream",
                180,
            );
        }

        let clients: Vec<_> = pod.enter(|| (0..count.min(PER_SERVER)).map(|_| bind(pod)).collect());
        let open_flows = |_| {
            let server = Host::Outside.enter(|| bind(Host::Outside));
            let sources = clients
                .iter()
                .map(|client| open_flow(client, &server))
                .collect();
            (server, sources)
        };
        let servers = (0..count.div_ceil(PER_SERVER)).map(open_flows).collect();
        Crowd { clients, servers }
    }

    /// Lets the server send a number on each flow, and counts those on which the Pod does not get
    /// it.
    pub fn count_broken(&self) -> usize {
        // The Pod's Node may still be converting its entries.
        let deadline = Instant::now() + PATIENCE;
        let flows = self.servers.iter().flat_map(|(server, sources)| {
            sources
                .iter()
                .zip(&self.clients)
                .map(move |it| (server, it))
        });

        let is_broken = |(number, (server, (source, client))): &(
            u32,
            (&UdpSocket, (&SocketAddr, &UdpSocket)),
        )| loop {
            let is_late = Instant::now() > deadline;
            client
                .set_read_timeout(Some(if is_late {
                    Duration::from_micros(100)
                } else {
                    ATTEMPT
                }))
                .expect("a socket");
            server
                .send_to(&number.to_be_bytes(), source)
                .expect("it has a route");

            // A repeated datagram of an earlier flow may come first.
            let mut received = [0; 4];
            if std::iter::from_fn(|| client.recv(&mut received).ok().map(|_| received))
                .any(|it| it == number.to_be_bytes())
            {
                return false;
            } else if is_late {
                return true;
            }
        };
        (0..).zip(flows).filter(is_broken).count()
    }
}

fn bind(host: Host) -> UdpSocket {
    let socket = UdpSocket::bind((host.addresses()[V4], 0)).expect("a socket");
    socket.set_read_timeout(Some(PATIENCE)).expect("a socket");
    socket
}

fn open_flow(client: &UdpSocket, server: &UdpSocket) -> SocketAddr {
    client
        .send_to(&[0], server.local_addr().expect("it is bound"))
        .expect("it has a route");
    server
        .recv_from(&mut [0])
        .expect("the first datagram arrives")
        .1
}
