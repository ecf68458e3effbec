//! Scripted cases, for what a random history does not judge: timing, load, remedies, and agents
//! that lie.

use std::ops::Range;
use std::time::Duration;

use holdfast_api::v1;
use holdfast_gateway::engine::NO_WITNESS_LABEL;

use crate::api::{IPS, egress_ip};
use crate::controller::ControllerFault;
use crate::machine::NodeFault;
use crate::world::World;

pub const FOREVER: u64 = 1_000_000;
/// The lease, its margin, and a few round trips.
pub const FAILOVER: u64 = 4_500;

/// A cluster at rest, whose last Node hosts all IPs. With more than four Nodes, some are idle.
pub fn start(nodes: usize) -> World {
    come_to_rest(World::new(1, nodes))
}

/// The same with `--lease-without-quorum=drop`, so that only the leader renews leases.
fn start_without_witnesses(nodes: usize) -> World {
    let mut world = World::new(1, nodes);
    for machine in &mut world.machines {
        machine.lacks_witnesses = true;
    }
    come_to_rest(world)
}

fn come_to_rest(mut world: World) -> World {
    let nodes = world.machines.len();
    world.controller.small_cluster = 4;
    world.run_for(3_000);
    assert!((0..IPS).all(|ip| world.pin_ip(ip, nodes - 1)));
    world.run_for(10_000);
    assert_eq!(world.find_host(0), Some(nodes - 1));
    world
}

impl World {
    fn power_off(&mut self, nodes: Range<usize>) {
        nodes.for_each(|node| self.cut_power(node, FOREVER));
    }

    fn count_sessions(&self, state: &str) -> usize {
        self.controller
            .ledger
            .sessions()
            .filter(|(_, it)| it.state.name() == state)
            .count()
    }

    fn count_witnesses(&self) -> Vec<usize> {
        self.controller
            .ledger
            .witnesses()
            .iter()
            .flat_map(|it| &it.sets)
            .map(|it| it.members.len())
            .collect()
    }

    fn count_heartbeats(&mut self, millis: u64) -> usize {
        self.network.heartbeats = 0;
        self.run_for(millis);
        self.network.heartbeats
    }

    pub fn impair_controller(&mut self, fault: ControllerFault, millis: u64) {
        self.controller
            .faults
            .insert(fault, self.network.now + Duration::from_millis(millis));
    }

    pub fn change_leader(&mut self) {
        self.controller
            .depose_leader(self.network.now, &mut self.network);
    }

    pub fn reinstall(&mut self) {
        self.change_leader();
        self.controller.restore(None, &self.network);
        self.api.has_changed = true;
    }

    #[track_caller]
    fn expect_blocker(&self, text: &str) {
        let blocker = &self.controller.failover_blocker;
        assert!(
            blocker.as_ref().is_some_and(|it| it.contains(text)),
            "{blocker:?}"
        );
    }
}

#[test]
fn a_failed_node_is_lost_a_roll_call_after_its_lease() {
    let mut world = start(4);
    assert_eq!(world.count_witnesses(), [4]);
    world.power_off(3..4);
    world.expect_within(FAILOVER, "a failover", World::hosts_all_ips);
    world.expect_within(6_000, "a set without it", |it| it.count_witnesses() == [3]);
}

#[test]
fn a_busy_coordinator_costs_no_lease_even_without_witnesses() {
    let mut world = start_without_witnesses(3);
    world.checker.healthy = (0..3).collect();
    world.impair_controller(ControllerFault::Stalled, 30_000);
    world.run_for(40_000);
    assert_eq!(world.find_host(0), Some(2));
}

#[test]
fn a_new_leader_sends_only_the_routes_that_have_changed() {
    for (has_digests, unchanged) in [(true, 0..1), (false, 45..200)] {
        let mut world = start(8);
        // An agent with very many routes sends no digests.
        if !has_digests {
            for machine in &mut world.machines {
                machine.tamper = Some(|report| report.route_digests = None);
            }
        }

        world.network.routes_sent = 0;
        world.change_leader();
        world.run_for(5_000);
        assert!(
            unchanged.contains(&world.network.routes_sent),
            "{has_digests}: {}",
            world.network.routes_sent
        );
        world.change_leader();
        world.api.generations[0] = 1;
        world.api.has_changed = true;
        world.run_for(5_000);
        assert!(world.hosts_all_ips());
        assert!(
            world
                .machines
                .iter()
                .flat_map(|it| &it.boot.routes)
                .all(|it| it.egress != "e0-000")
        );
    }
}

