//! What must hold for floating IPs once a cluster has settled, and scripted cases.

use std::time::Duration;

use holdfast_api::v1;
use holdfast_gateway_core::{HostingState, IpOwner};
use holdfast_statemachine::Action;
use holdfast_statemachine::command::{Drain, Rebalance};

use crate::controller::ControllerFault;
use crate::floating_set::{FloatingPod, FloatingSet, NAMESPACE, floating_ip};
use crate::machine::NodeFault;
use crate::scenarios::{FAILOVER, FOREVER, start};
use crate::world::World;

impl World {
    pub fn delete_floating_pod(&mut self, ordinal: u8) {
        self.checker.floating_hosts.remove(&floating_ip(ordinal));
        self.api.edit_floating_set().pods.remove(&ordinal);
    }

    pub fn schedule_floating_pod(&mut self, ordinal: u8, node: usize) {
        self.delete_floating_pod(ordinal);
        self.api.edit_floating_set().schedule_pod(ordinal, node);
    }

    pub fn start_floating_pod(&mut self, ordinal: u8, node: usize) {
        self.schedule_floating_pod(ordinal, node);
        self.api.edit_floating_set().start_sandbox(ordinal);
    }

    pub fn rebalance_ips(&mut self) -> bool {
        self.operate(Action::Rebalance(Rebalance {
            max_moves: 256,
            at: None,
        }))
    }

    /// Waits until the kernels, the status and the agents' maps match the Pods.
    #[track_caller]
    pub fn settle_floating_ips(&mut self, millis: u64) {
        if !self.api.floating.exists {
            return;
        }

        let end = self.network.now + Duration::from_millis(millis);
        while let Some(why) = self.find_floating_mismatch() {
            if self.network.now > end {
                self.fail(&format!("after {millis} ms, {why}"));
            }
            self.run_for(1);
        }
    }

    /// Makes the checker watch that the floating IPs stay. Call it when they have settled.
    pub fn watch_floating_ips(&mut self) {
        self.checker.floating_hosts = (0..FloatingSet::REPLICAS)
            .filter_map(|ordinal| Some((floating_ip(ordinal), self.find_expected_host(ordinal)?)))
            .collect();
    }

    fn find_floating_mismatch(&self) -> Option<String> {
        let mut pods = self.api.floating.pods.iter();
        (0..FloatingSet::REPLICAS)
            .find_map(|ordinal| self.find_wrong_host(ordinal))
            .or_else(|| pods.find_map(|(ordinal, pod)| self.find_wrong_status(*ordinal, pod)))
            .or_else(|| (0..self.machines.len()).find_map(|node| self.find_wrong_map(node)))
    }

    /// The Node of the ordinal's Pod, if it has an agent.
    fn find_expected_host(&self, ordinal: u8) -> Option<usize> {
        let node = self.api.floating.pods.get(&ordinal)?.node;
        self.machines[node].has_agent().then_some(node)
    }

    fn find_wrong_host(&self, ordinal: u8) -> Option<String> {
        let ip = floating_ip(ordinal);
        let expected = self.find_expected_host(ordinal);
        let host = self
            .machines
            .iter()
            .position(|machine| machine.passing_ips().contains(&ip));

        let is_right = match expected {
            Some(node) => host == expected && self.machines[node].hosts_ip(ip),
            // No agent is there to release it before its lease ends.
            None => host.is_none_or(|node| {
                let machine = &self.machines[node];
                !machine.has_agent() && machine.boot.kernel.lease_left().is_none()
            }),
        };
        (!is_right).then(|| format!("Node {expected:?} should host {ip}, and {host:?} passes it"))
    }

