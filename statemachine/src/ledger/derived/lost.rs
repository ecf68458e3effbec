//! Index of when lost Pods count as terminated, given the current state of their Nodes (R19.6, R19.7).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::sets::{insert_into, remove_from};
use crate::command::Kubelet;
use crate::row::{LostPod, LostRow, NodeRow};
use crate::{Millis, Name, Tables};

/// Whether the deleted Pods of a Node have terminated. Later variants allow them to run longer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::ledger) enum Remains {
    /// None of them runs.
    #[default]
    None,
    /// The kubelet has been terminating them since this time.
    Ending(Millis),
    /// They may run.
    Unknown,
}

impl Remains {
    /// An undeclared Node has no running Pods.
    fn on(row: Option<&NodeRow>) -> Remains {
        match row {
            None => Remains::None,
            Some(row) if row.fenced => Remains::None,
            Some(row) => match row.kubelet {
                Kubelet::Ready => Remains::Ending(row.kubelet_since),
                Kubelet::Silent => Remains::Unknown,
                Kubelet::OutOfService => Remains::None,
            },
        }
    }

    fn end_of(self, pod: &LostPod) -> Millis {
        match self {
            Remains::None => 0,
            Remains::Ending(since) => since.max(pod.since).saturating_add(pod.grace).min(pod.until),
            Remains::Unknown => pod.until,
        }
    }
}

/// The addresses with which lost Pods may still run, and until when.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct LostPods {
    /// The addresses by the Node of their Pods. Those under `None` depend on all Nodes.
    on: BTreeMap<Option<Name>, BTreeSet<IpAddr>>,
    /// The termination time of the last Pod of each address.
    ends: BTreeMap<IpAddr, Millis>,
    /// The state of each Node on which deleted Pods may still run.
    nodes: BTreeSet<(Remains, Name)>,
}

impl LostPods {
    /// The time at which a Pod counts as terminated, or 0 if it does regardless of the time.
    pub(in crate::ledger) fn end_of(&self, tables: &Tables, pod: &LostPod) -> Millis {
        match &pod.node {
            Some(node) => Remains::on(tables.nodes().get(node)).end_of(pod),
            None => self.everywhere().end_of(pod),
        }
    }

    fn everywhere(&self) -> Remains {
        self.nodes.last().map(|(remains, _)| *remains).unwrap_or_default()
    }

    /// The caller must then call `refresh_deadline` for the address.
    pub(super) fn record(&mut self, address: IpAddr, old: Option<&LostRow>, new: Option<&LostRow>) {
        for pod in old.into_iter().flat_map(|row| &row.pods) {
            remove_from(&mut self.on, &pod.node, &address);
        }
        for pod in new.into_iter().flat_map(|row| &row.pods) {
            insert_into(&mut self.on, &pod.node, address);
        }
    }

    /// Returns the addresses for which the caller must call `refresh_deadline`.
    pub(super) fn node(&mut self, name: &Name, old: Option<&NodeRow>, new: Option<&NodeRow>) -> Vec<IpAddr> {
        let (before, now) = (Remains::on(old), Remains::on(new));
        if before == now {
            return Vec::new();
        }
        let everywhere = self.everywhere();
        self.nodes.remove(&(before, name.clone()));
        if now != Remains::None {
            self.nodes.insert((now, name.clone()));
        }
        let here = self.on.get(&Some(name.clone())).into_iter().flatten();
        let anywhere = self.on.get(&None).filter(|_| self.everywhere() != everywhere).into_iter().flatten();
        here.chain(anywhere).copied().collect()
    }

    /// Recomputes when the last Pod of an address terminates. Returns the old time and the new.
    pub(super) fn look_at(&mut self, tables: &Tables, address: IpAddr) -> (Option<Millis>, Option<Millis>) {
        let row = tables.lost().get(&address);
        let now = row.and_then(|row| row.pods.iter().map(|pod| self.end_of(tables, pod)).max());
        let before = match now {
            Some(end) => self.ends.insert(address, end),
            None => self.ends.remove(&address),
        };
        (before, now)
    }

    /// The termination time of the last Pod of an address.
    pub(in crate::ledger) fn end(&self, address: IpAddr) -> Option<Millis> {
        self.ends.get(&address).copied()
    }
}
