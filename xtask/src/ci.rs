//! Runs the lints and every tier.
//!
//! The system tests mostly wait, for elections, leases and kubelets. So several tiers run at a time.

use std::fs::File;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use xshell::Shell;

use crate::lint;
use crate::tiers::{self, APISERVER, EGRESS, FAULTS, KUBELET, SIMULATION, Tier, UPGRADE};

/// The stages follow each other. The tiers of one stage run together, each with so many test threads. These numbers
/// keep two cores busy, and leave the tests enough time for their leases and election timeouts.
const STAGES: [&[(Tier, usize)]; 4] =
    [&[(SIMULATION, 2)], &[(FAULTS, 3), (UPGRADE, 1)], &[(APISERVER, 3), (EGRESS, 2)], &[(KUBELET, 3)]];

struct Outcome {
    tier: &'static str,
    is_ok: bool,
    passed: usize,
    took: Duration,
}

pub fn run(sh: &Shell) -> Result<()> {
    lint::run(sh)?;
    tiers::ALL.iter().try_for_each(|tier| tier.prepare(sh))?;
    let mut outcomes = Vec::new();
    for stage in STAGES {
        std::thread::scope(|scope| {
            let start = |(tier, threads): &'static (Tier, usize)| {
                let sh = sh.clone();
                scope.spawn(move || run_tier(&sh, tier, *threads))
            };
            let running: Vec<_> = stage.iter().map(start).collect();
            outcomes.extend(running.into_iter().map(|tier| tier.join().expect("it does not panic")));
        });
    }
    let outcomes = outcomes.into_iter().collect::<Result<Vec<Outcome>>>()?;
    for Outcome { tier, is_ok, passed, took } in &outcomes {
        println!(
            "{tier:<10} {:<6} {passed:>4} tests passed in {:>4} s",
            if *is_ok { "ok" } else { "FAILED" },
            took.as_secs()
        );
    }
    ensure!(outcomes.iter().all(|outcome| outcome.is_ok), "a tier has failed");
    Ok(())
}

/// Prints the tier's output when it is done, so that it does not mix with that of the others.
fn run_tier(sh: &Shell, tier: &Tier, threads: usize) -> Result<Outcome> {
    let path = sh.create_dir("target/e2e")?.join(format!("{}.log", tier.name));
    println!("running the {} tier; its output goes to {}", tier.name, path.display());
    let (log, began) = (File::create(&path)?, Instant::now());
    let mut test = Command::from(tier.cargo_test(sh).args(["--", "--test-threads", &threads.to_string()]));
    let is_ok = test.stdout(log.try_clone()?).stderr(log).status()?.success();
    let output = String::from_utf8_lossy(&sh.read_binary_file(path)?).into_owned();
    println!("\n== {}\n{output}", tier.name);
    let count = |line: &str| line.strip_prefix("test result: ")?.split(' ').nth(1)?.parse::<usize>().ok();
    let passed = output.lines().filter_map(count).sum();
    Ok(Outcome { tier: tier.name, is_ok: is_ok && passed > 0, passed, took: began.elapsed() })
}