    fn find_wrong_status(&self, ordinal: u8, pod: &FloatingPod) -> Option<String> {
        let machine = &self.machines[pod.node];
        let key = (
            IpOwner::from_pod(NAMESPACE, &pod.name),
            floating_ip(ordinal),
        );
        let state = self.api.status.get(&key).map(|shown| &shown.state);

        let is_right = match (machine.has_agent(), state) {
            (true, Some(HostingState::Hosted(node))) => *node == machine.name && pod.ip.is_some(),
            (true, Some(HostingState::Impaired(node, _))) => {
                *node == machine.name && pod.ip.is_none()
            }
            (false, Some(HostingState::Impaired(_, cause))) => {
                cause.to_string().contains("long lease")
            }
            (false, Some(state)) => {
                let is_passing = machine.passing_ips().contains(&key.1);
                let words = if is_passing { "long lease" } else { "leak" };
                state.explain(key.1).contains(words)
            }
            _ => false,
        };
        (!is_right).then(|| format!("{} on {} has the status {state:?}", pod.name, machine.name))
    }

    fn find_wrong_map(&self, node: usize) -> Option<String> {
        let machine = &self.machines[node];
        if !machine.has_agent() || !machine.faults.is_empty() {
            return None;
        }

        let expected = self.build_expected_map(node);
        let found = machine.programmed_floating_ips();
        (found.as_ref() != Some(&expected))
            .then(|| format!("{} has the map {found:?}, not {expected:?}", machine.name))
    }

    /// It is built from the Pods, so that it also exposes an error in the leader's own map.
    fn build_expected_map(&self, node: usize) -> Vec<v1::FloatingIp> {
        let mut map = Vec::new();
        for (ordinal, pod) in &self.api.floating.pods {
            let item = v1::FloatingIp {
                address: floating_ip(*ordinal).to_string(),
                pod_ip: pod.ip.map_or_default(|ip| ip.to_string()),
                ..v1::FloatingIp::default()
            };
            if pod.node == node {
                map.push(v1::FloatingIp {
                    pod_uid: pod.uid.to_string(),
                    ..item
                });
            } else if pod.ip.is_some() {
                map.push(item);
            }
        }
        map
    }
}

pub const HOST: usize = 7;
pub const NEXT: usize = 6;
/// The long lease and its margin, which follow a `FAILOVER`.
pub const LONG_WAIT: u64 = 41_600;
/// The same for a restart.
pub const LONGEST_WAIT: u64 = 312_000;

/// A cluster with idle Nodes, in which `HOST` has the egress IPs and one floating IP.
pub fn start_with_pod() -> World {
    let mut world = start(HOST + 1);
    world.start_floating_pod(0, HOST);
    world.settle_floating_ips(2_000);
    world.run_for(2_000);
    world.watch_floating_ips();
    world
}

/// Cuts `HOST` off, and replaces its Pod by one on `NEXT`.
fn move_pod_off_isolated_host(world: &mut World) {
    world.add_fault(HOST, NodeFault::InMinority, FOREVER);
    world.start_floating_pod(0, NEXT);
    world.settle_floating_ips(FAILOVER + LONG_WAIT + 1_000);
}

#[test]
fn what_moves_the_egress_ips_leaves_a_floating_ip_even_through_an_upgrade() {
    let causes: [fn(&mut World); 3] = [
        |world| world.api.edit_node(HOST).is_cordoned = true,
        |world| world.add_fault(HOST, NodeFault::PoolUnserved, FOREVER),
        |world| {
            let node = world.machines[HOST].name.clone();
            assert!(world.operate(Action::Drain(Drain { node, force: false })));
        },
    ];

    for cause in causes {
        let mut world = start_with_pod();
        world.checker.healthy = (0..=HOST).collect();

        cause(&mut world);
        world.expect_within(5_000, "only the floating IP is left", |world| {
            world.machines[HOST].passing_ips() == [floating_ip(0)]
        });
        assert!(world.rebalance_ips());

        world.add_fault(HOST, NodeFault::Down, 6_000);
        world.machines[HOST].terminate_agent(true, &mut world.network);
        world.run_for(15_000);
        assert_eq!(world.checker.floating_hosts.len(), 1);
    }
}

