//! Whether the floating IPs of each Pod work, for its readiness gate, its Reservation and the CLI.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_objects::Pod;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_translate::floating::list_requested_pools;
use holdfast_k8s_translate::split_pod_name;
use holdfast_statemachine::Name;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::floating_cause::FloatingCause;

/// The leader's verdict on a Pod that has floating IPs or asks for them.
#[derive(Clone, Debug, PartialEq)]
pub struct FloatingState {
    /// The Pod's UID.
    pub uid: Name,
    /// The Pod's Node.
    pub node: Option<Name>,
    /// The pools that the Pod names.
    pub pools: Vec<Name>,
    /// Why the Pod lacks an IP that it asks for.
    pub grant_cause: Option<FloatingCause>,
    /// The IPs that it has.
    pub ips: BTreeMap<IpAddr, FloatingIpState>,
}

/// The leader's verdict on one floating IP.
#[derive(Clone, Debug, PartialEq)]
pub struct FloatingIpState {
    /// Why it does not work.
    pub cause: Option<FloatingCause>,
    /// Since when it has not worked, although its Pod should run and could use it.
    pub failing_since: Option<Instant>,
    /// Faults that block some clients, such as a firewall. They may be intended, so they close no
    /// readiness gate.
    pub warnings: BTreeSet<String>,
}

impl FloatingIpState {
    /// `is_needed` means that its Pod should run, and could use it.
    pub(crate) fn new(
        cause: Option<FloatingCause>,
        is_needed: bool,
        warnings: BTreeSet<String>,
    ) -> FloatingIpState {
        let is_failing = cause
            .as_ref()
            .is_some_and(|cause| !cause.is_lack_of_evidence());
        FloatingIpState {
            cause,
            failing_since: (is_failing && is_needed).then(Instant::now),
            warnings,
        }
    }
}

impl FloatingState {
    pub(crate) fn new(
        uid: Name,
        pod: &Pod,
        grant_cause: Option<FloatingCause>,
        ips: BTreeMap<IpAddr, FloatingIpState>,
    ) -> FloatingState {
        FloatingState {
            uid,
            node: pod.spec.node_name.clone(),
            pools: list_requested_pools(pod),
            grant_cause,
            ips,
        }
    }

    /// The first reason why the Pod's floating IPs do not work. A fault precedes a lack of evidence.
    pub(crate) fn find_cause(&self) -> Option<&FloatingCause> {
        let of_ips = self.ips.values().filter_map(|ip| ip.cause.as_ref());
        let all = self.grant_cause.iter().chain(of_ips);
        all.min_by_key(|cause| cause.is_lack_of_evidence())
    }

    /// The state for the condition `Hosted`, which a lack of evidence does not change.
    pub(crate) fn check_hosted(&self, was_hosted: bool) -> Result<(), String> {
        match self.find_cause() {
            Some(cause) if cause.is_lack_of_evidence() && was_hosted => Ok(()),
            Some(cause) => Err(cause.to_string()),
            None => Ok(()),
        }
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
