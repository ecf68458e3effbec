//! The long lease of floating IPs: how long it lasts, and how long the next Node waits. The checker
//! fails each case in which two Nodes pass one IP.

use std::ops::RangeInclusive;

use holdfast_gateway_core::HostingState;

use crate::controller::ControllerFault;
use crate::floating::{HOST, LONG_WAIT, LONGEST_WAIT, NEXT, start_with_pod};
use crate::floating_set::floating_ip;
use crate::machine::{FloatingLease, NodeFault};
use crate::scenarios::{FAILOVER, FOREVER};
use crate::world::World;

pub fn crash(world: &mut World) {
    world.add_fault(HOST, NodeFault::Down, FOREVER);
    world.machines[HOST].kill_agent(&mut world.network);
}

fn cut_off(world: &mut World) {
    world.add_fault(HOST, NodeFault::InMinority, FOREVER);
}

/// Stops the agent for an upgrade whose image does not arrive.
pub fn stop(world: &mut World) {
    world.add_fault(HOST, NodeFault::Down, FOREVER);
    world.machines[HOST].terminate_agent(true, &mut world.network);
    world.expect_within(3_000, "the exit", |world| !world.machines[HOST].has_agent());
}

pub fn reconfigure(world: &mut World, lease: FloatingLease) {
    world.machines[HOST].floating_lease = lease;
    world.machines[HOST].terminate_agent(true, &mut world.network);
    expect_hosted_for(world, 8_000);
}

pub fn is_hosted(world: &World) -> bool {
    world.machines[HOST].hosts_ip(floating_ip(0))
}

#[track_caller]
pub fn expect_hosted_for(world: &mut World, millis: u64) {
    world.checker.kept_ip = Some((floating_ip(0), HOST));
    world.run_for(millis);
    world.checker.kept_ip = None;
}

#[track_caller]
pub fn expect_status(world: &mut World, words: &str) {
    world.expect_within(FAILOVER + 2_000, words, |world| {
        world.api.status.iter().any(|((_, address), status)| {
            let is_blocked = matches!(
                status.state,
                HostingState::Blocked(_) | HostingState::Failed(..)
            );
            !is_blocked && status.state.explain(*address).contains(words)
        })
    });
}

/// Replaces the Pod by force, and expects its IP on the next Node within these milliseconds.
#[track_caller]
pub fn expect_move(world: &mut World, wait: RangeInclusive<u64>) {
    let has_moved = |world: &World| world.machines[NEXT].hosts_ip(floating_ip(0));
    world.start_floating_pod(0, NEXT);

    world.run_for(*wait.start());
    assert!(!has_moved(world), "it has moved before {wait:?}");
    world.expect_within(wait.end() - wait.start(), "the move", has_moved);
}

#[test]
fn it_outlasts_a_silent_agent_by_40_s_while_the_egress_ips_fail_over() {
    for fail in [crash, cut_off] {
        let mut world = start_with_pod();
        fail(&mut world);

        expect_hosted_for(&mut world, FAILOVER);
        assert!(world.hosts_all_ips());
        assert_eq!(world.machines[HOST].passing_ips(), [floating_ip(0)]);
        expect_status(&mut world, "keeps it until its long lease of 40 s");

        expect_hosted_for(&mut world, 39_000 - FAILOVER);
        world.expect_within(1_000, "the expiry", |world| !is_hosted(world));
        expect_status(&mut world, "may leak");
    }
}

#[test]
fn it_outlasts_a_restart_by_five_minutes_under_any_leader() {
    let mut world = start_with_pod();
    stop(&mut world);
    expect_hosted_for(&mut world, 13_000);
    assert!(world.hosts_all_ips());

    world.change_leader();
    world.start_floating_pod(0, NEXT);
    expect_hosted_for(&mut world, 283_000);
    expect_status(
        &mut world,
        "n7 may still host it, until its long lease of 300 s",
    );
    world.expect_within(4_000, "the expiry", |world| !is_hosted(world));
    world.settle_floating_ips(32_000);
}

