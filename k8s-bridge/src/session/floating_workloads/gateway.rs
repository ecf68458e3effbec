//! A stand-in for the gateway and its agents. It hosts what the ledger places, a second late, and
//! only once the previous host has released the IP or lost its lease.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_statemachine::floating::FloatingIp;
use holdfast_statemachine::owner_kind::name_floating_owner;
use holdfast_statemachine::{Ledger, Name};

use super::node::{NODE_COUNT, Node, name_node};
use super::pod::Pod;
use crate::gateway::{FloatingReport, FloatingReports, Realisation, Realised};

#[derive(Clone, Debug, PartialEq)]
struct Mapping {
    node: usize,
    uid: Name,
    pod_ips: Vec<IpAddr>,
    is_configured: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Gateway(BTreeMap<IpAddr, Mapping>);

impl Gateway {
    /// The IPs that a Pod's Node hosts for it.
    pub fn list_hosted(&self, pod: &Pod) -> Vec<IpAddr> {
        let own = self.0.iter().filter(|(_, mapping)| {
            mapping.is_configured && mapping.uid == *pod.uid && Some(mapping.node) == pod.node
        });
        own.map(|(ip, _)| *ip).collect()
    }

    /// Those of them that lead to its present sandbox.
    pub fn list_answering(&self, pod: &Pod) -> Vec<IpAddr> {
        let mut ips = self.list_hosted(pod);
        ips.retain(|ip| pod.has_sandbox() && self.0[ip].pod_ips == pod.list_pod_ips());
        ips
    }

    pub fn list_all(&self) -> impl Iterator<Item = (IpAddr, &Name)> {
        self.0.iter().map(|(ip, mapping)| (*ip, &mapping.uid))
    }

    pub fn expire_leases(&mut self, nodes: &[Node]) {
        self.0.retain(|_, mapping| nodes[mapping.node].has_lease());
    }

    /// The Pod of each IP that the ledger places.
    pub fn list_reports(ledger: &Ledger) -> FloatingReports {
        let reports = ledger.list_floating_ips().into_iter().map(|ip| {
            let mut pod_ips = ip.pod.pod_ips.iter().copied();
            let pod_ip = pod_ips.find(|pod_ip| pod_ip.is_ipv4() == ip.address.is_ipv4());
            (ip.address, FloatingReport::new(ip.uid.clone(), pod_ip))
        });
        reports.collect()
    }

    /// Returns the state of each IP, for the bridge.
    pub fn follow_ledger(
        &mut self,
        ledger: &Ledger,
        nodes: &[Node],
    ) -> BTreeMap<(Name, IpAddr), Realisation> {
        let placed = ledger.list_floating_ips();
        self.0.retain(|address, mapping| {
            let is_wanted = placed.iter().any(|ip| {
                ip.address == *address && *ip.uid == mapping.uid && ip.obstacle.is_none()
            });
            is_wanted || !nodes[mapping.node].has_agent()
        });

        let mut states = BTreeMap::new();
        for ip in &placed {
            let owner = name_floating_owner(&ip.pod.namespace, &ip.pod.name);
            let realisation = Realisation {
                since: 0,
                state: self.host_ip(ip, nodes),
                faults: Vec::new(),
                withdrawals: Vec::new(),
            };
            states.insert((owner, ip.address), realisation);
        }
        states
    }

    fn host_ip(&mut self, ip: &FloatingIp, nodes: &[Node]) -> Realised {
        if let Some(obstacle) = ip.obstacle {
            return Realised::Blocked(obstacle.to_string());
        }

        let node = (0..NODE_COUNT)
            .find(|node| ip.pod.node == *name_node(*node))
            .unwrap();
        let previous = self.0.get(&ip.address);
        if previous.is_some_and(|mapping| mapping.uid != *ip.uid) {
            return Realised::Pending("its previous Node has not released it".to_owned());
        }

        if nodes[node].has_agent() {
            let mapping = Mapping {
                node,
                uid: ip.uid.clone(),
                pod_ips: ip.pod.pod_ips.clone(),
                is_configured: previous.is_some(),
            };
            self.0.insert(ip.address, mapping);
        }
        match self.0.get(&ip.address) {
            Some(mapping) if mapping.is_configured => Realised::On(ip.pod.node.clone()),
            Some(_) => Realised::Pending("its Node is configuring it".to_owned()),
            None => Realised::Blocked("its Node has no agent".to_owned()),
        }
    }
}
