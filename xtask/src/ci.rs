//! Runs the lints and every tier.
//!
//! The system tiers mostly wait for events. The lints and the simulation have no deadlines, so they run at idle
//! priority meanwhile. The Egress tier measures gaps in traffic, and has the machine to itself.

use std::fs::File;
use std::panic::resume_unwind;
use std::process::Command;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use crate::tiers::{APISERVER, EGRESS, FAULTS, KUBELET, SIMULATION, Tier, UPGRADE_TO_NEXT};
use crate::{bench, build};

/// Two tests or suites at a time leave two cores enough time for leases and election timeouts.
const THREADS: &str = "2";

struct Outcome {
    job: &'static str,
    is_ok: bool,
    passed: usize,
    took: Duration,
}

pub fn run(sh: &Shell) -> Result<()> {
    [APISERVER, UPGRADE_TO_NEXT, FAULTS, EGRESS, KUBELET, SIMULATION].iter().try_for_each(|tier| tier.prepare(sh))?;
    let outcomes = thread::scope(|scope| {
        let start = |job: fn(&Shell) -> Result<Outcome>| {
            let sh = sh.clone();
            scope.spawn(move || job(&sh))
        };
        let finish = |job: ScopedJoinHandle<'_, _>| job.join().unwrap_or_else(|panic| resume_unwind(panic));
        let (lint, simulation) = (start(run_lints), start(|sh| run_tier(sh, &SIMULATION, Priority::Idle)));
        let faults = start(|sh| run_tier(sh, &FAULTS, Priority::Normal));
        let run = |tier: &Tier| run_tier(sh, tier, Priority::Normal);
        [
            run(&APISERVER),
            run(&UPGRADE_TO_NEXT),
            finish(faults),
            run(&KUBELET),
            finish(lint),
            finish(simulation),
            run(&EGRESS),
        ]
    });
    let outcomes = outcomes.into_iter().collect::<Result<Vec<Outcome>>>()?;
    for Outcome { job, is_ok, passed, took } in &outcomes {
        let verdict = if *is_ok { "ok" } else { "FAILED" };
        println!("{job:<10} {verdict:<6} {passed:>4} tests passed in {:>4} s", took.as_secs());
    }
    ensure!(outcomes.iter().all(|outcome| outcome.is_ok), "a tier or a lint has failed");
    bench::try_fleet(sh)
}

#[derive(Clone, Copy)]
enum Priority {
    Normal,
    Idle,
}

/// They have a target directory of their own, because cargo locks it while it compiles.
fn run_lints(sh: &Shell) -> Result<Outcome> {
    let lint = sh.cmd(std::env::current_exe()?).arg("lint").env("CARGO_TARGET_DIR", build::target().join("lint"));
    run_job(sh, "lint", lint.into(), Priority::Idle)
}

/// Runs a prepared tier.
fn run_tier(sh: &Shell, tier: &Tier, priority: Priority) -> Result<Outcome> {
    let test = tier.cargo_test(sh).args(["--", "--test-threads", THREADS, "--skip", "released::"]);
    let outcome = run_job(sh, tier.name, test.into(), priority)?;
    Ok(Outcome { is_ok: outcome.is_ok && outcome.passed > 0, ..outcome })
}

/// Prints the output in one piece, and counts the tests in it.
fn run_job(sh: &Shell, job: &'static str, mut command: Command, priority: Priority) -> Result<Outcome> {
    let log = sh.create_dir("target/e2e")?.join(format!("{job}.log"));
    println!("running {job}; its output goes to {}", log.display());
    let (file, began) = (File::create(&log)?, Instant::now());
    let mut process = command.stdout(file.try_clone()?).stderr(file).spawn()?;
    if let Priority::Idle = priority {
        // Its children inherit this.
        cmd!(sh, "chrt --all-tasks --idle --pid 0").arg(process.id().to_string()).run()?;
    }
    let is_ok = process.wait()?.success();
    let output = String::from_utf8_lossy(&std::fs::read(log)?).into_owned();
    println!("\n== {job}\n{output}");
    let count = |line: &str| line.strip_prefix("test result: ")?.split(' ').nth(1)?.parse::<usize>().ok();
    Ok(Outcome { job, is_ok, passed: output.lines().filter_map(count).sum(), took: began.elapsed() })
}