#[test]
fn an_agent_that_returns_in_time_interrupts_nothing() {
    for (fail, millis) in [
        (crash as fn(&mut World), 30_000),
        (cut_off, 30_000),
        (stop, 75_000),
    ] {
        let mut world = start_with_pod();
        fail(&mut world);
        expect_hosted_for(&mut world, millis);

        // A Node that has not reported to the new leader delays every new assignment.
        world.cut_power(0, FOREVER);
        world.change_leader();
        world.machines[HOST].faults.clear();
        expect_hosted_for(&mut world, 15_000);
        world.settle_floating_ips(0);
    }
}

#[test]
fn a_living_agent_releases_at_once() {
    expect_move(&mut start_with_pod(), 0..=1_500);

    let mut world = start_with_pod();
    stop(&mut world);
    world.run_for(20_000);
    world.machines[HOST].faults.clear();
    expect_move(&mut world, 0..=2_500);
}

/// Failure mode: "A Node dies".
#[test]
fn no_taint_deletion_or_leader_ends_the_wait() {
    let events: [fn(&mut World); 4] = [
        |_| {},
        |world| world.api.edit_node(HOST).is_out_of_service = true,
        |world| world.api.edit_node(HOST).is_deleted = true,
        World::change_leader,
    ];

    for event in events {
        let mut world = start_with_pod();
        crash(&mut world);
        world.run_for(FAILOVER);

        event(&mut world);
        expect_move(&mut world, 38_000..=LONG_WAIT + 3_000);
    }
}

/// Failure mode: "A Node dies with the leader".
#[test]
fn a_node_that_dies_with_the_leader_delays_only_its_own_floating_ips() {
    let mut world = start_with_pod();
    crash(&mut world);
    world.change_leader();
    world.start_floating_pod(1, NEXT);

    world.expect_within(FAILOVER + 3_000, "the other IPs", |world| {
        world.hosts_all_ips() && world.machines[NEXT].hosts_ip(floating_ip(1))
    });
    expect_move(&mut world, 38_000..=LONG_WAIT + 1_000);
}

#[test]
fn the_wait_covers_the_renewals_by_witnesses() {
    let mut world = start_with_pod();
    world.add_fault(HOST, NodeFault::CutToLeader, FOREVER);
    world.impair_controller(ControllerFault::NoQuorum, 60_000);
    expect_hosted_for(&mut world, 60_000);

    world.start_floating_pod(0, NEXT);
    expect_hosted_for(&mut world, 39_000);
    world.expect_within(15_000, "the move", |world| {
        world.machines[NEXT].hosts_ip(floating_ip(0))
    });
}

/// Such an agent begins session after session, and none of them may restart the wait.
#[test]
fn an_agent_that_cannot_release_loses_the_ip() {
    let mut world = start_with_pod();
    world.add_fault(HOST, NodeFault::CommitsBlocked, FOREVER);
    expect_move(&mut world, 40_000..=LONG_WAIT + 20_000);
}

#[test]
fn a_ledger_that_lacks_the_lease_waits_for_the_longest_under_any_leader() {
    let mut world = start_with_pod();
    stop(&mut world);
    world.run_for(15_000);

    world.reinstall();
    world.start_floating_pod(0, NEXT);
    world.run_for(20_000);
    assert!(world.hosts_all_ips());
    expect_status(&mut world, "n7 has reported since the restore");

    world.change_leader();
    expect_move(&mut world, 300_000..=LONGEST_WAIT + 3_000);
}

/// Failure mode: "Most replicas lose their data".
#[test]
fn a_restore_with_a_silent_node_delays_no_ip_that_another_has_kept() {
    let mut world = start_with_pod();
    world.cut_power(0, FOREVER);
    world.run_for(10_000);

    world.reinstall();
    expect_hosted_for(&mut world, 20_000);
    expect_move(&mut world, 0..=1_500);
}