#[test]
fn a_holder_that_reconnects_to_a_busy_leader_keeps_its_lease() {
    let mut world = start(8);
    world.checker.healthy = (0..8).collect();
    world.impair_controller(ControllerFault::Stalled, 30_000);
    world.add_fault(7, NodeFault::CutFromLeader, 2_500);
    world.run_for(40_000);
    assert_eq!(world.find_host(0), Some(7));
}

#[test]
fn witnesses_that_answer_slower_than_a_heartbeat_renew_a_lease() {
    let mut world = start(8);
    world.checker.healthy = (0..8).collect();
    for machine in &mut world.machines {
        machine.peer_latency = Duration::from_millis(600);
    }

    world.impair_controller(ControllerFault::NoQuorum, 30_000);
    world.run_for(29_000);
    assert_eq!(world.find_host(0), Some(7));
    world.run_for(11_000);
    assert_eq!(world.find_host(0), Some(7));
}

#[test]
fn a_longer_lease_takes_effect_once_the_ledger_has_room_for_it() {
    let mut world = start(3);
    world.checker.healthy = (0..3).collect();
    world.impair_controller(ControllerFault::DisksFull, 10_000);
    world.controller.options.lease = Duration::from_secs(6);
    world.change_leader();
    world.run_for(13_000);
    assert!(world.machines[2].boot.kernel.lease_left() > Some(Duration::from_secs(4)));
}

#[test]
fn a_holder_that_reaches_only_the_witnesses_loses_its_ips_while_they_have_a_leader() {
    for (outage, grace) in [(0, 0), (10_000, 6_000)] {
        let mut world = start(4);
        world.impair_controller(ControllerFault::NoQuorum, outage);
        world.add_fault(3, NodeFault::CutToLeader, FOREVER);
        world.run_for(outage);
        assert_eq!(world.machines[3].passing_ips().len(), 3);
        world.expect_within(grace + FAILOVER, "a failover", |it| {
            it.find_host(0).is_some_and(|host| host != 3)
        });
    }
}

#[test]
fn if_all_agents_are_silent_the_remedy_is_no_fence() {
    let mut world = start(4);
    world.power_off(0..4);
    world.run_for(30_000);

    world.expect_blocker("no agent reaches the leader");
    let blocker = world.controller.failover_blocker.unwrap_or_default();
    assert!(!blocker.contains("fence"), "{blocker}");
}

#[test]
fn without_most_witnesses_an_ip_stays_until_an_operator_says_that_they_are_off() {
    for is_deleted in [false, true] {
        let mut world = start(4);
        world.power_off(1..4);
        world.run_for(30_000);
        world.expect_blocker("if n1, n2, n3 will not");
        assert_eq!(world.machines[0].passing_ips(), [] as [std::net::IpAddr; 0]);
        let node = world.api.edit_node(1);
        node.is_deleted = is_deleted;
        node.is_out_of_service = !is_deleted;
        world.expect_within(FAILOVER + 1_000, "a failover", World::hosts_all_ips);
    }
}

#[test]
fn silent_witnesses_are_reported_and_a_label_replaces_them() {
    let mut world = start(4);
    assert_eq!(world.controller.failover_blocker, None);
    world.power_off(0..3);
    world.run_for(5_000);
    world.expect_blocker(NO_WITNESS_LABEL);
    world.api.edit_node(0).is_no_witness = true;
    world.run_for(15_000);
    assert_eq!(
        (&world.controller.failover_blocker, world.count_witnesses()),
        (&None, vec![0])
    );
}

