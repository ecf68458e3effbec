//! The shared ports of agents of 0.3.0, which do not report their set. The promise does not cover
//! them, so no random history checks these cases.

use crate::controller::ControllerFault;
use crate::machine::{NodeFault, Release};
use crate::moves::{HOLDER, NEXT, start_with_flows};
use crate::scenarios::FOREVER;
use crate::world::World;

/// The host's lease expires while no leader can move its IPs, and it then hosts them again.
fn expire_lease(world: &mut World) {
    world.impair_controller(ControllerFault::NoQuorum, 6_000);
    world.add_fault(HOLDER, NodeFault::CutFromPeers, 6_000);
    world.expect_within(5_000, "the lease's end", |world| {
        world.machines[HOLDER].passing_ips().is_empty()
    });
}

/// Runs an event that leaves the IPs on their host, and then a failover.
fn fail_over_after(event: fn(&mut World), release: Release) {
    let (mut world, _) = start_with_flows(3, release);
    event(&mut world);
    world.run_for(15_000);
    assert_eq!(world.find_host(0), Some(HOLDER));

    world.cut_power(HOLDER, 60_000);
    world.expect_within(6_000, "a failover", World::hosts_all_ips);
    world.run_for(500);
    assert!(world.read_server().lost > 0);
}

/// The limit that docs/reference/older-releases.md states.
#[test]
#[should_panic = "which are for another"]
fn one_failover_reuses_the_ports_of_an_old_agent_whose_lease_had_expired() {
    fail_over_after(expire_lease, Release::Third);
}

#[test]
fn a_current_agent_whose_lease_had_expired_reports_its_ports() {
    fail_over_after(expire_lease, Release::Current);
}

#[test]
fn the_ports_of_an_old_agent_that_keeps_its_lease_are_not_reused() {
    let events: [fn(&mut World); 6] = [
        |_| {},
        World::change_leader,
        |world| world.impair_controller(ControllerFault::NoQuorum, 6_000),
        |world| world.add_fault(HOLDER, NodeFault::CutToLeader, 1_000),
        |world| world.machines[HOLDER].terminate_agent(true, &mut world.network),
        |world| world.machines[HOLDER].kill_agent(&mut world.network),
    ];
    for event in events {
        fail_over_after(event, Release::Third);
    }
}

/// The old agent reports the same epoch again, without a set. The next Node imports nothing.
#[test]
fn a_rollback_during_a_move_switches_the_ports_once() {
    for delay in (0..900).step_by(100) {
        let (mut world, block) = start_with_flows(3, Release::Current);
        world.add_fault(NEXT, NodeFault::ConntrackFull, FOREVER);
        world.machines[HOLDER].release = Release::Third;
        world.machines[HOLDER].terminate_agent(true, &mut world.network);

        world.run_for(delay);
        assert!(world.pin_ip(0, NEXT));
        assert_eq!(world.finish_move(NEXT, 15_000), (true, block ^ 1));
    }
}

/// A new leader gets the hand-over of a stalled agent that has long lost the IP.
#[test]
fn the_late_hand_over_of_an_old_agent_does_not_count_as_complete() {
    for stall in (13_000..18_000).step_by(500) {
        let (mut world, block) = start_with_flows(4, Release::Third);
        world.add_fault(3, NodeFault::StalledDataPlane, stall);
        assert!(world.pin_ip(0, NEXT));
        world.run_for(13_000);
        assert_eq!(world.read_server().shared_block(), block ^ 1);
        world.restart_flows();

        // The others' routes arrive first.
        world.add_fault(3, NodeFault::CutToLeader, 1_000);
        world.cut_power(NEXT, FOREVER);
        assert!(world.pin_ip(0, 1));
        world.change_leader();
        assert_eq!(world.finish_move(1, 20_000), (true, block));
    }
}

/// The leader reads in one turn that the agent hosts the IP, and that it withdraws.
#[test]
fn the_ports_of_an_old_agent_that_hosts_only_briefly_are_not_reused() {
    let (mut world, block) = start_with_flows(4, Release::Third);
    world.cut_power(3, FOREVER);
    assert!(world.pin_ip(0, NEXT));
    world.expect_within(6_000, "the assignment", |world| world.is_passing(NEXT));

    world.impair_controller(ControllerFault::Stalled, 1_500);
    world.run_for(700);
    assert_eq!(world.read_server().shared_block(), block ^ 1);
    world.restart_flows();

    world.machines[NEXT].tamper = Some(|report| report.trouble = "it fails".into());
    for other in [1, 2] {
        world.add_fault(other, NodeFault::ConntrackFull, FOREVER);
    }
    world.run_for(10_000);
    assert!(!world.is_passing(NEXT));
    assert_eq!(world.read_server().shared_block(), block);
}
