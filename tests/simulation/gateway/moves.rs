//! Planned moves and failovers of an IP that has UDP flows on shared ports. The checker finds any
//! port that could go to another Pod, also beyond the manual's promise.

use crate::api::egress_ip;
use crate::controller::ControllerFault;
use crate::machine::NodeFault;
use crate::network::Stream;
use crate::ports::Server;
use crate::scenarios::start;
use crate::world::World;

pub const HOLDER: usize = 2;
pub const NEXT: usize = 0;

/// Returns the cluster, and the shared ports of its first IP.
pub fn start_with_flows(nodes: usize) -> (World, u32) {
    let mut world = start(nodes);
    world.restart_flows();
    world.run_for(1);

    let block = world.read_server().shared_block();
    (world, block)
}

impl World {
    pub fn read_server(&self) -> &Server {
        &self.checker.ports.servers[&egress_ip(0)]
    }

    /// Ends the flows that are lost. There are two sets, so a second failover reuses their ports.
    pub fn restart_flows(&mut self) {
        self.checker.ports.start_flows(egress_ip(0));
    }

    /// Returns whether flows were lost, and the shared ports afterwards.
    #[track_caller]
    pub fn finish_move(&mut self, next: usize, millis: u64) -> (bool, u32) {
        self.expect_within(millis, "the move", |it| it.find_host(0) == Some(next));
        self.run_for(1_000);

        let server = self.read_server();
        (server.lost > 0, server.shared_block())
    }

