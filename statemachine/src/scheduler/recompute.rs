//! The `consistent-hash` policy, which recomputes every placement from scratch.

use super::Scheduler;
use super::decision::Decision;
use crate::change::MoveReason;
use crate::settings::Policy;

/// The previous Node of each address, in order.
type PreviousPlacements = Vec<(usize, Option<usize>)>;

impl Scheduler {
    /// Recomputes the placement of all addresses, in order, as if there were no placements: R11.29
    /// to R11.33. It does nothing under the other policies, or if nothing changed since the last
    /// time. At most `most` addresses move. [`Scheduler::is_behind`] says whether more are due.
    ///
    /// Returns only what differs, in the order of addresses.
    pub fn recompute(&mut self, most: usize) -> Vec<Decision> {
        if self.policy != Policy::ConsistentHash || !std::mem::take(&mut self.needs_recompute) {
            return Vec::new();
        }
        let before = self.place_all();
        let mut decisions = Vec::new();
        let differs = before
            .into_iter()
            .filter(|(address, from)| *from != self.addresses[*address].node);
        for (address, from) in differs.collect::<PreviousPlacements>() {
            if decisions.len() == most {
                self.needs_recompute = true;
                self.restore_placement(address, from);
            } else {
                self.dirty_nodes.extend(from);
                let left = from.map(|node| {
                    let why = self
                        .eviction_reason(address, node)
                        .unwrap_or(MoveReason::Recomputed);
                    (self.nodes[node].name.clone(), why)
                });
                decisions.push(self.build_decision(address, left));
            }
        }
        for node in std::mem::take(&mut self.dirty_nodes) {
            self.remove_node_if_unused(node);
        }
        self.pending_rings.clear();
        decisions
    }

    fn restore_placement(&mut self, address: usize, from: Option<usize>) {
        match (self.remove_from_node(address), from) {
            (Some(_), Some(node)) => self.add_to_node(address, node),
            (Some(_), None) => self.mark_unassigned(address),
            (None, Some(node)) => self.assign(address, node),
            (None, None) => {}
        }
    }

    /// Empties all Nodes and fills them again. Addresses whose pool is gone come first: R11.38.
    fn place_all(&mut self) -> PreviousPlacements {
        let before: PreviousPlacements = self
            .order
            .values()
            .map(|id| (*id, self.addresses[*id].node.take()))
            .collect();
        self.clear_all_nodes();
        let (orphans, others): (Vec<_>, Vec<_>) = before
            .iter()
            .partition(|(address, _)| self.ring_of(*address).is_none());
        for (address, from) in orphans {
            let stays = |node: &usize| {
                self.has_room(*node) && self.eviction_reason(address, *node).is_none()
            };
            self.reassign(address, from, from.filter(stays));
        }
        for (address, from) in others {
            let to = self.choose_node(address);
            self.reassign(address, from, to);
        }
        before
    }

    pub(super) fn has_room(&self, node: usize) -> bool {
        let node = &self.nodes[node];
        node.load() < node.capacity(self.default_capacity)
    }

    fn clear_all_nodes(&mut self) {
        let loaded: Vec<usize> = self
            .nodes
            .iter()
            .filter(|(_, node)| !node.hosted.is_empty())
            .map(|(id, _)| id)
            .collect();
        for node in loaded {
            self.nodes[node].hosted.clear();
            self.update_ring_loads(node);
        }
    }

    /// Places an address on `to`, or on no Node. `from` is the emptied Node on which it was, if it
    /// was on any.
    fn reassign(&mut self, address: usize, from: Option<usize>, to: Option<usize>) {
        match (from, to) {
            (None, Some(node)) => self.assign(address, node),
            (Some(_), Some(node)) => self.add_to_node(address, node),
            (Some(_), None) => self.mark_unassigned(address),
            (None, None) => {}
        }
    }
}
