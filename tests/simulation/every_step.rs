//! Crashes at every step of Raft cluster bootstrap, snapshot installation, leadership transfer and
//! membership changes.
//!
//! Two crashes of a machine differ only if it has written or sent something in between. So one
//! crash before each write, sync, truncation, renaming, removal and message stands for a crash at
//! any moment.
//!
//! Each operation runs once to count the steps of each machine, and then once for each step that is
//! tried. By default these are a few, evenly spread. `cargo xtask soak` tries all of them, each
//! with a killed process and with a power cut.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::disk::{Death, Steps, Trouble};
use crate::network::Link;
use crate::schedule::Schedule;

/// How many steps of each machine are tried by default.
const SAMPLE: u32 = 3;
/// All runs have one seed, so that they take the same steps up to their crash.
const SEED: u64 = 1;

/// What changes a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    /// Three empty replicas form a cluster.
    Formation,
    /// A follower that was unreachable is sent a snapshot and installs it.
    Installation,
    /// The leader transfers its leadership to a follower.
    Transfer,
    /// An empty replica takes the place of a follower that has lost its data.
    Replacement,
    /// A follower that has lost its data is removed, and an empty replica is added and gets a vote.
    RemovalAndAddition,
}

const OPERATIONS: [Operation; 5] = [
    Operation::Formation,
    Operation::Installation,
    Operation::Transfer,
    Operation::Replacement,
    Operation::RemovalAndAddition,
];

/// The part that a machine has in an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// It leads, or leads the formation.
    Leader,
    /// The operation is about it.
    Follower,
    /// The remaining one of the three.
    Third,
}

const PARTS: [Part; 3] = [Part::Leader, Part::Follower, Part::Third];

/// A crash in the middle of an operation.
#[derive(Clone, Copy, Debug)]
struct Crash {
    operation: Operation,
    part: Part,
    /// How many steps the machine takes before.
    step: u32,
    death: Death,
}

/// A run of an operation.
struct Run {
    /// The steps of the machine that was to crash, until it did or the operation was complete.
    steps: u32,
    crashed: bool,
}

impl Operation {
    /// Brings the cluster to where the operation begins. Returns the leader and the follower.
    fn prepare(self, schedule: &mut Schedule) -> Result<(usize, usize), String> {
        match self {
            Operation::Formation => Ok((0, 1)),
            Operation::Installation => schedule.follower_that_needs_a_snapshot(),
            Operation::Transfer | Operation::Replacement | Operation::RemovalAndAddition => {
                let formed = schedule.formed()?;
                schedule.pass(Duration::from_secs(1))?;
                Ok(formed)
            }
        }
    }

    fn begin(self, schedule: &mut Schedule, leader: usize, follower: usize) {
        match self {
            Operation::Formation => {}
            Operation::Installation => schedule.set_all_links(follower, Link::default()),
            Operation::Transfer => schedule.transfer_leadership(leader, follower),
            Operation::Replacement => {
                schedule.lose(follower);
                schedule.replace(follower);
            }
            Operation::RemovalAndAddition => {
                let former = schedule.node(follower);
                schedule.lose(follower);
                schedule.remove_and_add(follower, former);
            }
        }
    }

    fn is_complete(self, schedule: &Schedule, leader: usize, follower: usize, wanted: u64) -> bool {
        match self {
            Operation::Formation => schedule.is_formed(),
            Operation::Installation => schedule.applied(follower) >= wanted,
            Operation::Transfer => schedule.has_answered(leader),
            Operation::Replacement | Operation::RemovalAndAddition => schedule.has_all_members(),
        }
    }
}

impl Crash {
    /// Runs the operation with this crash. Then the cluster recovers, and is checked.
    fn run(self) -> Result<Run, String> {
        let result = Mutex::new(Run {
            steps: 0,
            crashed: false,
        });
        let report = crate::report(SEED, 3, |schedule| {
            schedule.report(|schedule| {
                let (leader, follower) = self.operation.prepare(schedule)?;
                let wanted = schedule.applied(leader);
                let host = match self.part {
                    Part::Leader => leader,
                    Part::Follower => follower,
                    Part::Third => 3 - leader - follower,
                };
                self.operation.begin(schedule, leader, follower);
                let before = schedule.steps(host);
                schedule.cause(
                    Trouble::Dies(self.death),
                    host,
                    self.step,
                    Steps::DiskAndMessages,
                );
                schedule.until(
                    "the machine dies or the operation is complete",
                    |schedule| {
                        schedule.has_had_trouble(host)
                            || self
                                .operation
                                .is_complete(schedule, leader, follower, wanted)
                    },
                )?;
                let steps =
                    u32::try_from(schedule.steps(host) - before).expect("the number is small");
                *result.lock() = Run {
                    steps,
                    crashed: schedule.has_had_trouble(host),
                };
                schedule.recover()?;
                schedule.check()
            })
        });
        match report.violation {
            Some(violation) => Err(format!("{self:?}: {violation}\n{}", report.log)),
            None => Ok(result.into_inner()),
        }
    }
}

/// Does each piece of work once, on as many threads as there are processors, and returns the
/// results.
fn all<T: Copy + Send + Sync, R: Send>(work: &[T], each: impl Fn(T) -> R + Sync) -> Vec<(T, R)> {
    let next = AtomicUsize::new(0);
    let done = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(piece) = work.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = each(*piece);
                    done.lock().push((*piece, result));
                }
            });
        }
    });
    done.into_inner()
}

/// Whatever step of an operation a replica crashes at, the cluster completes the operation, and
/// nothing is lost.
#[test]
fn a_crash_at_any_step_of_a_change_is_harmless() {
    let tries_all = crate::number("HOLDFAST_SOAK", 0) > 0;
    let never = |(operation, part)| Crash {
        operation,
        part,
        step: u32::MAX,
        death: Death::Kill,
    };
    let whole: Vec<_> = OPERATIONS
        .into_iter()
        .flat_map(|operation| PARTS.map(|part| never((operation, part))))
        .collect();
    let mut crashes = Vec::new();
    for (whole, run) in all(&whole, Crash::run) {
        let steps = run.unwrap_or_else(|violation| panic!("{violation}")).steps;
        println!(
            "{:?}: {:?} takes {steps} steps",
            whole.operation, whole.part
        );
        let sample = (0..SAMPLE).map(|nth| steps * (2 * nth + 1) / (2 * SAMPLE));
        let chosen: Vec<u32> = if tries_all {
            (0..steps).collect()
        } else {
            sample.collect()
        };
        for step in chosen {
            let by_turns = if step.is_multiple_of(2) {
                [Death::Kill].as_slice()
            } else {
                &[Death::PowerCut]
            };
            let deaths = if tries_all {
                &[Death::Kill, Death::PowerCut]
            } else {
                by_turns
            };
            crashes.extend(deaths.iter().map(|death| Crash {
                step,
                death: *death,
                ..whole
            }));
        }
    }
    let runs = all(&crashes, Crash::run);
    let failed: Vec<_> = runs
        .iter()
        .filter_map(|(_, run)| run.as_ref().err())
        .collect();
    let in_time = runs
        .iter()
        .filter(|(_, run)| run.as_ref().is_ok_and(|run| run.crashed))
        .count();
    println!(
        "{} runs, {in_time} with a crash before the end of the operation, {} failed",
        runs.len(),
        failed.len()
    );
    if let Some(violation) = failed.first() {
        panic!("{violation}");
    }
    // Threads outside of the simulation's control make some runs shorter than the one that was
    // counted.
    assert!(
        in_time * 10 > runs.len() * 8,
        "too few crashes to show anything"
    );
}
