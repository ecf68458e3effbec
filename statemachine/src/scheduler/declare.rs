//! Scheduler inputs: updates to Nodes, pools, egress IPs and settings.
//!
//! No update moves an IP, although a removed IP leaves its Node. Updates only mark the affected
//! placements, and [`Scheduler::place`] or [`Scheduler::recompute`] acts on them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Scheduler;
use super::address::{Address, AddressInput, Egress, Order, Pool};
use super::node::{LARGEST_CAPACITY, Node, NodeInput, RingKey, RingMembership};
use super::ring::Ring;
use super::ring_points;
use crate::Name;
use crate::command::Selector;
use crate::settings::Policy;

impl Scheduler {
    /// Changes the policy, and moves nothing: R11.36. `ConsistentHash` ends all pins. Returns the
    /// addresses that had one, in order.
    pub fn set_policy(&mut self, policy: Policy) -> Vec<IpAddr> {
        self.policy = policy;
        self.needs_recompute = true;
        if policy != Policy::ConsistentHash {
            // The last recomputation may have left something to do.
            self.dirty_nodes.extend(self.nodes.iter().map(|(id, _)| id));
            self.pending_rings
                .extend(self.rings.iter().map(|(id, _)| id));
            return Vec::new();
        }
        let mut unpinned = Vec::new();
        for (order, id) in &self.order {
            let pinned = &mut self.addresses[*id].pinned;
            if std::mem::take(pinned) {
                unpinned.push(order.ip);
            }
        }
        unpinned
    }

    /// Changes how many addresses a Node without a capacity of its own may host. Clamped to
    /// 0..=255.
    pub fn set_default_capacity(&mut self, capacity: u32) {
        let capacity = capacity.min(LARGEST_CAPACITY);
        if capacity == self.default_capacity {
            return;
        }
        self.default_capacity = capacity;
        self.needs_recompute = true;
        let by_default = |node: &Node| {
            node.input
                .as_ref()
                .is_some_and(|input| input.capacity.is_none())
        };
        let nodes: Vec<usize> = self
            .nodes
            .iter()
            .filter(|(_, node)| by_default(node))
            .map(|(id, _)| id)
            .collect();
        for node in nodes {
            self.update_ring_loads(node);
            self.mark_dirty_if_overloaded(node);
        }
    }

    /// Changes the share of a pool's Nodes, in percent, that must be not ready for placements to
    /// stay on them: R11.24.
    pub fn set_unready_share(&mut self, share: u32) {
        let before = std::mem::replace(&mut self.unready_share, share);
        let over = |ring: &Ring| ring.is_disrupted(before) && !ring.is_disrupted(share);
        let rings: Vec<usize> = self
            .rings
            .iter()
            .filter(|(_, ring)| over(ring))
            .map(|(id, _)| id)
            .collect();
        for ring in rings {
            self.mark_unready_nodes_dirty(ring);
        }
    }

    /// Marks the ring's unready Nodes, because placements no longer stay on them.
    fn mark_unready_nodes_dirty(&mut self, ring: usize) {
        let unready = |node: &Node| node.unready_in.contains(&ring) && !node.hosted.is_empty();
        let nodes = self.labels.list_nodes(ring).into_iter();
        self.dirty_nodes
            .extend(nodes.filter(|id| unready(&self.nodes[*id])));
    }

    /// Declares a Node.
    pub fn put_node(&mut self, name: &Name, input: NodeInput) {
        let input = NodeInput {
            capacity: input.capacity.map(|own| own.min(LARGEST_CAPACITY)),
            ..input
        };
        let id = self.intern_node(name);
        if self.nodes[id].input.as_ref() != Some(&input) {
            self.set_node_input(id, Some(input));
        }
    }

    /// Removes a Node.
    pub fn remove_node(&mut self, name: &str) {
        let Some(&id) = self.node_ids.get(name) else {
            return;
        };
        self.set_node_input(id, None);
        self.remove_node_if_unused(id);
    }

