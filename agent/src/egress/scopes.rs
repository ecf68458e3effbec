//! Divides a plan into the scopes that can be closed.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;

use super::closed_scopes::Digests;
use super::faults::Scope;
use super::plan::{Path, Plan, Pod, Verdict};

/// The IP for whose sake a path has rules on this Node.
fn find_scope(pod: &Pod, path: &Path) -> Option<Scope> {
    match path.verdict {
        Verdict::Snat(source) => Some(Scope::Ip(source)),
        Verdict::Tunnel if pod.is_local => path.source.map(Scope::Ip),
        _ => None,
    }
}

impl Plan<'_> {
    /// The digests only say which scopes to suspect first, so they need not cover every detail.
    pub fn digest_scopes(&self) -> Digests {
        let mut hashers = BTreeMap::<Scope, DefaultHasher>::new();
        if let Some(mtu) = self.tunnel_mtu {
            mtu.hash(hashers.entry(Scope::Tunnel).or_default());
        }
        for mapping in self.list_remote_mappings() {
            mapping.hash(hashers.entry(Scope::FloatingMap).or_default());
        }

        for address in &self.static_ips {
            hashers.entry(Scope::Ip(*address)).or_default();
        }
        for (address, exit) in &self.exits {
            let rate = self.orders.assignments[address].rate_bits_per_second;
            let pod = self.floating.local.get(address);
            (exit.route_class.0, rate, pod).hash(hashers.entry(Scope::Ip(*address)).or_default());
        }

        for (address, pod) in &self.pods {
            for (start, path) in pod.paths.starts() {
                if let Some(scope) = find_scope(pod, path) {
                    (address, start, path.egress_node, path.ports)
                        .hash(hashers.entry(scope).or_default());
                }
            }
        }

        let hashers = hashers.into_iter();
        hashers
            .map(|(scope, hasher)| (scope, hasher.finish()))
            .collect()
    }

    /// Removes these scopes. The packets of their Pods are dropped instead.
    pub fn close_scopes(&mut self, closed: &BTreeSet<Scope>) {
        if closed.is_empty() {
            return;
        }

        // Without its table, the tunnel has no destination for a Pod's frame, and drops it.
        if closed.contains(&Scope::Tunnel) {
            self.tunnel_mtu = None;
        }
        if closed.contains(&Scope::FloatingMap) {
            self.floating.targets.clone_from(&self.floating.local);
        }

        let is_open = |address: &IpAddr| !closed.contains(&Scope::Ip(*address));
        self.exits.retain(|address, _| is_open(address));
        self.static_ips.retain(is_open);
        self.floating.peers.hosted.retain(is_open);

        for pod in self.pods.values_mut() {
            pod.paths = pod.paths.map(|path| {
                if find_scope(pod, path).is_some_and(|scope| closed.contains(&scope)) {
                    Path {
                        verdict: Verdict::Drop,
                        is_realised: false,
                        ..*path
                    }
                } else {
                    *path
                }
            });
        }
    }

    fn list_remote_mappings(&self) -> impl Iterator<Item = (&IpAddr, &IpAddr)> {
        let targets = self.floating.targets.iter();
        targets.filter(|(address, _)| !self.floating.local.contains_key(address))
    }
}
