//! The egress IP scheduler, which assigns egress IPs to Nodes (`spec/11-placement.md`,
//! `spec/12-operators.md`).
//!
//! [`Scheduler`] is an in-memory index derived from the rows: Nodes, the node selectors of pools,
//! and egress IPs. It returns its placements as [`Decision`]s, and must never know about rows or
//! revisions. Decisions depend on the declared objects and the current placements, never on the
//! order of updates, so a scheduler rebuilt from the rows decides exactly like the one that it
//! replaces.
//!
//! Pools with equal selectors share a hash ring, except that a pool with an excluded Node has its
//! own. Work is proportional to the change. A Node that joins, leaves, fills up or regains capacity
//! touches only its own ring points, and placing an IP searches only Nodes with spare capacity.
//!
//! `declare` takes updates, `place` and `recompute` make the decisions, and `operate` has the
//! operator commands.

mod address;
mod bitmap;
mod check;
mod decision;
mod declare;
mod explanation;
mod label_index;
mod levels;
mod node;
mod operate;
mod place;
mod recompute;
mod ring;
mod ring_points;
mod zones;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

use slab::Slab;

pub use self::address::AddressInput;
pub use self::decision::Decision;
pub use self::explanation::Explanation;
pub use self::node::NodeInput;
pub use self::zones::zone;

use self::address::{Address, Egress, Order, Pool};
use self::label_index::LabelIndex;
use self::node::{LARGEST_CAPACITY, Node, RingKey};
use self::ring::Ring;
use crate::Name;
use crate::session::Life;
use crate::settings::{Policy, Settings};

/// Only for look-ups. Its order is never visible, and its hasher has no random key.
type Lookup<K> = HashMap<K, usize, BuildHasherDefault<DefaultHasher>>;

/// Places egress IPs on Nodes.
///
/// Inside, names are turned into ids, which are the keys of slabs. A slab reuses the ids of removed
/// values, so an id says nothing about order or age, and must never decide anything that is visible
/// outside.
#[derive(Clone, Debug)]
pub struct Scheduler {
    policy: Policy,
    default_capacity: u32,
    unready_share: u32,
    /// The Egresses whose addresses go to different zones, with or without an address.
    zonal: BTreeSet<Name>,
    prefers_zoned_nodes: bool,
    nodes: Slab<Node>,
    node_ids: BTreeMap<Name, usize>,
    pools: Slab<Pool>,
    pool_ids: Lookup<Name>,
    rings: Slab<Ring>,
    ring_ids: BTreeMap<RingKey, usize>,
    labels: LabelIndex,
    /// How many Nodes are excluded from each pool, declared or not. No count is 0.
    exclusions: BTreeMap<Name, u32>,
    egresses: Slab<Egress>,
    egress_ids: Lookup<Name>,
    addresses: Slab<Address>,
    address_ids: Lookup<IpAddr>,
    /// All addresses in their order.
    order: BTreeMap<Order, usize>,
    /// Addresses without a Node whose pool is not declared.
    unpooled: BTreeMap<Order, usize>,
    /// Nodes on which a placement may have become impossible since the last placement pass.
    dirty_nodes: BTreeSet<usize>,
    /// Rings that may have both spare capacity and unassigned addresses.
    pending_rings: BTreeSet<usize>,
    /// Whether anything changed since the last recomputation.
    needs_recompute: bool,
    /// Whether pools get no ring for now: see [`Scheduler::defer_rings`].
    defers_rings: bool,
}

impl Default for Scheduler {
    /// The policy and capacity of the ledger's default settings.
    fn default() -> Scheduler {
        Scheduler::new(Policy::Sticky, LARGEST_CAPACITY)
    }
}

