//! Zone anti-affinity: spreads the IPs of one family of an Egress with `balance: zone` over
//! different zones (R11.43).

use std::net::IpAddr;

use super::{Decision, Scheduler};
use crate::Name;
use crate::change::MoveReason;
use crate::command::Labels;
use crate::settings::Policy;

/// The zone of a Node with these labels.
pub fn zone(labels: &Labels) -> Option<&Name> {
    labels
        .get("topology.kubernetes.io/zone")
        .filter(|zone| !zone.is_empty())
}

impl Scheduler {
    /// Sets whether an Egress is zonal: R11.44. This moves nothing.
    pub fn set_zonal(&mut self, egress: &Name, is_zonal: bool) {
        if is_zonal {
            self.zonal.insert(egress.clone());
        } else {
            self.zonal.remove(egress);
        }
    }

    /// Sets whether zonal Egresses prefer a free zone to a Node without a zone. This moves nothing.
    pub fn set_prefers_zoned_nodes(&mut self, prefers: bool) {
        self.prefers_zoned_nodes = prefers;
    }

    /// Moves an address out of the zones that it would skip, if it can: R12.19.
    pub fn leave_taken_zone(&mut self, ip: IpAddr) -> Option<Decision> {
        let address = *self.address_ids.get(&ip)?;
        let own = self.addresses[address]
            .node
            .filter(|_| !self.addresses[address].pinned)?;
        let mut lists = self
            .list_skipped_zones(address)
            .into_iter()
            .take_while(|zones| self.is_in_zones(own, zones));
        let to = lists
            .find_map(|zones| self.choose_node_outside_zones(address, &zones, Policy::Spread))?;
        Some(self.relocate(address, to, MoveReason::Rebalance))
    }

    /// The zones that an address skips while it has a choice, the longest list first. `None` stands
    /// for the Nodes without a zone. There is no list unless its Egress is zonal.
    pub(super) fn list_skipped_zones(&self, address: usize) -> Vec<Vec<Option<&Name>>> {
        let own = &self.addresses[address];
        if self.policy == Policy::ConsistentHash
            || !self.zonal.contains(&self.egresses[own.egress].name)
        {
            return Vec::new();
        }
        let others = self.egresses[own.egress]
            .addresses
            .iter()
            .filter(|other| **other != address);
        let others = others.map(|other| &self.addresses[*other]);
        let siblings = others.filter(|other| other.order.ip.is_ipv4() == own.order.ip.is_ipv4());
        let taken: Vec<_> = siblings
            .filter_map(|sibling| self.zone_of(sibling.node?))
            .map(Some)
            .collect();
        let with_unzoned = self
            .prefers_zoned_nodes
            .then(|| [&taken[..], &[None]].concat());
        with_unzoned.into_iter().chain([taken]).collect()
    }

    pub(super) fn is_in_zones(&self, node: usize, zones: &[Option<&Name>]) -> bool {
        !zones.is_empty() && zones.contains(&self.zone_of(node))
    }

    fn zone_of(&self, node: usize) -> Option<&Name> {
        zone(&self.nodes[node].input.as_ref()?.labels)
    }
}
