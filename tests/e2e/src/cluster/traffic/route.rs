//! The two ends of a flow, and the addresses under which they see each other.

use std::fmt::{self, Display, Formatter};
use std::fs::File;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;

use nix::sched::{CloneFlags, setns};

use crate::cluster::nodes::Cluster;

#[derive(Clone)]
pub struct Route {
    pub client: Host,
    pub server: Host,
    /// What the client dials.
    pub destination: IpAddr,
    /// What the server must see.
    pub source: IpAddr,
}

impl Route {
    pub fn outbound(cluster: &Cluster, pod: IpAddr, source: IpAddr) -> Route {
        let server = Host::outside(pod);
        Route {
            client: Host::find_pod(cluster, pod),
            destination: server.ip,
            server,
            source,
        }
    }

    pub fn inbound(cluster: &Cluster, pod: IpAddr, destination: IpAddr) -> Route {
        let client = Host::outside(pod);
        Route {
            source: client.ip,
            client,
            server: Host::find_pod(cluster, pod),
            destination,
        }
    }
}

impl Display for Route {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let client = self.client.ip;
        write!(
            out,
            "from {client} as {} to {}",
            self.source, self.destination
        )
    }
}

#[derive(Clone)]
pub struct Host {
    pub ip: IpAddr,
    namespace: PathBuf,
}

impl Host {
    /// `cluster/lan` gives the router an outside address of each family.
    fn outside(peer: IpAddr) -> Host {
        let ip = if peer.is_ipv4() {
            "198.51.100.1"
        } else {
            "2001:db8:51::1"
        };
        Host {
            ip: ip.parse().expect("an IP"),
            namespace: "/proc/self/ns/net".into(),
        }
    }

    /// Only the Pod's own network namespace can bind its IP.
    fn find_pod(cluster: &Cluster, ip: IpAddr) -> Host {
        let namespaces = cluster.pod_namespaces().into_iter();
        namespaces
            .map(|namespace| Host { ip, namespace })
            .find(|host| host.bind_udp().is_ok())
            .unwrap_or_else(|| panic!("no Pod has {ip}"))
    }

    pub fn bind_udp(&self) -> io::Result<UdpSocket> {
        self.enter(|| UdpSocket::bind((self.ip, 0)))
    }

    /// Runs a function in the host's network namespace. The sockets that it opens stay there.
    pub fn enter<T: Send>(&self, open: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let inside = || {
            setns(File::open(&self.namespace)?, CloneFlags::CLONE_NEWNET)?;
            open()
        };
        thread::scope(|scope| scope.spawn(inside).join())
            .unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// Binds a free port of the Pod that has this IP.
pub fn bind_in_pod(cluster: &Cluster, pod: IpAddr) -> UdpSocket {
    Host::find_pod(cluster, pod)
        .bind_udp()
        .expect("a free port")
}
