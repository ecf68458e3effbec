//! What could select a Pod, as the leader has last said. No clock and no I/O.

use std::collections::BTreeSet;

use holdfast_api::v1;

use super::sandboxes::Sandbox;

/// The Pods of the usual cluster DNS servers: their Namespace, and the start of their name.
const CLUSTER_DNS: [(&str, &str); 4] = [
    ("kube-system", "coredns-"),
    ("kube-system", "kube-dns-"),
    ("kube-system", "rke2-coredns-"),
    ("openshift-dns", "dns-default-"),
];
const OWN_PODS: &str = "holdfast-";

#[derive(Clone, Default, PartialEq)]
pub struct Selectors {
    pub kinds: v1::topology::Selectors,
    /// Whether the leader names them, and takes the Node's word for its sandboxes.
    pub are_reported: bool,
    /// As in `Topology`. What the Node has not heard of may be selected.
    pub unselected: BTreeSet<String>,
}

impl Selectors {
    pub fn from_topology(topology: &v1::Topology) -> Selectors {
        // COMPAT(0.7.0): that leader tells only of the pools and the static IPs.
        let has_ips = !topology.pools.is_empty() || !topology.static_ips.is_empty();
        let kinds = topology.selectors.unwrap_or(v1::topology::Selectors {
            has_egresses: has_ips,
            has_floating_pools: has_ips,
        });

        Selectors {
            kinds,
            are_reported: topology.selectors.is_some(),
            unselected: topology.unselected.iter().cloned().collect(),
        }
    }

    pub fn has_any(&self) -> bool {
        self.kinds.has_egresses || self.kinds.has_floating_pools
    }

    /// Whether one of them may apply to a Pod, whatever its labels are.
    pub fn may_select(&self, sandbox: &Sandbox) -> bool {
        let may_float = sandbox
            .asks_for_floating_ip
            .unwrap_or(self.kinds.has_floating_pools);

        let pod = format!("{}/{}", sandbox.namespace, sandbox.name);
        let workload = pod.trim_end_matches(|it| it != '-' && it != '/');
        let is_unselected =
            self.unselected.contains(&sandbox.namespace) || self.unselected.contains(workload);
        may_float || (self.kinds.has_egresses && !is_unselected)
    }
}

/// Whether the controller may need a Pod to start. Nothing could bring such a Pod's verdict.
pub fn is_needed_by_controller(sandbox: &Sandbox, own_namespace: &str) -> bool {
    let mut needed = CLUSTER_DNS.into_iter().chain([(own_namespace, OWN_PODS)]);
    needed.any(|(namespace, name)| sandbox.namespace == namespace && sandbox.name.starts_with(name))
}
