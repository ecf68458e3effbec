//! UDP and TCP between Pods and a host beyond the LAN's router.

mod route;
mod tcp;
mod udp;

use std::io;
use std::net::IpAddr;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use self::route::Route;
pub use self::route::bind_in_pod;
use self::tcp::TcpFlow;
use self::udp::UdpFlow;
use super::nodes::Cluster;

/// On each route, one UDP flow and one TCP connection that last, and new TCP connections.
#[derive(Default)]
pub struct Traffic {
    stop: Arc<AtomicBool>,
    /// Each thread returns its number of round trips.
    flows: Vec<(String, JoinHandle<io::Result<u32>>)>,
}

impl Traffic {
    /// Returns once each of these Pods leaves from the egress IP. Every other source counts as a
    /// loss.
    pub fn start(cluster: &Cluster, pods: &[IpAddr], egress_ip: IpAddr) -> Traffic {
        let mut traffic = Traffic::default();
        for pod in pods {
            traffic.add_egress_ip(cluster, *pod, egress_ip);
        }
        traffic
    }

    /// Returns once the Pod leaves from the egress IP.
    pub fn add_egress_ip(&mut self, cluster: &Cluster, pod: IpAddr, egress_ip: IpAddr) {
        self.add_route(&Route::outbound(cluster, pod, egress_ip));
    }

    /// Returns once both directions of the Pod's floating IP work.
    pub fn add_floating_ip(&mut self, cluster: &Cluster, pod: IpAddr, floating_ip: IpAddr) {
        self.add_route(&Route::outbound(cluster, pod, floating_ip));
        self.add_route(&Route::inbound(cluster, pod, floating_ip));
    }

    fn add_route(&mut self, route: &Route) {
        let udp = UdpFlow::establish(route);
        let stop = self.stop.clone();
        let thread = thread::spawn(move || udp.run(&stop));
        self.flows.push((format!("UDP {route}"), thread));

        // UDP has waited for the route, so the first connection must work.
        let tcp = TcpFlow::establish(route).unwrap_or_else(|error| panic!("TCP {route}: {error}"));
        let stop = self.stop.clone();
        let thread = thread::spawn(move || tcp.run(&stop));
        self.flows.push((format!("TCP {route}"), thread));
    }

    /// Stops, and asserts that every datagram has come back and that no connection has failed.
    /// Returns the number of round trips.
    #[track_caller]
    pub fn expect_no_loss(self) -> u32 {
        self.stop.store(true, Ordering::Relaxed);

        let mut round_trips = 0;
        let mut failures = Vec::new();
        for (name, thread) in self.flows {
            match thread.join().unwrap_or_else(|panic| resume_unwind(panic)) {
                Ok(count) => round_trips += count,
                Err(error) => failures.push(format!("{name}: {error}")),
            }
        }

        assert!(failures.is_empty(), "{failures:#?}");
        round_trips
    }
}
