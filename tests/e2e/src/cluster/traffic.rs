//! Numbered datagrams from Pods to an echo server beyond the LAN's router.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns};

use super::nodes::Cluster;

const INTERVAL: Duration = Duration::from_millis(20);
/// How long the first echo and the last ones may take.
const FIRST_ECHO: Duration = Duration::from_mins(2);
const LAST_ECHO: Duration = Duration::from_secs(5);

/// One UDP flow from each Pod.
pub struct Traffic {
    stop: Arc<AtomicBool>,
    flows: Vec<JoinHandle<Flow>>,
}

impl Traffic {
    /// Returns once each of these Pods leaves from the egress IP. The server ignores every other
    /// source.
    pub fn start(cluster: &Cluster, pods: &[IpAddr], egress_ip: IpAddr) -> Traffic {
        let stop = Arc::new(AtomicBool::new(false));
        let start_flow = |pod: &IpAddr| {
            let mut flow = Flow::establish(cluster, *pod, egress_ip);
            let stop = stop.clone();
            thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    flow.send();
                    flow.receive();
                }
                flow.await_echoes(LAST_ECHO);
                flow
            })
        };
        Traffic {
            flows: pods.iter().map(start_flow).collect(),
            stop,
        }
    }

    /// Stops, and asserts that every datagram has come back. Returns their number.
    #[track_caller]
    pub fn expect_no_loss(self) -> u32 {
        self.stop.store(true, Ordering::Relaxed);
        let flows: Vec<Flow> = self
            .flows
            .into_iter()
            .map(|it| it.join().expect("it does not panic"))
            .collect();
        let lost: Vec<_> = flows
            .iter()
            .map(|it| (it.client.local_addr(), it.sent, &it.unanswered))
            .collect();
        assert!(
            flows.iter().all(|it| it.unanswered.is_empty()),
            "Pods, sent and lost datagrams: {lost:?}"
        );
        flows.iter().map(|it| it.sent).sum()
    }
}

struct Flow {
    client: UdpSocket,
    server: UdpSocket,
    egress_ip: IpAddr,
    sent: u32,
    unanswered: BTreeSet<u32>,
}

impl Flow {
    /// Opens new flows until one is answered, because a flow keeps the source that it began with.
    fn establish(cluster: &Cluster, pod: IpAddr, egress_ip: IpAddr) -> Flow {
        let deadline = Instant::now() + FIRST_ECHO;
        loop {
            // `cluster/lan` gives the router these addresses.
            let outside = if pod.is_ipv4() {
                "198.51.100.1:0"
            } else {
                "[2001:db8:51::1]:0"
            };
            let client = bind_in_pod(cluster, pod);
            let server = UdpSocket::bind(outside).expect("a free port");
            client
                .connect(server.local_addr().expect("it is bound"))
                .expect("the Pod has a route");
            client
                .set_nonblocking(true)
                .and(server.set_nonblocking(true))
                .expect("they are sockets");
            let mut flow = Flow {
                client,
                server,
                egress_ip,
                sent: 0,
                unanswered: BTreeSet::new(),
            };
            flow.send();
            flow.await_echoes(Duration::from_secs(1));
            if flow.unanswered.is_empty() {
                return flow;
            }
            assert!(
                Instant::now() < deadline,
                "{pod} does not leave from {egress_ip}"
            );
        }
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
            if source.ip() == self.egress_ip {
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

/// Only the Pod's own network namespace can bind its IP.
pub fn bind_in_pod(cluster: &Cluster, pod: IpAddr) -> UdpSocket {
    let namespaces = cluster.pod_namespaces();
    let search = thread::spawn(move || {
        namespaces.iter().find_map(|namespace| {
            setns(File::open(namespace).ok()?, CloneFlags::CLONE_NEWNET).ok()?;
            UdpSocket::bind((pod, 0)).ok()
        })
    });
    search
        .join()
        .ok()
        .flatten()
        .unwrap_or_else(|| panic!("no Pod has {pod}"))
}
