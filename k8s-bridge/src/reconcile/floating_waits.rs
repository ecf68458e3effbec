//! The Pods that wait for a floating IP: for their StatefulSet's reservation, or for a rival's IP.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::Name;
use holdfast_statemachine::floating::Float;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The Pods that ask for more than their reservations, each with its UID and since when.
#[derive(Default)]
pub(super) struct TemplateWaits(Mutex<BTreeMap<Key, (Name, Instant)>>);

impl TemplateWaits {
    /// How long a Pod has waited. The first call begins its wait.
    pub(super) fn measure_wait(&self, pod: &Key, uid: &Name) -> Duration {
        let mut all = self.0.lock();
        if let Some((_, since)) = all.get(pod).filter(|(waiting, _)| waiting == uid) {
            return since.elapsed();
        }
        all.insert(pod.clone(), (uid.clone(), Instant::now()));
        Duration::ZERO
    }

    pub(super) fn remove(&self, pod: &Key) {
        self.0.lock().remove(pod);
    }
}

/// What makes two Pods of a Namespace compete for one IP.
#[derive(PartialEq)]
pub(super) struct Claim {
    identity: Option<Name>,
    fixed: Vec<IpAddr>,
}

impl Claim {
    /// `None` if any IP will do for the Pod.
    pub(super) fn from_request(float: &Float) -> Option<Claim> {
        let identity = float
            .identity
            .as_ref()
            .map(|identity| identity.name.clone());
        let fixed = float.addresses.clone();
        if identity.is_none() && fixed.is_empty() {
            return None;
        }
        Some(Claim { identity, fixed })
    }

    fn competes_with(&self, other: &Claim) -> bool {
        (self.identity.is_some() && self.identity == other.identity)
            || self.fixed.iter().any(|ip| other.fixed.contains(ip))
    }
}

/// The Pods that run, and wait for a particular floating IP.
#[derive(Default)]
pub(super) struct WaitingRivals(Mutex<BTreeMap<Key, Claim>>);

impl WaitingRivals {
    pub(super) fn remove(&self, pod: &Key) {
        self.0.lock().remove(pod);
    }

    /// Returns whether that is a change.
    pub(super) fn insert(&self, pod: &Key, claim: Claim) -> bool {
        let mut all = self.0.lock();
        let is_new = all.get(pod) != Some(&claim);
        all.insert(pod.clone(), claim);
        is_new
    }

    pub(super) fn find_rival(&self, namespace: &Name, claim: &Claim) -> Option<Key> {
        self.0
            .lock()
            .range(Key::pod(namespace, &Name::default())..)
            .take_while(|(pod, _)| pod.namespace == *namespace)
            .find(|(_, other)| claim.competes_with(other))
            .map(|(pod, _)| pod.clone())
    }
}
