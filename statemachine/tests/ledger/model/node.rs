//! Nodes, settings and operator commands, which every source may issue (R1.13): pages 11 to 13 of
//! `spec/`.

use std::net::IpAddr;

use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{
    DeleteNode, Drain, Kubelet, ObjectId, Pin, PutNode, PutSettings, RaiseRules, Rebalance,
    Undrain, Unpin,
};
use holdfast_statemachine::outcome::{Move, Note};
use holdfast_statemachine::row::{EgressItemRow, NodeRow, Policy, Settings, Stamp};
use holdfast_statemachine::{Event, Name, Outcome, Rejection, Source};

use super::outcome::{malformed, not_held, other_source};
use super::{Model, Verdict};

pub(super) fn unknown(kind: &str, name: &str) -> Rejection {
    Rejection::Unknown {
        kind: kind.into(),
        name: name.into(),
    }
}

impl Model {
    /// Creates or updates a Node, with its capacity clamped: R11.2, R11.3, R11.41, R12.17, R21.5.
    pub(super) fn put_node(&mut self, source: &Source, put: &PutNode) -> Verdict {
        let old = self.nodes.get(&put.name).cloned();
        if let Some(row) = old.as_ref().filter(|row| row.source != *source) {
            return Err(other_source(&ObjectId::Node(put.name.clone()), &row.source));
        }
        let capacity = put
            .capacity
            .map(|asked| u32::try_from(asked.clamp(0, 255)).expect("clamped"));
        let mut outcome = Outcome::default();
        if let (Some(asked), Some(used)) = (put.capacity, capacity)
            && asked != i64::from(used)
        {
            outcome.notes.push(Note::CapacityClamped { asked, used });
        }
        let row = NodeRow {
            source: source.clone(),
            uid: put.uid.clone(),
            labels: put.labels.clone(),
            ready: put.ready,
            capacity,
            drained: old.as_ref().is_some_and(|row| row.drained),
            kubelet: put.kubelet,
            kubelet_since: match &old {
                Some(row) if row.kubelet == put.kubelet && row.uid == put.uid => row.kubelet_since,
                _ => self.time(),
            },
            fenced: put.kubelet != Kubelet::Ready && old.as_ref().is_some_and(|row| row.fenced),
            stamp: old.as_ref().map_or(Stamp::default(), |row| row.stamp),
        };
        if old.as_ref() == Some(&row) {
            return Ok(outcome);
        }
        self.nodes.insert(put.name.clone(), row);
        self.emit(Event::Put(ObjectId::Node(put.name.clone())));
        if put.kubelet == Kubelet::OutOfService || old.is_none_or(|row| row.uid != put.uid) {
            self.remove_agent(&put.name);
        }
        Ok(outcome)
    }

    /// Deletes the Node with this UID. From cluster version 3, its agent stays while it has
    /// attachments: R11.40, R21.5, R21.24.
    pub(super) fn delete_node(&mut self, source: &Source, delete: &DeleteNode) -> Verdict {
        let Some(row) = self.nodes.get(&delete.name) else {
            return Ok(not_held(None));
        };
        if row.source != *source {
            return Err(other_source(
                &ObjectId::Node(delete.name.clone()),
                &row.source,
            ));
        }
        if row.uid != delete.uid {
            return Ok(not_held(Some((row.uid.clone(), row.stamp.revision))));
        }
        self.nodes.remove(&delete.name);
        self.node_addresses.remove(&delete.name);
        self.emit(Event::Deleted(ObjectId::Node(delete.name.clone())));
        if self.clock.rules < 3 || self.attachments.keys().all(|id| id.node != delete.name) {
            self.remove_agent(&delete.name);
        }
        Ok(Outcome::default())
    }

