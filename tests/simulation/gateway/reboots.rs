//! The proof of a reboot: which waits it ends, and what is no proof. The checker fails each case in
//! which two machines pass one IP.

use rand::RngExt;
use rand::seq::SliceRandom;

use crate::api::egress_ip;
use crate::controller::ControllerFault;
use crate::floating::{HOST, LONG_WAIT, LONGEST_WAIT, NEXT, start_with_pod};
use crate::floating_set::floating_ip;
use crate::long_lease::{crash, expect_hosted_for, expect_move, is_hosted, stop};
use crate::machine::{NodeFault, StopCause};
use crate::scenarios::{FAILOVER, FOREVER};
use crate::world::World;

/// A refusal, the proof, and two writes.
const AT_ONCE: u64 = 3_000;

/// Ends of the previous boot, which leave in the ledger a session, a long lease, or restart leases.
const ENDINGS: [fn(&mut World); 4] = [
    |_| {},
    |world| {
        crash(world);
        world.run_for(FAILOVER);
    },
    stop,
    |world| {
        stop(world);
        world.run_for(15_000);
    },
];

fn reboot(world: &mut World) {
    world.cut_power(HOST, 0);
}

#[test]
fn it_ends_every_wait_under_any_leader() {
    for end in ENDINGS {
        for has_new_leader in [false, true] {
            let mut world = start_with_pod();
            end(&mut world);
            reboot(&mut world);
            if has_new_leader {
                world.change_leader();
            }
            world.expect_within(AT_ONCE, "the IP", is_hosted);

            // The new boot has a long lease of its own.
            world.run_for(3_000);
            crash(&mut world);
            expect_move(&mut world, 38_000..=LONG_WAIT + FAILOVER);
        }
    }
}

#[test]
fn it_frees_the_ip_for_another_node() {
    for end in ENDINGS {
        let mut world = start_with_pod();
        end(&mut world);
        reboot(&mut world);
        expect_move(&mut world, 0..=AT_ONCE);
    }
}

#[test]
fn a_leader_change_at_any_moment_of_the_proof_costs_no_wait() {
    for millis in (0..2_500).step_by(100) {
        let mut world = start_with_pod();
        stop(&mut world);
        reboot(&mut world);
        world.run_for(millis);
        world.change_leader();
        world.expect_within(AT_ONCE, "the IP", is_hosted);
    }
}

#[test]
fn a_wiped_run_directory_is_no_reboot() {
    let mut world = start_with_pod();
    stop(&mut world);
    world.machines[HOST].wipe_run_directory(&mut world.network);
    world.machines[HOST].faults.clear();

    // It is refused for the restart lease, and then cannot empty its fence.
    world.start_floating_pod(0, NEXT);
    expect_hosted_for(&mut world, 8_000);
    world.add_fault(HOST, NodeFault::CommitsBlocked, FOREVER);
    expect_move(&mut world, 285_000..=LONGEST_WAIT);
}

/// Failure mode: "A Node is reimaged".
#[test]
fn another_machine_under_the_name_waits_and_frees_nothing() {
    for (node, has_new_leader) in [(HOST, false), (HOST, true), (NEXT, false), (NEXT, true)] {
        let mut world = start_with_pod();
        let previous = world.machines[HOST].replace_machine(&mut world.network);
        world.machines.push(previous);
        world.start_floating_pod(0, node);
        if has_new_leader {
            world.change_leader();
        }

        // Nor does that machine's own reboot end the first one's lease.
        world.run_for(10_000);
        reboot(&mut world);

        let is_hosted = |world: &World| world.machines[node].hosts_ip(floating_ip(0));
        world.run_for(29_000);
        assert!(!is_hosted(&world));
        world.expect_within(12_000, "the IP", is_hosted);
    }
}

#[test]
fn a_clone_does_not_replace_a_boot_that_reports() {
    let mut world = start_with_pod();
    let clone = world.machines[HOST].clone_disk(world.machines.len());
    world.machines.push(clone);

    world.checker.healthy.insert(HOST);
    expect_hosted_for(&mut world, 60_000);
}

