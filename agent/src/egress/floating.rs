//! Maps each floating IP of this Node to its Pod, for as long as that Pod is identified.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::desired_state::DesiredState;
use super::floating_peers::FloatingPeers;
use super::identity::Guard;

/// The part of a plan that concerns floating IPs.
#[derive(Clone, Default, PartialEq)]
pub struct FloatingPlan {
    /// The Pod IP of each floating IP in the cluster, and of those with a Pod here. Both directions
    /// of a Pod's traffic depend on `local`.
    pub targets: BTreeMap<IpAddr, IpAddr>,
    pub local: BTreeMap<IpAddr, IpAddr>,
    /// Those of `local` whose Pod the kernel can tell from the next one with its address.
    pub guards: BTreeMap<IpAddr, Guard>,
    pub peers: FloatingPeers,
}

impl FloatingPlan {
    pub fn new(orders: &DesiredState) -> FloatingPlan {
        let mut plan = FloatingPlan::default();

        for (&address, target) in &orders.floating {
            let Some(pod_ip) = target.pod_ip else {
                continue;
            };
            if target.uid.is_empty() {
                plan.targets.insert(address, pod_ip);
                continue;
            }

            let is_routed = orders
                .routes
                .get(&pod_ip)
                .is_some_and(|route| route.pod_uid == target.uid);
            let pod = orders.pods.by_ip.get(&pod_ip);
            if let Some(pod) = pod.filter(|pod| is_routed && pod.uid == target.uid) {
                plan.targets.insert(address, pod_ip);
                plan.local.insert(address, pod_ip);
                plan.guards
                    .extend(pod.find_guard().map(|guard| (address, guard)));
            }
        }
        plan
    }

    /// A warning if a mapping would not be safe without an agent.
    pub fn describe_unguarded(&self) -> Option<String> {
        let address = self
            .local
            .keys()
            .find(|address| !self.guards.contains_key(address))?;
        Some(format!(
            "floating IP {address} has no long lease, because nftables cannot match its Pod's own \
             interface"
        ))
    }
}