#[test]
fn a_holder_with_slow_timers_stops_before_the_next_begins() {
    for offset in (0..500).step_by(50) {
        let mut world = start_without_witnesses(3);
        world.machines[2].timer_lag = Duration::from_millis(480);
        world.run_for(offset);

        world.add_fault(2, NodeFault::CutToLeader, FOREVER);
        world.expect_within(FAILOVER, "a failover", |it| {
            it.find_host(0).is_some_and(|host| host != 2)
        });
    }
}

#[test]
fn a_deposed_leader_renews_no_lease_that_its_successor_does_not_wait_for() {
    for offset in (0..1_000).step_by(100) {
        let mut world = start_without_witnesses(3);
        world.machines[2].timer_lag = Duration::from_millis(480);
        world.run_for(offset);

        world.controller.isolate_leader(&mut world.network);
        world.add_fault(2, NodeFault::InMinority, FOREVER);
        world.expect_within(FAILOVER + 3_000, "a failover", |it| {
            it.find_host(0).is_some_and(|host| host != 2)
        });
    }
}

#[test]
fn the_witnesses_of_a_partition_give_an_ip_to_one_side() {
    for minority in [2..5, 3..5] {
        let mut world = World::new(1, 5);
        world.run_for(3_000);
        assert!(world.pin_ip(0, 4));
        world.run_for(10_000);
        assert_eq!(world.count_witnesses(), [5]);

        world.controller.isolate_leader(&mut world.network);
        minority
            .clone()
            .for_each(|node| world.add_fault(node, NodeFault::InMinority, FOREVER));
        world.run_for(30_000);

        // Three witnesses go on renewing the lease, and two cannot.
        assert_eq!(
            world.machines[4].passing_ips().contains(&egress_ip(0)),
            minority.len() == 3
        );
        assert!(
            world
                .machines
                .iter()
                .any(|it| it.passing_ips().contains(&egress_ip(0)))
        );
    }
}

#[test]
fn a_reinstalled_leader_waits_for_the_witnesses_that_its_ledger_lacks() {
    let mut world = start(4);
    (1..4).for_each(|node| {
        world.add_fault(
            node,
            NodeFault::CutToLeader,
            if node == 3 { FOREVER } else { 90_000 },
        );
    });
    world.reinstall();
    world.run_for(89_000);
    assert!(world.machines[3].passing_ips().contains(&egress_ip(0)));
    world.expect_within(15_000, "a failover", World::hosts_all_ips);
}

/// The import places the IPs on a Node without an agent. That is no first install, in which the
/// agent is yet to come.
#[test]
fn a_reinstall_does_not_wait_for_an_agent_that_has_left() {
    let mut world = start(5);
    world.power_off(4..5);
    world.reinstall();
    world.expect_within(20_000, "a failover", World::hosts_all_ips);
}

#[test]
fn the_status_shows_the_pods_that_a_failover_leaves_behind() {
    // A new leader may hear of the routes before it has listed the Pods, and then sends none.
    for listing in [None, Some(0), Some(3_000)] {
        let mut world = start(4);
        if let Some(millis) = listing {
            world.add_fault(0, NodeFault::CutToLeader, 1_500);
            world.change_leader();
            world.impair_controller(ControllerFault::Listing, millis);
            world.run_for(10_000);
        }

        world.add_fault(3, NodeFault::Down, FOREVER);
        world.machines[3].kill_agent(&mut world.network);
        world.expect_within(FAILOVER, "a failover", World::hosts_all_ips);
        world.expect_stranded_pods(0);
    }
}

#[test]
fn ips_leave_a_node_without_a_gateway_unless_all_lack_one() {
    for (nodes, stays) in [(3..4, false), (0..4, true)] {
        let mut world = start(4);
        nodes.for_each(|node| world.add_fault(node, NodeFault::GatewayLost, FOREVER));

        // The agent takes 6 s to miss the gateway, and the leader waits 8 s more.
        world.run_for(13_000);
        assert_eq!(world.machines[3].passing_ips().len(), 3);
        world.run_for(4_000);
        assert_eq!(world.machines[3].passing_ips().is_empty(), !stays);
        assert!(world.hosts_all_ips());
    }
}

