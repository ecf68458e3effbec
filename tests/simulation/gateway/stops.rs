//! Agents that get SIGTERM, in an upgrade or in their Node's shutdown.

use crate::api::egress_ip;
use crate::controller::ControllerFault;
use crate::floating::{HOST, start_with_pod};
use crate::machine::{NodeFault, Release};
use crate::moves::{HOLDER, NEXT, start_with_flows};
use crate::scenarios::FOREVER;
use crate::world::World;

impl World {
    /// Stops the leader and an agent together. The next leader has this fault from its start.
    fn stop_with_leader(
        &mut self,
        node: usize,
        is_pod_deleted: bool,
        fault: (ControllerFault, u64),
    ) {
        self.machines[node].terminate_agent(is_pod_deleted, &mut self.network);
        self.change_leader();
        self.impair_controller(fault.0, fault.1);
    }
}

#[test]
fn an_upgrade_with_the_leader_interrupts_nothing_however_long_its_successor_lists() {
    for fault in [ControllerFault::Listing, ControllerFault::ApiDown] {
        for millis in [0, 1_200, 2_500, 60_000] {
            let mut world = start_with_pod();
            world.checker.healthy.insert(HOST);
            world.checker.kept_ip = Some((egress_ip(0), HOST));

            // The agent's image takes longer to pull than a lease lasts.
            world.add_fault(HOST, NodeFault::Down, 8_000);
            world.stop_with_leader(HOST, true, (fault, millis));
            world.run_for(millis + 15_000);
            assert_eq!(world.find_host(0), Some(HOST));
        }
    }
}

#[test]
fn a_shutdown_hands_its_connections_over() {
    for offset in (0..1_000).step_by(50) {
        let (mut world, block) = start_with_flows(3, Release::Current);
        world.run_for(offset);

        // The release arrives before the ledger has the next Node.
        world.impair_controller(ControllerFault::DisksFull, 1_800);
        world.add_fault(HOLDER, NodeFault::Down, FOREVER);
        world.machines[HOLDER].terminate_agent(false, &mut world.network);
        world.expect_within(3_500, "the move", |it| it.is_passing(0) || it.is_passing(1));
        world.run_for(1_000);

        let server = world.read_server();
        assert_eq!((server.lost, server.shared_block()), (0, block), "{offset}");
    }
}

/// The Node has the leader's Pod too.
#[test]
fn a_shutdown_with_the_leader_waits_neither_for_the_list_nor_for_a_restart_lease() {
    let (mut world, block) = start_with_flows(3, Release::Current);
    world.add_fault(HOLDER, NodeFault::Down, FOREVER);
    world.stop_with_leader(HOLDER, false, (ControllerFault::Listing, 6_000));

    world.expect_within(2_500, "the move", |it| it.is_passing(0) || it.is_passing(1));
    world.run_for(8_000);
    let server = world.read_server();
    assert_eq!((server.lost, server.shared_block()), (0, block));
}

#[test]
fn a_stopping_agent_gets_no_ip() {
    for is_pod_deleted in [false, true] {
        let (mut world, _) = start_with_flows(3, Release::Current);
        world.checker.kept_ip = Some((egress_ip(0), HOLDER));
        world.add_fault(NEXT, NodeFault::Down, FOREVER);
        world.machines[NEXT].terminate_agent(is_pod_deleted, &mut world.network);

        // The ledger has heard of no stop yet, or else it refuses this.
        world.run_for(150);
        let is_pinned = world.pin_ip(0, NEXT);
        assert!(is_pinned || is_pod_deleted);
        world.run_for(800);
        assert!(!world.is_passing(NEXT));
    }
}
