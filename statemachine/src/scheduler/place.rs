//! The placement pass of the `sticky` and `spread` policies. It evicts egress IPs from ineligible
//! Nodes, and assigns those that have no Node.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Scheduler;
use super::address::Order;
use super::decision::Decision;
use crate::Name;
use crate::change::MoveReason;
use crate::command::Selector;
use crate::settings::Policy;

/// Addresses that lost their Node, by id, with the Node and the reason.
type Evictions = BTreeMap<usize, (Name, MoveReason)>;

impl Scheduler {
    /// Makes one placement pass: R11.10 to R11.16. Under `ConsistentHash` it does nothing.
    ///
    /// It ends at most `most` placements, and makes at most as many. [`Scheduler::is_behind`] says
    /// whether more are due.
    ///
    /// Returns one decision for each address that has another Node than before, or none, in the
    /// order of addresses. If an address left its Node and found another, that is one decision,
    /// with the reason why it left.
    pub fn place(&mut self, most: usize) -> Vec<Decision> {
        if self.policy == Policy::ConsistentHash {
            return Vec::new();
        }
        let mut left = self.evict(most);
        let mut moved: Vec<(usize, Option<(Name, MoveReason)>)> = self
            .place_unassigned(most)
            .into_iter()
            .map(|address| (address, left.remove(&address)))
            .collect();
        moved.extend(
            left.into_iter()
                .map(|(address, left)| (address, Some(left))),
        );
        moved.sort_unstable_by(|(a, _), (b, _)| {
            self.addresses[*a].order.cmp(&self.addresses[*b].order)
        });
        moved
            .into_iter()
            .map(|(address, left)| self.build_decision(address, left))
            .collect()
    }

    /// The decision about an address that has its new Node already. `left` is the Node that it
    /// left, and why.
    pub(super) fn build_decision(
        &self,
        address: usize,
        left: Option<(Name, MoveReason)>,
    ) -> Decision {
        let address = &self.addresses[address];
        let (from, why) = left.map_or((None, MoveReason::Homeless), |(from, why)| {
            (Some(from), why)
        });
        Decision {
            ip: address.order.ip,
            egress: self.egresses[address.egress].name.clone(),
            from,
            to: address.node.map(|node| self.nodes[node].name.clone()),
            why,
        }
    }

    /// Why an address must leave this Node, ignoring capacity: R11.10, R11.24, R11.37.
    pub(super) fn eviction_reason(&self, address: usize, node: usize) -> Option<MoveReason> {
        let node = &self.nodes[node];
        let pool = self.pool_of(address);
        let Some(ring_id) = self.ring_of(address) else {
            return node.eviction_reason(&Selector::default(), pool, false);
        };
        let ring = &self.rings[ring_id];
        let stays = self.policy != Policy::ConsistentHash && ring.is_disrupted(self.unready_share);
        if node.is_in_ring(ring_id) {
            None
        } else {
            node.eviction_reason(&ring.key.selector, pool, stays)
        }
    }

    /// Whether an address stays on a Node that is not ready, because too many of its pool's Nodes
    /// are not: R11.24, R11.28.
    pub(super) fn stays_on_unready_node(&self, address: usize, node: usize) -> bool {
        self.policy != Policy::ConsistentHash
            && self.ring_of(address).is_some_and(|ring| {
                self.nodes[node].unready_in.contains(&ring)
                    && self.rings[ring].is_disrupted(self.unready_share)
            })
    }

    /// Ends placements that are impossible: R11.21. A Node on which some may be left stays dirty.
    fn evict(&mut self, most: usize) -> Evictions {
        let mut left = Evictions::new();
        let mut dirty: Vec<usize> = std::mem::take(&mut self.dirty_nodes).into_iter().collect();
        dirty.sort_unstable_by(|a, b| self.nodes[*a].name.cmp(&self.nodes[*b].name));
        for node in dirty {
            let mut ended = self.list_evictions(node);
            ended.truncate(most - left.len());
            self.apply_evictions(node, ended, &mut left);
            let mut surplus = self.list_over_capacity(node);
            surplus.truncate(most - left.len());
            self.apply_evictions(node, surplus, &mut left);
            if left.len() == most {
                self.dirty_nodes.insert(node);
            }
            self.remove_node_if_unused(node);
        }
        left
    }

    /// The addresses that must leave a Node, in order, ignoring capacity.
    fn list_evictions(&self, node: usize) -> Vec<(usize, MoveReason)> {
        let on = self.nodes[node].hosted.iter();
        let mut ended: Vec<(usize, MoveReason)> = on
            .filter_map(|address| Some((*address, self.eviction_reason(*address, node)?)))
            .collect();
        ended.sort_unstable_by(|(a, _), (b, _)| {
            self.addresses[*a].order.cmp(&self.addresses[*b].order)
        });
        ended
    }

    /// Whether the last placement pass, or the last recomputation, left something to the next.
    pub fn is_behind(&self) -> bool {
        if self.policy == Policy::ConsistentHash {
            return self.needs_recompute;
        }
        let ends = |node: &usize| {
            !self.list_over_capacity(*node).is_empty() || !self.list_evictions(*node).is_empty()
        };
        let could_place =
            |ring: &usize| self.rings[*ring].has_room() && !self.rings[*ring].unassigned.is_empty();
        self.dirty_nodes.iter().any(ends) || self.pending_rings.iter().any(could_place)
    }

    fn apply_evictions(
        &mut self,
        node: usize,
        ended: Vec<(usize, MoveReason)>,
        left: &mut Evictions,
    ) {
        for (address, why) in ended {
            self.unplace(address);
            left.insert(address, (self.nodes[node].name.clone(), why));
        }
    }

    /// The addresses that a Node hosts above its capacity: R11.11.
    fn list_over_capacity(&self, node: usize) -> Vec<(usize, MoveReason)> {
        let node = &self.nodes[node];
        let surplus = node
            .load()
            .saturating_sub(node.capacity(self.default_capacity));
        if surplus == 0 {
            return Vec::new();
        }
        let mut on = node.hosted.clone();
        on.sort_unstable_by_key(|id| {
            (
                self.addresses[*id].pinned,
                Reverse(&self.addresses[*id].order),
            )
        });
        on.truncate(surplus as usize);
        on.into_iter()
            .map(|address| (address, MoveReason::OverCapacity))
            .collect()
    }

    /// Assigns unassigned addresses in order. One sweep is enough: a placement only uses capacity,
    /// so an address without an eligible Node has none later either.
    fn place_unassigned(&mut self, most: usize) -> Vec<usize> {
        let mut placed = Vec::new();
        let mut next: BTreeMap<Order, usize> = BTreeMap::new();
        for ring in std::mem::take(&mut self.pending_rings) {
            self.enqueue_first_unassigned(ring, &mut next);
        }
        while let Some((order, ring)) = next.pop_first() {
            if !self.rings[ring].has_room() {
                continue;
            }
            if placed.len() == most {
                self.pending_rings.insert(ring);
                continue;
            }
            let address = self.rings[ring].unassigned[&order];
            let node = self
                .choose_node(address)
                .expect("a ring with room has a Node for every address");
            self.assign(address, node);
            placed.push(address);
            self.enqueue_first_unassigned(ring, &mut next);
        }
        placed
    }

    fn enqueue_first_unassigned(&self, ring: usize, next: &mut BTreeMap<Order, usize>) {
        if let Some(order) = self.rings[ring].unassigned.keys().next() {
            next.insert(order.clone(), ring);
        }
    }
}
