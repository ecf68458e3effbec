//! Pins the port checker's exemption for agents of 0.3.0, so that it cannot widen unnoticed.

use crate::api::egress_ip;
use crate::controller::ControllerFault;
use crate::history::{Workload, run_history};
use crate::machine::{NodeFault, Release};
use crate::scenarios::start;
use crate::world::World;

const HOST: usize = 2;

/// The host's lease expires while no leader can move its IPs, and it then hosts them again.
fn expire_lease(world: &mut World) {
    world.impair_controller(ControllerFault::NoQuorum, 6_000);
    world.add_fault(HOST, NodeFault::CutFromPeers, 6_000);
    world.expect_within(5_000, "the lease's end", |world| {
        world.machines[HOST].passing_ips().is_empty()
    });
}

/// Runs an event that leaves the IPs on their host, and then a failover. Returns whether the
/// checker has exempted any connection, and whether another Pod has got the port of one.
fn fail_over_after(event: fn(&mut World), release: Release) -> (bool, bool) {
    let mut world = start(3, release);
    event(&mut world);
    world.run_for(15_000);
    assert_eq!(world.find_host(0), Some(HOST));

    world.cut_power(HOST, 60_000);
    world.expect_within(6_000, "a failover", World::hosts_all_ips);

    let usage = &world.checker.ports[&egress_ip(0)];
    (!usage.exempted.is_empty(), usage.exempted_reuses > 0)
}

/// The limit that docs/reference/older-releases.md states.
#[test]
fn one_failover_reuses_the_ports_of_an_old_agent_whose_lease_had_expired() {
    assert_eq!(fail_over_after(expire_lease, Release::Third), (true, true));
}

/// In both, an old agent whose lease had expired stops, and its IP then fails over. In the second,
/// its Node reboots before it has got the new routes.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_stopped_old_agent_causes_no_port_reuse_beyond_its_limit() {
    for seed in [321_118_457, 321_122_460] {
        run_history(seed, Workload::WithFloatingIps);
    }
}

#[test]
fn a_current_agent_whose_lease_had_expired_is_not_exempt() {
    assert_eq!(
        fail_over_after(expire_lease, Release::Current),
        (false, false)
    );
}

/// The new agent reports the set that it has kept.
#[test]
fn an_upgrade_ends_the_limit_of_an_old_agent() {
    let mut world = start(3, Release::Third);
    let ip = egress_ip(0);
    let usage = world
        .checker
        .ports
        .get_mut(&ip)
        .expect("it has connections");
    usage.record_resumption(&world.machines[HOST]);

    world.run_for(3_000);
    assert!(!world.checker.ports[&ip].is_known_to_leader());

    world.machines[HOST].release = Release::Current;
    world.machines[HOST].terminate_agent(true, &mut world.network);
    world.run_for(5_000);
    assert_eq!(world.find_host(0), Some(HOST));
    assert!(world.checker.ports[&ip].is_known_to_leader());
}

#[test]
fn an_old_agent_that_keeps_its_lease_is_not_exempt() {
    let events: [fn(&mut World); 6] = [
        |_| {},
        World::change_leader,
        |world| world.impair_controller(ControllerFault::NoQuorum, 6_000),
        |world| world.add_fault(HOST, NodeFault::CutToLeader, 1_000),
        |world| world.machines[HOST].terminate_agent(true, &mut world.network),
        |world| world.machines[HOST].kill_agent(&mut world.network),
    ];

    for (number, event) in events.into_iter().enumerate() {
        assert_eq!(
            fail_over_after(event, Release::Third),
            (false, false),
            "event {number}"
        );
    }
}

/// A new leader hears of an IP first from a stalled agent that has long lost it.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn the_late_hand_over_of_an_old_agent_does_not_count_as_complete() {
    run_history(555_001_387, Workload::Egresses);
}

/// In both, the leader reads in one turn that an agent hosts an IP, and that its Node shuts down.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn the_ports_of_an_old_agent_that_hosts_only_briefly_are_not_reused() {
    for seed in [707_478_896, 707_479_052] {
        run_history(seed, Workload::Egresses);
    }
}
