//! Indexes Pods by their reported IPs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Object;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_translate as translate;

/// The most addresses of one Pod. Its author can write any number into its annotation.
const PER_POD_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct AddressIndex {
    pods: BTreeSet<(IpAddr, Key)>,
    /// The IPs that several Pods report.
    shared: BTreeSet<IpAddr>,
}

impl AddressIndex {
    pub fn update(&mut self, key: &Key, before: Option<&Live>, now: Option<&Live>) {
        let [before, now] = [before, now].map(list_addresses_in_use);
        for &address in before.symmetric_difference(&now) {
            let entry = (address, key.clone());
            _ = if now.contains(&address) {
                self.pods.insert(entry)
            } else {
                self.pods.remove(&entry)
            };
            let is_shared = self.list_pods(address).nth(1).is_some();
            _ = if is_shared {
                self.shared.insert(address)
            } else {
                self.shared.remove(&address)
            };
        }
    }

    pub fn list_shared(&self) -> impl Iterator<Item = IpAddr> {
        self.shared.iter().copied()
    }

    pub fn list_pods(&self, address: IpAddr) -> impl Iterator<Item = &Key> {
        let from = self
            .pods
            .range((address, Key::pod(&"".into(), &"".into()))..);
        from.take_while(move |(indexed, _)| *indexed == address)
            .map(|(_, key)| key)
    }
}

/// A Pod keeps reporting the IPs of a sandbox that has ended, so those are excluded.
fn list_addresses_in_use(live: Option<&Live>) -> BTreeSet<IpAddr> {
    match live.map(|live| &live.object) {
        Some(Ok(Object::Pod(pod))) if !translate::pod_is_gone(pod) && !pod.status.needs_sandbox => {
            pod.reported_addresses()
                .into_iter()
                .take(PER_POD_MAX)
                .map(|reported| reported.address)
                .collect()
        }
        _ => BTreeSet::new(),
    }
}
