//! Zone anti-affinity: spreads the IPs of one family of an Egress with `balance: zone` over different zones (R11.43).

use std::net::IpAddr;

use super::{Decision, Scheduler};
use crate::Name;
use crate::change::MoveReason;
use crate::command::Labels;
use crate::settings::Policy;

/// The zone of a Node with these labels.
pub fn zone(labels: &Labels) -> Option<&Name> {
    labels.get("topology.kubernetes.io/zone").filter(|zone| !zone.is_empty())
}

impl Scheduler {
    /// Says whether an Egress is zonal: R11.44. That moves nothing.
    pub fn set_zonal(&mut self, egress: &Name, is_zonal: bool) {
        if is_zonal {
            self.zonal.insert(egress.clone());
        } else {
            self.zonal.remove(egress);
        }
    }

    /// Moves an address that shares its zone with a sibling to another zone, if it can: R12.19.
    pub fn leave_taken_zone(&mut self, ip: IpAddr) -> Option<Decision> {
        let address = *self.address_ids.get(&ip)?;
        let zones = self.taken_zones(address);
        if self.addresses[address].pinned || !self.is_in(self.addresses[address].node?, &zones) {
            return None;
        }
        let to = self.choose_outside(address, &zones, Policy::Spread)?;
        Some(self.relocate(address, to, MoveReason::Rebalance))
    }

    /// The zones that have another address of the same Egress and family, if the Egress is zonal.
    pub(super) fn taken_zones(&self, address: u32) -> Vec<&Name> {
        let own = &self.addresses[address];
        if self.policy == Policy::ConsistentHash || !self.zonal.contains(&self.egresses[own.egress].name) {
            return Vec::new();
        }
        let others = self.egresses[own.egress].addresses.iter().filter(|other| **other != address);
        let others = others.map(|other| &self.addresses[*other]);
        let siblings = others.filter(|other| other.order.ip.is_ipv4() == own.order.ip.is_ipv4());
        siblings.filter_map(|sibling| self.zone_of(sibling.node?)).collect()
    }

    pub(super) fn is_in(&self, node: u32, zones: &[&Name]) -> bool {
        !zones.is_empty() && self.zone_of(node).is_some_and(|zone| zones.contains(&zone))
    }

    fn zone_of(&self, node: u32) -> Option<&Name> {
        zone(&self.nodes[node].input.as_ref()?.labels)
    }
}
