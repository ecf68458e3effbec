//! Numbered datagrams, and their echoes.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::route::Route;

const INTERVAL: Duration = Duration::from_millis(20);
/// How long the first echo and the last ones may take.
const FIRST_ECHO: Duration = Duration::from_mins(2);
const LAST_ECHO: Duration = Duration::from_secs(5);

pub struct UdpFlow {
    client: UdpSocket,
    server: UdpSocket,
    /// The server ignores every other source.
    source: IpAddr,
    sent: u32,
    unanswered: BTreeSet<u32>,
}

impl UdpFlow {
    /// Opens new flows until one is answered, because a flow keeps the source that it began with.
    pub fn establish(route: &Route) -> UdpFlow {
        let deadline = Instant::now() + FIRST_ECHO;
        loop {
            let mut flow = UdpFlow::open(route).expect("free ports and a route");
            flow.send();
            flow.await_echoes(Duration::from_secs(1));
            if flow.unanswered.is_empty() {
                return flow;
            }

            assert!(Instant::now() < deadline, "no datagram passes {route}");
        }
    }

    fn open(route: &Route) -> io::Result<UdpFlow> {
        let server = route.server.bind_udp()?;
        server.set_nonblocking(true)?;

        let client = route.client.bind_udp()?;
        client.connect((route.destination, server.local_addr()?.port()))?;
        client.set_nonblocking(true)?;

        Ok(UdpFlow {
            client,
            server,
            source: route.source,
            sent: 0,
            unanswered: BTreeSet::new(),
        })
    }

    /// Sends until `stop` is set, and returns the number of datagrams unless one was lost.
    pub fn run(mut self, stop: &AtomicBool) -> io::Result<u32> {
        while !stop.load(Ordering::Relaxed) {
            self.send();
            self.receive();
        }
        self.await_echoes(LAST_ECHO);

        if !self.unanswered.is_empty() {
            let lost = format!("of {} datagrams, lost {:?}", self.sent, self.unanswered);
            return Err(io::Error::other(lost));
        }
        Ok(self.sent)
    }

    fn send(&mut self) {
        self.sent += 1;
        self.unanswered.insert(self.sent);
        // An error shows as a lost datagram.
        drop(self.client.send(&self.sent.to_be_bytes()));
    }

    fn receive(&mut self) {
        thread::sleep(INTERVAL);
        let mut number = [0; 4];
        while let Ok((_, source)) = self.server.recv_from(&mut number) {
            if source.ip() == self.source {
                drop(self.server.send_to(&number, source));
            }
        }
        while self.client.recv(&mut number).is_ok() {
            self.unanswered.remove(&u32::from_be_bytes(number));
        }
    }

    fn await_echoes(&mut self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        while !self.unanswered.is_empty() && Instant::now() < deadline {
            self.receive();
        }
    }
}
