//! Runs the lints and every tier.
//!
//! The fault tests mostly wait, so they run beside other tiers. The lints and the simulation have no time limits, and
//! take at idle priority what all of them leave. The kubelet and Egress tiers each keep two cores busy.

use std::fs::File;
use std::panic::resume_unwind;
use std::process::Command;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use crate::tiers::{APISERVER, EGRESS, FAULTS, KERNEL, KUBELET, RAFT_SIMULATION, Tier, UPGRADE_TO_NEXT};
use crate::tools::{self, Tool};
use crate::{bench, build};

/// Two tests or suites at a time leave two cores enough time for leases and election timeouts.
const THREADS: &str = "2";
/// How many seeds of the simulation to run. `cargo xtask simulation` runs more.
const SEEDS: &str = "20";
/// The tests that need builds of the releases, and those of a very large pool and of very many Egresses.
const SKIPPED: [&str; 3] = ["released::", "large::", "scale::"];

struct Outcome {
    name: &'static str,
    is_ok: bool,
    /// The number of tests, if it has any.
    passed: Option<usize>,
    took: Duration,
}

pub fn run(sh: &Shell) -> Result<()> {
    sh.set_var("HOLDFAST_SCHEDULES", SEEDS);
    tools::install(sh, &[Tool::Linters])?;
    // Otherwise the lints would do this, and hold cargo's lock on its downloads at idle priority.
    cmd!(sh, "cargo fetch --locked").run()?;
    [APISERVER, UPGRADE_TO_NEXT, FAULTS, EGRESS, KERNEL, KUBELET, RAFT_SIMULATION]
        .iter()
        .try_for_each(|tier| tier.prepare(sh))?;
    let outcomes = thread::scope(|scope| {
        let start = |tier: &'static Tier, priority| {
            let sh = sh.clone();
            scope.spawn(move || run_tier(&sh, tier, priority))
        };
        let finish = |tier: ScopedJoinHandle<'_, _>| tier.join().unwrap_or_else(|panic| resume_unwind(panic));
        let run = |tier: &Tier| run_tier(sh, tier, Priority::Normal);
        let (simulation, faults) = (start(&RAFT_SIMULATION, Priority::Idle), start(&FAULTS, Priority::Normal));
        let own = sh.clone();
        let lints = scope.spawn(move || run_lints(&own));
        [
            run(&APISERVER),
            run(&UPGRADE_TO_NEXT),
            finish(faults),
            run(&KUBELET),
            run(&EGRESS),
            run(&KERNEL),
            finish(simulation),
            finish(lints),
        ]
    });
    let outcomes = outcomes.into_iter().collect::<Result<Vec<Outcome>>>()?;
    for Outcome { name, is_ok, passed, took } in &outcomes {
        let verdict = if *is_ok { "ok" } else { "FAILED" };
        let passed = passed.map(|count| format!("{count:>4} tests passed")).unwrap_or_default();
        println!("{name:<10} {verdict:<6} {passed:<17} in {:>4} s", took.as_secs());
    }
    ensure!(outcomes.iter().all(|outcome| outcome.is_ok), "a tier or a lint has failed");
    bench::smoke_test_fleet(sh)
}

#[derive(Clone, Copy)]
enum Priority {
    Normal,
    Idle,
}

/// Runs a prepared tier, and counts its tests.
fn run_tier(sh: &Shell, tier: &Tier, priority: Priority) -> Result<Outcome> {
    let args =
        ["--", "--test-threads", THREADS].into_iter().chain(SKIPPED.into_iter().flat_map(|name| ["--skip", name]));
    let (outcome, output) = run_logged(sh, tier.name, tier.cargo_test(sh).args(args).into(), priority)?;
    let count = |line: &str| line.strip_prefix("test result: ")?.split(' ').nth(1)?.parse::<usize>().ok();
    let passed = output.lines().filter_map(count).sum();
    Ok(Outcome { is_ok: outcome.is_ok && passed > 0, passed: Some(passed), ..outcome })
}

fn run_lints(sh: &Shell) -> Result<Outcome> {
    // Not `current_exe`, because the builds above may have replaced that file.
    let mut command = Command::new(build::profile_dir("debug").join("xtask"));
    // In the usual directory, they would hold cargo's lock when a tier starts.
    command.arg("lint").env("CARGO_TARGET_DIR", build::target_dir().join("lint"));
    Ok(run_logged(sh, "lint", command, Priority::Idle)?.0)
}

/// Runs a command, prints its output in one piece, and returns it.
fn run_logged(sh: &Shell, name: &'static str, mut command: Command, priority: Priority) -> Result<(Outcome, String)> {
    let log = sh.create_dir("target/e2e")?.join(format!("{name}.log"));
    println!("running {name}; its output goes to {}", log.display());
    let (file, began) = (File::create(&log)?, Instant::now());
    let mut process = command.stdout(file.try_clone()?).stderr(file).spawn()?;
    if let Priority::Idle = priority {
        // Its children inherit this.
        cmd!(sh, "chrt --all-tasks --idle --pid 0").arg(process.id().to_string()).run()?;
    }
    let is_ok = process.wait()?.success();
    let output = String::from_utf8_lossy(&std::fs::read(log)?).into_owned();
    println!("\n== {name}\n{output}");
    Ok((Outcome { name, is_ok, passed: None, took: began.elapsed() }, output))
}