#[test]
fn a_restored_leader_that_no_agent_reaches_stays_in_doubt() {
    let mut world = start(4);
    let backup = world.controller.back_up();
    (0..4).for_each(|node| world.api.edit_node(node).uid += 1);
    world.run_for(15_000);
    assert!(world.pin_ip(0, 3));
    world.run_for(2_000);
    (0..4).for_each(|node| {
        world.add_fault(
            node,
            NodeFault::CutToLeader,
            if node == 0 { 20_000 } else { 30_000 },
        );
    });
    world.change_leader();
    world.controller.restore(Some(backup), &world.network);
    world.api.has_changed = true;
    world.run_for(45_000);
    assert!(world.hosts_all_ips());
}

#[test]
fn a_restore_interrupts_no_ip_for_longer_than_a_move() {
    let mut world = start(4);
    let backup = world.controller.back_up();
    world.pin_ip(0, 0);
    for node in 1..4 {
        world.cut_power(node, 5_000);
        world.run_for(15_000);
    }
    world.change_leader();
    world.controller.restore(Some(backup), &world.network);
    world.api.has_changed = true;
    for _ in 0..300 {
        world.run_for(1);
        world.expect_within(500, "all IPs pass", |it| {
            it.machines
                .iter()
                .map(|it| it.passing_ips().len())
                .sum::<usize>()
                == 3
        });
    }
    assert!(world.hosts_all_ips());
}

#[test]
fn without_witnesses_the_agents_that_left_after_a_backup_keep_no_ip() {
    let mut world = World::new(1, 5);
    world
        .machines
        .iter_mut()
        .for_each(|it| it.is_cilium_mode = true);
    world.run_for(3_000);
    assert!((0..IPS).all(|ip| world.pin_ip(ip, 4)));
    world.run_for(3_000);
    let backup = world.controller.back_up();

    for node in 2..5 {
        world.cut_power(node, FOREVER);
        world.run_for(15_000);
    }
    assert!(world.hosts_all_ips());

    world.change_leader();
    world.controller.restore(Some(backup), &world.network);
    world.api.has_changed = true;
    world.run_for(3 * FAILOVER);
    assert_eq!(world.count_sessions("vanished"), 0);
    assert!(world.hosts_all_ips());
}

#[test]
fn sessions_that_end_at_once_vanish_and_those_that_end_in_turn_do_not() {
    let mut world = start_without_witnesses(4);
    world.power_off(2..4);
    world.run_for(30_000);
    assert_eq!(world.count_sessions("vanished"), 2);
    world.machines[2].faults.clear();
    world.run_for(5_000);
    assert_eq!(world.count_sessions("vanished"), 1);
    for node in [2, 1] {
        world.run_for(8_000);
        world.cut_power(node, FOREVER);
    }
    world.run_for(FAILOVER);
    assert_eq!(
        (
            world.controller.ledger.sessions().count(),
            world.find_host(0)
        ),
        (1, Some(0))
    );
}

#[test]
fn silence_does_not_count_while_the_leader_does_not_run() {
    let mut world = start_without_witnesses(3);
    world.power_off(2..3);
    world.impair_controller(ControllerFault::Paused, 30_000);
    world.run_for(32_000);
    assert_eq!(world.count_sessions("active"), 3);
    world.expect_within(FAILOVER, "a failover", World::hosts_all_ips);
}

#[test]
fn an_agent_that_would_misroute_hosts_no_ip_and_is_reported() {
    let mut world = start(3);

    world.machines[2].tamper = Some(|report| report.supports_vlans = false);
    world.machines[2].terminate_agent(true, &mut world.network);
    world.run_for(8_000);
    assert_eq!(world.machines[2].passing_ips(), [] as [std::net::IpAddr; 0]);
    assert!(
        world.machines[..2]
            .iter()
            .any(|it| it.hosts_ip(egress_ip(0)))
    );
    let status = format!("{:?}", world.api.status);
    assert!(status.contains("upgrade the agent"), "{status}");

    world.machines[2].tamper = None;
    world.machines[2].terminate_agent(true, &mut world.network);
    world.run_for(8_000);
    assert!(world.pin_ip(0, 2));
    world.expect_within(3_000, "the move", |it| it.find_host(0) == Some(2));
}

