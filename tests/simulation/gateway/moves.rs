//! Planned moves of an IP that has connections on shared ports. The checker finds any that reaches
//! another Pod.

use crate::api::egress_ip;
use crate::machine::{NodeFault, Release};
use crate::network::Stream;
use crate::scenarios::start;
use crate::world::World;

const HOLDER: usize = 2;
const NEXT: usize = 0;

/// Returns the cluster, and the shared ports of its first IP.
fn start_with_connections(nodes: usize) -> (World, u32) {
    let mut world = start(nodes, Release::Current);
    let usage = world
        .checker
        .ports
        .get_mut(&egress_ip(0))
        .expect("it has connections");
    usage.broken = 0;

    let block = usage.shared_block();
    (world, block)
}

impl World {
    /// Returns whether connections broke, and the shared ports afterwards.
    #[track_caller]
    fn finish_move(&mut self, next: usize, millis: u64) -> (bool, u32) {
        self.expect_within(millis, "the move", |it| it.find_host(0) == Some(next));
        self.run_for(1_000);

        let usage = &self.checker.ports[&egress_ip(0)];
        (usage.broken > 0, usage.shared_block())
    }

    fn is_passing(&self, node: usize) -> bool {
        self.machines[node].passing_ips().contains(&egress_ip(0))
    }

    /// Begins a move, and returns once the holder has closed its fence. Its data plane resumes
    /// after `stall`.
    fn begin_slow_move(&mut self, stall: u64) {
        self.add_fault(HOLDER, NodeFault::StalledDataPlane, stall);
        assert!(self.pin_ip(0, NEXT));
        self.expect_within(600, "the release", |it| !it.is_passing(HOLDER));
    }
}

#[test]
fn a_move_keeps_the_connections_and_the_shared_ports() {
    let (mut world, block) = start_with_connections(3);
    world.pin_ip(0, NEXT);

    assert_eq!(world.finish_move(NEXT, 1_000), (false, block));
}

#[test]
fn a_hand_over_outlasts_a_broken_stream_at_either_end() {
    for (node, fault) in [
        (NEXT, NodeFault::CutFromLeader),
        (HOLDER, NodeFault::CutToLeader),
    ] {
        let (mut world, block) = start_with_connections(3);
        world.begin_slow_move(900);

        world.add_fault(node, fault, 1_500);
        world.run_for(1_200);
        world
            .network
            .streams
            .values_mut()
            .filter(|it| it.machine == node)
            .for_each(Stream::break_off);

        assert_eq!(world.finish_move(NEXT, 4_000), (false, block), "{fault:?}");
    }
}

#[test]
fn a_hand_over_outlasts_its_leader() {
    for delay in (0..1_200).step_by(60) {
        let (mut world, block) = start_with_connections(3);
        world.begin_slow_move(900);

        world.run_for(delay);
        world.change_leader();

        assert_eq!(
            world.finish_move(NEXT, 5_000),
            (false, block),
            "after {delay} ms"
        );
    }
}

#[test]
fn after_a_partial_hand_over_the_next_node_uses_the_other_shared_ports() {
    let causes: [fn(&mut World); 2] = [
        |it| it.machines[HOLDER].hand_over_max = Some(1),
        |it| it.add_fault(NEXT, NodeFault::ConntrackFull, 10_000),
    ];
    for cause in causes {
        let (mut world, block) = start_with_connections(3);
        cause(&mut world);
        world.change_leader();
        world.run_for(5_000);

        world.pin_ip(0, NEXT);
        world.expect_within(1_000, "the move", |it| it.is_passing(NEXT));
        world.machines[NEXT].faults.clear();
        assert_eq!(world.finish_move(NEXT, 1_000), (true, block ^ 1));

        // The next failover returns to the first ports.
        world.cut_power(NEXT, 60_000);
        world.expect_within(6_000, "a failover", World::hosts_all_ips);
    }
}

#[test]
fn a_holder_of_the_third_release_hands_its_connections_over() {
    let (mut world, block) = start_with_connections(3);
    world.machines[HOLDER].release = Release::Third;
    world.machines[HOLDER].terminate_agent(true, &mut world.network);
    world.run_for(8_000);

    world.pin_ip(0, NEXT);
    assert_eq!(world.finish_move(NEXT, 1_000), (false, block));
}