#[test]
fn a_restore_delays_no_new_ip_once_every_node_has_reported() {
    let mut world = start_with_pod();
    world.reinstall();
    world.start_floating_pod(1, NEXT);
    expect_hosted_for(&mut world, 15_000);
    world.settle_floating_ips(0);
}

#[test]
fn a_backup_from_before_the_long_lease_waits_even_for_a_deleted_node() {
    let mut world = World::new(1, HOST + 1);
    world.machines[HOST].floating_lease = FloatingLease::Short;
    world.start_floating_pod(0, HOST);
    world.run_for(10_000);
    let backup = world.controller.back_up();
    reconfigure(&mut world, FloatingLease::Long);
    stop(&mut world);
    world.run_for(15_000);

    world.change_leader();
    world.controller.restore(Some(backup), &world.network);
    world.api.edit_node(HOST).is_deleted = true;
    expect_move(&mut world, 300_000..=LONGEST_WAIT + 20_000);
}

#[test]
fn an_agent_that_returns_after_a_restore_waits_for_no_silent_node() {
    let mut world = start_with_pod();
    stop(&mut world);
    world.cut_power(0, FOREVER);
    world.run_for(15_000);
    world.reinstall();
    expect_hosted_for(&mut world, 20_000);

    world.machines[HOST].faults.clear();
    world.run_for(3_000);
    world.settle_floating_ips(0);
}

#[test]
fn the_option_brings_the_short_lease_back() {
    let mut world = start_with_pod();
    reconfigure(&mut world, FloatingLease::Short);
    crash(&mut world);
    expect_move(&mut world, 0..=FAILOVER + 1_000);
}

#[test]
fn an_explicit_restart_lease_binds() {
    let mut world = start_with_pod();
    reconfigure(&mut world, FloatingLease::LongExceptRestarts);
    stop(&mut world);

    expect_hosted_for(&mut world, 7_000);
    world.expect_within(3_000, "the expiry", |world| !is_hosted(world));
}

/// Failure mode: "Most replicas' disks are full".
#[test]
fn it_begins_only_when_the_ledger_can_record_it() {
    let has_long_lease =
        |world: &World| !world.machines[0].boot.kernel.long_leased_ips().is_empty();
    let mut world = World::new(1, 3);
    world.machines[0].floating_lease = FloatingLease::Short;
    world.start_floating_pod(0, 0);
    world.run_for(10_000);
    assert!(!has_long_lease(&world));
    assert_eq!(world.controller.ledger.tables().sessions().len(), 3);

    world.impair_controller(ControllerFault::DisksFull, 5_000);
    world.machines[0].floating_lease = FloatingLease::Long;
    world.machines[0].kill_agent(&mut world.network);
    world.run_for(4_500);
    world.settle_floating_ips(0);
    assert!(!has_long_lease(&world));

    world.expect_within(2_000, "the long lease", has_long_lease);
}

/// Failure mode: "The quorum is lost".
/// Failure mode: "Holdfast's Namespace is deleted".
#[test]
fn the_witnesses_renew_it_without_a_leader_until_their_agents_are_gone() {
    let mut world = start_with_pod();
    world.checker.healthy.insert(HOST);
    world.change_leader();
    world.impair_controller(ControllerFault::NoLeader, FOREVER);
    world.run_for(3 * LONG_WAIT);
    assert_eq!(world.machines[HOST].passing_ips().len(), 4);

    world.checker.healthy.clear();
    for node in 0..=HOST {
        world.add_fault(node, NodeFault::Down, FOREVER);
        world.machines[node].kill_agent(&mut world.network);
    }
    world.run_for(FAILOVER);
    assert_eq!(world.machines[HOST].passing_ips(), [floating_ip(0)]);
    world.run_for(LONG_WAIT);
    assert_eq!(
        world.machines[HOST].passing_ips(),
        [] as [std::net::IpAddr; 0]
    );
}
