//! A stand-in for the gateway and its agents. It hosts what the ledger places, a second late, and
//! only once the previous host has released the IP or lost its lease.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_gateway_core::{HostingState, IpCause, IpOwner, IpStatus, IpStatuses, TargetPod};
use holdfast_statemachine::floating::FloatingIp;
use holdfast_statemachine::{Ledger, Name};

use super::node::{NODE_COUNT, Node, name_node};
use super::pod::Pod;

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

    /// Returns the state of each IP, for the bridge.
    pub fn follow_ledger(&mut self, ledger: &Ledger, nodes: &[Node]) -> IpStatuses {
        let placed = ledger.list_floating_ips();
        self.0.retain(|address, mapping| {
            let is_wanted = placed.iter().any(|ip| {
                ip.address == *address && *ip.uid == mapping.uid && ip.obstacle.is_none()
            });
            is_wanted || !nodes[mapping.node].has_agent()
        });

        let mut states = BTreeMap::new();
        for ip in &placed {
            let owner = IpOwner::from_pod(&ip.pod.namespace, &ip.pod.name);
            let mut pod_ips = ip.pod.pod_ips.iter().copied();
            let pod = TargetPod {
                uid: ip.uid.clone(),
                ip: pod_ips.find(|pod_ip| pod_ip.is_ipv4() == ip.address.is_ipv4()),
                ..TargetPod::default()
            };
            let verdict = IpStatus {
                state: self.host_ip(ip, nodes),
                since: 0,
                pod: Some(pod),
                faults: Vec::new(),
                withdrawals: Vec::new(),
            };
            states.insert((owner, ip.address), verdict);
        }
        states
    }

    fn host_ip(&mut self, ip: &FloatingIp, nodes: &[Node]) -> HostingState {
        if let Some(obstacle) = ip.obstacle {
            return HostingState::Blocked(IpCause::Obstacle {
                node: ip.pod.node.clone(),
                pool: ip.pool.clone(),
                obstacle,
            });
        }

        let node = (0..NODE_COUNT)
            .find(|node| ip.pod.node == *name_node(*node))
            .unwrap();
        let previous = self.0.get(&ip.address);
        if let Some(previous) = previous
            && previous.uid != *ip.uid
        {
            let cause = IpCause::AwaitsRelease(name_node(previous.node).into());
            return HostingState::Waiting(ip.pod.node.clone(), cause);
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
            Some(mapping) if mapping.is_configured => HostingState::Hosted(ip.pod.node.clone()),
            Some(_) => HostingState::Configuring(ip.pod.node.clone()),
            None => HostingState::Waiting(ip.pod.node.clone(), IpCause::NoAgent),
        }
    }
}
