//! The consistent hash ring of the Nodes that match one node selector (R11.6 to R11.9).

use std::collections::BTreeMap;

use slab::Slab;

use super::address::Order;
use super::explanation::Explanation;
use super::levels::Levels;
use super::node::{Node, RingKey};
use super::ring_points::{Insertion, Removal, RingPoints};

/// The Nodes that pass all tests for a key but that of capacity. They are its *members*, each with
/// its points.
#[derive(Clone, Debug)]
pub(super) struct Ring {
    pub key: RingKey,
    /// How many pools have this key.
    pub pools: u32,
    /// Nodes that would be members if they were ready.
    pub unready: u32,
    /// How many of the Nodes that the selector matches fail which test. The ring counts its
    /// members, and the scheduler the others.
    pub selected: Explanation,
    /// Addresses of these pools without a Node.
    pub unassigned: BTreeMap<Order, usize>,
    circle: RingPoints,
    members: Slab<Member>,
    /// Members with room and a point of their own, which are those that a search can find.
    levels: Levels,
}

#[derive(Clone, Debug)]
struct Member {
    node: usize,
    load: u32,
    room: bool,
    /// How many of its points are its own. A Node can share all its points with one of a smaller
    /// name. CRC-32 is linear, so two names of one length and one hash have all points in common.
    owned: usize,
    /// Its slot in its level, while it is in one.
    slot: Option<usize>,
}

impl Ring {
    pub fn new(key: RingKey) -> Ring {
        Ring {
            key,
            pools: 0,
            unready: 0,
            selected: Explanation::default(),
            unassigned: BTreeMap::new(),
            circle: RingPoints::new(),
            members: Slab::new(),
            levels: Levels::new(),
        }
    }

    /// Whether so many Nodes are not ready that placements stay on them: R11.24 to R11.27. `share`
    /// is in percent.
    pub fn is_disrupted(&self, share: u32) -> bool {
        let all = self.unready as usize + self.members.len();
        let unready = self.unready as usize;
        unready == all || (unready > 2 && unready * 100 >= share as usize * all)
    }

    /// Whether any address of these pools can be placed.
    pub fn has_room(&self) -> bool {
        !self.levels.is_empty()
    }

    /// Adds a Node. Returns its seat.
    pub fn add_node(&mut self, node: usize, nodes: &Slab<Node>, room: bool) -> usize {
        *self.selected.member_count_mut(room) += 1;
        let new = &nodes[node];
        let seat = self.members.insert(Member {
            node,
            load: new.load(),
            room,
            owned: 0,
            slot: None,
        });
        for &point in &new.points {
            let members = &self.members;
            let precedes = |other: usize| new.name < nodes[members[other].node].name;
            let Insertion::Owned { before } = self.circle.insert(point, seat, precedes) else {
                continue;
            };
            self.members[seat].owned += 1;
            self.circle.set_open(point, seat, room);
            if let Some(other) = before {
                self.members[other].owned -= 1;
                self.update_level(other);
            }
        }
        self.update_level(seat);
        seat
    }

    /// Takes a Node out of the ring.
    pub fn remove_node(&mut self, seat: usize, points: &[u32]) {
        self.remove_from_level(seat);
        for &point in points {
            let Removal::Owned {
                next_owner: Some(next_owner),
            } = self.circle.remove(point, seat)
            else {
                continue;
            };
            self.members[next_owner].owned += 1;
            self.circle
                .set_open(point, next_owner, self.members[next_owner].room);
            self.update_level(next_owner);
        }
        let member = self.members.remove(seat);
        *self.selected.member_count_mut(member.room) -= 1;
    }

    /// A member's load, or whether it has room, changed.
    pub fn set_load(&mut self, seat: usize, points: &[u32], load: u32, room: bool) {
        self.remove_from_level(seat);
        let member = &mut self.members[seat];
        member.load = load;
        if member.room != room {
            *self.selected.member_count_mut(member.room) -= 1;
            *self.selected.member_count_mut(room) += 1;
            member.room = room;
            for &point in points {
                self.circle.set_open(point, seat, room);
            }
        }
        self.update_level(seat);
    }

    fn remove_from_level(&mut self, seat: usize) {
        let member = &mut self.members[seat];
        if let Some(slot) = member.slot.take()
            && let Some(moved) = self.levels.remove(member.load, slot)
        {
            self.members[moved].slot = Some(slot);
        }
    }

    /// Puts a member into its level if a search can find it, and takes it out otherwise.
    fn update_level(&mut self, seat: usize) {
        let member = &mut self.members[seat];
        if !(member.room && member.owned > 0) {
            self.remove_from_level(seat);
        } else if member.slot.is_none() {
            member.slot = Some(self.levels.insert(member.load, seat));
        }
    }

    /// The Nodes that a search can find.
    pub fn nodes_with_room(&self) -> impl Iterator<Item = usize> {
        self.levels
            .occupied()
            .flat_map(|level| self.levels.members_at(level))
            .map(|seat| self.members[*seat].node)
    }

    /// The first Node with room from this key on that is `wanted`.
    pub fn find_first_node(&self, key: u32, wanted: impl Fn(usize) -> bool) -> Option<usize> {
        if self.levels.is_empty() {
            return None;
        }
        self.circle
            .find_open_member(key, |seat| wanted(self.members[seat].node))
            .map(|seat| self.members[seat].node)
    }

    /// The `wanted` Node with room that hosts the fewest addresses. Of several, it is the first
    /// from this key on.
    pub fn find_least_loaded_node(
        &self,
        key: u32,
        wanted: impl Fn(usize) -> bool,
        nodes: &Slab<Node>,
    ) -> Option<usize> {
        let seat = self
            .levels
            .occupied()
            .find_map(|level| self.find_first_at_level(level, key, &wanted, nodes))?;
        Some(self.members[seat].node)
    }