#[test]
fn a_node_that_does_not_give_an_ip_up_loses_it() {
    let mut world = start(3);
    world.machines[2].tamper = Some(|report| report.obeyed = 0);
    world.pin_ip(0, 0);
    world.run_for(3_000);
    assert_eq!(world.find_host(0), None);
    world.expect_within(FAILOVER + 1_000, "the move", |it| {
        it.find_host(0) == Some(0)
    });
}

#[test]
fn with_full_disks_only_the_boot_in_the_ledger_gets_a_lease() {
    let mut world = start_without_witnesses(4);
    world.impair_controller(ControllerFault::DisksFull, FOREVER);
    world.add_fault(3, NodeFault::Paused, 6_000);
    world.run_for(10_000);
    world.cut_power(0, 0);
    world.run_for(10_000);
    assert_eq!(
        [0, 3].map(|node| world.machines[node].boot.kernel.lease_left().is_some()),
        [false, true]
    );
}

#[test]
fn with_full_disks_a_new_leader_admits_idle_agents() {
    let mut world = start(12);
    world.impair_controller(ControllerFault::DisksFull, FOREVER);
    world.power_off(11..12);
    world.add_fault(9, NodeFault::CutToLeader, 8_000);
    world.change_leader();
    world.run_for(8_000);
    world.expect_within(1_000, "its first grant", |it| {
        it.machines[9].boot.kernel.lease_left().is_some()
    });
}

#[test]
fn idle_agents_send_few_heartbeats_and_wake_for_an_ip() {
    let mut world = start(40);
    // The host and five witnesses are watched.
    assert!(world.count_heartbeats(30_000) <= 6 * 60 + 34 * 4);
    assert_eq!(world.count_sessions("active"), 40);
    world.pin_ip(0, 38);
    world.expect_within(1_000, "the move", |it| it.find_host(0) == Some(38));
    world.run_for(2_000);
    world.power_off(38..39);
    assert!(
        world.count_heartbeats(2_500) < 6 * 5 + 25,
        "the loss of a host calls no idle agent"
    );
}

#[test]
fn an_idle_agent_renews_its_map_of_floating_ips_only_while_the_leader_answers() {
    let mut world = start(12);
    let renews = |it: &World| it.machines[9].renews_floating_ips();
    world.expect_within(10_000, "its lease expires", |it| {
        it.machines[9].boot.kernel.lease_left().is_none()
    });
    for _ in 0..300 {
        world.run_for(100);
        assert!(renews(&world));
    }

    world.add_fault(9, NodeFault::CutFromLeader, 30_000);
    world.expect_within(20_000, "the renewals stop", |it| !renews(it));
    world.expect_within(60_000, "the renewals resume", renews);
}

#[test]
fn a_dead_idle_node_is_lost_one_lease_after_it_gets_a_placement() {
    let mut world = start(40);
    world.power_off(38..39);
    world.pin_ip(0, 38);
    world.run_for(3_000);
    assert_eq!(world.count_sessions("active"), 40);
    world.expect_within(2_000, "a failover", World::hosts_all_ips);
}

#[test]
fn idle_agents_count_when_many_vanish_at_once() {
    let mut world = start(40);
    let witness = &world.controller.ledger.witnesses().unwrap().sets[0].members[0].node;
    let witness = world.machines[..16]
        .iter()
        .position(|it| it.name == *witness)
        .unwrap();
    world.cut_power(witness, FOREVER);
    world.power_off(16..40);
    world.run_for(30_000);
    assert_eq!(
        (
            world.count_sessions("active"),
            world.count_sessions("vanished")
        ),
        (15, 25)
    );
}

#[test]
fn a_new_leader_waits_one_lease_for_an_idle_agent_and_keeps_its_session_for_longer() {
    let mut world = start(40);
    world.power_off(38..39);
    world.change_leader();
    world.run_for(1);
    assert!(world.pin_ip(0, 1));
    world.expect_within(FAILOVER + 1_500, "the move", |it| {
        it.find_host(0) == Some(1)
    });
    assert_eq!(world.count_sessions("active"), 40);
    world.expect_within(22_000, "the loss", |it| it.count_sessions("active") == 39);
}

