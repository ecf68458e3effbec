//! Which Node hosts which egress IP: `spec/11-placement.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::outcome::Ineligible;
use holdfast_statemachine::row::{EgressItemRow, PlacementRow, Policy, Stamp};
use holdfast_statemachine::session::Life;
use holdfast_statemachine::{Cause, Event, Name, PoolId, PoolKind};

use super::Model;

impl Model {
    /// All granted egress IPs in order (R11.5), with their Egress and pool.
    pub(super) fn in_order(&self) -> Vec<(IpAddr, Name, PoolId)> {
        let mut all = Vec::new();
        for (name, row) in &self.egresses {
            for (i, item) in row.items.iter().enumerate() {
                if let (Some(address), Some(pool)) = (item.granted(), &item.pool) {
                    let pool = PoolId {
                        kind: PoolKind::ExternalIpPool,
                        name: pool.clone(),
                    };
                    all.push((row.created.clone(), i, address, name.clone(), pool));
                }
            }
        }
        all.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
        all.into_iter()
            .map(|(_, _, address, name, pool)| (address, name, pool))
            .collect()
    }

    pub(super) fn where_all_are(&self) -> BTreeMap<IpAddr, Name> {
        self.placements
            .iter()
            .map(|(address, row)| (*address, row.node.clone()))
            .collect()
    }

    /// What a Node hosts, in order.
    pub(super) fn carried_by(&self, node: &Name) -> Vec<IpAddr> {
        let on_node = |address: &IpAddr| {
            self.placements
                .get(address)
                .is_some_and(|row| row.node == *node)
        };
        self.in_order()
            .into_iter()
            .map(|(address, ..)| address)
            .filter(on_node)
            .collect()
    }

    /// A Node's own capacity, or else the default: R11.2.
    fn capacity(&self, node: &Name) -> u32 {
        self.nodes[node]
            .capacity
            .unwrap_or(self.settings().default_capacity)
    }

    /// The first test that a Node fails, but for the last test: R11.1.
    fn impossible(&self, node: &Name, pool: &PoolId) -> Option<Ineligible> {
        match self.life(node) {
            Life::Live => self.impossible_but_for_life(node, pool),
            Life::NotReady => Some(Ineligible::NotReady),
            Life::Away | Life::NoAgent => Some(Ineligible::NoAgent),
        }
    }

    /// The first test that a Node fails, but for the first and the last test: R11.25.
    fn impossible_but_for_life(&self, node: &Name, pool: &PoolId) -> Option<Ineligible> {
        let row = &self.nodes[node];
        if row
            .labels
            .get("kubernetes.io/os")
            .is_some_and(|os| **os != *"linux")
        {
            Some(Ineligible::NotLinux)
        } else if !self
            .pools
            .get(pool)
            .is_some_and(|pool| pool.wanted.node_selector.matches(&row.labels))
        {
            Some(Ineligible::SelectorMismatch)
        } else if row.drained {
            Some(Ineligible::Drained)
        } else if self.is_excluded(node, pool) {
            Some(Ineligible::Excluded)
        } else {
            None
        }
    }

    /// The first test that a Node fails for an address: R11.1.
    pub(super) fn failing(
        &self,
        node: &Name,
        pool: &PoolId,
        address: IpAddr,
    ) -> Option<Ineligible> {
        let full = || {
            let others = self
                .placements
                .iter()
                .filter(|(other, row)| row.node == *node && **other != address);
            let carried = u32::try_from(others.count()).expect("fewer than 2^32 addresses");
            let capacity = self.capacity(node);
            (carried >= capacity).then_some(Ineligible::AtCapacity { carried, capacity })
        };
        self.impossible(node, pool).or_else(full)
    }

    /// The Nodes of the pool's ring, in the order in which the address meets them: R11.6 to R11.8,
    /// R11.27.
    fn walk(&self, address: IpAddr, pool: &PoolId) -> Vec<Name> {
        let mut points: BTreeMap<u32, &Name> = BTreeMap::new();
        for node in self
            .nodes
            .keys()
            .filter(|node| self.impossible(node, pool).is_none())
        {
            for i in 0..50 {
                // Nodes come by name, so the one with the smaller name keeps a shared point.
                points
                    .entry(crc32fast::hash(format!("{i}{node}").as_bytes()))
                    .or_insert(node);
            }
        }
        let key = crc32fast::hash(address.to_string().as_bytes());
        let mut met: Vec<Name> = Vec::new();
        for (_, node) in points.range(key..).chain(points.range(..key)) {
            if !met.contains(node) {
                met.push((*node).clone());
            }
        }
        met
    }

