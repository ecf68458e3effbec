//! The Egress gateway in virtual time: the real engines of the leader and of the agents, the real
//! ledger, and a model of the kernel's fence and conntrack. Raft, the network, the data plane and
//! the Kubernetes bridge are models.
//!
//! | file | has |
//! |---|---|
//! | `network` | the streams between agents and leaders |
//! | `machine`, `gateway_probes` | a Node, its agent and its faults |
//! | `api`, `floating_set` | the Kubernetes objects |
//! | `controller` | the ledger, its leader and their faults |
//! | `checker`, `epochs`, `ports`, `gate_checker` | what must hold at every step |
//! | `world` | runs them together |
//! | `history` | a random history of operations and faults |
//! | `scenarios` | scripted cases: timing, remedies, and agents that lie |
//! | `moves` | scripted planned moves |
//! | `floating` | what must hold for floating IPs at rest, and scripted cases |
//! | `gates` | random and scripted cases for the readiness gate |
//! | `long_lease` | scripted cases for the long lease of floating IPs |
//! | `reboots` | scripted cases for the proof of a reboot |
//! | `stops` | scripted upgrades and shutdowns |
//!
//! `HOLDFAST_SEED` is the first seed, and `HOLDFAST_HISTORIES` their number. `HOLDFAST_TRACE=1`
//! prints every message.

mod api;
mod checker;
mod controller;
mod epochs;
mod floating;
mod floating_set;
mod gate_checker;
mod gates;
mod gateway_probes;
mod history;
mod long_lease;
mod machine;
mod moves;
mod network;
mod port_scenarios;
mod ports;
mod reboots;
mod scenarios;
mod stops;
mod world;

use std::panic::catch_unwind;
use std::thread;

use history::{Workload, run_history};
use parking_lot::Mutex;

fn read_variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[test]
fn random_histories_keep_ips_exclusive_leases_alive_and_failover_working() {
    run_histories(|_| Workload::Egresses);
}

#[test]
fn random_histories_keep_floating_ips_with_their_pods() {
    run_histories(|seed| {
        if seed.is_multiple_of(7) {
            Workload::WithShortLeases
        } else {
            Workload::WithLongLeases
        }
    });
}

fn run_histories(choose_workload: fn(u64) -> Workload) {
    let first = read_variable("HOLDFAST_SEED", 1);
    let histories = read_variable("HOLDFAST_HISTORIES", 48);
    let seeds = Mutex::new(first..first + histories);
    let take_seed = || seeds.lock().next();
    let has_failed =
        |seed: &u64| catch_unwind(|| run_history(*seed, choose_workload(*seed))).is_err();
    let find_failures = || {
        std::iter::from_fn(take_seed)
            .filter(has_failed)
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
fn a_seed_repeats_every_message() {
    for workload in [Workload::Egresses, Workload::WithLongLeases] {
        let run_seeds = || [1, 2, 3].map(|seed| run_history(seed, workload).digest);
        let digests = run_seeds();

        assert_eq!(run_seeds(), digests);
        assert_ne!(digests[0], digests[1]);
    }
}
