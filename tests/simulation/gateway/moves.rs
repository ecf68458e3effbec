//! Planned moves and failovers of an IP that has UDP flows. The checker finds any tuple that could go
//! to another Pod.

use crate::api::egress_ip;
use crate::controller::ControllerFault;
use crate::machine::NodeFault;
use crate::network::Stream;
use crate::ports::Server;
use crate::scenarios::start;
use crate::world::World;

pub const HOLDER: usize = 2;
pub const NEXT: usize = 0;

/// Outcomes of a move: whether flows were lost, and whether the next Node listens.
const COMPLETE: (bool, bool) = (false, false);
const FAILOVER: (bool, bool) = (true, true);

pub fn start_with_flows(nodes: usize) -> World {
    let mut world = start(nodes);
    world.checker.ports.start_flows(egress_ip(0));
    world.run_for(1);
    world
}

impl World {
    pub fn read_server(&self) -> &Server {
        &self.checker.ports.servers[&egress_ip(0)]
    }

    /// Fails unless each Pod has opened a flow on the IP's present host.
    #[track_caller]
    pub fn expect_udp(&self, ip: u8) {
        let waiting = self.checker.ports.servers[&egress_ip(ip)].waiting;
        if waiting > 0 {
            self.fail(&format!("{waiting} Pods have no UDP port"));
        }
    }

    /// Returns whether flows were lost, and whether the next Node listens.
    #[track_caller]
    pub fn finish_move(&mut self, next: usize, millis: u64) -> (bool, bool) {
        self.expect_within(millis, "the move", |it| it.find_host(0) == Some(next));
        self.run_for(1_000);

        self.expect_udp(0);
        let server = self.read_server();
        (server.lost > 0, server.is_listening)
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
fn a_move_keeps_the_connections_and_needs_no_listening() {
    let mut world = start_with_flows(3);
    world.pin_ip(0, NEXT);

    assert_eq!(world.finish_move(NEXT, 1_000), COMPLETE);
}

#[test]
fn a_hand_over_outlasts_a_broken_stream_at_either_end() {
    for (node, fault) in [
        (NEXT, NodeFault::CutFromLeader),
        (HOLDER, NodeFault::CutToLeader),
    ] {
        let mut world = start_with_flows(3);
        world.begin_slow_move(900);

        world.add_fault(node, fault, 1_500);
        world.run_for(1_200);
        world
            .network
            .streams
            .values_mut()
            .filter(|it| it.machine == node)
            .for_each(Stream::break_off);

        assert!(!world.finish_move(NEXT, 4_000).0, "{fault:?}");
    }
}

#[test]
fn a_hand_over_outlasts_its_leader() {
    for delay in (0..1_200).step_by(60) {
        let mut world = start_with_flows(3);
        world.begin_slow_move(900);

        world.run_for(delay);
        world.change_leader();

        assert!(!world.finish_move(NEXT, 5_000).0, "after {delay} ms");
    }
}

#[test]
fn after_a_partial_hand_over_the_next_node_listens() {
    let mut world = start_with_flows(3);
    world.machines[HOLDER].hand_over_max = Some(1);
    world.change_leader();
    world.run_for(5_000);

    world.pin_ip(0, NEXT);

    assert_eq!(world.finish_move(NEXT, 1_000), FAILOVER);
}

#[test]
fn flows_that_the_kernel_rejects_are_heard() {
    let mut world = start_with_flows(3);
    world.add_fault(NEXT, NodeFault::ConntrackFull, 10_000);

    world.pin_ip(0, NEXT);

    assert_eq!(world.finish_move(NEXT, 1_000), (true, false));
}

#[test]
fn a_host_whose_lease_had_expired_listens() {
    let mut world = start_with_flows(3);
    world.impair_controller(ControllerFault::NoQuorum, 6_000);
    world.add_fault(HOLDER, NodeFault::CutFromPeers, 6_000);
    world.expect_within(5_000, "the lease's end", |it| !it.is_passing(HOLDER));
    world.run_for(15_000);

    assert_eq!(world.finish_move(HOLDER, 0), (false, true));
}

#[test]
fn a_slow_release_costs_no_lease_and_within_its_limit_no_connection() {
    for (stall, is_lost) in [(4_000, false), (9_000, false), (60_000, true)] {
        let mut world = start_with_flows(3);
        world.checker.healthy = (0..3).collect();

        world.begin_slow_move(stall);
        world.expect_within(stall.min(10_500) + 1_000, "the move", |it| {
            it.is_passing(NEXT)
        });
        world.machines[HOLDER].faults.clear();

        assert_eq!(
            world.finish_move(NEXT, 1_000),
            (is_lost, is_lost),
            "{stall} ms"
        );
        assert_eq!(world.find_host(1), Some(HOLDER));
    }
}

#[test]
fn the_late_report_of_a_release_still_counts() {
    let mut world = start_with_flows(3);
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
        let mut world = start_with_flows(nodes);
        world.add_fault(next, NodeFault::Paused, 2_000);
        world.pin_ip(0, next);

        for _ in 0..15 {
            world.run_for(1);
            assert_eq!(world.find_host(0), Some(nodes - 1));
        }
        assert_eq!(world.finish_move(next, 3_000), COMPLETE);
    }
}

#[test]
fn a_move_that_comes_back_interrupts_nothing() {
    let mut world = start_with_flows(3);
    world.cut_power(NEXT, 60_000);
    world.pin_ip(0, NEXT);
    world.run_for(1_000);

    world.pin_ip(0, HOLDER);
    for _ in 0..50 {
        world.run_for(1);
        assert_eq!(world.find_host(0), Some(HOLDER));
    }
    assert_eq!(world.finish_move(HOLDER, 0), COMPLETE);
}

#[test]
fn a_stalled_former_host_that_gets_the_ip_back_does_not_mislead_a_new_leader() {
    let mut world = start_with_flows(3);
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
    world.expect_udp(0);
}

/// The next leader has the Node's report from before the release, and repeats the assignment.
#[test]
fn a_node_that_gets_a_released_ip_straight_back_listens() {
    let mut world = start_with_flows(3);
    world.impair_controller(ControllerFault::DisksFull, 5_000);
    for node in 0..3 {
        world.add_fault(node, NodeFault::StalledDataPlane, 4_000);
    }
    world.machines[HOLDER].tamper = Some(|report| report.trouble = "it fails".into());
    world.expect_within(1_500, "the revocation", |it| !it.is_passing(HOLDER));

    world.machines[HOLDER].tamper = None;
    world.change_leader();
    world.run_for(6_000);
    assert_eq!(world.finish_move(HOLDER, 2_000), FAILOVER);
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

/// The new agent's data plane has reported no IP, although the kernel has its predecessor's rules.
#[test]
fn an_ip_returns_to_a_restarted_agent_only_after_that_has_replaced_the_old_rules() {
    let mut world = start(3);
    world.add_fault(2, NodeFault::StalledDataPlane, 20_000);
    world.add_fault(2, NodeFault::Down, 8_000);
    world.machines[2].kill_agent(&mut world.network);
    world.run_for(6_000);

    world.api.generations[0] += 1;
    world.api.has_changed = true;
    world.run_for(6_000);

    assert!(world.pin_ip(0, 2));
    world.run_for(5_000);
    assert!(!world.machines[2].hosts_ip(egress_ip(0)));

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
