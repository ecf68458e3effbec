//! The part of an Egress's status that comes from the gateway rather than the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::identity;
use std::sync::Arc;

use holdfast_gateway_core::{IpOwner, OwnerStatuses};
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_selection::Overlaps;
use holdfast_statemachine::Name;
use parking_lot::Mutex;

use super::view::GatewayView;
use crate::watch::{Objects, WorkQueues};

/// A value for each Egress or owner. `None` until this leader session has computed them.
type Findings<K, T> = Mutex<Option<BTreeMap<K, T>>>;

/// The gateway's status inputs in one leader session. An Egress is queued for a write whenever its
/// inputs change.
pub struct GatewayStatus {
    objects: Arc<Objects>,
    queues: Arc<WorkQueues>,
    statuses: Findings<IpOwner, OwnerStatuses>,
    older: Findings<Name, BTreeSet<Name>>,
    selected: Findings<Name, u32>,
    overridden: Findings<Name, bool>,
    pod_range_warning: Mutex<Option<String>>,
}

impl GatewayStatus {
    /// Creates an empty set of status inputs.
    pub fn new(objects: Arc<Objects>, queues: Arc<WorkQueues>) -> GatewayStatus {
        GatewayStatus {
            objects,
            queues,
            statuses: Mutex::default(),
            older: Mutex::default(),
            selected: Mutex::default(),
            overridden: Mutex::default(),
            pod_range_warning: Mutex::default(),
        }
    }

    /// The verdicts on an owner's IPs. `None` until the gateway has published.
    pub fn find_statuses(&self, owner: &IpOwner) -> Option<OwnerStatuses> {
        find(&self.statuses, owner)
    }

    /// The same for one of the ledger's Egresses.
    pub fn find_egress_statuses(&self, egress: &Name) -> Option<OwnerStatuses> {
        self.find_statuses(&IpOwner::from_egress(egress.clone()))
    }

    /// The older Egresses to which an Egress loses Pods. `None` until the Pods are listed.
    pub fn older(&self, egress: &Name) -> Option<BTreeSet<Name>> {
        find(&self.older, egress)
    }

    /// The number of Pods that an Egress applies to. `None` until the Pods are listed.
    pub fn selected(&self, egress: &Name) -> Option<u32> {
        find(&self.selected, egress)
    }

    /// The warning of a Pod outside all exempt ranges.
    pub fn pod_range_warning(&self) -> Option<String> {
        self.pod_range_warning.lock().clone()
    }

    /// Updates the Pod counts of some Egresses. After the first call, every other Egress counts 0.
    pub fn update_pod_counts(&self, counts: BTreeMap<Name, u32>) {
        let mut selected = self.selected.lock();
        let mut changed = if selected.is_none() {
            self.objects.cache.keys(Kind::Egress)
        } else {
            Vec::new()
        };
        let all = selected.get_or_insert_default();
        for (name, count) in counts {
            let before = if count == 0 {
                all.remove(&name)
            } else {
                all.insert(name.clone(), count)
            };
            if before.unwrap_or_default() != count {
                changed.push(Key::cluster(Kind::Egress, name));
            }
        }
        if !changed.is_empty() {
            self.queues.mirror.add_all(changed);
        }
    }

    /// Whether an Egress selects a Pod that has a floating IP.
    pub fn is_overridden(&self, egress: &Name) -> bool {
        find(&self.overridden, egress) == Some(true)
    }

    /// Replaces the Egresses for which that holds.
    pub fn put_overridden(&self, egresses: Vec<Name>) {
        self.replace_and_enqueue(
            &self.overridden,
            egresses.into_iter().map(|egress| (egress, true)).collect(),
            IpOwner::from_egress,
        );
    }

    /// Replaces all overlaps.
    pub fn put_overlaps(&self, overlaps: Overlaps) {
        self.replace_and_enqueue(&self.older, overlaps, IpOwner::from_egress);
    }

    /// Copies the state that the gateway publishes in this term, until the future is dropped.
    pub async fn watch_gateway(self: Arc<Self>, view: Arc<GatewayView>, term: u64) {
        let mut published = view.published();
        published.mark_changed();
        while published.changed().await.is_ok() {
            let latest = published.borrow_and_update().clone();
            if let Some((_, statuses)) = latest.filter(|(of, _)| *of == term) {
                let warning = view.pod_range_warning.lock().clone();
                if std::mem::replace(&mut *self.pod_range_warning.lock(), warning.clone())
                    != warning
                {
                    self.queues
                        .mirror
                        .add_all(self.objects.cache.keys(Kind::Egress));
                }

                self.replace_and_enqueue(&self.statuses, statuses, identity);
                // Any number of them may share the IP of one Egress.
                self.queues
                    .mirror
                    .add_all(self.objects.cache.keys(Kind::CiliumPolicy));
                self.queues.cilium.notify_one();
            }
        }
    }

    fn replace_and_enqueue<K: Clone + Ord, T: PartialEq>(
        &self,
        findings: &Findings<K, T>,
        now: BTreeMap<K, T>,
        to_owner: fn(K) -> IpOwner,
    ) {
        let mut findings = findings.lock();
        let mut egresses = if findings.is_none() {
            self.objects.cache.keys(Kind::Egress)
        } else {
            Vec::new()
        };
        let before = findings.take().unwrap_or_default();
        let now = findings.insert(now);

        let keys = before.keys().chain(now.keys());
        for key in keys.filter(|key| before.get(*key) != now.get(*key)) {
            match to_owner(key.clone()) {
                IpOwner::Egress(egress) | IpOwner::CiliumPolicy { egress } => {
                    egresses.push(Key::cluster(Kind::Egress, egress));
                }
                IpOwner::Pod { namespace, name } => {
                    self.queues.floating.add(Key::pod(&namespace, &name));
                }
            }
        }
        if !egresses.is_empty() {
            self.queues.mirror.add_all(egresses);
        }
    }
}

fn find<K: Ord, T: Clone + Default>(findings: &Findings<K, T>, key: &K) -> Option<T> {
    let findings = findings.lock();
    findings
        .as_ref()
        .map(|all| all.get(key).cloned().unwrap_or_default())
}