    pub fn is_passing(&self, node: usize) -> bool {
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
    let (mut world, block) = start_with_flows(3);
    world.pin_ip(0, NEXT);

    assert_eq!(world.finish_move(NEXT, 1_000), (false, block));
}

#[test]
fn a_hand_over_outlasts_a_broken_stream_at_either_end() {
    for (node, fault) in [
        (NEXT, NodeFault::CutFromLeader),
        (HOLDER, NodeFault::CutToLeader),
    ] {
        let (mut world, block) = start_with_flows(3);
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
        let (mut world, block) = start_with_flows(3);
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
        let (mut world, block) = start_with_flows(3);
        cause(&mut world);
        world.change_leader();
        world.run_for(5_000);

        world.pin_ip(0, NEXT);
        world.expect_within(1_000, "the move", |it| it.is_passing(NEXT));
        world.machines[NEXT].faults.clear();
        assert_eq!(world.finish_move(NEXT, 1_000), (true, block ^ 1));

        // The next failover returns to the first ports.
        world.restart_flows();
        world.cut_power(NEXT, 60_000);
        world.expect_within(6_000, "a failover", World::hosts_all_ips);
    }
}

/// The host's lease expires while no leader can move its IPs, and it then hosts them again.
#[test]
fn a_host_whose_lease_had_expired_reports_its_ports() {
    let (mut world, _) = start_with_flows(3);
    world.impair_controller(ControllerFault::NoQuorum, 6_000);
    world.add_fault(HOLDER, NodeFault::CutFromPeers, 6_000);
    world.expect_within(5_000, "the lease's end", |world| {
        world.machines[HOLDER].passing_ips().is_empty()
    });
    world.run_for(15_000);
    assert_eq!(world.find_host(0), Some(HOLDER));

    world.cut_power(HOLDER, 60_000);
    world.expect_within(6_000, "a failover", World::hosts_all_ips);
    world.run_for(500);
    assert!(world.read_server().lost > 0);
}

#[test]
fn a_slow_release_costs_no_lease_and_within_its_limit_no_connection() {
    for (stall, is_lost) in [(4_000, false), (9_000, false), (60_000, true)] {
        let (mut world, block) = start_with_flows(3);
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
    let (mut world, _) = start_with_flows(3);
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
        let (mut world, block) = start_with_flows(nodes);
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
    let (mut world, block) = start_with_flows(3);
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
    let (mut world, block) = start_with_flows(3);
    world
        .machines
        .iter_mut()
        .for_each(|it| it.hand_over_max = Some(1));
    world.change_leader();
    world.run_for(5_000);

    world.begin_slow_move(900);
    world.add_fault(NEXT, NodeFault::CutToLeader, 2_000);
    world.run_for(1_200);
    assert_eq!(world.read_server().shared_block(), block ^ 1);

    world.restart_flows();
    world.pin_ip(0, 1);
    assert_eq!(world.finish_move(1, 4_000), (true, block));
}

#[test]
fn a_new_leader_learns_the_ports_of_a_restarting_host_from_late_agents() {
    // A leader's guess is right for one of the two halves.
    for has_switched in [false, true] {
        let (mut world, _) = start_with_flows(3);
        if has_switched {
            world.cut_power(HOLDER, 8_000);
            world.run_for(25_000);
            world.restart_flows();
        }
        let host = world.find_host(0).expect("it is hosted");
        let block = world.read_server().shared_block();

        world.machines[host].is_deselected = true;
        world.machines[host].terminate_agent(true, &mut world.network);
        world.run_for(1_000);
        (0..3).for_each(|node| world.add_fault(node, NodeFault::CutToLeader, 9_000));
        world.change_leader();
        world.run_for(30_000);

        assert!(world.hosts_all_ips());
        assert_eq!(world.read_server().shared_block(), block ^ 1);
    }
}

#[test]
fn a_stalled_former_host_does_not_mislead_a_new_leader_about_the_ports() {
    let (mut world, block) = start_with_flows(3);
    world.begin_slow_move(60_000);
    world.expect_within(11_500, "the move", |it| it.is_passing(NEXT));
    world.run_for(1_000);
    world.restart_flows();
    world.change_leader();
    world.run_for(1_500);

    world.cut_power(NEXT, 60_000);
    world.pin_ip(0, 1);
    world.expect_within(20_000, "the failover", |it| it.is_passing(1));
    world.run_for(1_000);

    assert_eq!(world.read_server().shared_block(), block);
}

#[test]
fn the_report_of_a_host_outranks_stale_routes_at_a_new_leader() {
    const STALE: usize = 1;
    const DEAD: usize = 3;
    let (mut world, block) = start_with_flows(4);
    world.add_fault(STALE, NodeFault::StalledDataPlane, 12_000);
    world.cut_power(DEAD, 60_000);
    world.pin_ip(0, NEXT);
    world.expect_within(6_000, "the failover", |it| it.is_passing(NEXT));
    world.run_for(1_000);
    world.restart_flows();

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
    assert_eq!(world.read_server().shared_block(), block);
}

#[test]
fn a_stalled_former_host_that_gets_the_ip_back_does_not_mislead_a_new_leader() {
    let (mut world, block) = start_with_flows(3);
    world.begin_slow_move(60_000);
    world.expect_within(11_500, "the move", |it| it.is_passing(NEXT));
    world.run_for(1_000);
    world.restart_flows();

    world.cut_power(NEXT, 60_000);
    world.pin_ip(0, HOLDER);
    world.run_for(5_000);
    world.add_fault(HOLDER, NodeFault::CutToLeader, 500);
    world.change_leader();
    world.run_for(2_000);

    world.pin_ip(0, 1);
    world.expect_within(20_000, "the move", |it| it.is_passing(1));
    world.run_for(1_000);
    assert_eq!(world.read_server().shared_block(), block);
}

/// Fails over to `NEXT`, and loses that Node 300 ms later. Only its own flows count.
fn fail_over_twice(is_reported: bool) {
    let (mut world, _) = start_with_flows(3);
    if !is_reported {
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
    world.restart_flows();

    world.cut_power(NEXT, 60_000);
    world.expect_within(20_000, "the next failover", |it| it.is_passing(1));
    world.run_for(1_000);
    assert!(world.read_server().lost > 0);
}

#[test]
fn the_flows_of_a_brief_host_keep_their_ports() {
    fail_over_twice(true);
}

/// Why the manual counts a failure that follows another at once as a second failover.
#[test]
#[should_panic = "which are for another"]
fn the_flows_of_a_host_that_fails_before_its_report_do_not() {
    fail_over_twice(false);
}

/// The next leader has the Node's report from before the release, and repeats the assignment.
#[test]
fn a_node_that_gets_a_released_ip_straight_back_uses_the_other_ports() {
    let (mut world, block) = start_with_flows(3);
    world.impair_controller(ControllerFault::DisksFull, 5_000);
    for node in 0..3 {
        world.add_fault(node, NodeFault::StalledDataPlane, 4_000);
    }
    world.machines[HOLDER].tamper = Some(|report| report.trouble = "it fails".into());
    world.expect_within(1_500, "the revocation", |it| !it.is_passing(HOLDER));

    world.machines[HOLDER].tamper = None;
    world.change_leader();
    world.run_for(6_000);
    assert_eq!(world.finish_move(HOLDER, 2_000), (true, block ^ 1));
}

/// The Node still has the rules of the IP's previous Egress, which a new assignment would revive.
#[test]
fn an_ip_returns_to_a_lost_node_only_after_that_has_released_it() {
    let mut world = start(3);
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

#[test]
fn an_ip_that_waits_for_the_end_of_a_restore_keeps_its_new_epoch() {
    let read_epoch = |world: &World| world.controller.epochs.read_latest(egress_ip(0));
    let mut world = start(3);
    let old_epoch = read_epoch(&world);

    let backup = world.controller.back_up();
    world.change_leader();
    world.controller.restore(Some(backup), &world.network);
    world.api.has_changed = true;
    world.expect_within(5_000, "a new epoch", |it| read_epoch(it) != old_epoch);
    let new_epoch = read_epoch(&world);

    assert!(world.pin_ip(0, NEXT));
    for _ in 0..10 {
        world.run_for(1);
        assert!(world.is_passing(HOLDER));
        assert_eq!(read_epoch(&world), new_epoch);
    }
    world.expect_within(20_000, "the move", |it| it.find_host(0) == Some(NEXT));
}
