//! A model of the rules of `ruleset/udp.rs` and `ruleset/heard.rs`, and of conntrack. All flows are
//! of UDP and go to one server, so a source stands for its tuple.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::ports::{
    CELL_DEPTH, SHARED_UDP_BLOCK, SourcePorts, TUPLE_LIFETIME, find_cell, is_in_block,
};
use holdfast_api::v1::PortAudit;
use parking_lot::Mutex;

use crate::egress::continuity::Knowledge;
use crate::egress::heard;
use crate::egress::plan::{PortBlocks, UdpPorts};
use crate::netlink::conntrack::Connection;

const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1)), 53);

/// The UID and the ports of each Pod IP.
pub type Pods = BTreeMap<IpAddr, (String, PortBlocks)>;

/// It outlasts the agents of a boot, and clones share it.
#[derive(Clone, Default)]
pub struct Conntrack(Arc<Mutex<Kernel>>);

#[derive(Default)]
struct Kernel {
    /// The IPs that have SNAT rules.
    tables: BTreeMap<IpAddr, Table>,
    is_full: bool,
}

#[derive(Default)]
struct Table {
    pods: Pods,
    /// Each Pod after each block that it may use.
    by_block: BTreeSet<(u32, IpAddr)>,
    has_unguarded: bool,
    listens_until: Option<Instant>,
    /// By source port: the Pod, or `None` if it is only heard, and when it expires.
    tuples: BTreeMap<u16, (Option<IpAddr>, Instant)>,
    /// Counts the changes of the rules.
    version: u64,
}

impl Table {
    fn is_listening(&self, now: Instant) -> bool {
        Some(now) < self.listens_until
    }

    fn find_tuple(&self, port: u16, now: Instant) -> Option<&Option<IpAddr>> {
        let (pod, expires) = self.tuples.get(&port)?;
        (now < *expires).then_some(pod)
    }

    /// The blocks from which a Pod's new flows get their ports.
    fn list_blocks(&self, ports: PortBlocks, now: Instant) -> [u32; 2] {
        let own = if ports.has_udp_in_own() { ports.own } else { 0 };
        if self.is_listening(now) && ports.udp != UdpPorts::Unguarded {
            [own, ports.safe_block()]
        } else {
            [own, SHARED_UDP_BLOCK]
        }
    }

    /// The Pods whose new flows may get a port of exactly this block.
    fn list_users(&self, block: u32, now: Instant) -> impl Iterator<Item = IpAddr> {
        let lowest = IpAddr::from([0; 4]);
        let is_closed = block == SHARED_UDP_BLOCK && self.is_listening(now) && !self.has_unguarded;
        let users = self
            .by_block
            .range((block, lowest)..(block + u32::from(!is_closed), lowest));
        users
            .map(|(_, pod)| *pod)
            .filter(move |pod| self.list_blocks(self.pods[pod].1, now).contains(&block))
    }

    fn may_open(&self, ports: PortBlocks, port: u16, now: Instant) -> bool {
        let is_taken = self
            .find_tuple(port, now)
            .is_some_and(|pod| pod.is_some() || is_in_block(port, SHARED_UDP_BLOCK));
        !is_taken
            && self
                .list_blocks(ports, now)
                .iter()
                .any(|block| is_in_block(port, *block))
    }

    fn list_connections(&self, address: IpAddr, now: Instant) -> Vec<Connection> {
        let live = self
            .tuples
            .iter()
            .filter(|(_, (_, expires))| now < *expires);
        let convert = |(port, (pod, expires)): (&u16, &(Option<IpAddr>, Instant))| {
            let tuple = heard::build_tuple(SocketAddr::new(address, *port), SERVER);
            pod.map_or(tuple, |pod| Connection {
                client: SocketAddr::new(pod, *port),
                timeout_seconds: (*expires - now).as_secs().try_into().unwrap_or(0) + 1,
                ..tuple
            })
        };
        live.map(convert).collect()
    }
}

impl Conntrack {
    /// Changes with the IP's rules. `None` if it has none.
    pub fn read_version(&self, address: IpAddr) -> Option<u64> {
        Some(self.0.lock().tables.get(&address)?.version)
    }

    pub fn is_listening(&self, address: IpAddr, now: Instant) -> bool {
        let kernel = self.0.lock();
        kernel
            .tables
            .get(&address)
            .is_some_and(|it| it.is_listening(now))
    }

    /// The IP of each Pod that has rules, by UID.
    pub fn list_pods(&self, address: IpAddr) -> BTreeMap<String, IpAddr> {
        let kernel = self.0.lock();
        let pods = kernel
            .tables
            .get(&address)
            .into_iter()
            .flat_map(|it| &it.pods);
        pods.map(|(pod, (uid, _))| (uid.clone(), *pod)).collect()
    }

    /// The UID of each Pod that has rules, by IP.
    pub(super) fn list_owners(&self, address: IpAddr) -> BTreeMap<IpAddr, String> {
        let kernel = self.0.lock();
        let pods = kernel
            .tables
            .get(&address)
            .into_iter()
            .flat_map(|it| &it.pods);
        pods.map(|(pod, (uid, _))| (*pod, uid.clone())).collect()
    }

