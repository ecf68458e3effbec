//! Runs the lints and every tier.
//!
//! The fault tests mostly wait, so they run beside other tiers. The simulation has its own clock, and takes at idle
//! priority what all of them leave. The kubelet and Egress tiers each keep two cores busy.

use std::fs::File;
use std::panic::resume_unwind;
use std::process::Command;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use crate::tiers::{APISERVER, EGRESS, FAULTS, KERNEL, KUBELET, SIMULATION, Tier, UPGRADE_TO_NEXT};
use crate::{bench, lint};

/// Two tests or suites at a time leave two cores enough time for leases and election timeouts.
const THREADS: &str = "2";

struct Outcome {
    tier: &'static str,
    is_ok: bool,
    passed: usize,
    took: Duration,
}

pub fn run(sh: &Shell) -> Result<()> {
    lint::run(sh)?;
    [APISERVER, UPGRADE_TO_NEXT, FAULTS, EGRESS, KERNEL, KUBELET, SIMULATION]
        .iter()
        .try_for_each(|tier| tier.prepare(sh))?;
    let outcomes = thread::scope(|scope| {
        let start = |tier: &'static Tier, priority| {
            let sh = sh.clone();
            scope.spawn(move || run_tier(&sh, tier, priority))
        };
        let finish = |tier: ScopedJoinHandle<'_, _>| tier.join().unwrap_or_else(|panic| resume_unwind(panic));
        let run = |tier: &Tier| run_tier(sh, tier, Priority::Normal);
        let (simulation, faults) = (start(&SIMULATION, Priority::Idle), start(&FAULTS, Priority::Normal));
        [
            run(&APISERVER),
            run(&UPGRADE_TO_NEXT),
            finish(faults),
            run(&KUBELET),
            run(&EGRESS),
            run(&KERNEL),
            finish(simulation),
        ]
    });
    let outcomes = outcomes.into_iter().collect::<Result<Vec<Outcome>>>()?;
    for Outcome { tier, is_ok, passed, took } in &outcomes {
        let verdict = if *is_ok { "ok" } else { "FAILED" };
        println!("{tier:<10} {verdict:<6} {passed:>4} tests passed in {:>4} s", took.as_secs());
    }
    ensure!(outcomes.iter().all(|outcome| outcome.is_ok), "a tier has failed");
    bench::smoke_test_fleet(sh)
}

#[derive(Clone, Copy)]
enum Priority {
    Normal,
    Idle,
}

/// Runs a prepared tier, prints its output in one piece, and counts its tests.
fn run_tier(sh: &Shell, tier: &Tier, priority: Priority) -> Result<Outcome> {
    // The first tier has run the gateway's histories.
    let args = ["--", "--test-threads", THREADS, "--skip", "released::", "--skip", "random_histories_keep_ips"];
    let (mut command, tier) = (Command::from(tier.cargo_test(sh).args(args)), tier.name);
    let log = sh.create_dir("target/e2e")?.join(format!("{tier}.log"));
    println!("running the {tier} tier; its output goes to {}", log.display());
    let (file, began) = (File::create(&log)?, Instant::now());
    let mut process = command.stdout(file.try_clone()?).stderr(file).spawn()?;
    if let Priority::Idle = priority {
        // The test binaries inherit this from cargo.
        cmd!(sh, "chrt --all-tasks --idle --pid 0").arg(process.id().to_string()).run()?;
    }
    let is_ok = process.wait()?.success();
    let output = String::from_utf8_lossy(&std::fs::read(log)?).into_owned();
    println!("\n== {tier}\n{output}");
    let count = |line: &str| line.strip_prefix("test result: ")?.split(' ').nth(1)?.parse::<usize>().ok();
    let passed = output.lines().filter_map(count).sum();
    Ok(Outcome { tier, is_ok: is_ok && passed > 0, passed, took: began.elapsed() })
}
