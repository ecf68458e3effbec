//! What the safety of UDP tuples costs. The checker of `ports` watches each scenario.

use holdfast_gateway_core::TrafficFault;

use crate::api::egress_ip;
use crate::controller::ControllerFault;
use crate::moves::{HOLDER, NEXT, start_with_flows};
use crate::scenarios::{FAILOVER, FOREVER};
use crate::world::World;

impl World {
    /// Each step's Pods open flows before the next step divides their blocks.
    fn scale_up(&mut self, steps: &[u16]) {
        for count in steps {
            self.api.edit_workers(0).count = *count;
            self.run_for(3_000);
        }
    }

    fn lose_host(&mut self, millis: u64) {
        let host = self.find_host(0).expect("it is hosted");
        self.cut_power(host, millis);
        self.expect_within(3 * FAILOVER, "the failover", |it| {
            it.find_host(0).is_some_and(|now| now != host)
        });
        self.run_for(700);
    }

    fn find_waiting_fault(&self) -> Option<String> {
        let status = self.api.find_status(0).expect("the IP has a status");
        let (_, message) = status
            .faults
            .iter()
            .find(|(kind, _)| *kind == TrafficFault::AwaitingPorts)?;
        Some(message.clone())
    }
}

#[test]
fn after_a_failover_1024_pods_and_128_new_ones_have_udp() {
    for has_leader_died in [false, true] {
        let mut world = start_with_flows(3);
        world.scale_up(&[5, 13, 61, 253, 1_021]);

        if has_leader_died {
            world.change_leader();
        }
        world.lose_host(FOREVER);
        assert!(world.read_server().is_listening);
        world.expect_udp(0);

        world.scale_up(&[1_021 + 128]);
        world.expect_udp(0);
    }
}

#[test]
fn after_a_power_cut_of_all_nodes_their_pods_have_udp_under_other_ips() {
    let mut world = start_with_flows(3);
    world.scale_up(&[13, 1_021]);

    (0..3).for_each(|node| world.cut_power(node, 10_000));
    world.change_leader();
    world.impair_controller(ControllerFault::NoLeader, 8_000);
    world.run_for(5_000);
    world.api.edit_workers(0).shift += 100;
    world.expect_within(30_000, "the return", World::hosts_all_ips);
    world.run_for(700);
    assert!(world.read_server().is_listening);
    world.expect_udp(0);

    world.scale_up(&[1_021 + 128]);
    world.expect_udp(0);
}

#[test]
fn further_pods_are_named_and_wait_for_two_minutes() {
    let mut world = start_with_flows(3);
    world.scale_up(&[3_300]);
    world.expect_udp(0);

    world.lose_host(FOREVER);
    world.run_for(4_000);
    let waiting = world.read_server().waiting;
    let message = world.find_waiting_fault().expect("the status names them");
    assert!(
        message.ends_with(&format!("{} more", waiting - 10)),
        "{waiting}: {message}"
    );

    world.scale_up(&[3_300 + 128]);
    assert_eq!(world.read_server().waiting, waiting);

    world.run_for(113_500);
    world.expect_udp(0);
    world.expect_within(4_000, "the status follows", |it| {
        it.find_waiting_fault().is_none()
    });
}

#[test]
fn failovers_in_a_row_with_replaced_pods_cost_no_wait() {
    let mut world = start_with_flows(3);
    world.scale_up(&[9]);

    for _ in 0..8 {
        world.lose_host(6_000);
        world.api.edit_workers(0).generation += 1;
        world.run_for(8_000);
        world.expect_udp(0);
    }
}

#[test]
fn a_host_that_fails_before_its_report_leaves_no_doubt() {
    let mut world = start_with_flows(3);
    world.machines[NEXT].tamper = Some(|report| {
        report.carried.iter_mut().for_each(|it| it.realised = false);
    });
    world.cut_power(HOLDER, FOREVER);
    world.pin_ip(0, NEXT);
    world.expect_within(6_000, "the failover", |it| it.is_passing(NEXT));
    world.run_for(300);

    world.cut_power(NEXT, FOREVER);

    assert_eq!(world.finish_move(1, 20_000), (true, true));
}

#[test]
fn an_unused_ip_that_moves_on_needs_no_listening_once_its_node_probes() {
    for is_probing in [false, true] {
        let mut world = World::new(1, 3);
        world.checker.ports.start_flows(egress_ip(0));
        world.expect_within(5_000, "the assignment", |it| {
            (0..3).any(|node| it.is_passing(node))
                && it.machines.iter().any(|it| it.is_probing(egress_ip(0))) == is_probing
        });
        let next = usize::from(world.is_passing(0));
        assert!(world.machines.iter().all(|it| !it.hosts_ip(egress_ip(0))));

        assert!(world.pin_ip(0, next));

        assert_eq!(world.finish_move(next, 3_000), (false, !is_probing));
        world.expect_udp(0);
    }
}

#[test]
fn the_next_egress_of_an_ip_has_udp_at_once() {
    let mut world = start_with_flows(3);
    for _ in 0..4 {
        world.api.generations[0] += 1;
        world.api.has_changed = true;
        world.run_for(3_000);

        assert!(world.find_host(0).is_some());
        world.expect_udp(0);
    }
}