#[test]
fn a_slow_release_costs_no_lease_and_within_its_limit_no_connection() {
    for (stall, is_lost) in [(4_000, false), (9_000, false), (60_000, true)] {
        let (mut world, block) = start_with_connections(3);
        world.checker.healthy = (0..3).collect();

        world.begin_slow_move(stall);
        world.expect_within(stall.min(10_500) + 1_000, "the move", |it| {
            it.is_passing(NEXT)
        });
        world.machines[HOLDER].faults.clear();

        assert_eq!(
            world.finish_move(NEXT, 1_000),
            (is_lost, block ^ u32::from(is_lost)),
            "{stall} ms"
        );
        assert_eq!(world.find_host(1), Some(HOLDER));
    }
}

#[test]
fn the_late_report_of_a_release_still_counts() {
    let (mut world, _) = start_with_connections(3);
    world.machines[HOLDER].tamper = Some(|report| {
        report
            .carried
            .iter_mut()
            .for_each(|it| it.is_released = false);
    });
    world.checker.healthy = (0..3).collect();

    world.begin_slow_move(4_200);

    assert!(!world.finish_move(NEXT, 5_000).0);
    world.run_for(10_000);
    assert_eq!(world.find_host(1), Some(HOLDER));
}

#[test]
fn an_ip_stays_on_its_holder_until_the_next_node_answers() {
    for (nodes, next) in [(3, 0), (40, 38)] {
        let (mut world, block) = start_with_connections(nodes);
        world.add_fault(next, NodeFault::Paused, 2_000);
        world.pin_ip(0, next);

        for _ in 0..15 {
            world.run_for(1);
            assert_eq!(world.find_host(0), Some(nodes - 1));
        }
        assert_eq!(world.finish_move(next, 3_000), (false, block));
    }
}

#[test]
fn a_move_that_comes_back_interrupts_nothing() {
    let (mut world, block) = start_with_connections(3);
    world.cut_power(NEXT, 60_000);
    world.pin_ip(0, NEXT);
    world.run_for(1_000);

    world.pin_ip(0, HOLDER);
    for _ in 0..50 {
        world.run_for(1);
        assert_eq!(world.find_host(0), Some(HOLDER));
    }
    assert_eq!(world.finish_move(HOLDER, 0), (false, block));
}

#[test]
fn the_ports_of_a_host_count_even_if_the_ip_has_moved_on_before_its_report() {
    let (mut world, block) = start_with_connections(3);
    world
        .machines
        .iter_mut()
        .for_each(|it| it.hand_over_max = Some(1));
    world.change_leader();
    world.run_for(5_000);

    world.begin_slow_move(900);
    world.add_fault(NEXT, NodeFault::CutToLeader, 2_000);
    world.run_for(1_200);
    assert_eq!(world.checker.ports[&egress_ip(0)].shared_block(), block ^ 1);

    world.pin_ip(0, 1);
    assert_eq!(world.finish_move(1, 4_000), (true, block));
}

#[test]
fn a_new_leader_learns_the_ports_of_a_restarting_host_from_late_agents() {
    // A leader's guess is right for one of the two halves.
    for has_switched in [false, true] {
        let (mut world, _) = start_with_connections(3);
        if has_switched {
            world.cut_power(HOLDER, 8_000);
            world.run_for(25_000);
        }
        let host = world.find_host(0).expect("it is hosted");
        let block = world.checker.ports[&egress_ip(0)].shared_block();

        world.machines[host].is_deselected = true;
        world.machines[host].terminate_agent(true, &mut world.network);
        world.run_for(1_000);
        (0..3).for_each(|node| world.add_fault(node, NodeFault::CutToLeader, 9_000));
        world.change_leader();
        world.run_for(30_000);

        assert!(world.hosts_all_ips());
        assert_eq!(world.checker.ports[&egress_ip(0)].shared_block(), block ^ 1);
    }
}