#[test]
fn after_a_restore_it_frees_no_ip_of_another_machine() {
    let mut world = start_with_pod();
    let backup = world.controller.back_up();
    expect_move(&mut world, 0..=1_500);
    world.run_for(3_000);

    // The backup has the IP on the Node that reboots, and another Node has it under a restart lease.
    world.add_fault(NEXT, NodeFault::Down, FOREVER);
    world.machines[NEXT].terminate_agent(true, &mut world.network);
    world.run_for(15_000);
    world.change_leader();
    world.controller.restore(Some(backup), &world.network);
    world.start_floating_pod(0, HOST);
    reboot(&mut world);

    world.run_for(280_000);
    assert!(!is_hosted(&world));
    world.expect_within(60_000, "the IP", is_hosted);
}

#[test]
fn every_ip_returns_after_all_nodes_have_stopped_in_any_order() {
    for seed in 0..100 {
        let mut world = World::new(seed, 3);
        (0..3).for_each(|ordinal| world.start_floating_pod(ordinal, ordinal.into()));
        world.run_for(10_000);

        // The API server goes at some point, and the quorum with the second Node.
        let mut steps = [Some(0), Some(1), Some(2), None];
        steps.shuffle(&mut world.network.random);
        let mut stopped = 0;
        for step in steps {
            let Some(node) = step else {
                world.impair_controller(ControllerFault::ApiDown, FOREVER);
                continue;
            };
            world.add_fault(node, NodeFault::Down, FOREVER);
            match world.network.random.random_range(0..3) {
                0 => world.cut_power(node, FOREVER),
                1 => world.machines[node].stop_agent(StopCause::Shutdown, &mut world.network),
                _ => {
                    world.machines[node]
                        .stop_agent(StopCause::ReportedShutdown, &mut world.network);
                }
            }
            if world.network.random.random() {
                world.change_leader();
            }
            world.expect_within(5_000, "the exit", |world| !world.machines[node].has_agent());

            stopped += 1;
            if stopped == 2 {
                world.impair_controller(ControllerFault::NoLeader, FOREVER);
            }
        }

        let stays_off = world.network.random.random_range(0..4);
        let returning: Vec<u8> = (0..3).filter(|node| *node != stays_off).collect();
        for node in &returning {
            world.machines[usize::from(*node)].faults.clear();
        }
        world.controller.faults.clear();
        world.change_leader();

        world.expect_within(10_000, "the IPs", |world| {
            let mut nodes = returning.iter();
            nodes.all(|node| world.machines[usize::from(*node)].hosts_ip(floating_ip(*node)))
        });
    }
}

#[test]
fn the_first_node_to_return_waits_for_no_witness() {
    let mut world = start_with_pod();
    (0..=HOST).for_each(|node| world.cut_power(node, FOREVER));
    world.change_leader();
    world.machines[HOST].faults.clear();

    // The leader sends no routes until the silent Nodes are overdue.
    world.expect_within(FAILOVER + AT_ONCE, "its IPs", |world| {
        is_hosted(world) && world.machines[HOST].hosts_ip(egress_ip(0))
    });
}

#[test]
fn an_ip_that_has_been_elsewhere_meanwhile_waits_for_the_silent_nodes() {
    let mut world = start_with_pod();
    world.cut_power(HOST, FOREVER);
    world.expect_within(2 * FAILOVER, "the failover", World::hosts_all_ips);
    world.run_for(5_000);

    // The other Nodes renew each other's leases, and the ledger gives the IP back.
    (0..HOST).for_each(|node| world.add_fault(node, NodeFault::InMinority, FOREVER));
    world.change_leader();
    world.machines[HOST].faults.clear();
    world.run_for(1_500);
    assert!(world.pin_ip(0, HOST));

    world.run_for(30_000);
    assert!(is_hosted(&world) && !world.machines[HOST].hosts_ip(egress_ip(0)));
}