    /// The Nodes that an address skips at first, and those that it still skips if no other is
    /// eligible: R11.43, R11.45.
    pub(super) fn list_skipped(
        &self,
        at: &BTreeMap<IpAddr, Name>,
        address: IpAddr,
        egress: &Name,
    ) -> [Vec<Name>; 2] {
        if !self.spreads.contains(egress) || self.settings().policy == Policy::ConsistentHash {
            return Default::default();
        }
        let zone = |node: &Name| {
            self.nodes
                .get(node)?
                .labels
                .get("topology.kubernetes.io/zone")
                .filter(|zone| !zone.is_empty())
                .cloned()
        };
        let siblings = self.egresses[egress]
            .items
            .iter()
            .filter_map(EgressItemRow::granted);
        let siblings = siblings
            .filter(|sibling| *sibling != address && sibling.is_ipv4() == address.is_ipv4());
        let taken: Vec<Name> = siblings
            .filter_map(|sibling| zone(at.get(&sibling)?))
            .collect();
        [self.clock.rules >= 3, false].map(|skips_unzoned| {
            let is_skipped =
                |node: &&Name| zone(node).map_or(skips_unzoned, |zone| taken.contains(&zone));
            self.nodes.keys().filter(is_skipped).cloned().collect()
        })
    }

    /// The eligible Nodes that are not `skipped`, in the order of the ring: R11.9, R11.14.
    pub(super) fn open_nodes(
        &self,
        at: &BTreeMap<IpAddr, Name>,
        address: IpAddr,
        egress: &Name,
        pool: &PoolId,
        skipped: &[Name],
    ) -> Vec<Name> {
        let mut open = self.walk(address, pool);
        open.retain(|node| {
            let others = at
                .iter()
                .filter(|(other, on)| *on == node && **other != address)
                .count();
            others < self.capacity(node) as usize && !skipped.contains(node)
        });
        let siblings = self.egresses[egress]
            .items
            .iter()
            .filter_map(EgressItemRow::granted);
        let theirs: Vec<&Name> = siblings
            .filter(|sibling| *sibling != address)
            .filter_map(|sibling| at.get(&sibling))
            .collect();
        if open.iter().any(|node| !theirs.contains(&node)) {
            open.retain(|node| !theirs.contains(&node));
        }
        open
    }

    /// The first eligible Node on the ring or, under `spread`, the least loaded: R11.13, R11.16.
    fn choose(
        &self,
        at: &BTreeMap<IpAddr, Name>,
        address: IpAddr,
        egress: &Name,
        pool: &PoolId,
    ) -> Option<Name> {
        let lists = self
            .list_skipped(at, address, egress)
            .into_iter()
            .chain([Vec::new()]);
        let open = lists
            .map(|skipped| self.open_nodes(at, address, egress, pool, &skipped))
            .find(|it| !it.is_empty())?;
        if self.settings().policy == Policy::Spread {
            let load = |node: &Name| at.values().filter(|on| *on == node).count();
            return open.into_iter().min_by_key(|node| load(node));
        }
        open.into_iter().next()
    }

    pub(super) fn unplace(&mut self, address: IpAddr, why: MoveReason) {
        if let Some(row) = self.placements.remove(&address) {
            self.emit(Event::Unplaced {
                address,
                egress: row.egress,
                from: row.node,
                why,
            });
        }
    }

    pub(super) fn move_to(
        &mut self,
        address: IpAddr,
        egress: &Name,
        to: &Name,
        pinned: bool,
        why: MoveReason,
    ) {
        let row = PlacementRow {
            egress: egress.clone(),
            node: to.clone(),
            pinned,
            stamp: Stamp::default(),
        };
        let from = self.placements.insert(address, row).map(|old| old.node);
        self.emit(Event::Placed {
            address,
            egress: egress.clone(),
            from,
            to: to.clone(),
            why,
        });
    }

    /// Whether the placements of a pool's addresses stay on Nodes that are not live: R11.24,
    /// R11.25, R11.28.
    fn stay_where_not_live(&self, pool: &PoolId) -> bool {
        if self.settings().policy == Policy::ConsistentHash {
            return false;
        }
        let fails_another = |node: &Name| self.impossible_but_for_life(node, pool).is_some();
        let count = |life| {
            self.nodes
                .keys()
                .filter(|node| !fails_another(node) && self.life(node) == life)
                .count()
        };
        let live = count(Life::Live);
        let not_live = count(Life::NotReady);
        let share = self.settings().unready_share as usize;
        live == 0 || not_live > 2 && 100 * not_live >= share * (live + not_live)
    }

