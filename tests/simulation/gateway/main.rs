//! The Egress gateway in virtual time: the real engines of the leader and of the agents, the real
//! ledger, and a model of the kernel's fence and conntrack. Raft, the network, the data plane and
//! the Kubernetes bridge are models.
//!
//! | file | has |
//! |---|---|
//! | `network` | the streams between agents and leaders |
//! | `machine` | a Node, its agent and its faults |
//! | `api`, `floating_set` | the Kubernetes objects |
//! | `controller` | the ledger, its leader and their faults |
//! | `checker`, `ports` | what must hold at every step |
//! | `world` | runs them together |
//! | `history` | a random history of operations and faults |
//! | `scenarios` | scripted cases: timing, remedies, and agents that lie |
//! | `moves` | scripted planned moves |
//! | `floating` | what must hold for floating IPs at rest, and scripted cases |
//! | `long_lease` | scripted cases for the long lease of floating IPs |
//! | `old_agents` | the one case in which `ports` excuses an agent of 0.3.0 |
//!
//! `HOLDFAST_SEED` is the first seed, and `HOLDFAST_HISTORIES` their number. `HOLDFAST_TRACE=1`
//! prints every message.

mod api;
mod checker;
mod controller;
mod floating;
mod floating_set;
mod history;
mod long_lease;
mod machine;
mod moves;
mod network;
mod old_agents;
mod ports;
mod scenarios;
mod world;

use std::panic::catch_unwind;
use std::thread;

use history::{Workload, run_history};
use holdfast_test_size::choose_size;
use parking_lot::Mutex;

fn read_variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[test]
fn random_histories_keep_ips_exclusive_leases_alive_and_failover_working() {
    run_histories(Workload::Egresses);
}

#[test]
fn random_histories_keep_floating_ips_with_their_pods() {
    run_histories(Workload::WithLongLeases);
}

/// In both, stale routes reach a new leader first. Only in 369 does the host report too.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn rare_histories_keep_replies_with_their_pods() {
    for seed in [62, 369] {
        run_history(seed, Workload::WithFloatingIps);
    }
}

/// In both, the import places an IP on a Node without an agent, and an old agent releases it at
/// once.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_reinstall_does_not_wait_for_agents_that_have_left() {
    for seed in [109_858_793, 109_859_379] {
        run_history(seed, Workload::WithFloatingIps);
    }
}

/// A Node is drained while its agent is rolled back, and the next host cannot import connections.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_drain_during_a_rollback_keeps_replies_with_their_pods() {
    run_history(27_416_640, Workload::WithFloatingIps);
}

/// A lost Node returns just when its IP, which another Egress has got, has no other Node.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_new_lease_does_not_revive_the_rules_of_a_replaced_egress() {
    run_history(119_180_809, Workload::WithFloatingIps);
}

/// After a restore, a new leader repeats an assignment whose revocation the agent has only queued.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_repeated_assignment_keeps_replies_with_their_pods() {
    run_history(321_117_113, Workload::WithFloatingIps);
}

/// A restore and a reinstall each give a Node an IP in an epoch that it has released before.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_reused_epoch_keeps_replies_with_their_pods() {
    for seed in [330_318_340, 330_319_063] {
        run_history(seed, Workload::Egresses);
    }
}

/// A Node begins to host an IP, and its next stream overtakes the reports of that.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_report_on_a_replaced_stream_does_not_count_as_heard() {
    run_history(108_575_010, Workload::WithFloatingIps);
}

fn run_histories(workload: Workload) {
    let first = read_variable("HOLDFAST_SEED", 1);
    let seeds = Mutex::new(first..first + read_variable("HOLDFAST_HISTORIES", choose_size(6, 48)));
    let take_seed = || seeds.lock().next();
    let find_failures = || {
        std::iter::from_fn(take_seed)
            .filter(|seed| catch_unwind(|| run_history(*seed, workload)).is_err())
            .collect::<Vec<u64>>()
    };

    let failed: Vec<u64> = thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(find_failures)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("it catches panics"))
            .collect()
    });
    assert!(
        failed.is_empty(),
        "repeat each of {failed:?} with HOLDFAST_HISTORIES=1 HOLDFAST_SEED=SEED"
    );
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_seed_repeats_every_message() {
    for workload in [Workload::Egresses, Workload::WithLongLeases] {
        let run_seeds = || [1, 2, 3].map(|seed| run_history(seed, workload));
        let digests = run_seeds();

        assert_eq!(run_seeds(), digests);
        assert_ne!(digests[0], digests[1]);
    }
}