#[test]
fn a_witness_that_claims_to_vouch_is_reported_and_a_label_overrules_it() {
    let mut world = start(3);
    world.machines[1].tamper = Some(|report| {
        report
            .witness
            .iter_mut()
            .for_each(|it| it.vouches = report.lease.into());
    });
    world.power_off(2..3);
    world.run_for(20_000);
    assert_eq!(world.find_host(0), None);
    world.expect_blocker("n1");
    world.api.edit_node(1).is_no_witness = true;
    world.expect_within(FAILOVER + 1_000, "a failover", World::hosts_all_ips);
}

/// Restarts the agent of `n2`, in a cluster without witnesses, with a set that no leader has made.
fn invent_witnesses(members: &[&str], generation: u64, lease_ms: u64) -> World {
    // Too few agents count for the leader to record a set of its own, even an empty one.
    let mut world = World::new(1, 4);
    world.machines[1].lacks_witnesses = true;
    for node in [0, 3] {
        world.api.edit_node(node).is_no_witness = true;
    }
    let mut world = come_to_rest(world);

    let members = members.iter().map(|node| v1::witness_set::Member {
        node: (*node).into(),
        ..Default::default()
    });
    let liar = &mut world.machines[2];
    liar.boot.witnesses.lock().sets = vec![v1::WitnessSet {
        generation,
        lease_ms,
        members: members.collect(),
    }];
    liar.kill_agent(&mut world.network);
    world
}

#[test]
fn an_invented_witness_set_blocks_no_failover() {
    for (members, generation) in [
        (&["n2"][..], 1),
        (&["n1", "n2"], 1),
        (&["n1", "n2", "nobody"], u64::MAX),
    ] {
        let mut world = invent_witnesses(members, generation, 3_000);
        world.run_for(1_000);
        world.power_off(3..4);
        world.expect_within(10_000, "a failover", World::hosts_all_ips);
    }
}

#[test]
fn an_invented_lease_captures_no_ip_and_is_reported_until_a_label_ends_it() {
    let mut world = invent_witnesses(&["x", "y"], 1, 600_000);
    // Only a Node's first report to this leader can claim an IP.
    world.add_fault(2, NodeFault::Down, 8_000);
    world.machines[2].tamper = Some(|report| {
        let claim = v1::CarriedAddress {
            address: egress_ip(0).to_string(),
            epoch: 1,
            is_leased: true,
            ..Default::default()
        };
        report.carried.extend((report.obeyed == 0).then_some(claim));
    });
    world.run_for(30_000);
    assert_eq!(world.find_host(0), Some(3));
    world.expect_blocker("if n2 will");
    world.api.edit_node(2).is_no_witness = true;
    world.pin_ip(0, 1);
    world.expect_within(3_000, "the move", |it| it.find_host(0) == Some(1));
}

#[test]
fn the_replicas_nodes_are_the_last_witnesses() {
    for (nodes, expected) in [
        (8, &[3, 4, 5, 6, 7][..]),
        (6, &[0, 1, 3, 4, 5]),
        (3, &[0, 1, 2]),
    ] {
        let mut world = start(nodes);
        world.controller.replica_hosts = ["n0", "n1", "n2"].map(Into::into).into();
        world.run_for(10_000);

        let sets = world.controller.ledger.witnesses().unwrap().sets.clone();
        let mut members: Vec<_> = sets[0]
            .members
            .iter()
            .map(|it| it.node.to_string())
            .collect();
        members.sort();
        let expected: Vec<_> = expected.iter().map(|node| format!("n{node}")).collect();
        assert_eq!((sets.len(), members), (1, expected));

        world.change_leader();
        world.run_for(10_000);
        assert_eq!(world.controller.ledger.witnesses().unwrap().sets, sets);

        // On three Nodes, the quorum takes the witnesses' majority with it.
        world.impair_controller(ControllerFault::NoLeader, FOREVER);
        world.power_off(0..2);
        world.run_for(20_000);
        assert_eq!(
            world.machines[nodes - 1].passing_ips().is_empty(),
            nodes == 3
        );
    }
}
