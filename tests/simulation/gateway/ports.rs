//! Opens UDP flows on shared ports, and checks the manual's promise: a flow's port goes to no other
//! Pod in the flow's first failover, under one leader and with current agents.
//!
//! Only the test can put a flow beyond that promise, with [`PortChecker::record_disturbance`].
//! Nothing that the leader or an agent does or knows exempts one. A scenario records none, so it
//! requires more than the promise.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::AddAssign;

use holdfast_api::gateway::is_in_block;
use holdfast_statemachine::Name;

use crate::machine::Machine;

/// How many flows each host of an IP gets.
const FLOWS_PER_HOST: usize = 2;

/// What something that the test does to the cluster means for the promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    /// It makes no IP lose its flows.
    Harmless = 0,
    /// It can make an IP lose them once.
    OneFailover = 1,
    /// It can do so twice, or it changes the leader, or replaces an Egress.
    BeyondPromise = 2,
}

/// The changes of host that have lost flows, and those in which a flow had the promise.
#[derive(Clone, Copy, Debug, Default)]
pub struct Failovers {
    pub all: usize,
    pub checked: usize,
}

impl AddAssign for Failovers {
    fn add_assign(&mut self, other: Failovers) {
        self.all += other.all;
        self.checked += other.checked;
    }
}

struct Flow {
    source: SocketAddr,
    pod: IpAddr,
    /// The sum of the disturbances whose effects had ended when it was opened.
    settled: u32,
    is_lost: bool,
}

/// The server's view of one egress IP.
#[derive(Default)]
pub struct Server {
    flows: Vec<Flow>,
    /// The Node and the set of shared ports on which the last flows were opened.
    host: Option<(Name, u32)>,
    /// How many flows a host has lacked.
    pub lost: usize,
}

impl Server {
    pub fn shared_block(&self) -> u32 {
        self.host.as_ref().expect("the IP has flows").1
    }
}

#[derive(Default)]
pub struct PortChecker {
    /// The IPs that have flows.
    pub servers: BTreeMap<IpAddr, Server>,
    pub failovers: Failovers,
    /// The sum of all disturbances, and its value when the cluster last had recovered.
    disturbances: u32,
    settled: u32,
    opened: u32,
}

impl PortChecker {
    /// From now on, each host of the IP gets flows. Servers stop sending to the lost ones.
    pub fn start_flows(&mut self, ip: IpAddr) {
        let server = self.servers.entry(ip).or_default();
        server.flows.retain(|flow| !flow.is_lost);
        server.lost = 0;

        if let Some((node, _)) = &mut server.host {
            *node = Name::default();
        }
    }

    pub fn record_disturbance(&mut self, disturbance: Disturbance) {
        self.disturbances += disturbance as u32;
    }

    /// Call when no disturbance can have any further effect.
    pub fn record_recovery(&mut self) {
        self.settled = self.disturbances;

        let ips: Vec<IpAddr> = self.servers.keys().copied().collect();
        for ip in ips {
            self.start_flows(ip);
        }
    }

    /// Call whenever the machine passes the IP. Returns a violation.
    pub fn check_host(&mut self, machine: &Machine, ip: IpAddr) -> Option<String> {
        let conntrack = &machine.boot.conntrack;
        let block = conntrack.shared_block(ip).filter(|block| *block != 0)?;
        let server = self.servers.get_mut(&ip)?;
        let has_promise = |flow: &Flow| self.disturbances - flow.settled <= 1;

        let mut newly_lost = Vec::new();
        for flow in server.flows.iter_mut().filter(|flow| !flow.is_lost) {
            flow.is_lost = conntrack.find_pod(flow.source) != Some(flow.pod);
            newly_lost.extend(flow.is_lost.then(|| has_promise(flow)));
        }
        server.lost += newly_lost.len();
        self.failovers.all += usize::from(!newly_lost.is_empty());
        self.failovers.checked += usize::from(newly_lost.contains(&true));

        // A busy Pod can get any port of the set that the host has no flow for.
        server
            .flows
            .retain(|flow| !flow.is_lost || has_promise(flow));
        let mut lost = server.flows.iter().filter(|flow| flow.is_lost);
        if let Some(flow) = lost.find(|flow| is_in_block(flow.source.port(), block)) {
            return Some(format!(
                "{} may give a Pod the replies to {}, which are for another",
                machine.name, flow.source
            ));
        }

        let host = Some((machine.name.clone(), block));
        if server.host != host || !newly_lost.is_empty() {
            server.host = host;
            for _ in 0..FLOWS_PER_HOST {
                self.opened += 1;
                let pod = IpAddr::from(Ipv4Addr::from_bits(self.opened));
                server.flows.push(Flow {
                    source: conntrack.open_connection(pod, ip)?,
                    pod,
                    settled: self.settled,
                    is_lost: false,
                });
            }
        }
        None
    }
}