    /// Replaces what is declared of a Node. A pool gets its own ring with its first exclusion, and
    /// loses it with its last.
    fn set_node_input(&mut self, id: usize, input: Option<NodeInput>) {
        let previous_labels = self.nodes[id].labels();
        let labels = input.as_ref().map(|input| &input.labels);
        let rings = self
            .labels
            .list_rings(previous_labels.into_iter().chain(labels).flatten());
        self.labels.update_node(id, previous_labels, labels);
        for &ring in &rings {
            self.count_if_left_out(id, ring, -1);
        }

        let now = input
            .as_ref()
            .map_or_default(|input| input.excluded.clone());
        let before = std::mem::replace(&mut self.nodes[id].input, input)
            .map_or_default(|input| input.excluded);
        for &ring in &rings {
            self.count_if_left_out(id, ring, 1);
        }
        self.update_ring_memberships(id, &rings);

        for pool in now.symmetric_difference(&before) {
            let count = self.exclusions.remove(pool).unwrap_or(0);
            let count = if now.contains(pool) {
                count + 1
            } else {
                count - 1
            };
            if count > 0 {
                self.exclusions.insert(pool.clone(), count);
            }
            if let Some(&pool) = self.pool_ids.get(pool) {
                self.update_pool_ring(pool);
            }
        }
    }

    /// Changes the count of the test that a Node fails, if a ring selects it in vain.
    fn count_if_left_out(&mut self, node: usize, ring: usize, change: i32) {
        let ring = &mut self.rings[ring];
        if let Some(why) = self.nodes[node].why_left_out(&ring.key) {
            let count = ring.selected.count_mut(Some(&why));
            *count = count.saturating_add_signed(change);
        }
    }

    /// Builds no ring until [`Scheduler::build_deferred_rings`], for loading many rows into a new
    /// scheduler. A ring that is built at once stays in the CPU's cache, unlike hundreds that each
    /// Node joins in turn.
    pub(crate) fn defer_rings(&mut self) {
        self.defers_rings = true;
    }

    pub(crate) fn build_deferred_rings(&mut self) {
        self.defers_rings = false;

        let pools: Vec<usize> = self.pools.iter().map(|(id, _)| id).collect();
        for pool in pools {
            self.update_pool_ring(pool);
        }
    }

    /// Declares a pool with its selector.
    pub fn put_pool(&mut self, name: &Name, selector: &Selector) {
        let pool = self.intern_pool(name);
        self.pools[pool].selector = Some(selector.clone());
        self.update_pool_ring(pool);
    }

    /// Removes a pool.
    pub fn remove_pool(&mut self, name: &str) {
        let Some(&pool) = self.pool_ids.get(name) else {
            return;
        };
        self.pools[pool].selector = None;
        self.update_pool_ring(pool);
        self.remove_pool_if_unused(pool);
    }

    /// Declares a granted address, and where it is. For an address that is known already everything
    /// is replaced, its placement included.
    pub fn put_address(&mut self, ip: IpAddr, input: AddressInput) {
        self.remove_address(ip);
        self.needs_recompute = true;
        let (created, position) = input.order;
        let order = Order {
            created,
            position,
            ip,
        };
        let pool = self.intern_pool(&input.pool);
        let egress = self.intern_egress(&input.egress);
        let id = self.addresses.insert(Address {
            order: order.clone(),
            key: ring_points::hash(&ip.to_string()),
            egress,
            pool,
            pool_slot: self.pools[pool].addresses.len(),
            node: None,
            slot: 0,
            pinned: false,
        });
        self.address_ids.insert(ip, id);
        self.order.insert(order, id);
        self.pools[pool].addresses.push(id);
        self.egresses[egress].addresses.push(id);
        if self.pools[pool].ring.is_none() {
            self.update_pool_ring(pool);
        }

        let Some((node, pinned)) = input.at else {
            return self.mark_unassigned(id);
        };
        let node = self.intern_node(&node);
        self.add_to_node(id, node);
        self.addresses[id].pinned = pinned && self.policy != Policy::ConsistentHash;
        if !self
            .ring_of(id)
            .is_some_and(|ring| self.nodes[node].is_in_ring(ring))
        {
            self.dirty_nodes.insert(node);
        }
        self.mark_dirty_if_overloaded(node);
    }

    /// Puts a known address on a Node, pinned or not, or on none.
    pub fn set_placement(&mut self, ip: IpAddr, at: Option<(&Name, bool)>) {
        let Some(&id) = self.address_ids.get(&ip) else {
            return;
        };
        let before = self.addresses[id].node;
        let to = at.map(|(name, _)| self.intern_node(name));
        if before != to {
            self.needs_recompute = true;
            match (self.remove_from_node(id), to) {
                (Some(_), None) => self.mark_unassigned(id),
                (Some(_), Some(to)) => self.add_to_node(id, to),
                (None, Some(to)) => self.assign(id, to),
                (None, None) => {}
            }
            if let Some(to) = to {
                if !self
                    .ring_of(id)
                    .is_some_and(|ring| self.nodes[to].is_in_ring(ring))
                {
                    self.dirty_nodes.insert(to);
                }
                self.mark_dirty_if_overloaded(to);
            }
            if let Some(node) = before {
                self.remove_node_if_unused(node);
            }
        }
        self.addresses[id].pinned = at.is_some_and(|(_, pinned)| pinned);
    }

