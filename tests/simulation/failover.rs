//! Combines each trouble that all replicas share with each way of losing the leader, for three and
//! five voters.

use std::time::Duration;

use holdfast_statemachine::store::Operation;

use crate::schedule::{Fault, Loss, Schedule};

fn run_each_loss(scenario: impl Fn(&mut Schedule, Loss) -> Result<u32, String> + Sync) {
    for voters in [3, 5] {
        for (seed, loss) in (crate::number("HOLDFAST_SEED", 1)..).zip(Loss::ALL) {
            crate::run_with(seed, voters, |schedule| {
                let case = format!("{voters} voters, {loss:?}");
                let took = scenario(schedule, loss).map_err(|why| format!("{case}: {why}"))?;
                println!("{case}: a write after {took} s");
                Ok(())
            });
        }
    }
}

fn expect_failover_with(faults: &[Fault]) {
    run_each_loss(|schedule, loss| schedule.lose_leader_with(faults, loss));
}

fn delay_syncs(millis: u64) -> Fault {
    Fault::Disk(Operation::SyncLog, Duration::from_millis(millis))
}

#[test]
fn writes_resume_with_syncs_of_700_ms() {
    expect_failover_with(&[delay_syncs(700)]);
}

#[test]
fn writes_resume_with_syncs_of_2_s() {
    expect_failover_with(&[delay_syncs(2_000)]);
}

#[test]
fn writes_resume_with_unequal_disks() {
    expect_failover_with(&[700, 2_000, 10, 2_000, 1_800].map(delay_syncs));
}

#[test]
fn writes_resume_with_slow_stores() {
    expect_failover_with(&[Fault::Disk(Operation::WriteStore, Duration::from_secs(2))]);
}

#[test]
fn writes_resume_with_slow_links() {
    expect_failover_with(&[Fault::Latency(Duration::from_millis(80))]);
}

#[test]
fn writes_resume_without_the_api_server() {
    expect_failover_with(&[Fault::NoApiServer]);
}

#[test]
fn writes_resume_without_agents() {
    expect_failover_with(&[Fault::NoAgents]);
}

#[test]
fn no_leader_resigns_for_voters_that_are_too_slow() {
    for voters in [3, 5] {
        crate::run_with(1, voters, |schedule| {
            schedule.stall_leader_of_slow_voters(Duration::from_secs(4))
        });
    }
}

#[test]
fn no_transfer_goes_to_a_voter_that_is_too_slow() {
    crate::run_with(1, 3, |schedule| {
        schedule.transfer_to_slow_voters(Duration::from_secs(4))
    });
}

#[test]
fn a_cluster_on_slow_disks_forms_and_replaces_a_replica() {
    for (voters, millis) in [(3, 800), (5, 800), (3, 2_000), (5, 2_000)] {
        crate::run_with(crate::number("HOLDFAST_SEED", 1), voters, |schedule| {
            schedule.form_and_repair_with(Duration::from_millis(millis))
        });
    }
}

#[test]
fn no_leader_resigns_while_commits_wait_for_snapshots() {
    for voters in [3, 5] {
        crate::run_with(1, voters, |schedule| {
            schedule.wait_for_snapshots(None).map(drop)
        });
    }
}

#[test]
fn writes_resume_after_slow_snapshots() {
    run_each_loss(|schedule, loss| schedule.wait_for_snapshots(Some(loss)));
}
