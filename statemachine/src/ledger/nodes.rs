//! Node commands, and the recording of the scheduler's egress IP placements
//! (`spec/11-placement.md`, `spec/12-operators.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Ledger;
use super::rejections::{check_same_source, malformed, not_held_outcome, unknown};
use crate::change::{Cause, Event, MoveReason};
use crate::command::{
    CAPACITY_MAX, DeleteNode, Drain, Kubelet, Pin, PutNode, Rebalance, Undrain, Unpin,
};
use crate::object::{ObjectId, Source};
use crate::outcome::{Move, Note, Outcome, Rejection};
use crate::row::{NodeAddresses, NodeRow, PlacementRow};
use crate::scheduler::Decision;
use crate::settings::Policy;
use crate::stamp::Stamp;
use crate::{Millis, Name, rules};

/// The maximum number of moves in one `Rebalance`.
const MAX_MOVES: u32 = 256;

/// Limits a Node's name to the length that Kubernetes allows: R11.39.
pub(super) fn check_node_name(field: &str, name: &str) -> Result<(), Rejection> {
    if name.is_empty() || name.len() > 253 {
        return Err(malformed(field, name, "1 to 253 bytes"));
    }
    Ok(())
}

fn clamp_capacity(capacity: Option<i64>) -> Option<u32> {
    capacity.and_then(|asked| u32::try_from(asked.clamp(0, CAPACITY_MAX)).ok())
}

/// Keeps the stamp and the drain of the old row, if there is one, and the fence until the kubelet
/// is ready (R12.17).
fn build_node_row(source: &Source, put: &PutNode, old: Option<&NodeRow>, time: Millis) -> NodeRow {
    let unchanged = old.filter(|row| row.kubelet == put.kubelet && row.uid == put.uid);
    NodeRow {
        source: source.clone(),
        uid: put.uid.clone(),
        labels: put.labels.clone(),
        ready: put.ready,
        capacity: clamp_capacity(put.capacity),
        drained: old.is_some_and(|row| row.drained),
        kubelet: put.kubelet,
        kubelet_since: unchanged.map_or(time, |row| row.kubelet_since),
        fenced: put.kubelet != Kubelet::Ready && old.is_some_and(|row| row.fenced),
        stamp: old.map_or_default(|row| row.stamp),
    }
}

/// The causes that placements at the end of an entry have: R11.23, R11.42.
struct EntryCauses {
    /// The cause of each grant of the entry.
    granted: BTreeMap<IpAddr, Cause>,
    /// The cause of the entry's latest change.
    last: Cause,
}

impl Ledger {
    /// Whether Kubernetes has lost a Node: it is not `Ready`, or deleted. The status of its Pods is
    /// then stale, and no kubelet finishes their deletion.
    pub fn is_node_down(&self, node: &Name) -> bool {
        let row = self.tables().nodes().get(node);
        row.is_none_or(|row| row.kubelet != Kubelet::Ready)
    }

    /// Creates or updates a Node. One that is recreated or out of service loses its agent: R11.3,
    /// R11.39, R11.41.
    pub(super) fn put_node(
        &mut self,
        source: &Source,
        put: &PutNode,
    ) -> Result<Outcome, Rejection> {
        check_node_name("metadata.name", &put.name)?;
        let old = self.tables().nodes().get(&put.name).cloned();
        if let Some(row) = &old {
            check_same_source("Node", &put.name, &row.source, source)?;
        }
        let mut outcome = Outcome::default();
        if let (Some(asked), Some(used)) = (put.capacity, clamp_capacity(put.capacity))
            && asked != i64::from(used)
        {
            outcome.notes.push(Note::CapacityClamped { asked, used });
        }
        let mut row = build_node_row(source, put, old.as_ref(), self.now.time);
        if old.as_ref() != Some(&row) {
            row.stamp = self.emit(Event::Put(ObjectId::Node(put.name.clone())));
            self.node_causes
                .insert(put.name.clone(), self.now.cause.clone());
            self.put(put.name.clone(), row);
        }
        if put.kubelet == Kubelet::OutOfService || old.is_none_or(|old| old.uid != put.uid) {
            self.remove_agent(&put.name);
        }
        Ok(outcome)
    }

    /// Deletes the Node with this UID. Its agent may stay, because its Pods may still run: R11.40,
    /// R21.24.
    pub(super) fn delete_node(
        &mut self,
        source: &Source,
        delete: &DeleteNode,
    ) -> Result<Outcome, Rejection> {
        let Some(row) = self.tables().nodes().get(&delete.name) else {
            return Ok(not_held_outcome(None, None));
        };
        check_same_source("Node", &delete.name, &row.source, source)?;
        if row.uid != delete.uid {
            return Ok(not_held_outcome(
                Some(row.uid.clone()),
                Some(row.stamp.revision),
            ));
        }
        self.emit(Event::Deleted(ObjectId::Node(delete.name.clone())));
        self.node_causes
            .insert(delete.name.clone(), self.now.cause.clone());
        self.remove::<NodeRow>(&delete.name);
        self.remove::<NodeAddresses>(&delete.name);
        let has_attachments = self.tables().attachments_on(&delete.name).next().is_some();
        if !(has_attachments && rules::keeps_agents_of_deleted_nodes(self.now.rules)) {
            self.remove_agent(&delete.name);
        }
        Ok(Outcome::default())
    }

