//! Simulates a three-replica Raft cluster with a seeded network, disks and clocks.
//!
//! All three replicas run in this process, each on a simulated machine of its own. A machine has a
//! clock, random numbers, a disk whose unsynced writes may be lost or cut short, and links that may
//! be cut, slow or late. The replicas' code, openraft, raft-log, sled, gRPC and the files are the
//! real ones.
//!
//! The seed determines what goes wrong. It does not determine when blocking threads and sled's own
//! threads run. So most seeds that fail will fail again, but not all.
//!
//! `HOLDFAST_SCHEDULES` is the number of seeds that are run, and `HOLDFAST_SEED` is
//! the first one. This runs a seed that failed again:
//! `HOLDFAST_SEED=… cargo xtask simulation --seeds 1`.
//!
//! | file | what it does |
//! |---|---|
//! | `dice`, `machine`, `disk`, `network` | what the seed determines: random numbers, clocks, disks, links |
//! | `host`, `workload` | a replica on its machine, and its client |
//! | `schedule` | one run: faults, recovery, and the checks at every step |
//! | `checks` | what must hold at the end of a run |
//! | `every_step` | crashes at every step of bootstrap, snapshots and membership changes |
//! | `failover` | each shared trouble with each way of losing the leader |
//! | `scenarios`, `log`, `store` | tests of particular faults, and of the log or the store alone |

#![cfg_attr(
    not(feature = "scenarios"),
    allow(dead_code, reason = "the scenarios use the rest")
)]

mod checks;
mod dice;
mod disk;
#[cfg(feature = "scenarios")]
mod every_step;
#[cfg(feature = "scenarios")]
mod failover;
mod host;
mod log;
mod machine;
mod network;
#[cfg(feature = "scenarios")]
mod scenarios;
mod schedule;
mod store;
mod workload;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use schedule::{Report, Schedule};

fn number(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{name} is {text}, and should be a number")),
        Err(_) => default,
    }
}

/// Prints the replicas' log messages if `RUST_LOG` is set.
fn start_logging() {
    let Ok(filter) = tracing_subscriber::EnvFilter::try_from_default_env() else {
        return;
    };
    // This fails if another test has done it already.
    drop(
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(std::io::stderr)
            .try_init(),
    );
}

/// A directory in memory, if there is one. The files need not survive this process.
fn fast_dir() -> PathBuf {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        memory.to_owned()
    } else {
        std::env::temp_dir()
    }
}

/// Makes one run on a thread of its own, with a freshly seeded random number generator.
fn report(seed: u64, replicas: usize, run: impl FnOnce(Schedule) -> Report + Send) -> Report {
    start_logging();
    machine::note_panics();
    let run = move || {
        let dir = tempfile::Builder::new()
            .prefix("holdfast-simulation")
            .tempdir_in(fast_dir())
            .expect("the disk has room");
        run(Schedule::new(seed, dir.path(), replicas))
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .name(format!("seed {seed}"))
            .stack_size(16 << 20);
        thread
            .spawn_scoped(scope, run)
            .expect("the thread starts")
            .join()
            .expect("a violation is reported, not a panic")
    })
}

/// Makes one run of a scenario with three replicas, and panics if it finds a violation.
fn run(seed: u64, scenario: impl FnOnce(&mut Schedule) -> Result<(), String> + Send) {
    run_with(seed, 3, scenario);
}

/// Makes one run of a scenario with so many replicas, and panics if it finds a violation.
fn run_with(
    seed: u64,
    replicas: usize,
    scenario: impl FnOnce(&mut Schedule) -> Result<(), String> + Send,
) {
    let report = report(seed, replicas, |schedule| schedule.report(scenario));
    if let Some(violation) = report.violation {
        panic!("seed {seed}: {violation}\n{}", report.log);
    }
}

#[test]
fn a_group_survives_random_trouble() {
    run_seeds(Schedule::run, 1);
}

/// Two of three replicas start with clocks that are ten years ahead.
#[test]
fn no_write_is_lost_when_wrong_clocks_expire_the_history() {
    let report = report(87_443_020, 3, Schedule::run);

    assert!(report.done > 0);
    assert_eq!(report.violation, None, "{}", report.log);
}

#[test]
fn self_repair_loses_no_write_while_disks_are_wiped_and_return() {
    run_seeds(Schedule::run_with_self_repair, 1);
}

#[test]
fn progress_returns_beside_a_sick_replica() {
    run_seeds(Schedule::run_with_gray_faults, 2);
}

#[test]
fn a_fault_that_all_replicas_share_moves_no_leadership() {
    run_seeds(Schedule::run_with_shared_fault, 8);
}

#[test]
#[cfg(feature = "scenarios")]
fn a_recovered_follower_does_not_delay_a_handover() {
    run_seeds(Schedule::run_with_recovered_follower, 16);
}

/// A long run counts as `weight` schedules.
fn run_seeds(run: fn(Schedule) -> Report, weight: u64) {
    let first = number("HOLDFAST_SEED", 1);
    let count = number("HOLDFAST_SCHEDULES", 3).div_ceil(weight);
    let next = AtomicU64::new(first);
    let done = AtomicUsize::new(0);
    let failed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) =
                    Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < first + count)
                {
                    let report = report(seed, 3, run);
                    done.fetch_add(report.done, Ordering::Relaxed);
                    if let Some(violation) = report.violation {
                        eprintln!("seed {seed}: {violation}");
                        failed.lock().push((seed, violation, report.log));
                    }
                }
            });
        }
    });
    let mut failed = failed.into_inner();
    println!(
        "{count} schedules from seed {first}: {} commands applied, {} schedules failed",
        done.into_inner(),
        failed.len()
    );
    failed.sort();
    if let Some((seed, violation, log)) = failed.first() {
        panic!("seed {seed}: {violation}\n{log}");
    }
}
