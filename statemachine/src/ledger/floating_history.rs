//! Tells the history which Pod has a floating IP, and on which Node (R29.25, R29.26).

use std::net::IpAddr;

use super::Ledger;
use crate::floating::FloatingPlacement;
use crate::holder::{Holder, PodRef};
use crate::{Event, Name, rules};

impl Ledger {
    /// The floating IPs of a scheduled Pod, IPv4 first.
    pub(crate) fn list_floating_placements(&self, uid: &Name) -> Vec<FloatingPlacement> {
        let Some(row) = self.tables().floating().get(uid) else {
            return Vec::new();
        };

        let place = |address| FloatingPlacement {
            address,
            pod: PodRef {
                namespace: row.namespace.clone(),
                name: row.name.clone(),
                uid: uid.clone(),
                container_id: None,
                interface: None,
            },
            node: row.node.clone(),
        };
        let addresses = self.list_floating_ips_of(&row.namespace, &row.name, uid);
        addresses.into_iter().map(place).collect()
    }

    /// The UID of the Pod whose floating IP an address is.
    pub(crate) fn find_floating_user(&self, address: IpAddr) -> Option<Name> {
        let holder = self.tables().grants().get(&address)?.holder;
        match holder {
            _ if !holder.is_floating() => None,
            Holder::Pod { pod, .. } => Some(pod.uid),
            _ => Some(self.pod_using(address)?.uid),
        }
    }

    /// Emits the difference between a Pod's earlier placements and its present ones: R29.25.
    pub(super) fn emit_floating_changes(&mut self, uid: &Name, before: &[FloatingPlacement]) {
        if !rules::records_floating_placements(self.now.rules) {
            return;
        }

        let after = self.list_floating_placements(uid);
        for ended in before.iter().filter(|it| !after.contains(it)) {
            self.emit(Event::FloatingUnplaced(ended.clone()));
        }
        for begun in after.into_iter().filter(|it| !before.contains(it)) {
            self.emit(Event::FloatingPlaced(begun));
        }
    }

    /// Call it before the Pods of these addresses lose them: R29.26.
    pub(super) fn emit_floating_ends(&mut self, addresses: &[IpAddr]) {
        if !rules::records_floating_placements(self.now.rules) {
            return;
        }

        for &address in addresses {
            let uid = self.find_floating_user(address);
            let mut placements = uid.iter().flat_map(|it| self.list_floating_placements(it));
            if let Some(ended) = placements.find(|it| it.address == address) {
                self.emit(Event::FloatingUnplaced(ended));
            }
        }
    }
}