    /// Removes an address. Returns the Node that hosted it.
    pub fn remove_address(&mut self, ip: IpAddr) -> Option<Name> {
        let id = self.address_ids.remove(&ip)?;
        self.needs_recompute = true;
        let node = self.remove_from_node(id);
        let address = self.addresses.remove(id);
        self.order.remove(&address.order);
        if node.is_none() {
            match self.pools[address.pool].ring {
                Some(ring) => self.rings[ring].unassigned.remove(&address.order),
                None => self.unpooled.remove(&address.order),
            };
        }
        let of_pool = &mut self.pools[address.pool].addresses;
        of_pool.swap_remove(address.pool_slot);
        if let Some(moved) = of_pool.get(address.pool_slot) {
            self.addresses[*moved].pool_slot = address.pool_slot;
        }
        self.remove_pool_if_unused(address.pool);
        let siblings = &mut self.egresses[address.egress].addresses;
        siblings.retain(|other| *other != id);
        if siblings.is_empty() {
            let egress = self.egresses.remove(address.egress);
            self.egress_ids.remove(&egress.name);
        }
        let node = node?;
        let name = self.nodes[node].name.clone();
        self.remove_node_if_unused(node);
        Some(name)
    }

    /// Puts a Node into the rings to which it belongs now, and takes it out of the others. `rings`
    /// must include all that select the Node, and all that did before its change.
    fn update_ring_memberships(&mut self, id: usize, rings: &BTreeSet<usize>) {
        self.needs_recompute = true;

        let mut recovered = Vec::new();
        for &ring_id in rings {
            let ring = &mut self.rings[ring_id];
            let was_disrupted = ring.is_disrupted(self.unready_share);
            let unready = self.nodes[id].is_unready_for(&ring.key);
            match (
                unready,
                self.nodes[id]
                    .unready_in
                    .iter()
                    .position(|of| *of == ring_id),
            ) {
                (true, None) => {
                    self.nodes[id].unready_in.push(ring_id);
                    ring.unready += 1;
                }
                (false, Some(at)) => {
                    self.nodes[id].unready_in.swap_remove(at);
                    ring.unready -= 1;
                }
                _ => {}
            }

            let fits = self.nodes[id].belongs_in_ring(&ring.key);
            let at = self.nodes[id]
                .seats
                .iter()
                .position(|seat| seat.ring == ring_id);
            match at {
                None if fits => {
                    let room =
                        self.nodes[id].load() < self.nodes[id].capacity(self.default_capacity);
                    let seat = ring.add_node(id, &self.nodes, room);
                    self.nodes[id].seats.push(RingMembership {
                        ring: ring_id,
                        seat,
                    });
                }
                Some(at) if !fits => {
                    let seat = self.nodes[id].seats.swap_remove(at);
                    ring.remove_node(seat.seat, &self.nodes[id].points);
                }
                _ => {}
            }

            // That can also be so where the Node left: a point that it shared may be the first one
            // that another Node owns.
            if ring.has_room() && !ring.unassigned.is_empty() {
                self.pending_rings.insert(ring_id);
            }
            if was_disrupted && !ring.is_disrupted(self.unready_share) {
                recovered.push(ring_id);
            }
        }

        for ring in recovered {
            self.mark_unready_nodes_dirty(ring);
        }
        self.update_ring_loads(id);
        if !self.nodes[id].hosted.is_empty() {
            self.dirty_nodes.insert(id);
        }
    }

    fn mark_dirty_if_overloaded(&mut self, id: usize) {
        let node = &self.nodes[id];
        if node.load() > node.capacity(self.default_capacity) {
            self.dirty_nodes.insert(id);
        }
    }

    /// A ring has 50 points for each Node, so only a pool with an address gets one. The pool keeps
    /// it without addresses, or an Egress that comes and goes would build it each time.
    fn update_pool_ring(&mut self, id: usize) {
        if self.defers_rings {
            return;
        }

        let pool = &self.pools[id];
        let key = self.ring_key(pool);
        if key.as_ref() == pool.ring.map(|ring| &self.rings[ring].key) {
            return;
        }

        let ring = match key {
            Some(key) if !pool.addresses.is_empty() => Some(self.intern_ring(&key)),
            _ => None,
        };
        self.set_pool_ring(id, ring);
    }

