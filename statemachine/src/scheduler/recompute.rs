//! The `consistent-hash` policy, which recomputes every placement from scratch.

use super::Scheduler;
use super::decision::Decision;
use crate::change::MoveReason;
use crate::settings::Policy;

/// The previous Node of each address, in order.
type Before = Vec<(u32, Option<u32>)>;

impl Scheduler {
    /// Recomputes the placement of all addresses, in order, as if there were no placements: R11.29 to R11.33. It does
    /// nothing under the other policies, or if nothing changed since the last time. At most `most` addresses move.
    /// [`Scheduler::is_behind`] says whether more are due.
    ///
    /// Returns only what differs, in the order of addresses.
    pub fn recompute(&mut self, most: usize) -> Vec<Decision> {
        if self.policy != Policy::ConsistentHash || !std::mem::take(&mut self.stale) {
            return Vec::new();
        }
        let before = self.place_all();
        let mut decisions = Vec::new();
        let differs = before.into_iter().filter(|(address, from)| *from != self.addresses[*address].node);
        for (address, from) in differs.collect::<Before>() {
            if decisions.len() == most {
                self.stale = true;
                self.take_back(address, from);
            } else {
                self.dirty.extend(from);
                let left = from.map(|node| {
                    let why = self.impossible(address, node).unwrap_or(MoveReason::Recomputed);
                    (self.nodes[node].name.clone(), why)
                });
                decisions.push(self.decision(address, left));
            }
        }
        for node in std::mem::take(&mut self.dirty) {
            self.forget_if_gone(node);
        }
        self.awake.clear();
        decisions
    }

    fn take_back(&mut self, address: u32, from: Option<u32>) {
        match (self.detach(address), from) {
            (Some(_), Some(node)) => self.attach(address, node),
            (Some(_), None) => self.make_homeless(address),
            (None, Some(node)) => self.put_on(address, node),
            (None, None) => {}
        }
    }

    /// Empties all Nodes and fills them again. Addresses whose pool is gone come first: R11.38.
    fn place_all(&mut self) -> Before {
        let before: Before = self.order.values().map(|id| (*id, self.addresses[*id].node.take())).collect();
        self.empty_nodes();
        let (orphans, others): (Vec<_>, Vec<_>) =
            before.iter().partition(|(address, _)| self.ring_of(*address).is_none());
        for (address, from) in orphans {
            let stays = |node: &u32| self.has_room(*node) && self.impossible(address, *node).is_none();
            self.put_back(address, from, from.filter(stays));
        }
        for (address, from) in others {
            let to = self.choose(address);
            self.put_back(address, from, to);
        }
        before
    }

    fn has_room(&self, node: u32) -> bool {
        let node = &self.nodes[node];
        node.load() < node.capacity(self.default_capacity)
    }

    fn empty_nodes(&mut self) {
        let loaded: Vec<u32> = self.nodes.iter().filter(|(_, node)| !node.on.is_empty()).map(|(id, _)| id).collect();
        for node in loaded {
            self.nodes[node].on.clear();
            self.load_changed(node);
        }
    }

    /// Places an address on `to`, or on no Node. `from` is the emptied Node on which it was, if it was on any.
    fn put_back(&mut self, address: u32, from: Option<u32>, to: Option<u32>) {
        match (from, to) {
            (None, Some(node)) => self.put_on(address, node),
            (Some(_), Some(node)) => self.attach(address, node),
            (Some(_), None) => self.make_homeless(address),
            (None, None) => {}
        }
    }
}