    /// Moves the egress IPs off a Node. Without `force`, fails if one would get no Node: R12.6 to
    /// R12.9.
    pub(super) fn drain(&mut self, drain: &Drain) -> Result<Outcome, Rejection> {
        let Some(row) = self.tables().nodes().get(&drain.node).cloned() else {
            return Err(unknown("Node", &drain.node));
        };
        if row.drained {
            return Ok(Outcome::default());
        }
        let carried = self.scheduler().addresses_on(&drain.node);
        let left = self.count_unplaced_by_drain(&drain.node, &row, &carried);
        if left > 0 && !drain.force {
            let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
            return Err(Rejection::NoRoom {
                node: drain.node.clone(),
                left: count(left),
                carried: count(carried.len()),
            });
        }
        self.set_drained(&drain.node, row, true);
        Ok(self.place_and_report_moves())
    }

    /// How many addresses would have no Node if this one were drained: R12.7, R12.8.
    fn count_unplaced_by_drain(&mut self, node: &Name, row: &NodeRow, carried: &[IpAddr]) -> usize {
        let drained = |ledger: &mut Ledger| ledger.set_drained(node, row.clone(), true);
        if self.policy() == Policy::ConsistentHash {
            return self.count_unplaced_by_change(drained);
        }
        let are_left = |ledger: &Ledger, _| {
            carried
                .iter()
                .filter(|address| !ledger.tables().placements().contains_key(address))
                .count()
        };
        self.simulate_and_count(drained, are_left)
    }

    /// How many addresses that have a Node would have none after this change, with everything
    /// placed.
    pub(super) fn count_unplaced_by_change(&mut self, change: impl FnOnce(&mut Ledger)) -> usize {
        self.simulate_and_count(change, Ledger::count_unplaced_since)
    }

    /// Makes a change, places everything, calls `count`, and rolls it all back. `count` also gets
    /// the index of the first change made.
    fn simulate_and_count(
        &mut self,
        change: impl FnOnce(&mut Ledger),
        count: impl FnOnce(&Ledger, usize) -> usize,
    ) -> usize {
        let mark = self.state.savepoint();
        let now = self.now.clone();
        let changes = self.changes.len();
        change(self);
        self.place_up_to(usize::MAX);
        let counted = count(self, changes);
        self.state.roll_back(mark);
        self.now = now;
        self.changes.truncate(changes);
        counted
    }

    pub(super) fn undrain(&mut self, undrain: &Undrain) -> Result<Outcome, Rejection> {
        let Some(row) = self.tables().nodes().get(&undrain.node).cloned() else {
            return Err(unknown("Node", &undrain.node));
        };
        if !row.drained {
            return Ok(Outcome::default());
        }
        self.set_drained(&undrain.node, row, false);
        Ok(self.place_and_report_moves())
    }

    fn set_drained(&mut self, node: &Name, mut row: NodeRow, drained: bool) {
        row.stamp = self.emit(Event::Drained {
            node: node.clone(),
            drained,
        });
        row.drained = drained;
        self.put(node.clone(), row);
    }

    /// The placement pass right after a drain or its end, whose moves are the outcome's: R11.19,
    /// R15.16.
    fn place_and_report_moves(&mut self) -> Outcome {
        let most = self.max_placements_per_pass();
        let decisions = self.state.scheduler_mut().place(most);
        Outcome {
            moves: self.record_decisions(decisions, false, None),
            ..Outcome::default()
        }
    }

    /// The address of an Egress that a command means: R12.4.
    fn resolve_egress_ip(
        &self,
        egress: &Name,
        address: Option<IpAddr>,
    ) -> Result<IpAddr, Rejection> {
        let row = self
            .tables()
            .egresses()
            .get(egress)
            .ok_or_else(|| unknown("Egress", egress))?;
        let granted: Vec<IpAddr> = row
            .items
            .iter()
            .filter_map(crate::row::EgressItemRow::granted)
            .collect();
        match (address, granted.as_slice()) {
            (Some(address), granted) if granted.contains(&address) => Ok(address),
            (Some(address), _) => Err(unknown("address", &address.to_string())),
            (None, [only]) => Ok(*only),
            (None, []) => Err(unknown("address", egress)),
            (None, several) => {
                let several: Vec<String> = several.iter().map(IpAddr::to_string).collect();
                Err(malformed(
                    "address",
                    "",
                    &format!("one of {}", several.join(", ")),
                ))
            }
        }
    }

