//! Counts the selected Pods of each Egress, and the selected Pods on each Node that have no IP yet.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use holdfast_statemachine::Name;

/// A non-terminated Pod that an Egress selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectedPod {
    /// The Egresses that apply to it for any destination.
    pub egresses: Arc<[Name]>,
    /// Its Node, while it is about to get its first address.
    pub awaited_on: Option<Name>,
}

/// The counts, and which of them may have changed. A Pod that no Egress selects has no entry.
#[derive(Debug, Default)]
pub struct PodCounts {
    /// Keyed by Pod UID.
    pods: HashMap<Name, SelectedPod>,
    by_egress: Counter,
    by_node: Counter,
    /// The Nodes that await a Pod's address, as of the last `take_awaiting_changes`.
    awaiting: BTreeSet<Name>,
}

impl PodCounts {
    /// Replaces a Pod's contribution to the counts.
    pub fn put(&mut self, uid: &Name, now: Option<SelectedPod>) {
        if self.pods.get(uid) == now.as_ref() {
            return;
        }
        if let Some(previous) = self.pods.remove(uid) {
            self.adjust_counts(&previous, -1);
        }
        if let Some(now) = now {
            self.adjust_counts(&now, 1);
            self.pods.insert(uid.clone(), now);
        }
    }

    /// Makes an Egress part of the next [`PodCounts::take_changed_counts`].
    pub fn mark_egress_dirty(&mut self, name: &Name) {
        self.by_egress.dirty.insert(name.clone());
    }

    /// The Egresses whose count may have changed since the last call.
    pub fn take_changed_counts(&mut self) -> BTreeMap<Name, u32> {
        self.by_egress.take_changed()
    }

    /// Returns the Nodes that have started or stopped awaiting a Pod's address since the last call.
    pub fn take_awaiting_changes(&mut self) -> Vec<(Name, bool)> {
        let nodes = self
            .by_node
            .take_changed()
            .into_iter()
            .map(|(node, count)| (node, count > 0));
        let changed = |(node, awaits): &(Name, bool)| {
            if *awaits {
                self.awaiting.insert(node.clone())
            } else {
                self.awaiting.remove(node)
            }
        };
        nodes.filter(changed).collect()
    }

    /// All Nodes that await a Pod's address, as of the last [`PodCounts::take_awaiting_changes`].
    pub fn awaiting_nodes(&self) -> Vec<(Name, bool)> {
        self.awaiting
            .iter()
            .map(|node| (node.clone(), true))
            .collect()
    }

    fn adjust_counts(&mut self, pod: &SelectedPod, step: i32) {
        for egress in &*pod.egresses {
            self.by_egress.add(egress, step);
        }
        if let Some(node) = &pod.awaited_on {
            self.by_node.add(node, step);
        }
    }
}

/// A count for each name. Zeros are not stored.
#[derive(Debug, Default)]
struct Counter {
    counts: HashMap<Name, u32>,
    dirty: BTreeSet<Name>,
}

impl Counter {
    fn add(&mut self, name: &Name, step: i32) {
        let count = self
            .counts
            .remove(name)
            .unwrap_or_default()
            .saturating_add_signed(step);
        if count > 0 {
            self.counts.insert(name.clone(), count);
        }
        self.dirty.insert(name.clone());
    }

    fn take_changed(&mut self) -> BTreeMap<Name, u32> {
        let counted = |name: Name| {
            let count = self.counts.get(&name).copied().unwrap_or_default();
            (name, count)
        };
        std::mem::take(&mut self.dirty)
            .into_iter()
            .map(counted)
            .collect()
    }
}