    /// Opens a flow in each block that a Pod may use, and returns their sources. `choice` picks
    /// the ports.
    pub fn open_flows(
        &self,
        pod: IpAddr,
        address: IpAddr,
        choice: usize,
        now: Instant,
    ) -> Vec<SocketAddr> {
        let mut kernel = self.0.lock();
        let Some(table) = kernel.tables.get_mut(&address) else {
            return Vec::new();
        };
        let ports = table.pods[&pod].1;

        let mut opened = Vec::new();
        for block in table
            .list_blocks(ports, now)
            .into_iter()
            .filter_map(SourcePorts::of)
        {
            let all = block.unprivileged;
            let mut candidates = all.clone().skip(choice % all.len()).chain(all);

            if let Some(port) = candidates.find(|port| table.may_open(ports, *port, now)) {
                table.tuples.insert(port, (Some(pod), now + TUPLE_LIFETIME));
                opened.push(SocketAddr::new(address, port));
            }
        }
        opened
    }

    /// The UID of a Pod besides `owner` that has a source's flow, or whose next flow could get it.
    pub fn find_rival(&self, source: SocketAddr, owner: &str, now: Instant) -> Option<String> {
        let kernel = self.0.lock();
        let table = kernel.tables.get(&source.ip())?;

        let port = source.port();
        let is_other = |pod: &IpAddr| table.pods[pod].0 != owner;

        let rival = if let Some(Some(pod)) = table.find_tuple(port, now) {
            Some(*pod).filter(is_other)
        } else {
            let cell = (1 << CELL_DEPTH) + find_cell(port);
            let mut users = (0..CELL_DEPTH).flat_map(|up| table.list_users(cell >> up, now));
            users
                .find(is_other)
                .filter(|pod| table.may_open(table.pods[pod].1, port, now))
        };
        Some(table.pods[&rival?].0.clone())
    }

    /// Takes a datagram of the server. Returns the Pod that gets it.
    pub fn receive(&self, source: SocketAddr, now: Instant) -> Option<IpAddr> {
        let mut kernel = self.0.lock();
        let table = kernel.tables.get_mut(&source.ip())?;

        let known = table.find_tuple(source.port(), now).copied();
        if known.is_some() || table.is_listening(now) {
            table
                .tuples
                .insert(source.port(), (known.flatten(), now + TUPLE_LIFETIME));
        }
        known.flatten()
    }

    /// The Pod that has a source's flow.
    pub fn find_pod(&self, source: SocketAddr, now: Instant) -> Option<IpAddr> {
        *self
            .0
            .lock()
            .tables
            .get(&source.ip())?
            .find_tuple(source.port(), now)?
    }

    /// While it is full, it rejects imported connections.
    pub fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    /// Writes an IP's rules, ends the flows of the Pods that they lack, and imports others.
    pub(super) fn program(
        &self,
        address: IpAddr,
        pods: Pods,
        imported: &[Connection],
        listening: Option<Duration>,
        now: Instant,
    ) {
        let mut kernel = self.0.lock();
        let is_full = kernel.is_full;
        let table = kernel.tables.entry(address).or_default();
        if table.pods == pods && imported.is_empty() && listening.is_none() {
            return;
        }

        let find_uid = |pods: &Pods, pod| pods.get(&pod).map(|(uid, _)| uid.clone());
        table.tuples.retain(|_, (_, expires)| now < *expires);
        for tuple in table.tuples.values_mut() {
            if tuple
                .0
                .is_some_and(|pod| find_uid(&pods, pod) != find_uid(&table.pods, pod))
            {
                *tuple = (None, now + TUPLE_LIFETIME);
            }
        }

        for connection in imported {
            let pod = connection.client.ip();
            let tuple = if pods.contains_key(&pod) && !is_full {
                (
                    Some(pod),
                    now + Duration::from_secs(connection.timeout_seconds.into()),
                )
            } else {
                (None, now + TUPLE_LIFETIME)
            };
            table.tuples.insert(connection.source.port(), tuple);
        }

        table.listens_until = listening.map(|time| now + time).or(table.listens_until);
        let blocks = pods.iter().flat_map(|(pod, (_, ports))| {
            [ports.safe_block(), SHARED_UDP_BLOCK].map(|block| (block, *pod))
        });
        table.by_block = blocks.collect();
        table.has_unguarded = pods
            .values()
            .any(|(_, ports)| ports.udp == UdpPorts::Unguarded);
        table.pods = pods;
        table.version += 1;
    }

    /// Removes an IP's rules and connections, and returns the latter.
    pub(super) fn remove_ip(&self, address: IpAddr, now: Instant) -> Knowledge {
        let Some(table) = self.0.lock().tables.remove(&address) else {
            return Knowledge {
                connections: Vec::new(),
                listening: TUPLE_LIFETIME,
            };
        };

        Knowledge {
            connections: table.list_connections(address, now),
            listening: table
                .listens_until
                .map_or(Duration::ZERO, |until| until - now),
        }
    }

    pub(super) fn audit_ips(&self, serial: u64, now: Instant) -> BTreeMap<IpAddr, PortAudit> {
        let audit = |address: IpAddr, table: &Table| {
            if table.is_listening(now) {
                return PortAudit {
                    is_listening: true,
                    ..PortAudit::default()
                };
            }

            let blocks = table.pods.iter().map(|(pod, (_, ports))| (*pod, ports.own));
            let flows = table.list_connections(address, now);
            PortAudit {
                is_listening: false,
                serial,
                contested: heard::find_contested(flows.iter(), &blocks.collect()),
            }
        };

        let kernel = self.0.lock();
        let tables = kernel.tables.iter();
        tables
            .map(|(address, table)| (*address, audit(*address, table)))
            .collect()
    }

    pub(super) fn list_ips(&self) -> Vec<IpAddr> {
        self.0.lock().tables.keys().copied().collect()
    }
}