    /// Rejects a manual placement, which the next recomputation would undo: R11.34.
    fn refuse_under_consistent_hash(&self, what: &str) -> Result<(), Rejection> {
        match self.policy() {
            Policy::ConsistentHash => Err(Rejection::Policy {
                policy: Policy::ConsistentHash,
                what: what.into(),
            }),
            Policy::Sticky | Policy::Spread => Ok(()),
        }
    }

    /// Moves an egress IP to an eligible Node, and pins it there: R12.1 to R12.3.
    pub(super) fn pin(&mut self, pin: &Pin) -> Result<Outcome, Rejection> {
        self.refuse_under_consistent_hash("Pin")?;
        let address = self.resolve_egress_ip(&pin.egress, pin.address)?;
        if !self.tables().nodes().contains_key(&pin.node) {
            return Err(unknown("Node", &pin.node));
        }
        let decided = self.state.scheduler_mut().pin(address, &pin.node);
        let decision = decided.map_err(|why| Rejection::Ineligible {
            node: pin.node.clone(),
            address,
            why,
        })?;
        let before = self.now.revision;
        let moves = self.record_decisions(decision.into_iter().collect(), true, None);
        if moves.is_empty() {
            self.set_pinned(address, true);
        }
        if self.now.revision != before {
            self.run_placement_pass();
        }
        Ok(Outcome {
            moves,
            ..Outcome::default()
        })
    }

    /// Puts an adopted address on the Node on which the API says it is: R16.31.
    pub(super) fn place_adopted(&mut self, egress: &Name, address: IpAddr, node: &Name) {
        let elsewhere = self.tables().placements().contains_key(&address);
        if elsewhere
            || self.policy() == Policy::ConsistentHash
            || self.resolve_egress_ip(egress, Some(address)).is_err()
        {
            return;
        }
        if let Ok(Some(decision)) = self.state.scheduler_mut().pin(address, node) {
            self.record_decisions(
                vec![Decision {
                    why: MoveReason::Homeless,
                    ..decision
                }],
                false,
                None,
            );
        }
    }

    /// Ends the pin of an egress IP, and leaves the IP on its Node: R12.5.
    pub(super) fn unpin(&mut self, unpin: &Unpin) -> Result<Outcome, Rejection> {
        let address = self.resolve_egress_ip(&unpin.egress, unpin.address)?;
        self.set_pinned(address, false);
        Ok(Outcome::default())
    }

    /// Pins an address or unpins it. The placement keeps its stamp: R15.7.
    pub(super) fn set_pinned(&mut self, address: IpAddr, pinned: bool) {
        let Some(mut row) = self.tables().placements().get(&address).cloned() else {
            return;
        };
        if row.pinned == pinned {
            return;
        }
        row.pinned = pinned;
        let stamp = self.emit(Event::Pinned {
            address,
            egress: row.egress.clone(),
            pinned,
        });
        self.stamp_placement_change(&row.egress, stamp);
        self.put(address, row);
    }

    /// Moves up to `max_moves` egress IPs, first to separate zones and then to even the load:
    /// R12.10, R12.13, R12.14, R12.19.
    pub(super) fn rebalance(&mut self, rebalance: &Rebalance) -> Result<Outcome, Rejection> {
        if !(1..=MAX_MOVES).contains(&rebalance.max_moves) {
            let allowed = format!("1 to {MAX_MOVES}");
            return Err(malformed(
                "maxMoves",
                &rebalance.max_moves.to_string(),
                &allowed,
            ));
        }
        self.refuse_under_consistent_hash("Rebalance")?;
        let changed = self.now.placements;
        if let Some(at) = rebalance.at.filter(|at| *at < changed) {
            return Err(Rejection::PlacementsChanged { at, changed });
        }
        let mut decisions = Vec::new();
        let mut left = rebalance.max_moves;
        for address in self.zonal_ips_newest_first() {
            if left > 0
                && let Some(decision) = self.state.scheduler_mut().leave_taken_zone(address)
            {
                decisions.push(decision);
                left -= 1;
            }
        }
        decisions.extend(self.state.scheduler_mut().rebalance(left));
        let moves = self.record_decisions(decisions, false, None);
        if !moves.is_empty() {
            self.run_placement_pass();
        }
        Ok(Outcome {
            moves,
            ..Outcome::default()
        })
    }

    /// The placed addresses of zonal Egresses, the one that was placed last first. Of two in one
    /// zone, that is the one that an outage has displaced, and its Pods keep it when it returns.
    fn zonal_ips_newest_first(&self) -> Vec<IpAddr> {
        let tables = self.tables();
        let zonal = tables
            .placements()
            .iter()
            .filter(|(_, row)| tables.egress_spreads().contains_key(&row.egress));
        let by_age: BTreeSet<_> = zonal
            .map(|(address, row)| (row.stamp.revision, *address))
            .collect();
        by_age
            .into_iter()
            .rev()
            .map(|(_, address)| address)
            .collect()
    }

