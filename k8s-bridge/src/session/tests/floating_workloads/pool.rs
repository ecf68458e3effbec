//! The ExternalIPPools. Each has its own subnet, so an IP shows which pool it is from.

use std::net::IpAddr;

use holdfast_k8s_translate::annotations::FLOATING;
use holdfast_statemachine::Family;
use serde_json::{Value, json};

use super::node::select_node;

/// A pool under any of its names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subnet {
    Lan,
    Dmz,
    Six,
}

impl Subnet {
    pub const ALL: [Subnet; 3] = [Subnet::Lan, Subnet::Dmz, Subnet::Six];

    pub fn of(ip: IpAddr) -> Subnet {
        match ip {
            IpAddr::V4(ip) => Subnet::ALL[usize::from(ip.octets()[2])],
            IpAddr::V6(_) => Subnet::Six,
        }
    }

    pub fn ip(self, host: u8) -> IpAddr {
        match self {
            Subnet::Six => IpAddr::from([0xfd03, 0, 0, 0, 0, 0, 0, u16::from(host)]),
            _ => IpAddr::from([10, 3, self as u8, host]),
        }
    }

    pub fn family(self) -> Family {
        Family::of(self.ip(0))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolName {
    pub subnet: Subnet,
    pub is_renamed: bool,
}

impl PoolName {
    pub fn format(self) -> String {
        let suffix = if self.is_renamed { "-new" } else { "" };
        format!("{:?}{suffix}", self.subnet).to_lowercase()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolState {
    /// It has opted in, selects all Nodes, and has room for every Pod.
    Open,
    /// It has only so many IPs.
    Small(u8),
    OnlyOn(usize),
    OptedOut,
    Deleted,
}

#[derive(Clone, Copy, Debug)]
pub struct Pool {
    pub name: PoolName,
    pub state: PoolState,
}

impl Pool {
    pub fn new(subnet: Subnet) -> Pool {
        Pool {
            name: PoolName {
                subnet,
                is_renamed: false,
            },
            state: PoolState::Open,
        }
    }

    pub fn exists_as(&self, name: PoolName) -> bool {
        self.name == name && self.state != PoolState::Deleted
    }

    pub fn is_floating(&self) -> bool {
        !matches!(self.state, PoolState::OptedOut | PoolState::Deleted)
    }

    pub fn is_small(&self) -> bool {
        matches!(self.state, PoolState::Small(_))
    }

    pub fn contains(&self, ip: IpAddr) -> bool {
        ip <= self.last_ip()
    }

    fn last_ip(&self) -> IpAddr {
        match self.state {
            PoolState::Small(size) => self.name.subnet.ip(9 + size),
            _ => self.name.subnet.ip(249),
        }
    }

    pub fn serves_node(&self, node: usize) -> bool {
        match self.state {
            PoolState::OnlyOn(selected) => selected == node,
            _ => self.is_floating(),
        }
    }

    pub fn build_manifest(&self) -> Value {
        let subnet = self.name.subnet;
        let node = match self.state {
            PoolState::OnlyOn(node) => Some(node),
            _ => None,
        };
        json!({
            "apiVersion": "crd.antrea.io/v1beta1", "kind": "ExternalIPPool",
            "metadata": {
                "name": self.name.format(),
                "annotations": {FLOATING: self.is_floating().to_string()},
            },
            "spec": {
                "ipRanges": [{"start": subnet.ip(10), "end": self.last_ip()}],
                "nodeSelector": {"matchLabels": select_node(node)},
            },
        })
    }
}
