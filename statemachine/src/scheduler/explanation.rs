//! Explains why an egress IP is unassigned (R11.4).

use std::net::IpAddr;

use super::Scheduler;
use crate::Name;
use crate::outcome::Ineligible;

/// How many Nodes fail which test for an address, and which test each Node fails first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    /// Nodes that are not ready.
    pub not_ready: u32,
    /// Nodes whose agents have no active session.
    pub no_agent: u32,
    /// Nodes that do not run Linux.
    pub not_linux: u32,
    /// Nodes that the pool's selector does not match, whatever other tests they fail. If the pool
    /// is unknown, these are all Nodes.
    pub selector_mismatch: u32,
    /// Nodes that are drained.
    pub drained: u32,
    /// Nodes that are excluded from the pool.
    pub excluded: u32,
    /// Nodes without room.
    pub at_capacity: u32,
    /// Nodes that pass every test. An address can be without a Node all the same, if each point of
    /// these Nodes belongs to a Node with a smaller name.
    pub eligible: u32,
    /// Whether it stays on a Node that is not ready, because most of the pool's Nodes are not:
    /// R11.24.
    pub stays: bool,
    /// Each Node by name, and the first test that it fails.
    pub nodes: Vec<(Name, Option<Ineligible>)>,
}

impl Explanation {
    /// The count of the Nodes that fail this test first, or that pass all.
    pub(super) fn count_mut(&mut self, why: Option<&Ineligible>) -> &mut u32 {
        match why {
            None => &mut self.eligible,
            Some(Ineligible::NotReady) => &mut self.not_ready,
            Some(Ineligible::NoAgent) => &mut self.no_agent,
            Some(Ineligible::NotLinux) => &mut self.not_linux,
            Some(Ineligible::SelectorMismatch) => &mut self.selector_mismatch,
            Some(Ineligible::Drained) => &mut self.drained,
            Some(Ineligible::Excluded) => &mut self.excluded,
            Some(Ineligible::AtCapacity { .. }) => &mut self.at_capacity,
        }
    }

    /// The count of a ring's members with room, or of those without.
    pub(super) fn member_count_mut(&mut self, has_room: bool) -> &mut u32 {
        if has_room {
            &mut self.eligible
        } else {
            &mut self.at_capacity
        }
    }
}

impl Scheduler {
    /// The counts of [`Scheduler::explain`] for an address without a Node, in constant time. It
    /// lists no Node. `None` if there is no such address.
    pub fn count_nodes(&self, ip: IpAddr) -> Option<Explanation> {
        let ring = self.ring_of(*self.address_ids.get(&ip)?);
        let mut counts = ring.map_or_default(|ring| self.rings[ring].selected.clone());

        let selected = counts.not_ready
            + counts.no_agent
            + counts.not_linux
            + counts.drained
            + counts.excluded
            + counts.at_capacity
            + counts.eligible;
        counts.selector_mismatch = self.labels.count_nodes() - selected;
        Some(counts)
    }

    /// Explains an address as things are now. `None` if there is no such address.
    pub fn explain(&self, ip: IpAddr) -> Option<Explanation> {
        let address = *self.address_ids.get(&ip)?;
        let stays = self.addresses[address]
            .node
            .is_some_and(|node| self.stays_on_unready_node(address, node));
        let mut explanation = Explanation {
            stays,
            ..Explanation::default()
        };
        let selector = self
            .ring_of(address)
            .map(|ring| &self.rings[ring].key.selector);

        for (name, id) in &self.node_ids {
            let Some(input) = &self.nodes[*id].input else {
                continue;
            };

            // Repairing a Node that the pool does not select would not help.
            let why = if selector.is_some_and(|selector| selector.matches(&input.labels)) {
                self.why_ineligible(address, *id)
            } else {
                Some(Ineligible::SelectorMismatch)
            };
            *explanation.count_mut(why.as_ref()) += 1;
            explanation.nodes.push((name.clone(), why));
        }
        Some(explanation)
    }

    /// The first test that a Node fails for an address: R11.1.
    pub(super) fn why_ineligible(&self, address: usize, node: usize) -> Option<Ineligible> {
        let id = node;
        let node = &self.nodes[node];
        let selector = self
            .ring_of(address)
            .map(|ring| &self.rings[ring].key.selector);
        if let Some(why) = node.why_ineligible(selector, Some(self.pool_of(address))) {
            return Some(why);
        }
        let carried = node.load();
        let capacity = node.capacity(self.default_capacity);
        let there = self.addresses[address].node == Some(id);
        (carried >= capacity && !there).then_some(Ineligible::AtCapacity { carried, capacity })
    }
}