    /// Why an address cannot stay on its Node: R11.10, R22.10, R22.11, R23.9.
    fn left_why(&self, node: &Name, pool: &PoolId) -> Option<MoveReason> {
        if !self.nodes.contains_key(node) {
            return Some(MoveReason::NodeGone);
        }
        if !self.pools.contains_key(pool) {
            return self.left_without_pool(node, pool);
        }
        let life = self.life(node);
        let why =
            if life == Life::Away || (life == Life::NotReady && self.stay_where_not_live(pool)) {
                self.impossible_but_for_life(node, pool)
            } else {
                self.impossible(node, pool)
            };
        match why? {
            Ineligible::NotReady => Some(MoveReason::NodeNotReady),
            Ineligible::NoAgent => Some(MoveReason::NoAgent),
            Ineligible::NotLinux | Ineligible::SelectorMismatch => Some(MoveReason::NodeMismatch),
            Ineligible::Drained => Some(MoveReason::NodeDrained),
            Ineligible::Excluded => Some(MoveReason::NodeExcluded),
            Ineligible::AtCapacity { .. } => None,
        }
    }

    /// The same for an address whose pool is gone: R11.37.
    fn left_without_pool(&self, node: &Name, pool: &PoolId) -> Option<MoveReason> {
        let row = &self.nodes[node];
        if self.life(node) == Life::NoAgent {
            Some(MoveReason::NoAgent)
        } else if self.life(node) == Life::NotReady {
            Some(MoveReason::NodeNotReady)
        } else if row
            .labels
            .get("kubernetes.io/os")
            .is_some_and(|os| **os != *"linux")
        {
            Some(MoveReason::NodeMismatch)
        } else if row.drained {
            Some(MoveReason::NodeDrained)
        } else {
            self.is_excluded(node, pool)
                .then_some(MoveReason::NodeExcluded)
        }
    }

    /// How many placements one pass ends, and how many it makes: R11.20.
    fn most(&self) -> usize {
        self.settings().entry_changes as usize
    }

    /// A pass right after a command, as part of it: R11.22.
    pub(super) fn place(&mut self) {
        self.place_of(None, self.most());
    }

    /// The same without a limit.
    pub(super) fn place_all(&mut self) {
        self.place_of(None, usize::MAX);
        self.recompute_as(None, usize::MAX);
    }

    /// A pass at the end of the entry, or right before a command: R11.17.
    pub(super) fn place_for_the_entry(&mut self) {
        let latest = self
            .changes
            .last()
            .map_or(Cause::Deadline, |change| change.cause.clone());
        self.place_of(Some(&latest), self.most());
    }

    /// Whether a pass without a limit would change nothing.
    pub fn is_placed(&self) -> bool {
        let mut trial = Model {
            changes: Vec::new(),
            ..self.clone()
        };
        trial.place_of(Some(&Cause::Deadline), usize::MAX);
        trial.recompute_as(Some(&Cause::Deadline), usize::MAX);
        trial.changes.is_empty()
    }

    /// One placement pass: R11.11, R11.12, R11.20, R11.21, R11.26. `latest` is the cause of changes
    /// that no command on a Node caused. It is `None` if all changes have the cause of the command.
    fn place_of(&mut self, latest: Option<&Cause>, most: usize) {
        if self.settings().policy == Policy::ConsistentHash {
            return;
        }
        let mut at = self.where_all_are();
        let mut left = BTreeMap::new();
        let known = self
            .nodes
            .keys()
            .chain(at.values())
            .cloned()
            .collect::<BTreeSet<Name>>();
        for node in &known {
            for (address, _, pool) in self.in_order() {
                if at.get(&address) == Some(node)
                    && left.len() < most
                    && let Some(why) = self.left_why(node, &pool)
                {
                    at.remove(&address);
                    left.insert(address, why);
                }
            }
            if left.len() == most {
                break;
            }
            let carried: Vec<IpAddr> = self
                .in_order()
                .into_iter()
                .map(|(address, ..)| address)
                .filter(|a| at.get(a) == Some(node))
                .collect();
            let (pinned, unpinned): (Vec<IpAddr>, Vec<IpAddr>) = carried
                .iter()
                .partition(|address| self.placements[*address].pinned);
            let capacity = if self.nodes.contains_key(node) {
                self.capacity(node) as usize
            } else {
                0
            };
            let excess = carried
                .len()
                .saturating_sub(capacity)
                .min(most - left.len());
            for address in unpinned
                .into_iter()
                .rev()
                .chain(pinned.into_iter().rev())
                .take(excess)
            {
                at.remove(&address);
                left.insert(address, MoveReason::OverCapacity);
            }
        }
        let mut placed = 0;
        for (address, egress, pool) in self.in_order() {
            if !at.contains_key(&address)
                && placed < most
                && let Some(node) = self.choose(&at, address, &egress, &pool)
            {
                at.insert(address, node);
                placed += 1;
            }
        }
        self.change_to(&at, latest, |address, _| {
            left.get(&address).copied().unwrap_or(MoveReason::Homeless)
        });
    }

