//! The part of an Egress's status that comes from the gateway rather than the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_selection::Overlaps;
use holdfast_k8s_status::Realisations;
use holdfast_statemachine::Name;
use holdfast_statemachine::owner_kind::parse_floating_owner;
use parking_lot::Mutex;

use super::view::{GatewayView, OwnerState};
use crate::watch::{Objects, WorkQueues};

/// A value for each Egress. `None` until this leader session has computed them.
type ByEgress<T> = Mutex<Option<BTreeMap<Name, T>>>;

/// The gateway's status inputs in one leader session. An Egress is queued for a write whenever its
/// inputs change.
pub struct GatewayStatus {
    objects: Arc<Objects>,
    queues: Arc<WorkQueues>,
    realised: ByEgress<OwnerState>,
    older: ByEgress<BTreeSet<Name>>,
    selected: ByEgress<u32>,
    overridden: ByEgress<bool>,
    pod_range_warning: Mutex<Option<String>>,
}

impl GatewayStatus {
    /// Creates an empty set of status inputs.
    pub fn new(objects: Arc<Objects>, queues: Arc<WorkQueues>) -> GatewayStatus {
        GatewayStatus {
            objects,
            queues,
            realised: Mutex::default(),
            older: Mutex::default(),
            selected: Mutex::default(),
            overridden: Mutex::default(),
            pod_range_warning: Mutex::default(),
        }
    }

    /// The data plane state of an Egress's IPs. `None` until the gateway has published.
    pub fn realised(&self, egress: &Name) -> Option<Realisations> {
        Some(self.find_state(egress)?.realised)
    }

    /// The same for any owner, with the Pod of each floating IP.
    pub fn find_state(&self, owner: &Name) -> Option<OwnerState> {
        find_for_egress(&self.realised, owner)
    }

    /// The older Egresses to which an Egress loses Pods. `None` until the Pods are listed.
    pub fn older(&self, egress: &Name) -> Option<BTreeSet<Name>> {
        find_for_egress(&self.older, egress)
    }

    /// The number of Pods that an Egress applies to. `None` until the Pods are listed.
    pub fn selected(&self, egress: &Name) -> Option<u32> {
        find_for_egress(&self.selected, egress)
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
        find_for_egress(&self.overridden, egress) == Some(true)
    }

    /// Replaces the Egresses for which that holds.
    pub fn put_overridden(&self, egresses: Vec<Name>) {
        self.replace_and_enqueue(
            &self.overridden,
            egresses.into_iter().map(|egress| (egress, true)).collect(),
        );
    }

    /// Replaces all overlaps.
    pub fn put_overlaps(&self, overlaps: Overlaps) {
        self.replace_and_enqueue(&self.older, overlaps);
    }

    /// Copies the state that the gateway publishes in this term, until the future is dropped.
    pub async fn watch_gateway(self: Arc<Self>, view: Arc<GatewayView>, term: u64) {
        let mut published = view.published();
        published.mark_changed();
        while published.changed().await.is_ok() {
            let latest = published.borrow_and_update().clone();
            if let Some((_, realised)) = latest.filter(|(of, _)| *of == term) {
                let warning = view.pod_range_warning.lock().clone();
                if std::mem::replace(&mut *self.pod_range_warning.lock(), warning.clone())
                    != warning
                {
                    self.queues
                        .mirror
                        .add_all(self.objects.cache.keys(Kind::Egress));
                }

                self.replace_and_enqueue(&self.realised, realised);
                // Any number of them may share the IP of one Egress.
                self.queues
                    .mirror
                    .add_all(self.objects.cache.keys(Kind::CiliumPolicy));
                self.queues.cilium.notify_one();
            }
        }
    }

    fn replace_and_enqueue<T: PartialEq>(&self, findings: &ByEgress<T>, now: BTreeMap<Name, T>) {
        let mut findings = findings.lock();
        let mut egresses = if findings.is_none() {
            self.objects.cache.keys(Kind::Egress)
        } else {
            Vec::new()
        };
        let before = findings.take().unwrap_or_default();
        let now = findings.insert(now);

        for name in before
            .keys()
            .chain(now.keys())
            .filter(|name| before.get(*name) != now.get(*name))
        {
            match parse_floating_owner(name) {
                Some((namespace, pod)) => self
                    .queues
                    .floating
                    .add(Key::pod(&namespace.into(), &pod.into())),
                None => egresses.push(Key::cluster(Kind::Egress, name.clone())),
            }
        }
        if !egresses.is_empty() {
            self.queues.mirror.add_all(egresses);
        }
    }
}

fn find_for_egress<T: Clone + Default>(findings: &ByEgress<T>, egress: &Name) -> Option<T> {
    let findings = findings.lock();
    findings
        .as_ref()
        .map(|all| all.get(egress).cloned().unwrap_or_default())
}
