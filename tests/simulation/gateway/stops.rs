//! Agents that get SIGTERM, in an upgrade or in their Node's shutdown.

use std::time::Duration;

use crate::api::egress_ip;
use crate::controller::ControllerFault;
use crate::floating::{HOST, start_with_pod};
use crate::floating_set::floating_ip;
use crate::long_lease::{expect_hosted_for, expect_move, is_hosted};
use crate::machine::{NodeFault, StopCause};
use crate::moves::{HOLDER, NEXT, start_with_flows};
use crate::scenarios::{FOREVER, start};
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

/// Failure mode: "The leader fails".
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

/// With three Nodes, the agent is a witness. It has waited since before the election.
#[test]
fn an_upgrade_interrupts_nothing_if_the_election_takes_most_of_the_agents_time() {
    for election in (0..=3_000).step_by(500) {
        let mut world = start(3);
        world.checker.kept_ip = Some((egress_ip(0), 2));

        world.add_fault(2, NodeFault::Down, 8_000);
        world.machines[2].terminate_agent(true, &mut world.network);
        let elected = world.network.now + Duration::from_millis(election);
        world.controller.depose_leader(elected, &mut world.network);

        // The other witnesses are slow to find the new leader, so their set cannot be retired.
        for node in 0..2 {
            world.add_fault(node, NodeFault::CutToLeader, election + 2_500);
        }

        world.run_for(20_000);
        assert_eq!(world.find_host(0), Some(2));
    }
}

#[test]
fn a_shutdown_hands_its_connections_over() {
    for offset in (0..1_000).step_by(50) {
        let mut world = start_with_flows(3);
        world.run_for(offset);

        // The release arrives before the ledger has the next Node.
        world.impair_controller(ControllerFault::DisksFull, 1_800);
        world.add_fault(HOLDER, NodeFault::Down, FOREVER);
        world.machines[HOLDER].terminate_agent(false, &mut world.network);
        world.expect_within(3_500, "the move", |it| it.is_passing(0) || it.is_passing(1));
        world.run_for(1_000);

        let server = world.read_server();
        assert_eq!((server.lost, server.is_listening), (0, false), "{offset}");
    }
}

/// The Node has the leader's Pod too.
#[test]
fn a_shutdown_with_the_leader_waits_neither_for_the_list_nor_for_a_restart_lease() {
    let mut world = start_with_flows(3);
    world.add_fault(HOLDER, NodeFault::Down, FOREVER);
    world.stop_with_leader(HOLDER, false, (ControllerFault::Listing, 6_000));

    world.expect_within(2_500, "the move", |it| it.is_passing(0) || it.is_passing(1));
    world.run_for(8_000);
    assert_eq!(world.read_server().lost, 0);
    world.expect_udp(0);
}

#[test]
fn a_stopping_agent_gets_no_ip() {
    for is_pod_deleted in [false, true] {
        let mut world = start_with_flows(3);
        world.checker.kept_ip = Some((egress_ip(0), HOLDER));
        world.add_fault(NEXT, NodeFault::Down, FOREVER);
        world.impair_controller(ControllerFault::ApiDown, 2_000);
        world.machines[NEXT].terminate_agent(is_pod_deleted, &mut world.network);

        // While the leader reads the Pod, the ledger has heard of no stop, or else it refuses this.
        world.run_for(150);
        assert!(world.pin_ip(0, NEXT));
        world.run_for(800);
        assert!(!world.is_passing(NEXT));
    }
}

#[test]
fn egress_ips_leave_at_once_while_the_floating_ips_last() {
    for (is_api_down, seconds) in [(false, 40), (true, 300)] {
        let mut world = start_with_pod();
        world.machines[HOST].terminate_agent(true, &mut world.network);
        world.run_for(8_000);
        assert!(world.machines[HOST].hosts_ip(egress_ip(0)));

        if is_api_down {
            world.impair_controller(ControllerFault::ApiDown, 5_000);
        }
        world.add_fault(HOST, NodeFault::Down, FOREVER);
        world.machines[HOST].stop_agent(StopCause::FailedProbe, &mut world.network);
        world.checker.kept_ip = Some((floating_ip(0), HOST));
        world.expect_within(2_500, "the move", |world| {
            world.machines[..HOST]
                .iter()
                .any(|it| it.hosts_ip(egress_ip(0)))
        });

        world.expect_within(1_500, "the exit", |world| !world.machines[HOST].has_agent());

        expect_hosted_for(&mut world, seconds * 1_000 - 3_000);
        world.expect_within(4_000, "the expiry", |world| !is_hosted(world));
    }
}

#[test]
fn an_agent_that_fails_its_probe_interrupts_no_floating_ip_under_any_leader() {
    for offset in (0..1_500).step_by(100) {
        let mut world = start_with_pod();
        world.checker.kept_ip = Some((floating_ip(0), HOST));
        world.add_fault(HOST, NodeFault::Down, 12_000);
        world.machines[HOST].stop_agent(StopCause::FailedProbe, &mut world.network);

        world.run_for(offset);
        world.change_leader();
        world.run_for(20_000);
        world.settle_floating_ips(0);
    }
}

#[test]
fn only_a_reported_shutdown_frees_the_floating_ips() {
    for (cause, wait) in [
        (StopCause::ReportedShutdown, 0..=1_500),
        (StopCause::Shutdown, 36_000..=45_000),
    ] {
        let mut world = start_with_pod();
        world.add_fault(HOST, NodeFault::Down, FOREVER);
        world.machines[HOST].stop_agent(cause, &mut world.network);
        world.run_for(4_000);
        expect_move(&mut world, wait);
    }
}

#[test]
fn an_upgrade_leaves_five_minutes_where_the_egress_ips_must_move_under_any_leader() {
    for offset in (0..1_200).step_by(100) {
        for is_cordoned in [false, true] {
            let mut world = start_with_pod();
            world.api.edit_node(HOST).is_cordoned = is_cordoned;
            world.machines[HOST].has_no_restart_helper = !is_cordoned;
            world.run_for(2_000);

            world.checker.kept_ip = Some((floating_ip(0), HOST));
            world.add_fault(HOST, NodeFault::Down, FOREVER);
            world.machines[HOST].terminate_agent(true, &mut world.network);
            world.run_for(offset);
            world.change_leader();

            world.run_for(6_000);
            assert_eq!(world.machines[HOST].passing_ips(), [floating_ip(0)]);
            world.run_for(50_000);
        }
    }
}
