//! Opens connections on shared ports, and checks that no Pod gets a port for which the server still
//! has another Pod.
//!
//! An IP has two sets of shared ports. So the port of a broken connection may return to use with
//! the next change of host that loses connections or switches the set, and no sooner.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use holdfast_api::v1;

use crate::machine::{Machine, Release};

/// How many connections each host of an IP gets.
const CONNECTIONS_PER_HOST: usize = 2;

/// The server's view of one egress IP.
#[derive(Default)]
pub struct PortUsage {
    connections: Vec<Connection>,
    /// The Node that last passed the IP, and its shared ports.
    host: String,
    block: u32,
    evidence: Evidence,
    opened: u32,
    /// The connections that a host has lacked.
    pub broken: usize,
    /// The ports of the connections that fall under a limit in the manual, and are not checked.
    pub exempted: Vec<SocketAddr>,
    /// How often another Pod has got one of those ports.
    pub exempted_reuses: usize,
}

/// What the leader has heard of the set in use.
#[derive(Default, PartialEq)]
enum Evidence {
    /// Nothing since its election.
    #[default]
    Missing,
    /// The host's report, or a first route that is current.
    Current,
    /// A stale route, or no report since the last switch or since an unreportable host.
    Outdated,
    /// The host's lease had expired, and its agent is too old to report which set it has kept.
    Unreportable,
}

struct Connection {
    source: SocketAddr,
    pod: IpAddr,
    is_broken: bool,
    failovers: u8,
}

impl PortUsage {
    /// Call whenever the machine passes the IP. Returns a violation.
    pub fn use_host(&mut self, machine: &Machine, ip: IpAddr) -> Option<String> {
        let conntrack = &machine.boot.conntrack;
        let block = conntrack.shared_block(ip).filter(|block| *block != 0)?;
        if uses_both_sets(machine, ip, block) {
            let sources = self
                .connections
                .drain(..)
                .map(|connection| connection.source);
            self.exempted.extend(sources);

            // The leader takes the routed set for the one in use, and switches from that.
            self.block = block ^ 1;
            return None;
        }

        let broken_before = self.broken;
        for it in self
            .connections
            .iter_mut()
            .filter(|it| !it.is_broken && conntrack.find_pod(it.source) != Some(it.pod))
        {
            it.is_broken = true;
            self.broken += 1;
        }
        // Without current evidence the leader may choose the same set, as the manual says.
        if !self.is_known_to_leader() && self.broken > broken_before && block == self.block {
            let lost = self
                .connections
                .extract_if(.., |it| it.is_broken && it.failovers == 0);
            self.exempted
                .extend(lost.map(|connection| connection.source));
        }
        if self.broken > broken_before || block != self.block {
            self.connections
                .iter_mut()
                .filter(|it| it.is_broken)
                .for_each(|it| it.failovers += 1);
            self.connections.retain(|it| it.failovers < 2);
        } else if self.host == *machine.name {
            return None;
        }

        if block != self.block || self.evidence == Evidence::Unreportable {
            self.evidence = Evidence::Outdated;
        }
        self.host = machine.name.to_string();
        self.block = block;
        (0..CONNECTIONS_PER_HOST).find_map(|_| self.open_connection(machine, ip))
    }

    /// Call when the machine passes the IP after its lease had expired.
    pub fn record_resumption(&mut self, machine: &Machine) {
        let conntrack = &machine.boot.conntrack;
        let has_kept_connections = self
            .connections
            .iter()
            .any(|kept| !kept.is_broken && conntrack.find_pod(kept.source) == Some(kept.pod));

        if self.host == *machine.name
            && has_kept_connections
            && machine.last_release < Release::Current
        {
            self.evidence = Evidence::Unreportable;
        }
    }

    pub fn record_election(&mut self) {
        if self.evidence == Evidence::Current {
            self.evidence = Evidence::Missing;
        }
    }

    pub fn record_reported_host(&mut self, node: &str, hosted: &v1::CarriedAddress) {
        let is_conclusive =
            hosted.kept_shared_block != 0 || self.evidence != Evidence::Unreportable;

        if self.host == node && is_conclusive {
            self.evidence = Evidence::Current;
        }
    }

    pub fn record_reported_route(&mut self, route: &v1::PodRoute) {
        // A route that waits for a Node names the set that this Node is to use.
        let is_current = if route.realised {
            route.shared_block == self.block
        } else {
            route.shared_block != self.block && route.egress_node != self.host
        };

        if self.evidence == Evidence::Missing && route.shared_block != 0 {
            self.evidence = if is_current {
                Evidence::Current
            } else {
                Evidence::Outdated
            };
        }
    }

    fn open_connection(&mut self, machine: &Machine, ip: IpAddr) -> Option<String> {
        self.opened += 1;
        let pod = IpAddr::from(Ipv4Addr::from_bits(self.opened));
        let source = machine.boot.conntrack.open_connection(pod, ip)?;

        self.exempted_reuses += usize::from(self.exempted.contains(&source));
        let is_taken = self.connections.iter().any(|it| it.source == source);
        self.connections.push(Connection {
            source,
            pod,
            is_broken: false,
            failovers: 0,
        });
        is_taken.then(|| {
            format!(
                "{} gives a Pod the replies to {source}, which are for another",
                machine.name
            )
        })
    }

    pub fn is_known_to_leader(&self) -> bool {
        self.evidence == Evidence::Current
    }

    pub fn shared_block(&self) -> u32 {
        self.block
    }
}

/// Whether an agent of 0.3.0 or earlier is routed to the other set than that of its connections, as
/// after a lapsed lease. It cannot report that it has kept them. So no set is free for its
/// successor, which the manual lists as a limit. Its rules count also after it has stopped.
/// `old_agents` pins when this applies.
fn uses_both_sets(machine: &Machine, ip: IpAddr, block: u32) -> bool {
    let is_earlier = machine.last_release < Release::Current;
    let mut routes = machine
        .boot
        .routes
        .iter()
        .filter(|it| *it.egress_node == *machine.name);

    is_earlier && routes.any(|it| it.shared_block == block ^ 1 && it.source.parse() == Ok(ip))
}
