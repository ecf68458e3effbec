//! Operator commands: pin and rebalance. Each requires a placement pass immediately before it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Scheduler;
use super::decision::Decision;
use crate::Name;
use crate::change::MoveReason;
use crate::outcome::Ineligible;
use crate::settings::Policy;

impl Scheduler {
    /// Puts an address on a Node if it is elsewhere, and pins it there: R12.1, R12.2. Siblings do
    /// not matter. An unknown Node counts as not live, and an unknown address changes nothing.
    /// Under `ConsistentHash` nothing changes either.
    pub fn pin(&mut self, ip: IpAddr, node: &str) -> Result<Option<Decision>, Ineligible> {
        let Some(&address) = self.address_ids.get(&ip) else {
            return Ok(None);
        };
        let &to = self.node_ids.get(node).ok_or(Ineligible::NotReady)?;
        if let Some(why) = self.why_ineligible(address, to) {
            return Err(why);
        }
        if self.policy == Policy::ConsistentHash {
            return Ok(None);
        }
        let elsewhere = self.addresses[address].node != Some(to);
        let decision = elsewhere.then(|| self.relocate(address, to, MoveReason::Pin));
        self.addresses[address].pinned = true;
        Ok(decision)
    }

    /// Ends a pin, and moves nothing. Returns whether there was one.
    pub fn unpin(&mut self, ip: IpAddr) -> bool {
        let Some(address) = self.address_ids.get(&ip) else {
            return false;
        };
        std::mem::take(&mut self.addresses[*address].pinned)
    }

    /// Moves addresses to Nodes that host fewer, one after the other: R12.10 to R12.12. If all
    /// eligible Nodes host siblings, an address can move to one of them only if its own Node hosts
    /// one, too.
    ///
    /// Returns the decisions in the order in which they were made. An address can move more than
    /// once. Under `ConsistentHash` there are none.
    pub fn rebalance(&mut self, max_moves: u32) -> Vec<Decision> {
        let mut decisions = Vec::new();
        if self.policy == Policy::ConsistentHash {
            return decisions;
        }
        let rank = |scheduler: &Scheduler, id: usize| {
            let node = &scheduler.nodes[id];
            (Reverse(node.load()), node.name.clone(), id)
        };
        let mut ranks: BTreeSet<(Reverse<u32>, Name, usize)> =
            self.node_ids.values().map(|id| rank(self, *id)).collect();
        for _ in 0..max_moves {
            let Some((address, from, to)) = self.next_rebalance_move(&ranks) else {
                break;
            };
            for id in [from, to] {
                ranks.remove(&rank(self, id));
            }
            decisions.push(self.relocate(address, to, MoveReason::Rebalance));
            for id in [from, to] {
                ranks.insert(rank(self, id));
            }
        }
        decisions
    }

    /// The next address to move, the Node that it leaves, and the one to which it goes.
    fn next_rebalance_move(
        &self,
        ranks: &BTreeSet<(Reverse<u32>, Name, usize)>,
    ) -> Option<(usize, usize, usize)> {
        let lowest = self
            .rings
            .iter()
            .filter_map(|(_, ring)| ring.lowest_load())
            .min()?;
        ranks
            .iter()
            .take_while(|(Reverse(load), ..)| *load >= lowest + 2)
            .find_map(|&(_, _, from)| {
                let target = |address: usize| {
                    Some((address, from, self.find_less_loaded_node(address, from)?))
                };
                self.hosted_address_ids(from).into_iter().find_map(target)
            })
    }

    /// The Node to which an address can move, if it is movable: R12.11, R12.18.
    fn find_less_loaded_node(&self, address: usize, own: usize) -> Option<usize> {
        let ring = &self.rings[self.ring_of(address)?];
        let enough = self.nodes[own].load().checked_sub(2)?;
        if self.addresses[address].pinned || ring.lowest_load()? > enough {
            return None;
        }
        let key = self.addresses[address].key;
        let passed = self.sibling_nodes(address);
        let zones = self
            .list_skipped_zones(address)
            .into_iter()
            .find(|zones| !self.is_in_zones(own, zones))
            .unwrap_or_default();
        let mut to = ring.find_least_loaded_node(
            key,
            |node| !self.is_in_zones(node, &zones) && !passed.contains(&node),
            &self.nodes,
        );
        if to.is_none() && passed.contains(&own) {
            to = ring.find_least_loaded_node(
                key,
                |node| !self.is_in_zones(node, &zones),
                &self.nodes,
            );
        }
        to.filter(|to| self.nodes[*to].load() <= enough)
    }

    pub(super) fn relocate(&mut self, address: usize, to: usize, why: MoveReason) -> Decision {
        let from = self.addresses[address]
            .node
            .map(|node| self.nodes[node].name.clone());
        self.needs_recompute = true;
        match self.remove_from_node(address) {
            Some(_) => self.add_to_node(address, to),
            None => self.assign(address, to),
        }
        Decision {
            why,
            ..self.build_decision(address, from.map(|from| (from, why)))
        }
    }
}
