//! Readiness gates, as the bridge opens them, under leader changes, agent restarts and gateway
//! faults. `gate_checker` judges each opening, here and in every other history.

use std::panic::catch_unwind;
use std::time::Duration;

use holdfast_gateway_core::{HostingState, IpOwner, IpStatus};
use rand::RngExt;

use crate::floating::{HOST, LONGEST_WAIT, NEXT, start_with_pod};
use crate::floating_set::{NAMESPACE, floating_ip};
use crate::long_lease::reconfigure;
use crate::machine::{FloatingLease, NodeFault};
use crate::read_variable;
use crate::scenarios::{FOREVER, start};
use crate::world::World;

impl World {
    /// Opens the gates for which the leader has published proof.
    pub fn open_gates(&mut self) {
        if !self.controller.can_write_pods() {
            return;
        }

        for (ordinal, pod) in self.api.floating.pods.clone() {
            if pod.is_gate_open || !self.is_proven(ordinal) {
                continue;
            }
            if let Some(violation) = self.checker.gates.check_opening(&pod, self.network.now) {
                self.fail(&violation);
            }
            let pod = self.api.floating.pods.entry(ordinal);
            pod.and_modify(|pod| pod.is_gate_open = true);
        }
    }

    fn find_status(&self, ordinal: u8) -> Option<&IpStatus> {
        let owner = IpOwner::from_pod(NAMESPACE, &self.api.floating.pods[&ordinal].name);
        self.api.status.get(&(owner, floating_ip(ordinal)))
    }

    fn is_proven(&self, ordinal: u8) -> bool {
        let pod = &self.api.floating.pods[&ordinal];
        let Some(status) = self.find_status(ordinal) else {
            return false;
        };

        let shown = status.pod.as_ref();
        let is_of_pod = shown.is_some_and(|shown| shown.uid == pod.uid && shown.ip == pod.ip);
        is_of_pod && status.state == HostingState::Hosted(self.machines[pod.node].name.clone())
    }

    /// Whether the condition `Hosted` stays true, if it was.
    fn is_shown_as_hosted(&self, ordinal: u8) -> bool {
        let status = self.find_status(ordinal).expect("the IP has a status");
        let pod = status.pod.as_ref().expect("a floating IP has a Pod");
        self.is_proven(ordinal) || pod.lacks_evidence
    }

    #[track_caller]
    fn expect_hosted_for(&mut self, millis: u64) {
        let end = self.network.now + Duration::from_millis(millis);
        while self.network.now < end {
            self.expect_within(0, "the IP stays hosted", |world| {
                world.is_shown_as_hosted(0)
            });
            self.run_for(1);
        }
    }

    fn is_gate_open(&self, ordinal: u8) -> bool {
        self.api.floating.pods[&ordinal].is_gate_open
    }

    /// The successor's image takes this long.
    fn upgrade_agent(&mut self, node: usize, millis: u64) {
        self.add_fault(node, NodeFault::Down, millis);
        self.machines[node].terminate_agent(true, &mut self.network);
    }
}

/// Durations are in milliseconds.
#[derive(Clone, Copy, Debug)]
enum Event {
    ReplacePod(u8, usize),
    ChangeLeader,
    UpgradeAgent(usize, u64),
    KillAgent(usize),
    LoseGateway(usize, u64),
    LoseAllGateways(u64),
}

fn run_history(seed: u64) {
    let mut world = World::new(seed, 6);
    world.controller.small_cluster = if seed.is_multiple_of(2) { 4 } else { 64 };
    world.run_for(16_000);
    world.start_floating_pod(0, 0);
    world.start_floating_pod(1, 1);

    for _ in 0..12 {
        let pause = [300, 3_000, 10_000][world.network.random.random_range(0..3)];
        let pause = world.network.random.random_range(0..pause);
        world.run_for(pause);

        let event = draw_event(&mut world);
        run_event(&mut world, event);
    }

    world.run_for(10_000);
    world
        .machines
        .iter_mut()
        .for_each(|machine| machine.faults.clear());
    world.expect_within(LONGEST_WAIT, "all gates are open", |world| {
        world.is_gate_open(0) && world.is_gate_open(1)
    });
}