    /// Changes the given settings, unless one is out of range or an IP would lose its Node: R13.1
    /// to R13.3, R13.5, R13.6, R11.36.
    pub(super) fn put_settings(&mut self, put: &PutSettings) -> Verdict {
        if put.default_capacity.is_some_and(|n| n > 255) {
            return Err(malformed("default_capacity"));
        }
        if put
            .history_rows
            .is_some_and(|n| !(1_000..=100_000_000).contains(&n))
        {
            return Err(malformed("history_rows"));
        }
        if put.history_age.is_some_and(|n| n < 60_000) {
            return Err(malformed("history_age"));
        }
        if put
            .max_replicas
            .is_some_and(|n| !(1..=100_000).contains(&n))
        {
            return Err(malformed("max_replicas"));
        }
        if put.unready_share.is_some_and(|n| !(1..=100).contains(&n)) {
            return Err(malformed("unready_share"));
        }
        if put
            .entry_changes
            .is_some_and(|n| !(1..=65_536).contains(&n))
        {
            return Err(malformed("entry_changes"));
        }
        if put.lost_pod_age.is_some_and(|n| n > 365 * 86_400_000) {
            return Err(malformed("lost_pod_age"));
        }
        let old = self.settings().clone();
        let new = Settings {
            policy: put.policy.unwrap_or(old.policy),
            default_capacity: put.default_capacity.unwrap_or(old.default_capacity),
            history_rows: put.history_rows.unwrap_or(old.history_rows),
            history_age: put.history_age.unwrap_or(old.history_age),
            max_replicas: put.max_replicas.unwrap_or(old.max_replicas),
            unready_share: put.unready_share.unwrap_or(old.unready_share),
            entry_changes: put.entry_changes.unwrap_or(old.entry_changes),
            rules_hold: put.rules_hold.unwrap_or(old.rules_hold),
            lost_pod_age: put.lost_pod_age.unwrap_or(old.lost_pod_age),
        };
        if new == old {
            return Ok(Outcome::default());
        }
        let mut after = self.clone();
        after.change_settings(new.clone());
        after.place_all();
        let left = self
            .placements
            .keys()
            .filter(|address| !after.placements.contains_key(*address))
            .count();
        if left > 0 && !put.force {
            let count = |n: usize| u32::try_from(n).expect("fewer than 2^32 addresses");
            return Err(Rejection::WouldUnplace {
                left: count(left),
                placed: count(self.placements.len()),
            });
        }
        self.change_settings(new);
        self.place();
        self.recompute();
        Ok(Outcome::default())
    }

    /// Records new settings. A switch to `consistent-hash` removes all pins: R13.4, R11.35.
    pub(super) fn change_settings(&mut self, new: Settings) {
        let to_hash = new.policy == Policy::ConsistentHash && self.settings().policy != new.policy;
        self.changed_settings = Some(new);
        self.emit(Event::Settings);
        if to_hash {
            for (address, ..) in self.in_order() {
                self.set_pinned(address, false);
            }
        }
    }

    /// Raises the cluster version, but not above `rules_hold`: R13.7 to R13.9.
    pub(super) fn raise_rules(&mut self, raise: &RaiseRules) -> Verdict {
        let from = self.clock.rules;
        let to = raise.to;
        let hold = self.settings().rules_hold;
        if to <= from {
            return Ok(Outcome::default());
        }
        if hold > 0 && to > hold {
            return Err(Rejection::NotYet {
                what: "RaiseRules".into(),
                needs: to,
                in_force: from,
            });
        }
        if from < 6 && to >= 6 {
            self.pin_all();
        }
        self.clock.rules = to;
        self.emit(Event::Rules { from, to });
        Ok(Outcome::default())
    }

