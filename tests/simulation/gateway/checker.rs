//! What must hold in the Nodes' kernels at every step.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_api::v1;

use crate::machine::{Machine, Release};
use crate::ports::PortUsage;

#[derive(Default)]
pub struct Checker {
    /// The Nodes that must not lose their lease while they pass an IP.
    pub healthy: BTreeSet<usize>,
    /// The Node of each floating IP that has settled, until its Pod is deleted.
    pub floating_hosts: BTreeMap<IpAddr, usize>,
    /// An IP that this Node must host, whatever becomes of its agent.
    pub kept_ip: Option<(IpAddr, usize)>,
    pub ports: BTreeMap<IpAddr, PortUsage>,
    /// An agent of 0.1.0 has no shared ports, and cannot tell a new leader which are in use.
    pub ignores_ports: bool,
    /// The Nodes that pass an IP under the normal lease.
    passing: BTreeSet<usize>,
    /// The Nodes whose lease has expired while they passed an IP, until they pass one again.
    expired: BTreeSet<usize>,
    /// The newest Egress whose Pods have left from each IP.
    newest_users: BTreeMap<IpAddr, String>,
}

impl Checker {
    /// Returns the first violation.
    pub fn find_violation(&mut self, machines: &[Machine]) -> Option<String> {
        let mut hosts = BTreeMap::new();
        for (number, machine) in machines.iter().enumerate() {
            let name = &machine.name;
            let kernel = &machine.boot.kernel;
            let was_passing = self.passing.remove(&number);
            if was_passing && self.healthy.contains(&number) && kernel.lease_left().is_none() {
                return Some(format!(
                    "the lease of the healthy holder {name} has expired"
                ));
            }

            if was_passing && kernel.lease_left().is_none() {
                self.expired.insert(number);
            }
            let ips = machine.passing_ips();
            let is_passing = !ips.is_empty() && kernel.lease_left().is_some();
            self.passing.extend(is_passing.then_some(number));
            let has_resumed = is_passing && self.expired.remove(&number);

            for ip in ips {
                if let Some(other) = hosts.insert(ip, name) {
                    return Some(format!("{other} and {name} both pass {ip}"));
                }
                if let Some(route) = self.find_wrong_source(machine, ip) {
                    return Some(format!("{name} gives a Pod another Egress's IP: {route}"));
                }

                let usage = self.ports.entry(ip).or_default();
                if has_resumed {
                    usage.record_resumption(machine);
                }
                let violation = usage.use_host(machine, ip);
                if violation.is_some() && !self.ignores_ports && has_routed_pods(machines, ip) {
                    return violation;
                }
            }
        }
        self.find_lost_floating_ip(machines)
    }

    /// A Pod loses its floating IP only with its Node's lease, or if the agent is rolled back.
    fn find_lost_floating_ip(&mut self, machines: &[Machine]) -> Option<String> {
        if let Some((ip, node)) = self.kept_ip
            && !machines[node].hosts_ip(ip)
        {
            return Some(format!("n{node} has lost {ip} within its long lease"));
        }

        self.floating_hosts.retain(|_, node| {
            self.healthy.contains(node) && machines[*node].release == Release::Current
        });

        let (ip, node) = self
            .floating_hosts
            .iter()
            .find(|(ip, node)| !machines[**node].hosts_ip(**ip))?;
        Some(format!("a Pod on the healthy Node n{node} has lost {ip}"))
    }

    /// Only the agents' routes tell a new leader which shared ports an IP has used.
    pub fn record_election(&mut self, machines: &[Machine]) {
        self.ports.values_mut().for_each(PortUsage::record_election);

        let routes = || {
            machines
                .iter()
                .filter(|it| it.has_agent())
                .flat_map(|it| &it.boot.routes)
        };
        self.ports
            .retain(|ip, _| routes().any(|it| it.source == ip.to_string()));
    }

    /// Records what a report's routes tell the leader of the shared ports.
    pub fn record_reported_routes(&mut self, report: &v1::NodeReport) {
        for route in &report.routes {
            if let Some(usage) = self.find_usage(&route.source) {
                usage.record_reported_route(route);
            }
        }
    }

    /// Records that the leader knows the shared ports of the IPs that a Node reports to host.
    pub fn record_reported_ips(&mut self, node: &str, report: &v1::NodeReport) {
        for hosted in report.carried.iter().filter(|carried| carried.realised) {
            if let Some(usage) = self.find_usage(&hosted.address) {
                usage.record_reported_host(node, hosted);
            }
        }
    }

    fn find_usage(&mut self, ip: &str) -> Option<&mut PortUsage> {
        self.ports.get_mut(&ip.parse().ok()?)
    }

    /// An Egress may use its IP until the next one does, and never again.
    fn find_wrong_source(&mut self, machine: &Machine, ip: IpAddr) -> Option<String> {
        let source = ip.to_string();
        let newest = self.newest_users.entry(ip).or_default();
        for route in machine
            .boot
            .routes
            .iter()
            .filter(|it| it.source == source && *it.egress_node == *machine.name)
        {
            if route.egress < *newest {
                return Some(format!("{route:?}, after {newest}"));
            }
            if route.egress > *newest {
                // The next Egress of an IP gives out all its ports anew.
                self.ports.remove(&ip);
                newest.clone_from(&route.egress);
            }
        }
        None
    }
}

/// The IP of a Cilium policy has none: Cilium does its SNAT, without our shared ports.
fn has_routed_pods(machines: &[Machine], ip: IpAddr) -> bool {
    let source = ip.to_string();
    let mut routes = machines.iter().flat_map(|machine| &machine.boot.routes);
    routes.any(|route| route.source == source)
}