    fn set_pool_ring(&mut self, id: usize, ring: Option<usize>) {
        self.needs_recompute = true;
        let former = std::mem::replace(&mut self.pools[id].ring, ring);
        if let Some(ring) = ring {
            self.rings[ring].pools += 1;
        }
        for address in self.pools[id].addresses.clone() {
            let order = &self.addresses[address].order;
            let unassigned = match former {
                Some(ring) => self.rings[ring].unassigned.remove(order),
                None => self.unpooled.remove(order),
            };
            if unassigned.is_some() {
                self.mark_unassigned(address);
            }
            self.dirty_nodes.extend(self.addresses[address].node);
        }
        if let Some(former) = former {
            self.rings[former].pools -= 1;
            self.remove_ring_if_unused(former);
        }
    }

    fn intern_node(&mut self, name: &Name) -> usize {
        if let Some(id) = self.node_ids.get(name) {
            return *id;
        }
        let id = self.nodes.insert(Node::new(name.clone()));
        self.node_ids.insert(name.clone(), id);
        id
    }

    fn intern_pool(&mut self, name: &Name) -> usize {
        if let Some(id) = self.pool_ids.get(name) {
            return *id;
        }
        let id = self.pools.insert(Pool {
            name: name.clone(),
            selector: None,
            ring: None,
            addresses: Vec::new(),
        });
        self.pool_ids.insert(name.clone(), id);
        id
    }

    fn intern_egress(&mut self, name: &Name) -> usize {
        if let Some(id) = self.egress_ids.get(name) {
            return *id;
        }
        let id = self.egresses.insert(Egress {
            name: name.clone(),
            addresses: Vec::new(),
        });
        self.egress_ids.insert(name.clone(), id);
        id
    }

    fn intern_ring(&mut self, key: &RingKey) -> usize {
        if let Some(id) = self.ring_ids.get(key) {
            return *id;
        }
        let id = self.rings.insert(Ring::new(key.clone()));
        self.ring_ids.insert(key.clone(), id);
        self.labels.add_ring(id, &key.selector);

        for node in self.labels.list_nodes(id) {
            self.count_if_left_out(node, id, 1);
            if self.nodes[node].belongs_in_ring(key) {
                let room = self.has_room(node);
                let seat = self.rings[id].add_node(node, &self.nodes, room);
                self.nodes[node]
                    .seats
                    .push(RingMembership { ring: id, seat });
            } else if self.nodes[node].is_unready_for(key) {
                self.nodes[node].unready_in.push(id);
                self.rings[id].unready += 1;
            }
        }
        id
    }

    pub(super) fn remove_node_if_unused(&mut self, id: usize) {
        let node = &self.nodes[id];
        if node.input.is_none() && node.hosted.is_empty() {
            self.node_ids.remove(&node.name);
            self.nodes.remove(id);
            self.dirty_nodes.remove(&id);
        }
    }

    fn remove_pool_if_unused(&mut self, id: usize) {
        let pool = &self.pools[id];
        if pool.selector.is_none() && pool.addresses.is_empty() {
            self.pool_ids.remove(&pool.name);
            self.pools.remove(id);
        }
    }

    fn remove_ring_if_unused(&mut self, id: usize) {
        if self.rings[id].pools > 0 {
            return;
        }
        let ring = self.rings.remove(id);
        self.ring_ids.remove(&ring.key);
        self.pending_rings.remove(&id);
        for node in self.labels.list_nodes(id) {
            self.nodes[node].seats.retain(|seat| seat.ring != id);
            self.nodes[node].unready_in.retain(|ring| *ring != id);
        }
        self.labels.remove_ring(id);
    }
}

#[test]
fn a_pool_gets_its_ring_with_its_first_address_and_keeps_it() {
    let mut scheduler = Scheduler::default();
    let mut selector = Selector::default();
    for pool in ["a", "b", "c"].map(Name::from) {
        selector.match_labels.insert("pool".into(), pool.clone());
        scheduler.put_pool(&pool, &selector);
    }
    assert_eq!(scheduler.rings.len(), 0);

    let ip = IpAddr::from([10, 0, 0, 1]);
    let created = crate::row::CreationKey {
        seconds: 0,
        revision: 0,
        name: "web".into(),
    };
    let input = AddressInput {
        egress: "web".into(),
        order: (created, 0),
        pool: "b".into(),
        at: None,
    };
    scheduler.put_address(ip, input);
    assert_eq!(scheduler.rings.len(), 1);

    scheduler.remove_address(ip);
    assert_eq!(scheduler.rings.len(), 1);
    scheduler.remove_pool("b");
    assert_eq!(scheduler.rings.len(), 0);
}