/// The Pods keep to two Nodes, so that most faults meet one.
fn draw_event(world: &mut World) -> Event {
    let random = &mut world.network.random;
    let node = random.random_range(0..2);
    let millis = random.random_range(0..40_000);

    match random.random_range(0..12) {
        0..3 => Event::ReplacePod(random.random_range(0..2), node),
        3..6 => Event::ChangeLeader,
        6..8 => Event::UpgradeAgent(node, millis / 2),
        8 => Event::KillAgent(node),
        9..11 => Event::LoseGateway(node, millis),
        _ => Event::LoseAllGateways(millis / 4),
    }
}

fn run_event(world: &mut World, event: Event) {
    world.log_event(&event);
    match event {
        Event::ReplacePod(ordinal, node) => world.start_floating_pod(ordinal, node),
        Event::ChangeLeader => world.change_leader(),
        Event::UpgradeAgent(node, millis) => world.upgrade_agent(node, millis),
        Event::KillAgent(node) => world.machines[node].kill_agent(&mut world.network),
        Event::LoseGateway(node, millis) => world.add_fault(node, NodeFault::GatewayLost, millis),
        Event::LoseAllGateways(millis) => {
            for node in 0..world.machines.len() {
                world.add_fault(node, NodeFault::GatewayLost, millis);
            }
        }
    }
}

#[test]
fn random_faults_open_a_gate_only_while_its_ip_works() {
    let first = read_variable("HOLDFAST_SEED", 1);
    let seeds = first..first + read_variable("HOLDFAST_HISTORIES", 48);

    let failed: Vec<u64> = seeds
        .filter(|seed| catch_unwind(|| run_history(*seed)).is_err())
        .collect();
    assert!(
        failed.is_empty(),
        "repeat each of {failed:?} with HOLDFAST_HISTORIES=1 HOLDFAST_SEED=SEED"
    );
}

#[test]
fn a_node_without_its_gateway_opens_no_gate_whatever_restarts() {
    let mut world = start_with_pod();
    world.add_fault(NEXT, NodeFault::GatewayLost, FOREVER);
    world.start_floating_pod(1, NEXT);
    world.run_for(15_000);

    world.change_leader();
    world.run_for(15_000);
    world.upgrade_agent(NEXT, 1_000);
    world.run_for(15_000);
    assert!(!world.is_gate_open(1));

    world.machines[NEXT].faults.clear();
    world.expect_within(2_000, "the gate opens", |world| world.is_gate_open(1));
}

#[test]
fn a_new_leader_opens_no_gate_on_a_node_whose_agent_restarts() {
    for is_replaced_first in [false, true] {
        let mut world = start_with_pod();
        world.upgrade_agent(HOST, 20_000);
        world.run_for(2_000);

        if is_replaced_first {
            world.start_floating_pod(0, HOST);
            world.run_for(1_000);
        }
        world.change_leader();
        world.run_for(8_000);
        if !is_replaced_first {
            world.start_floating_pod(0, HOST);
        }
        world.run_for(5_000);
        assert!(!world.is_gate_open(0));

        world.expect_within(10_000, "the gate opens", |world| world.is_gate_open(0));
    }
}

/// Pins the checker's exemption for a site without a gateway.
#[test]
fn a_gate_opens_once_no_node_has_got_an_answer() {
    let mut world = start_with_pod();
    for node in 0..=HOST {
        world.add_fault(node, NodeFault::GatewayLost, FOREVER);
    }
    world.run_for(20_000);

    world.start_floating_pod(1, NEXT);
    world.expect_within(3_000, "the gate opens", |world| world.is_gate_open(1));
}