#[test]
fn a_floating_ip_returns_with_its_agent() {
    let mut world = start_with_pod();
    world.add_fault(HOST, NodeFault::Down, FOREVER);
    world.machines[HOST].kill_agent(&mut world.network);
    world.run_for(LONG_WAIT);
    world.settle_floating_ips(FAILOVER + 1_000);

    world.machines[HOST].faults.clear();
    world.run_for(1);
    world.settle_floating_ips(3_000);
    assert!(world.machines[HOST].hosts_ip(floating_ip(0)));
}

#[test]
fn a_forced_deletion_takes_a_floating_ip_from_an_isolated_node_for_good() {
    let mut world = start_with_pod();
    move_pod_off_isolated_host(&mut world);
    world.checker.healthy.insert(NEXT);
    world.watch_floating_ips();

    world.machines[HOST].faults.clear();
    world.run_for(10_000);
    world.settle_floating_ips(0);
}

/// The previous host still has the IP in its fence, with the epoch that the backup has.
#[test]
fn a_restore_does_not_return_a_floating_ip_while_its_next_node_has_a_lease() {
    let mut world = start_with_pod();
    let backup = world.controller.back_up();
    move_pod_off_isolated_host(&mut world);

    world.add_fault(NEXT, NodeFault::CutToLeader, 8_000);
    world.change_leader();
    world.controller.restore(Some(backup), &world.network);
    world.api.has_changed = true;
    world.run_for(1);

    // The import has ended, and the bridge has not reached the Pods yet.
    world.impair_controller(ControllerFault::ImportDelayed, 5_000);
    world.machines[HOST].faults.clear();
    world.run_for(30_000);
    world.settle_floating_ips(0);
}

/// The backup has the Pod on a Node that has since lost the IP to another.
#[test]
fn a_restored_placement_has_a_new_epoch() {
    let mut world = start_with_pod();
    let backup = world.controller.back_up();
    let first_pod = world.api.floating.pods[&0].clone();
    world.start_floating_pod(0, NEXT);
    world.settle_floating_ips(3_000);
    world.delete_floating_pod(0);
    world.run_for(3_000);

    // Kubernetes is restored too.
    world.api.edit_floating_set().pods.insert(0, first_pod);
    world.change_leader();
    world.controller.restore(Some(backup), &world.network);
    world.run_for(1_000);

    world.settle_floating_ips(20_000);
    assert!(world.machines[HOST].hosts_ip(floating_ip(0)));
}

#[test]
fn an_agent_that_maps_no_floating_ips_hosts_none() {
    let mut world = start_with_pod();

    world.machines[HOST].tamper = Some(|report| report.floating_digest = None);
    world.machines[HOST].terminate_agent(true, &mut world.network);
    world.run_for(8_000);
    assert!(!world.machines[HOST].hosts_ip(floating_ip(0)));
    let key = (IpOwner::from_pod(NAMESPACE, "db-0"), floating_ip(0));
    let state = &world.api.status[&key].state;
    assert!(
        matches!(state, HostingState::Blocked(cause) if cause.to_string().contains("must be upgraded")),
        "{state:?}"
    );

    world.machines[HOST].tamper = None;
    world.machines[HOST].terminate_agent(true, &mut world.network);
    world.run_for(8_000);
    world.settle_floating_ips(0);
}

/// A readiness gate opens on this status, and stays open.
#[test]
fn a_floating_ip_counts_as_hosted_only_once_it_is_mapped() {
    let mut world = start_with_pod();
    world.schedule_floating_pod(0, HOST);
    world.run_for(3_000);

    world.add_fault(HOST, NodeFault::StalledDataPlane, 2_000);
    world.api.edit_floating_set().start_sandbox(0);
    world.run_for(1_500);
    let key = (IpOwner::from_pod(NAMESPACE, "db-0"), floating_ip(0));
    assert!(matches!(
        world.api.status[&key].state,
        HostingState::Waiting(..) | HostingState::Configuring(_)
    ));

    world.settle_floating_ips(1_000);
}
