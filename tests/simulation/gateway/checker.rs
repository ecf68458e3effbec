//! What must hold in the Nodes' kernels at every step.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::machine::Machine;

#[derive(Default)]
pub struct Checker {
    /// The Nodes that must not lose their lease while they pass an IP.
    pub healthy: BTreeSet<usize>,
    passing: BTreeSet<usize>,
    /// The newest Egress whose Pods have left from each IP.
    newest_users: BTreeMap<IpAddr, String>,
}

impl Checker {
    /// Returns the first violation.
    pub fn find_violation(&mut self, machines: &[Machine]) -> Option<String> {
        let mut hosts = BTreeMap::new();
        for (number, machine) in machines.iter().enumerate() {
            let (name, kernel) = (&machine.name, &machine.boot.kernel);
            let was_passing = self.passing.remove(&number);
            if was_passing && self.healthy.contains(&number) && kernel.lease_left().is_none() {
                return Some(format!("the lease of the healthy holder {name} has expired"));
            }
            for ip in machine.passing_ips() {
                self.passing.insert(number);
                if let Some(other) = hosts.insert(ip, name) {
                    return Some(format!("{other} and {name} both pass {ip}"));
                }
                if let Some(route) = self.find_wrong_source(machine, ip) {
                    return Some(format!("{name} gives a Pod another Egress's IP: {route}"));
                }
            }
        }
        None
    }

    /// An Egress may use its IP until the next one does, and never again.
    fn find_wrong_source(&mut self, machine: &Machine, ip: IpAddr) -> Option<String> {
        let (source, newest) = (ip.to_string(), self.newest_users.entry(ip).or_default());
        for route in machine.boot.routes.iter().filter(|it| it.source == source && *it.egress_node == *machine.name) {
            if route.egress < *newest {
                return Some(format!("{route:?}, after {newest}"));
            }
            newest.clone_from(&route.egress);
        }
        None
    }
}
