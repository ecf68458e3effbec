//! Whether the floating IPs of each Pod work, for its readiness gate, its Reservation and the CLI.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_translate::split_pod_name;
use holdfast_statemachine::Name;
use parking_lot::Mutex;
use tokio::time::Instant;

pub const UNSUPPORTED: &str = "holdfast.dev/floating-ip-pools changes no traffic yet: it needs mode \
    standalone and cluster version 5. After an upgrade, `holdfast settings set --rules-hold 6` ends \
    the rollback window; set the hold back to 0 afterwards";

/// The leader's verdict on a Pod that has floating IPs or asks for them.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct FloatingState {
    pub(crate) uid: Name,
    /// The Pod's Node.
    pub node: Option<Name>,
    /// The pools that the Pod names.
    pub pools: Vec<Name>,
    /// Why the Pod lacks an IP that it asks for.
    pub grant: Result<(), String>,
    /// The IPs that it has.
    pub ips: BTreeMap<IpAddr, FloatingIpState>,
}

/// The leader's verdict on one floating IP.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct FloatingIpState {
    /// Why it does not work.
    pub hosting: Result<(), String>,
    /// Since when it has not worked, although its Pod should run and could use it.
    pub failing_since: Option<Instant>,
    /// Faults that block some clients, such as a firewall. They may be intended, so they close no
    /// readiness gate.
    pub warnings: BTreeSet<String>,
}

impl FloatingState {
    /// The first reason why the Pod's floating IPs do not work.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.grant.clone()?;
        self.ips.values().try_for_each(|ip| ip.hosting.clone())
    }

    pub(crate) fn list_warnings(&self) -> BTreeSet<&String> {
        self.ips.values().flat_map(|ip| &ip.warnings).collect()
    }

    /// A failure that continues keeps its beginning, even if its reason changes.
    fn continue_failures(&mut self, before: &FloatingState) {
        for (address, ip) in &mut self.ips {
            let began = before.ips.get(address).and_then(|ip| ip.failing_since);
            if self.uid == before.uid && ip.failing_since.is_some() {
                ip.failing_since = began.or(ip.failing_since);
            }
        }
    }
}

/// The state of each Pod that has floating IPs or asks for them.
#[derive(Debug, Default)]
pub struct FloatingStates(Mutex<BTreeMap<Key, FloatingState>>);

impl FloatingStates {
    /// Returns whether that is a change. `None` forgets the Pod.
    pub fn set(&self, pod: &Key, state: Option<FloatingState>) -> bool {
        let mut all = self.0.lock();
        let before = all.remove(pod);
        let Some(mut state) = state else {
            return before.is_some();
        };

        if let Some(before) = &before {
            state.continue_failures(before);
        }
        let has_changed = before.as_ref() != Some(&state);
        all.insert(pod.clone(), state);
        has_changed
    }

    pub fn contains(&self, pod: &Key) -> bool {
        self.0.lock().contains_key(pod)
    }

    pub fn list_all(&self) -> BTreeMap<Key, FloatingState> {
        self.0.lock().clone()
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
