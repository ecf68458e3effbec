//! Index of when lost Pods count as terminated, given the current state of their Nodes (R19.6,
//! R19.7).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::command::Kubelet;
use crate::row::{LostPod, LostRow, NodeRow};
use crate::sets::{insert_into, remove_from};
use crate::{Millis, Name, Tables};

/// Whether the deleted Pods of a Node have terminated. Later variants allow them to run longer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::ledger) enum PodTermination {
    /// None of them runs.
    #[default]
    None,
    /// The kubelet has been terminating them since this time.
    TerminatingSince(Millis),
    /// They may run.
    Unknown,
}

impl PodTermination {
    /// An undeclared Node has no running Pods.
    fn from_node(row: Option<&NodeRow>) -> PodTermination {
        match row {
            None => PodTermination::None,
            Some(row) if row.fenced => PodTermination::None,
            Some(row) => match row.kubelet {
                Kubelet::Ready => PodTermination::TerminatingSince(row.kubelet_since),
                Kubelet::Silent => PodTermination::Unknown,
                Kubelet::OutOfService => PodTermination::None,
            },
        }
    }

    fn termination_time(self, pod: &LostPod) -> Millis {
        match self {
            PodTermination::None => 0,
            PodTermination::TerminatingSince(since) => since
                .max(pod.since)
                .saturating_add(pod.grace)
                .min(pod.until),
            PodTermination::Unknown => pod.until,
        }
    }
}

/// The addresses with which lost Pods may still run, and until when.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct LostPods {
    /// The addresses by the Node of their Pods. Those under `None` depend on all Nodes.
    by_node: BTreeMap<Option<Name>, BTreeSet<IpAddr>>,
    /// The termination time of the last Pod of each address.
    deadlines: BTreeMap<IpAddr, Millis>,
    /// The state of each Node on which deleted Pods may still run.
    nodes: BTreeSet<(PodTermination, Name)>,
}

impl LostPods {
    /// The time at which a Pod counts as terminated, or 0 if it does regardless of the time.
    pub(in crate::ledger) fn termination_time(&self, tables: &Tables, pod: &LostPod) -> Millis {
        match &pod.node {
            Some(node) => PodTermination::from_node(tables.nodes().get(node)).termination_time(pod),
            None => self.worst_node_state().termination_time(pod),
        }
    }

    fn worst_node_state(&self) -> PodTermination {
        self.nodes.last().map_or_default(|(remains, _)| *remains)
    }

    /// The caller must then call `refresh_deadline` for the address.
    pub(super) fn update_row(
        &mut self,
        address: IpAddr,
        old: Option<&LostRow>,
        new: Option<&LostRow>,
    ) {
        for pod in old.into_iter().flat_map(|row| &row.pods) {
            remove_from(&mut self.by_node, &pod.node, &address);
        }
        for pod in new.into_iter().flat_map(|row| &row.pods) {
            insert_into(&mut self.by_node, &pod.node, address);
        }
    }

    /// Returns the addresses for which the caller must call `refresh_deadline`.
    pub(super) fn update_node(
        &mut self,
        name: &Name,
        old: Option<&NodeRow>,
        new: Option<&NodeRow>,
    ) -> Vec<IpAddr> {
        let before = PodTermination::from_node(old);
        let now = PodTermination::from_node(new);
        if before == now {
            return Vec::new();
        }

        let everywhere = self.worst_node_state();
        self.nodes.remove(&(before, name.clone()));
        if now != PodTermination::None {
            self.nodes.insert((now, name.clone()));
        }

        let here = self.by_node.get(&Some(name.clone())).into_iter().flatten();
        let anywhere = self
            .by_node
            .get(&None)
            .filter(|_| self.worst_node_state() != everywhere)
            .into_iter()
            .flatten();
        here.chain(anywhere).copied().collect()
    }

    /// Recomputes when the last Pod of an address terminates. Returns the old time and the new.
    pub(super) fn refresh_deadline(
        &mut self,
        tables: &Tables,
        address: IpAddr,
    ) -> (Option<Millis>, Option<Millis>) {
        let row = tables.lost().get(&address);
        let now = row.and_then(|row| {
            row.pods
                .iter()
                .map(|pod| self.termination_time(tables, pod))
                .max()
        });
        let before = match now {
            Some(end) => self.deadlines.insert(address, end),
            None => self.deadlines.remove(&address),
        };
        (before, now)
    }

    /// The termination time of the last Pod of an address.
    pub(in crate::ledger) fn deadline(&self, address: IpAddr) -> Option<Millis> {
        self.deadlines.get(&address).copied()
    }
}