#[test]
fn an_upgrade_of_the_agent_and_the_leader_makes_no_working_ip_flap() {
    for has_gateway in [true, false] {
        let mut world = start_with_pod();
        if !has_gateway {
            (0..=HOST).for_each(|node| world.add_fault(node, NodeFault::GatewayLost, FOREVER));
        }
        world.expect_hosted_for(20_000);

        world.change_leader();
        world.expect_hosted_for(5_000);
        world.upgrade_agent(HOST, 2_000);
        world.expect_hosted_for(8_000);

        world.upgrade_agent(HOST, 8_000);
        world.expect_hosted_for(2_000);
        world.change_leader();
        world.expect_hosted_for(25_000);
        assert!(world.is_proven(0));
    }
}

#[test]
fn a_dead_node_is_called_dead() {
    let mut world = start_with_pod();
    world.cut_power(HOST, FOREVER);
    world.api.edit_node(HOST).is_out_of_service = true;

    let key = (IpOwner::from_pod(NAMESPACE, "db-0"), floating_ip(0));
    world.expect_within(6_000, "the status names the remedy", |world| {
        matches!(&world.api.status[&key].state, HostingState::Blocked(cause) if cause.to_string().contains("delete the Pod by force"))
    });
}

#[test]
fn the_first_node_to_reach_a_new_ledger_is_not_taken_for_the_only_one() {
    let mut world = start_with_pod();
    world.add_fault(NEXT, NodeFault::GatewayLost, FOREVER);
    world.start_floating_pod(1, NEXT);
    world.run_for(15_000);

    for node in (0..=HOST).filter(|node| *node != NEXT) {
        world.add_fault(node, NodeFault::CutToLeader, 2_500);
    }
    world.reinstall();
    world.run_for(20_000);
    assert!(!world.is_gate_open(1));
}

#[test]
fn an_answer_from_before_the_pod_opens_no_gate() {
    let mut world = start(HOST + 1);
    world.run_for(5_000);

    world.add_fault(NEXT, NodeFault::GatewayLost, FOREVER);
    world.start_floating_pod(0, NEXT);
    world.run_for(3_000);
    assert!(!world.is_gate_open(0));

    // By now, the agent has noticed the fault.
    world.run_for(4_000);
    world.start_floating_pod(1, NEXT);
    world.run_for(15_000);
    assert!(!world.is_gate_open(1));
}

#[test]
fn a_mapping_counts_while_its_agent_restarts_and_the_site_loses_its_gateway() {
    let mut world = start(4);
    world.run_for(5_000);
    world.add_fault(0, NodeFault::GatewayLost, FOREVER);
    world.start_floating_pod(0, 0);
    world.run_for(3_000);

    world.upgrade_agent(0, 20_000);
    world.run_for(1_000);
    assert!(!world.is_gate_open(0));

    for node in 1..4 {
        world.add_fault(node, NodeFault::GatewayLost, FOREVER);
    }
    world.expect_within(8_000, "the gate opens", |world| world.is_gate_open(0));
}

/// Such a Node's reports are no heartbeats. The last one that was showed the IP as hosted.
#[test]
fn a_node_that_is_late_with_a_release_opens_no_gate_on_the_previous_pods_hosting() {
    for stall in (4_400..5_600).step_by(300) {
        let mut world = start_with_pod();
        world.start_floating_pod(1, HOST);
        reconfigure(&mut world, FloatingLease::Short);

        world.add_fault(HOST, NodeFault::StalledDataPlane, stall);
        world.start_floating_pod(0, HOST);
        world.delete_floating_pod(1);
        world.run_for(1_500);

        // Its lease ends in two cuts that its stream survives, and it misses an assignment.
        world.add_fault(HOST, NodeFault::CutToLeader, 2_000);
        world.run_for(2_000);
        world.add_fault(HOST, NodeFault::CutFromLeader, 2_000);
        world.start_floating_pod(2, HOST);

        world.expect_within(20_000, "the gate opens", |world| world.is_gate_open(0));
    }
}