    pub fn lowest_load(&self) -> Option<u32> {
        self.levels.occupied().next()
    }

    fn find_first_at_level(
        &self,
        level: u32,
        key: u32,
        wanted: impl Fn(usize) -> bool,
        nodes: &Slab<Node>,
    ) -> Option<usize> {
        let list = self.levels.members_at(level);
        let wanted =
            |seat: usize| self.members[seat].load == level && wanted(self.members[seat].node);
        // This ends at the first wanted Node, and saves the walk if a whole level is in a zone that
        // is taken.
        list.iter().find(|seat| wanted(**seat))?;
        // A walk along the ring meets a Node of this level after about `len / list` Nodes. If this
        // level has only a few, it is shorter to compute the distance of each.
        if list.len() * list.len() * 4 < self.levels.len() {
            return list
                .iter()
                .copied()
                .filter(|seat| wanted(*seat))
                .min_by_key(|seat| {
                    self.distance(*seat, key, &nodes[self.members[*seat].node].points)
                });
        }
        self.circle.find_open_member(key, wanted)
    }

    /// The distance along the ring from the key to a member's first own point.
    fn distance(&self, seat: usize, key: u32, points: &[u32]) -> u32 {
        let (before, behind) = points.split_at(points.partition_point(|point| *point < key));
        let own = behind
            .iter()
            .chain(before)
            .find(|point| self.circle.is_owned_by(**point, seat));
        own.expect("a member in a level has a point of its own")
            .wrapping_sub(key)
    }

    /// Returns the ring's inconsistencies.
    pub fn check(&self, nodes: &Slab<Node>, capacity: impl Fn(&Node) -> u32) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut points: Vec<(u32, &str, usize)> = Vec::new();
        for (seat, member) in &self.members {
            let node = &nodes[member.node];
            points.extend(node.points.iter().map(|hash| (*hash, &*node.name, seat)));
            if member.load != node.load() || member.room != (node.load() < capacity(node)) {
                wrong.push(format!(
                    "{} has {} addresses, a ring counts {}",
                    node.name,
                    node.load(),
                    member.load
                ));
            }
            let listed = member
                .slot
                .is_some_and(|slot| self.levels.members_at(member.load).get(slot) == Some(&seat));
            if listed != (member.room && member.owned > 0) {
                wrong.push(format!("{} is in the wrong level of a ring", node.name));
            }
        }

        let listed = self
            .members
            .iter()
            .filter(|(_, member)| member.slot.is_some())
            .count();
        if listed != self.levels.len() {
            wrong.push(format!(
                "a ring has {} Nodes with room, {listed} of them known",
                self.levels.len()
            ));
        }

        // Of the Nodes that share a point, the one with the smallest name owns it.
        points.sort_unstable();
        let mut expected = Vec::with_capacity(points.len());
        let mut owned_by_seat: BTreeMap<usize, usize> = BTreeMap::new();
        for sharers in points.chunk_by(|a, b| a.0 == b.0) {
            let (_, _, owner) = sharers[0];
            *owned_by_seat.entry(owner).or_default() += 1;
            for &(hash, _, seat) in sharers {
                expected.push((hash, seat, seat == owner && self.members[seat].room));
            }
        }
        if !self.circle.iter().eq(expected) || self.circle.count_inconsistent_buckets() > 0 {
            wrong.push("the points of a ring are not those of its Nodes".to_owned());
        }

        for (seat, member) in &self.members {
            let owned = owned_by_seat.get(&seat).copied().unwrap_or(0);
            if owned != member.owned {
                wrong.push(format!(
                    "{} owns {owned} points, a ring counts {}",
                    nodes[member.node].name, member.owned
                ));
            }
        }
        wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::NodeInput;
    use crate::session::Life;

    #[test]
    fn the_check_of_a_ring_of_5000_nodes_names_only_the_miscounted_one() {
        let mut nodes = Slab::new();
        let mut ring = Ring::new(RingKey::default());
        for i in 0..5_000 {
            let id = nodes.insert(Node::new(format!("node-{i}").into()));
            ring.add_node(id, &nodes, true);
        }
        ring.members[7].owned = 51;

        assert_eq!(
            ring.check(&nodes, |_| 1),
            ["node-7 owns 50 points, a ring counts 51"]
        );
    }

    /// Asking each Node of a level and walking the circle must find the same one, also behind the
    /// wrap.
    #[test]
    fn scanning_a_level_and_walking_the_ring_find_the_same_node() {
        let mut nodes = Slab::new();
        let mut ring = Ring::new(RingKey::default());
        for i in 0..200 {
            let mut node = Node::new(format!("node-{i}").into());
            node.input = Some(NodeInput {
                labels: [].into(),
                life: Life::Live,
                drained: false,
                excluded: [].into(),
                capacity: None,
            });
            node.hosted = if i % 40 == 0 { Vec::new() } else { vec![0] };
            let id = nodes.insert(node);
            ring.add_node(id, &nodes, true);
        }
        assert_eq!(
            (
                ring.levels.members_at(0).len(),
                ring.levels.members_at(1).len()
            ),
            (5, 195)
        );
        for passed in [&[][..], &[0, 40]] {
            for key in (0..4_096_u32).map(|i| i << 20).chain([u32::MAX]) {
                let wanted = |seat: usize| {
                    ring.members[seat].load == 0 && !passed.contains(&ring.members[seat].node)
                };
                let found =
                    ring.find_first_at_level(0, key, |node| !passed.contains(&node), &nodes);
                assert_eq!(found, ring.circle.find_open_member(key, wanted), "{key}");
            }
        }
    }
}