    /// Drains a Node. Without `force`, it fails if an IP would find no other Node: R12.6 to R12.9.
    pub(super) fn drain(&mut self, drain: &Drain) -> Verdict {
        let Some(row) = self.nodes.get(&drain.node) else {
            return Err(unknown("Node", &drain.node));
        };
        if row.drained {
            return Ok(Outcome::default());
        }
        let hash = self.settings().policy == Policy::ConsistentHash;
        let carried = self.carried_by(&drain.node);
        let mut after = self.clone();
        after.set_drained(&drain.node, true);
        let affected: Vec<IpAddr> = if hash {
            after.place_all();
            self.placements.keys().copied().collect()
        } else {
            after.place_all();
            carried.clone()
        };
        let left = affected
            .iter()
            .filter(|address| !after.placements.contains_key(*address))
            .count();
        let count = |n: usize| u32::try_from(n).expect("fewer than 2^32 addresses");
        if left > 0 && !drain.force {
            return Err(Rejection::NoRoom {
                node: drain.node.clone(),
                left: count(left),
                carried: count(carried.len()),
            });
        }
        self.set_drained(&drain.node, true);
        Ok(Outcome::default())
    }

    pub(super) fn undrain(&mut self, undrain: &Undrain) -> Verdict {
        let Some(row) = self.nodes.get(&undrain.node) else {
            return Err(unknown("Node", &undrain.node));
        };
        if row.drained {
            self.set_drained(&undrain.node, false);
        }
        Ok(Outcome::default())
    }

    fn set_drained(&mut self, node: &Name, drained: bool) {
        self.nodes.get_mut(node).expect("it is there").drained = drained;
        self.emit(Event::Drained {
            node: node.clone(),
            drained,
        });
    }

    /// The address that Pin or Unpin names: R12.4.
    fn named_address(&self, egress: &Name, address: Option<IpAddr>) -> Result<IpAddr, Rejection> {
        let row = self
            .egresses
            .get(egress)
            .ok_or_else(|| unknown("Egress", egress))?;
        let granted: Vec<IpAddr> = row
            .items
            .iter()
            .filter_map(EgressItemRow::granted)
            .collect();
        match address {
            Some(address) if granted.contains(&address) => Ok(address),
            None if granted.len() > 1 => Err(malformed("address")),
            None if granted.len() == 1 => Ok(granted[0]),
            _ => Err(unknown(
                "address",
                &address.map_or(egress.to_string(), |a| a.to_string()),
            )),
        }
    }

    /// Moves an IP to an eligible Node, and pins it there: R12.1, R12.3.
    pub(super) fn pin(&mut self, pin: &Pin) -> Verdict {
        self.refuse_under_hash("Pin")?;
        let address = self.named_address(&pin.egress, pin.address)?;
        if !self.nodes.contains_key(&pin.node) {
            return Err(unknown("Node", &pin.node));
        }
        let pool = self.grants[&address].pool.clone();
        if let Some(why) = self.failing(&pin.node, &pool, address) {
            return Err(Rejection::Ineligible {
                node: pin.node.clone(),
                address,
                why,
            });
        }
        let from = self.placements.get(&address).map(|row| row.node.clone());
        if from.as_ref() == Some(&pin.node) {
            self.set_pinned(address, true);
            return Ok(Outcome::default());
        }
        self.move_to(address, &pin.egress, &pin.node, true, MoveReason::Pin);
        let moves = vec![Move {
            egress: pin.egress.clone(),
            address,
            from,
            to: Some(pin.node.clone()),
        }];
        Ok(Outcome {
            moves,
            ..Outcome::default()
        })
    }

    /// Removes a pin, and moves nothing: R12.5.
    pub(super) fn unpin(&mut self, unpin: &Unpin) -> Verdict {
        let address = self.named_address(&unpin.egress, unpin.address)?;
        if self.placements.contains_key(&address) {
            self.set_pinned(address, false);
        }
        Ok(Outcome::default())
    }

    fn set_pinned(&mut self, address: IpAddr, pinned: bool) {
        let Some(row) = self
            .placements
            .get_mut(&address)
            .filter(|row| row.pinned != pinned)
        else {
            return;
        };
        row.pinned = pinned;
        let egress = row.egress.clone();
        self.emit(Event::Pinned {
            address,
            egress,
            pinned,
        });
    }