impl Scheduler {
    /// A scheduler that knows nothing yet. `default_capacity` is how many addresses a Node without
    /// a capacity of its own may host. It is clamped to 0..=255.
    pub fn new(policy: Policy, default_capacity: u32) -> Scheduler {
        Scheduler {
            policy,
            default_capacity: default_capacity.min(LARGEST_CAPACITY),
            unready_share: Settings::DEFAULT.unready_share,
            zonal: BTreeSet::new(),
            prefers_zoned_nodes: false,
            nodes: Slab::new(),
            node_ids: BTreeMap::new(),
            pools: Slab::new(),
            pool_ids: Lookup::default(),
            rings: Slab::new(),
            ring_ids: BTreeMap::new(),
            labels: LabelIndex::default(),
            exclusions: BTreeMap::new(),
            egresses: Slab::new(),
            egress_ids: Lookup::default(),
            addresses: Slab::new(),
            address_ids: Lookup::default(),
            order: BTreeMap::new(),
            unpooled: BTreeMap::new(),
            dirty_nodes: BTreeSet::new(),
            pending_rings: BTreeSet::new(),
            needs_recompute: true,
            defers_rings: false,
        }
    }

    /// The policy in effect.
    pub fn policy(&self) -> Policy {
        self.policy
    }

    /// Where an address is, and whether it is pinned there.
    pub fn placement(&self, ip: IpAddr) -> Option<(Name, bool)> {
        let address = &self.addresses[*self.address_ids.get(&ip)?];
        Some((self.nodes[address.node?].name.clone(), address.pinned))
    }

    /// The declared input of an address, without its placement.
    pub fn declared(&self, ip: IpAddr) -> Option<AddressInput> {
        let address = &self.addresses[*self.address_ids.get(&ip)?];
        Some(AddressInput {
            egress: self.egresses[address.egress].name.clone(),
            order: (address.order.created.clone(), address.order.position),
            pool: self.pools[address.pool].name.clone(),
            at: None,
        })
    }

    /// All pinned addresses, in order.
    pub fn pinned(&self) -> Vec<IpAddr> {
        let pinned = self
            .order
            .iter()
            .filter(|(_, id)| self.addresses[**id].pinned);
        pinned.map(|(order, _)| order.ip).collect()
    }

    /// Whether an address is pinned to its Node.
    pub fn is_pinned(&self, ip: IpAddr) -> bool {
        self.address_ids
            .get(&ip)
            .is_some_and(|id| self.addresses[*id].pinned)
    }

    /// Whether a Node is live; `None` if it is not declared.
    pub fn life(&self, node: &str) -> Option<Life> {
        self.nodes[*self.node_ids.get(node)?].life()
    }

    /// How many addresses a Node hosts.
    pub fn load(&self, node: &str) -> u32 {
        self.node_ids
            .get(node)
            .map_or(0, |id| self.nodes[*id].load())
    }

    /// How many addresses a Node may host; `None` if it is not declared.
    pub fn capacity(&self, node: &str) -> Option<u32> {
        let node = &self.nodes[*self.node_ids.get(node)?];
        node.input
            .as_ref()
            .map(|_| node.capacity(self.default_capacity))
    }

    /// The addresses that a Node hosts, in order.
    pub fn addresses_on(&self, node: &str) -> Vec<IpAddr> {
        let Some(id) = self.node_ids.get(node) else {
            return Vec::new();
        };
        self.hosted_address_ids(*id)
            .into_iter()
            .map(|address| self.addresses[address].order.ip)
            .collect()
    }

    /// All addresses without a Node, in order.
    pub fn unassigned(&self) -> Vec<IpAddr> {
        let rings = self.rings.iter().map(|(_, ring)| &ring.unassigned);
        let mut homeless: Vec<&Order> = rings
            .chain([&self.unpooled])
            .flat_map(BTreeMap::keys)
            .collect();
        homeless.sort_unstable();
        homeless.into_iter().map(|order| order.ip).collect()
    }

    /// How many addresses have no Node.
    pub fn unassigned_count(&self) -> usize {
        self.rings
            .iter()
            .map(|(_, ring)| ring.unassigned.len())
            .sum::<usize>()
            + self.unpooled.len()
    }

    /// The ids of the addresses on a Node, in order.
    fn hosted_address_ids(&self, node: usize) -> Vec<usize> {
        let mut carried = self.nodes[node].hosted.clone();
        carried.sort_unstable_by(|a, b| self.addresses[*a].order.cmp(&self.addresses[*b].order));
        carried
    }

    /// The ring of an address's pool, if the pool is declared.
    fn ring_of(&self, address: usize) -> Option<usize> {
        self.pools[self.addresses[address].pool].ring
    }

    fn pool_of(&self, address: usize) -> &Name {
        &self.pools[self.addresses[address].pool].name
    }

