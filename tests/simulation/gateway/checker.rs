//! What must hold in the Nodes' kernels at every step.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use crate::gate_checker::GateChecker;
use crate::machine::Machine;
use crate::ports::PortChecker;

#[derive(Default)]
pub struct Checker {
    /// The Nodes that must not lose their lease while they pass an IP.
    pub healthy: BTreeSet<usize>,
    /// The Node of each floating IP that has settled, until its Pod is deleted.
    pub floating_hosts: BTreeMap<IpAddr, usize>,
    /// An IP that this Node must host, whatever becomes of its agent.
    pub kept_ip: Option<(IpAddr, usize)>,
    pub ports: PortChecker,
    pub gates: GateChecker,
    /// The Nodes that pass an IP under the normal lease.
    passing: BTreeSet<usize>,
    /// The newest Egress whose Pods have left from each IP.
    newest_users: BTreeMap<IpAddr, String>,
}

impl Checker {
    /// Returns the first violation.
    pub fn find_violation(&mut self, machines: &[Machine], now: Instant) -> Option<String> {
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

            let ips = machine.passing_ips();
            let is_passing = !ips.is_empty() && kernel.lease_left().is_some();
            self.passing.extend(is_passing.then_some(number));

            for ip in ips {
                if let Some(other) = hosts.insert(ip, name) {
                    return Some(format!("{other} and {name} both pass {ip}"));
                }
                if let Some(route) = self.find_wrong_source(machine, ip) {
                    return Some(format!("{name} gives a Pod another Egress's IP: {route}"));
                }

                if let Some(violation) = self.ports.check_host(machine, ip, now) {
                    return Some(violation);
                }
            }
        }
        self.find_lost_floating_ip(machines)
    }

    /// A Pod loses its floating IP only with its Node's lease.
    fn find_lost_floating_ip(&mut self, machines: &[Machine]) -> Option<String> {
        if let Some((ip, node)) = self.kept_ip
            && !machines[node].hosts_ip(ip)
        {
            return Some(format!("n{node} has lost {ip}, which it had to keep"));
        }

        self.floating_hosts
            .retain(|_, node| self.healthy.contains(node));

        let (ip, node) = self
            .floating_hosts
            .iter()
            .find(|(ip, node)| !machines[**node].hosts_ip(**ip))?;
        Some(format!("a Pod on the healthy Node n{node} has lost {ip}"))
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
                newest.clone_from(&route.egress);
            }
        }
        None
    }
}