    /// Makes the changes that lead to these placements: R11.15, R11.23, R11.42. `why` gives the
    /// reason for an address that had a Node.
    fn change_to(
        &mut self,
        at: &BTreeMap<IpAddr, Name>,
        latest: Option<&Cause>,
        why: impl Fn(IpAddr, &Name) -> MoveReason,
    ) {
        for (address, egress, _) in self.in_order() {
            let from = self.placements.get(&address).map(|row| row.node.clone());
            if let Some(latest) = latest {
                let cause = match &from {
                    Some(from) => self.node_causes.get(from).cloned(),
                    None => self.cause_of_grant(address),
                };
                self.cause = Some(cause.unwrap_or_else(|| latest.clone()));
            }
            match (from, at.get(&address)) {
                (Some(from), Some(to)) if from == *to => {}
                (Some(from), Some(to)) => {
                    self.move_to(address, &egress, to, false, why(address, &from));
                }
                (None, Some(to)) => self.move_to(address, &egress, to, false, MoveReason::Homeless),
                (Some(from), None) => self.unplace(address, why(address, &from)),
                (None, None) => {}
            }
        }
    }

    /// The cause of an address's grant, if it was granted in this entry: R11.42.
    fn cause_of_grant(&self, address: IpAddr) -> Option<Cause> {
        let mut changes = self.changes.iter().rev();
        let grant =
            changes.find(|it| matches!(&it.event, Event::Granted { address: granted, .. } if *granted == address));
        grant.map(|change| change.cause.clone())
    }

    /// A recomputation as part of a command.
    pub(super) fn recompute(&mut self) {
        self.recompute_as(None, self.most());
    }

    /// The recomputation at the end of an entry: R11.30.
    pub(super) fn recompute_for_the_entry(&mut self) {
        let latest = self
            .changes
            .last()
            .map_or(Cause::Deadline, |change| change.cause.clone());
        self.recompute_as(Some(&latest), self.most());
    }

    /// Under `consistent-hash`, places all IPs from scratch, and moves at most `most` of them:
    /// R11.29, R11.31 to R11.33, R11.38.
    fn recompute_as(&mut self, latest: Option<&Cause>, most: usize) {
        if self.settings().policy != Policy::ConsistentHash {
            return;
        }
        let mut at = BTreeMap::new();
        let mut left = BTreeMap::new();
        for (address, _, pool) in self.in_order() {
            let Some(row) = self
                .placements
                .get(&address)
                .filter(|_| !self.pools.contains_key(&pool))
            else {
                continue;
            };
            let stays = self.left_why(&row.node, &pool).is_none();
            if stays
                && at.values().filter(|on| **on == row.node).count()
                    < self.capacity(&row.node) as usize
            {
                at.insert(address, row.node.clone());
            }
        }
        for (address, egress, pool) in self.in_order() {
            if self.pools.contains_key(&pool)
                && let Some(node) = self.choose(&at, address, &egress, &pool)
            {
                at.insert(address, node);
            }
            let from = self.placements.get(&address);
            left.insert(
                address,
                from.and_then(|row| self.left_why(&row.node, &pool)),
            );
        }
        let now = self.where_all_are();
        let differs = |(address, ..): &(IpAddr, Name, PoolId)| now.get(address) != at.get(address);
        for (address, ..) in self
            .in_order()
            .into_iter()
            .filter(differs)
            .skip(most)
            .collect::<Vec<_>>()
        {
            at.remove(&address);
            at.extend(now.get(&address).map(|node| (address, node.clone())));
        }
        self.change_to(&at, latest, |address, _| {
            left[&address].unwrap_or(MoveReason::Recomputed)
        });
    }
}
