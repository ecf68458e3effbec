//! Whether the floating IPs of each Pod work, for the status of its Reservation.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_translate::split_pod_name;
use holdfast_statemachine::Name;
use parking_lot::Mutex;

pub const UNSUPPORTED: &str = "holdfast.dev/floating-ip-pools changes no traffic yet: it needs mode \
    standalone and cluster version 5. After an upgrade, `holdfast settings set --rules-hold 5` ends \
    the rollback window; set the hold back to 0 afterwards";

#[derive(Clone, Debug, PartialEq)]
pub struct FloatingState {
    /// Why the Pod's floating IPs do not work.
    pub hosting: Result<(), String>,
    /// Faults that block some clients, such as a firewall. They may be intended, so they close no
    /// readiness gate.
    pub warnings: BTreeSet<String>,
}

/// The state of each Pod that has floating IPs or asks for them.
#[derive(Debug, Default)]
pub struct FloatingStates(Mutex<BTreeMap<Key, FloatingState>>);

impl FloatingStates {
    /// Returns whether that is a change. `None` forgets the Pod.
    pub fn set(&self, pod: &Key, state: Option<&FloatingState>) -> bool {
        let mut all = self.0.lock();
        let before = match state {
            Some(state) => all.insert(pod.clone(), state.clone()),
            None => all.remove(pod),
        };
        before.as_ref() != state
    }

    pub fn contains(&self, pod: &Key) -> bool {
        self.0.lock().contains_key(pod)
    }

    /// The states of a StatefulSet's Pods, by name.
    pub fn list_for_set(&self, set: &Key) -> Vec<(Name, FloatingState)> {
        // The colon follows the digits.
        let [first, end] = ['0', ':']
            .map(|bound| Key::pod(&set.namespace, &format!("{}-{bound}", set.name).into()));
        let all = self.0.lock();
        let own = all
            .range(first..end)
            .filter(|(pod, _)| split_pod_name(&pod.name).is_some_and(|(name, _)| set.name == name));
        own.map(|(pod, state)| (pod.name.clone(), state.clone()))
            .collect()
    }
}
