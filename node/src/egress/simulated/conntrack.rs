//! A model of a Node's SNAT on shared ports. All connections go to one server, so a port has one
//! connection at most.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use holdfast_api::gateway::SourcePorts;
use parking_lot::Mutex;

use crate::netlink::conntrack::{Connection, UDP};

/// It outlasts the agents of a boot, and clones share it.
#[derive(Clone, Default)]
pub struct Conntrack(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// The shared block of each IP that has SNAT rules.
    blocks: BTreeMap<IpAddr, u32>,
    /// The Pod of each source.
    entries: BTreeMap<SocketAddr, IpAddr>,
    is_full: bool,
}

impl Conntrack {
    pub fn shared_block(&self, address: IpAddr) -> Option<u32> {
        self.0.lock().blocks.get(&address).copied()
    }

    /// Gives a Pod the first free shared port of an IP, if the Node has rules for it.
    pub fn open_connection(&self, pod: IpAddr, address: IpAddr) -> Option<SocketAddr> {
        let mut table = self.0.lock();
        let ports = SourcePorts::of(*table.blocks.get(&address)?)?.unprivileged;

        let source = ports
            .map(|port| SocketAddr::new(address, port))
            .find(|it| !table.entries.contains_key(it))?;
        table.entries.insert(source, pod);
        Some(source)
    }

    /// The Pod that gets the packets for a source.
    pub fn find_pod(&self, source: SocketAddr) -> Option<IpAddr> {
        self.0.lock().entries.get(&source).copied()
    }

    /// While it is full, it rejects imported connections.
    pub fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    pub(super) fn set_block(&self, address: IpAddr, block: u32) {
        self.0.lock().blocks.insert(address, block);
    }

    /// Removes an IP's rules and connections, and returns the latter.
    pub(super) fn remove_ip(&self, address: IpAddr) -> Vec<Connection> {
        let mut table = self.0.lock();
        table.blocks.remove(&address);

        let server = SocketAddr::from(([198, 51, 100, 1], 53));
        let to_connection = |(source, pod): (SocketAddr, IpAddr)| {
            let client = SocketAddr::new(pod, source.port());
            Connection {
                protocol: UDP,
                client,
                original_destination: server,
                source,
                server,
                timeout_seconds: 120,
                tcp_state: 0,
            }
        };
        table
            .entries
            .extract_if(.., |source, _| source.ip() == address)
            .map(to_connection)
            .collect()
    }

    /// Returns the connections that are not imported.
    pub(super) fn import(&self, connections: &[Connection]) -> Vec<Connection> {
        let mut table = self.0.lock();
        if table.is_full {
            return connections.to_vec();
        }

        table
            .entries
            .extend(connections.iter().map(|it| (it.source, it.client.ip())));
        Vec::new()
    }

    pub(super) fn list_ips(&self) -> Vec<IpAddr> {
        self.0.lock().blocks.keys().copied().collect()
    }
}