#[test]
fn a_stalled_former_host_does_not_mislead_a_new_leader_about_the_ports() {
    let (mut world, block) = start_with_connections(3);
    world.begin_slow_move(60_000);
    world.expect_within(11_500, "the move", |it| it.is_passing(NEXT));
    world.run_for(1_000);
    world.change_leader();
    world.run_for(1_500);

    world.cut_power(NEXT, 60_000);
    world.pin_ip(0, 1);
    world.expect_within(20_000, "the failover", |it| it.is_passing(1));
    world.run_for(1_000);

    assert_eq!(world.checker.ports[&egress_ip(0)].shared_block(), block);
}

#[test]
fn the_report_of_a_host_outranks_stale_routes_at_a_new_leader() {
    const STALE: usize = 1;
    const DEAD: usize = 3;
    let (mut world, block) = start_with_connections(4);
    world.add_fault(STALE, NodeFault::StalledDataPlane, 12_000);
    world.cut_power(DEAD, 60_000);
    world.pin_ip(0, NEXT);
    world.expect_within(6_000, "the failover", |it| it.is_passing(NEXT));
    world.run_for(1_000);

    // The leader hears the stale routes first, and still waits for an agent when the host leaves.
    world.add_fault(NEXT, NodeFault::CutToLeader, 1_000);
    world.add_fault(2, NodeFault::CutToLeader, 9_000);
    world.machines[NEXT].hand_over_max = Some(1);
    world.change_leader();
    world.run_for(1_800);
    world.machines[NEXT].terminate_agent(false, &mut world.network);
    world.run_for(1_400);
    world.cut_power(NEXT, 60_000);
    world.run_for(30_000);

    assert!(world.hosts_all_ips());
    assert_eq!(world.checker.ports[&egress_ip(0)].shared_block(), block);
}

#[test]
fn a_stalled_former_host_that_gets_the_ip_back_does_not_mislead_a_new_leader() {
    let (mut world, block) = start_with_connections(3);
    world.begin_slow_move(60_000);
    world.expect_within(11_500, "the move", |it| it.is_passing(NEXT));
    world.run_for(1_000);

    world.cut_power(NEXT, 60_000);
    world.pin_ip(0, HOLDER);
    world.run_for(5_000);
    world.add_fault(HOLDER, NodeFault::CutToLeader, 500);
    world.change_leader();
    world.run_for(2_000);

    world.pin_ip(0, 1);
    world.expect_within(20_000, "the move", |it| it.is_passing(1));
    world.run_for(1_000);
    assert_eq!(world.checker.ports[&egress_ip(0)].shared_block(), block);
}

/// Pins a limit that docs/reference/egress-gateway.md states, and that the checker allows.
#[test]
fn one_failover_reuses_ports_only_if_no_leader_has_heard_of_their_host() {
    for is_heard in [true, false] {
        let (mut world, _) = start_with_connections(3);
        if !is_heard {
            world.machines[NEXT].tamper = Some(|report| {
                report
                    .carried
                    .iter_mut()
                    .for_each(|carried| carried.realised = false);
            });
        }
        world.cut_power(HOLDER, 60_000);
        world.pin_ip(0, NEXT);
        world.expect_within(6_000, "the failover", |it| it.is_passing(NEXT));
        world.run_for(300);

        world.cut_power(NEXT, 60_000);
        world.expect_within(20_000, "the next failover", |it| it.is_passing(1));
        world.run_for(1_000);

        let usage = &world.checker.ports[&egress_ip(0)];
        assert_eq!(
            (usage.exempted.is_empty(), usage.exempted_reuses == 0),
            (is_heard, is_heard)
        );
    }
}

/// The Node still has the rules of the IP's previous Egress, which a new assignment would revive.
#[test]
fn an_ip_returns_to_a_lost_node_only_after_that_has_released_it() {
    let mut world = start(3, Release::Current);
    world.add_fault(2, NodeFault::StalledDataPlane, 20_000);
    world.add_fault(2, NodeFault::CutToLeader, 8_000);
    world.add_fault(2, NodeFault::CutFromPeers, 8_000);
    world.run_for(6_000);

    world.api.generations[0] += 1;
    world.api.has_changed = true;
    world.run_for(6_000);

    assert!(world.pin_ip(0, 2));
    world.run_for(5_000);
    assert!(
        world.machines[..2]
            .iter()
            .any(|other| other.hosts_ip(egress_ip(0)))
    );

    world.expect_within(6_000, "the return", |world| world.find_host(0) == Some(2));
}
