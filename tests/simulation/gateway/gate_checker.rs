//! A readiness gate opens only while its Pod's floating IP works.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use holdfast_statemachine::Name;

use crate::api::Api;
use crate::floating_set::{FloatingPod, floating_ip};
use crate::machine::{Machine, NodeFault};

/// How old a report may be when the leader acts on it: the time that its agent needs to notice a
/// fault, and a lease.
const REPORT_AGE_MAX: Duration = Duration::from_secs(11);
/// After this long without a fault, a Node has reported its gateway to any leader that waits for it.
const STEADY_TIME: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct GateChecker {
    /// When the floating IP of each Pod has last worked, by the Pod's UID.
    last_worked: BTreeMap<Name, Instant>,
    /// The UIDs of the Pods whose mapping a kernel has. It keeps that while its agent restarts.
    mapped: BTreeSet<Name>,
    /// Since when each Node has not reached the gateway.
    gateway_lost_since: BTreeMap<usize, Instant>,
    /// Since when each Node has had an agent and no fault.
    steady_since: BTreeMap<usize, Instant>,
}

impl GateChecker {
    /// Call it whenever a kernel may have changed.
    pub fn observe(&mut self, api: &Api, machines: &[Machine], now: Instant) {
        if api.floating.pods.values().all(|pod| pod.is_gate_open) {
            return;
        }

        for (ordinal, pod) in &api.floating.pods {
            let machine = &machines[pod.node];
            self.record_mapping(pod, machine);

            if !pod.is_gate_open
                && machine.hosts_ip(floating_ip(*ordinal))
                && self.mapped.contains(&pod.uid)
                && self.has_way_out(pod.node, now)
            {
                self.last_worked.insert(pod.uid.clone(), now);
            }
        }
    }

    /// Call it whenever the time has advanced.
    pub fn record_faults(&mut self, api: &Api, machines: &[Machine], now: Instant) {
        for (node, machine) in machines.iter().enumerate() {
            if machine.has_fault(NodeFault::GatewayLost) {
                self.gateway_lost_since.entry(node).or_insert(now);
            } else {
                self.gateway_lost_since.remove(&node);
            }

            let is_known = api.nodes.get(node).is_some_and(|object| !object.is_deleted);
            if is_known && machine.faults.is_empty() && machine.has_agent() {
                self.steady_since.entry(node).or_insert(now);
            } else {
                self.steady_since.remove(&node);
            }
        }
    }

    /// The violation, if the gate of this Pod may not open now.
    pub fn check_opening(&self, pod: &FloatingPod, now: Instant) -> Option<String> {
        let FloatingPod { name, node, .. } = pod;
        let age = self.last_worked.get(&pod.uid).map(|at| now - *at);
        match age {
            Some(age) if age <= REPORT_AGE_MAX => None,
            Some(age) => Some(format!(
                "the gate of {name} on n{node} opens {age:?} after its IP has last worked"
            )),
            None => Some(format!(
                "the gate of {name} on n{node} opens, although its IP has never worked"
            )),
        }
    }

    fn record_mapping(&mut self, pod: &FloatingPod, machine: &Machine) {
        let Some(map) = machine.programmed_floating_ips() else {
            return;
        };

        let is_mapped = map
            .iter()
            .any(|item| *item.pod_uid == *pod.uid && !item.pod_ip.is_empty());
        if is_mapped {
            self.mapped.insert(pod.uid.clone());
        } else {
            self.mapped.remove(&pod.uid);
        }
    }

    /// A site where no Node has a gateway only talks to its LAN.
    fn has_way_out(&self, node: usize, now: Instant) -> bool {
        let mut steady = self.steady_since.values();

        !self.gateway_lost_since.contains_key(&node)
            || !steady.any(|since| now >= *since + STEADY_TIME)
    }
}
