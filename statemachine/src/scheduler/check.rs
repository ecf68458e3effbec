//! Consistency checks of the scheduler's indexes.

use std::collections::BTreeMap;

use super::label_index::LabelIndex;
use super::node::{Node, RingKey};
use super::{Explanation, Scheduler};
use crate::settings::Policy;

impl Scheduler {
    /// Returns all inconsistencies. It scans everything, so it is for tests and operators, not for
    /// every entry. Right after a placement pass it also checks that every placement is valid, and
    /// that no unassigned address could have a Node.
    pub fn check(&self) -> Vec<String> {
        let mut wrong = self.check_address_indexes();
        self.check_rings(&mut wrong);
        self.check_ring_memberships(&mut wrong);
        self.check_exclusions(&mut wrong);
        let is_placed = match self.policy {
            Policy::ConsistentHash => !self.needs_recompute,
            _ => self.dirty_nodes.is_empty() && self.pending_rings.is_empty(),
        };
        if is_placed {
            self.check_placements(&mut wrong);
        }
        wrong
    }

    /// Checks that each address is in the lists in which it should be, and that these have no
    /// others.
    fn check_address_indexes(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        for (id, address) in &self.addresses {
            let ip = address.order.ip;
            let listed = address
                .node
                .is_none_or(|node| self.nodes[node].hosted.get(address.slot) == Some(&id))
                && self.pools[address.pool].addresses.get(address.pool_slot) == Some(&id)
                && self.egresses[address.egress].addresses.contains(&id)
                && self.order.get(&address.order) == Some(&id)
                && self.address_ids.get(&ip) == Some(&id);
            if !listed {
                wrong.push(format!("{ip} is not listed where it should be"));
            }

            if address.pinned && (address.node.is_none() || self.policy == Policy::ConsistentHash) {
                wrong.push(format!("{ip} is pinned to nothing"));
            }

            let unassigned = match self.ring_of(id) {
                Some(ring) => &self.rings[ring].unassigned,
                None => &self.unpooled,
            };
            if unassigned.contains_key(&address.order) != address.node.is_none() {
                wrong.push(format!(
                    "the list of unassigned addresses is wrong about {ip}"
                ));
            }
        }

        let of = |lists: &mut dyn Iterator<Item = usize>| lists.sum::<usize>();
        let placed = self
            .addresses
            .iter()
            .filter(|(_, address)| address.node.is_some())
            .count();
        for (what, count, expected) in [
            (
                "Nodes",
                of(&mut self.nodes.iter().map(|(_, node)| node.hosted.len())),
                placed,
            ),
            (
                "pools",
                of(&mut self.pools.iter().map(|(_, pool)| pool.addresses.len())),
                self.addresses.len(),
            ),
            (
                "Egresses",
                of(&mut self.egresses.iter().map(|(_, e)| e.addresses.len())),
                self.addresses.len(),
            ),
            ("the order", self.order.len(), self.addresses.len()),
            (
                "the unassigned",
                self.unassigned_count(),
                self.addresses.len() - placed,
            ),
        ] {
            if count != expected {
                wrong.push(format!("{what} list {count} addresses of {expected}"));
            }
        }
        wrong
    }

    fn check_rings(&self, wrong: &mut Vec<String>) {
        let mut pools_by_ring = BTreeMap::<usize, u32>::new();
        for ring in self.pools.iter().filter_map(|(_, pool)| pool.ring) {
            *pools_by_ring.entry(ring).or_default() += 1;
        }

        for (id, ring) in &self.rings {
            wrong.extend(ring.check(&self.nodes, |node| node.capacity(self.default_capacity)));

            let mut unready = 0;
            let mut selected = Explanation::default();
            for node in self.labels.list_nodes(id) {
                unready += usize::from(self.nodes[node].is_unready_for(&ring.key));
                if self.nodes[node].belongs_in_ring(&ring.key) {
                    *selected.member_count_mut(self.has_room(node)) += 1;
                } else if let Some(why) = self.nodes[node].why_left_out(&ring.key) {
                    *selected.count_mut(Some(&why)) += 1;
                }
            }
            if selected != ring.selected {
                wrong.push("a ring's counts are not those of the Nodes that it selects".to_owned());
            }
            if unready != ring.unready as usize {
                wrong.push(format!(
                    "a ring counts {} Nodes that are not ready of {unready}",
                    ring.unready
                ));
            }

            let pools = pools_by_ring.get(&id).copied().unwrap_or(0);
            if pools != ring.pools || pools == 0 {
                wrong.push(format!(
                    "a ring counts {} pools and has {pools}",
                    ring.pools
                ));
            }
        }
    }

    fn check_ring_memberships(&self, wrong: &mut Vec<String>) {
        let mut labels = LabelIndex::default();
        for (id, node) in &self.nodes {
            labels.update_node(id, None, node.labels());

            let rings = self.labels.list_rings(node.labels().into_iter().flatten());
            let has_exactly = |mut listed: Vec<usize>, fits: fn(&Node, &RingKey) -> bool| {
                listed.sort_unstable();
                rings
                    .iter()
                    .filter(|ring| fits(node, &self.rings[**ring].key))
                    .eq(&listed)
            };
            let seats = node.seats.iter().map(|seat| seat.ring).collect();
            if !has_exactly(seats, Node::belongs_in_ring)
                || !has_exactly(node.unready_in.clone(), Node::is_unready_for)
            {
                wrong.push(format!(
                    "{} is not in the rings where it belongs",
                    node.name
                ));
            }
            if node.input.is_none() && node.hosted.is_empty() {
                wrong.push(format!("{} is deleted but still indexed", node.name));
            }
        }

        if !labels.has_same_nodes(&self.labels) {
            wrong.push("the index of labels is not that of the Nodes".to_owned());
        }
    }

    fn check_exclusions(&self, wrong: &mut Vec<String>) {
        let mut counts = BTreeMap::new();
        for pool in self
            .nodes
            .iter()
            .flat_map(|(_, node)| &node.input)
            .flat_map(|input| &input.excluded)
        {
            *counts.entry(pool.clone()).or_default() += 1;
        }
        if counts != self.exclusions {
            wrong.push("the counts of exclusions are not those of the Nodes".to_owned());
        }
        for (_, pool) in &self.pools {
            let key = pool.ring.map(|ring| &self.rings[ring].key);
            let may_lack_ring = key.is_none() && pool.addresses.is_empty();
            if !may_lack_ring && key != self.ring_key(pool).as_ref() {
                wrong.push(format!("{} has the wrong ring", pool.name));
            }
        }
    }

    fn check_placements(&self, wrong: &mut Vec<String>) {
        for (_, node) in &self.nodes {
            let load = node.load();
            let capacity = node.capacity(self.default_capacity);
            if load > capacity {
                wrong.push(format!(
                    "{} hosts {load} addresses, but its capacity is {capacity}",
                    node.name
                ));
            }
        }
        for (id, address) in &self.addresses {
            if let Some(why) = address.node.and_then(|node| self.eviction_reason(id, node)) {
                wrong.push(format!(
                    "{} is on an ineligible Node: {why:?}",
                    address.order.ip
                ));
            }
        }
        for (_, ring) in &self.rings {
            if ring.has_room() && !ring.unassigned.is_empty() {
                wrong.push(format!(
                    "{} addresses have no Node and could have one",
                    ring.unassigned.len()
                ));
            }
        }
    }
}