    /// The key of the ring to which a pool belongs now. `None` if the pool is not declared.
    fn ring_key(&self, pool: &Pool) -> Option<RingKey> {
        let has_exclusions = self.exclusions.contains_key(&pool.name);
        Some(RingKey {
            selector: pool.selector.clone()?,
            pool: has_exclusions.then(|| pool.name.clone()),
        })
    }

    /// The Nodes that host another address of the same Egress.
    fn sibling_nodes(&self, address: usize) -> Vec<usize> {
        let siblings = &self.egresses[self.addresses[address].egress].addresses;
        siblings
            .iter()
            .filter(|other| **other != address)
            .filter_map(|other| self.addresses[*other].node)
            .collect()
    }

    /// The Node to which an address without one goes: R11.13, R11.14, R11.16, R11.43, R11.45.
    fn choose_node(&self, address: usize) -> Option<usize> {
        let mut lists = self
            .list_skipped_zones(address)
            .into_iter()
            .chain([Vec::new()]);
        lists.find_map(|zones| self.choose_node_outside_zones(address, &zones, self.policy))
    }

    /// Prefers Nodes without a sibling.
    fn choose_node_outside_zones(
        &self,
        address: usize,
        zones: &[Option<&Name>],
        policy: Policy,
    ) -> Option<usize> {
        let ring = &self.rings[self.ring_of(address)?];
        let is_outside = |node: usize| !self.is_in_zones(node, zones);
        // Checking each Node is much cheaper than a walk along the ring that finds none.
        if !zones.is_empty() && !ring.nodes_with_room().any(is_outside) {
            return None;
        }
        let key = self.addresses[address].key;
        let find = |passed: &[usize]| {
            let wanted = |node: usize| is_outside(node) && !passed.contains(&node);
            if policy == Policy::Spread {
                ring.find_least_loaded_node(key, wanted, &self.nodes)
            } else {
                ring.find_first_node(key, wanted)
            }
        };
        find(&self.sibling_nodes(address)).or_else(|| find(&[]))
    }

    /// Puts an address without a Node on one.
    fn assign(&mut self, address: usize, node: usize) {
        let order = &self.addresses[address].order;
        match self.pools[self.addresses[address].pool].ring {
            Some(ring) => self.rings[ring].unassigned.remove(order),
            None => self.unpooled.remove(order),
        };
        self.add_to_node(address, node);
    }

    /// Takes an address from its Node, and ends its pin. Returns the Node.
    fn unplace(&mut self, address: usize) -> Option<usize> {
        let node = self.remove_from_node(address)?;
        self.mark_unassigned(address);
        Some(node)
    }

    fn mark_unassigned(&mut self, address: usize) {
        let order = self.addresses[address].order.clone();
        let Some(id) = self.ring_of(address) else {
            self.unpooled.insert(order, address);
            return;
        };
        let ring = &mut self.rings[id];
        ring.unassigned.insert(order, address);
        if ring.has_room() {
            self.pending_rings.insert(id);
        }
    }

    fn add_to_node(&mut self, address: usize, node: usize) {
        let on = &mut self.nodes[node].hosted;
        self.addresses[address].node = Some(node);
        self.addresses[address].slot = on.len();
        on.push(address);
        self.update_ring_loads(node);
    }

    fn remove_from_node(&mut self, address: usize) -> Option<usize> {
        let left = &mut self.addresses[address];
        let node = left.node.take()?;
        left.pinned = false;
        let slot = left.slot;
        let on = &mut self.nodes[node].hosted;
        on.swap_remove(slot);
        if let Some(moved) = on.get(slot) {
            self.addresses[*moved].slot = slot;
        }
        self.update_ring_loads(node);
        Some(node)
    }

    fn update_ring_loads(&mut self, node: usize) {
        let node = &self.nodes[node];
        let load = node.load();
        let room = load < node.capacity(self.default_capacity);
        for seat in &node.seats {
            let ring = &mut self.rings[seat.ring];
            let had_room = ring.has_room();
            ring.set_load(seat.seat, &node.points, load, room);
            if !had_room && ring.has_room() && !ring.unassigned.is_empty() {
                self.pending_rings.insert(seat.ring);
            }
        }
    }
}