    /// `consistent-hash` rejects Pin and Rebalance: R11.34.
    fn refuse_under_hash(&self, what: &str) -> Result<(), Rejection> {
        match self.settings().policy {
            Policy::ConsistentHash => Err(Rejection::Policy {
                policy: Policy::ConsistentHash,
                what: what.into(),
            }),
            _ => Ok(()),
        }
    }

    /// Makes up to `max_moves` moves, first to separate zones and then to even the load: R12.10,
    /// R12.13, R12.14, R12.19.
    pub(super) fn rebalance(&mut self, rebalance: &Rebalance) -> Verdict {
        if rebalance.max_moves == 0 || rebalance.max_moves > 256 {
            return Err(malformed("max_moves"));
        }
        self.refuse_under_hash("Rebalance")?;
        if let Some(at) = rebalance.at.filter(|at| self.clock.placements > *at) {
            return Err(Rejection::PlacementsChanged {
                at,
                changed: self.clock.placements,
            });
        }
        let mut outcome = Outcome::default();
        let mut unseen: Vec<IpAddr> = self.placements.keys().copied().collect();
        unseen.sort_by_key(|address| self.placements[address].stamp.revision);
        for _ in 0..rebalance.max_moves {
            let apart =
                std::iter::from_fn(|| unseen.pop()).find_map(|address| self.move_apart(address));
            let Some((address, to)) = apart.or_else(|| self.best_move()) else {
                break;
            };
            let row = self.placements[&address].clone();
            self.move_to(address, &row.egress, &to, false, MoveReason::Rebalance);
            outcome.moves.push(Move {
                egress: row.egress,
                address,
                from: Some(row.node),
                to: Some(to),
            });
        }
        Ok(outcome)
    }

    /// The address and where it goes, if it leaves a zone that it shares: R12.19.
    fn move_apart(&self, address: IpAddr) -> Option<(IpAddr, Name)> {
        let row = &self.placements[&address];
        let at = self.where_all_are();
        let lists = self
            .list_skipped(&at, address, &row.egress)
            .into_iter()
            .filter(|it| !row.pinned && it.contains(&row.node));
        let mut choices = lists
            .map(|it| self.open_nodes(&at, address, &row.egress, &self.grants[&address].pool, &it));
        let open = choices.find(|it| !it.is_empty())?;
        Some((
            address,
            open.into_iter()
                .min_by_key(|node| at.values().filter(|on| *on == node).count())?,
        ))
    }

    /// The next address to move, and where to: R12.2, R12.11, R12.12, R12.18.
    fn best_move(&self) -> Option<(IpAddr, Name)> {
        let mut nodes: Vec<(usize, Name)> = self
            .nodes
            .keys()
            .map(|node| (self.carried_by(node).len(), node.clone()))
            .collect();
        nodes.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(&b.1)));
        for (carried, node) in nodes {
            for (address, egress, pool) in self.in_order() {
                if self
                    .placements
                    .get(&address)
                    .is_none_or(|row| row.node != node || row.pinned)
                {
                    continue;
                }
                let at = self.where_all_are();
                let skipped = self
                    .list_skipped(&at, address, &egress)
                    .into_iter()
                    .find(|it| !it.contains(&node));
                let mut open =
                    self.open_nodes(&at, address, &egress, &pool, &skipped.unwrap_or_default());
                // Its own Node counts as another even if it is not eligible.
                let siblings = self
                    .placements
                    .iter()
                    .filter(|(other, row)| **other != address && row.egress == egress);
                let theirs: Vec<&Name> = siblings.map(|(_, row)| &row.node).collect();
                open.retain(|to| theirs.contains(&&node) || !theirs.contains(&to));
                let load = |node: &Name| at.values().filter(|other| *other == node).count();
                let emptiest = open.into_iter().min_by_key(|node| load(node));
                if let Some(to) = emptiest.filter(|to| load(to) + 2 <= carried) {
                    return Some((address, to));
                }
            }
        }
        None
    }
}