    /// A placement pass that is part of the current command: R11.19, R11.22.
    pub(super) fn run_placement_pass(&mut self) {
        self.place_up_to(self.max_placements_per_pass());
    }

    fn place_up_to(&mut self, most: usize) {
        let mut decisions = self.state.scheduler_mut().place(most);
        decisions.extend(self.state.scheduler_mut().recompute(most));
        self.record_decisions(decisions, false, None);
    }

    /// How many placements one pass ends, and makes, at most: R11.20.
    fn max_placements_per_pass(&self) -> usize {
        usize::try_from(self.entry_budget()).unwrap_or(usize::MAX)
    }

    /// A placement pass for all that the entry changed so far: R11.18, R11.23. Under
    /// `consistent-hash` it does nothing.
    pub(super) fn place_entry_changes(&mut self) {
        let most = self.max_placements_per_pass();
        let decisions = self.state.scheduler_mut().place(most);
        self.record_entry_decisions(decisions);
    }

    /// The placement pass at the end of the entry, or the recomputation under `consistent-hash`:
    /// R11.17, R11.30.
    pub(super) fn place_at_entry_end(&mut self) {
        self.place_entry_changes();
        let most = self.max_placements_per_pass();
        let decisions = self.state.scheduler_mut().recompute(most);
        self.record_entry_decisions(decisions);
    }

    fn record_entry_decisions(&mut self, decisions: Vec<Decision>) {
        if decisions.is_empty() {
            return;
        }
        // Without a change there should be no decision. If there is one all the same, it must not
        // get lost.
        let last = self
            .changes
            .last()
            .map_or(Cause::Deadline, |change| change.cause.clone());
        let granted = self
            .changes
            .iter()
            .filter_map(|change| match &change.event {
                Event::Granted { address, .. } => Some((*address, change.cause.clone())),
                _ => None,
            });
        let causes = EntryCauses {
            granted: granted.collect(),
            last,
        };
        let cause = self.now.cause.clone();
        self.record_decisions(decisions, false, Some(&causes));
        self.now.cause = cause;
    }

    /// How many addresses lost their Node and have none now. Only the entry's changes from this
    /// position on count.
    fn count_unplaced_since(&self, change: usize) -> usize {
        let unplaced = self.changes[change..]
            .iter()
            .filter_map(|change| match &change.event {
                Event::Unplaced { address, .. } => Some(*address),
                _ => None,
            });
        let unplaced: BTreeSet<IpAddr> = unplaced.collect();
        unplaced
            .into_iter()
            .filter(|address| !self.tables().placements().contains_key(address))
            .count()
    }

    /// Records the scheduler's decisions. With `causes`, each change's cause follows R11.23 and
    /// R11.42; otherwise it is the current command.
    fn record_decisions(
        &mut self,
        decisions: Vec<Decision>,
        pinned: bool,
        causes: Option<&EntryCauses>,
    ) -> Vec<Move> {
        let mut moves = Vec::with_capacity(decisions.len());
        for Decision {
            ip: address,
            egress,
            from,
            to,
            why,
        } in decisions
        {
            if let Some(causes) = causes {
                let own = match &from {
                    Some(node) => self.node_causes.get(node),
                    None => causes.granted.get(&address),
                };
                self.now.cause = own.unwrap_or(&causes.last).clone();
            }

            if let Some(node) = &to {
                let placed = Event::Placed {
                    address,
                    egress: egress.clone(),
                    from: from.clone(),
                    to: node.clone(),
                    why,
                };
                let stamp = self.emit(placed);
                let row = PlacementRow {
                    egress: egress.clone(),
                    node: node.clone(),
                    pinned,
                    stamp,
                };
                self.put(address, row);
                self.stamp_placement_change(&egress, stamp);
            } else {
                self.unplace(address, why);
            }

            moves.push(Move {
                egress,
                address,
                from,
                to,
            });
        }
        moves
    }

    /// Ends the placement of an address, if it has one.
    pub(super) fn unplace(&mut self, address: IpAddr, why: MoveReason) {
        let Some(row) = self.remove::<PlacementRow>(&address) else {
            return;
        };
        let stamp = self.emit(Event::Unplaced {
            address,
            egress: row.egress.clone(),
            from: row.node,
            why,
        });
        self.stamp_placement_change(&row.egress, stamp);
    }

    fn stamp_placement_change(&mut self, egress: &Name, stamp: Stamp) {
        self.now.placements = stamp.revision;
        self.stamp_egress(egress, stamp);
    }
}
