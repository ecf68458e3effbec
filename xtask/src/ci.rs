//! Runs the lints and every tier.
//!
//! System tiers run one at a time, because on two cores they would starve each other. Within a tier, tests run in
//! parallel. The simulation has its own clock, so it runs at idle priority while the first tiers wait for events.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use crate::tiers::{APISERVER, EGRESS, FAULTS, KUBELET, SIMULATION, Tier, UPGRADE_TO_NEXT};
use crate::{bench, lint};

/// Two tests or suites at a time keep two cores busy, and leave them enough time for leases and election timeouts.
const THREADS: &str = "2";
const BESIDE_SIMULATION: [Tier; 3] = [APISERVER, UPGRADE_TO_NEXT, FAULTS];
/// These measure gaps in traffic, or have cgroups of their own, against which a process's priority does not count.
const ALONE: [Tier; 2] = [EGRESS, KUBELET];

struct Outcome {
    tier: &'static str,
    is_ok: bool,
    passed: usize,
    took: Duration,
}

pub fn run(sh: &Shell) -> Result<()> {
    lint::run(sh)?;
    BESIDE_SIMULATION.iter().chain(&ALONE).chain([&SIMULATION]).try_for_each(|tier| tier.prepare(sh))?;
    let simulation = Running::start(sh, &SIMULATION, Priority::Idle)?;
    let run_tier = |tier: &Tier| Running::start(sh, tier, Priority::Normal)?.finish();
    let mut outcomes = BESIDE_SIMULATION.iter().map(run_tier).collect::<Result<Vec<Outcome>>>()?;
    outcomes.push(simulation.finish()?);
    for tier in &ALONE {
        outcomes.push(run_tier(tier)?);
    }
    for Outcome { tier, is_ok, passed, took } in &outcomes {
        println!(
            "{tier:<10} {:<6} {passed:>4} tests passed in {:>4} s",
            if *is_ok { "ok" } else { "FAILED" },
            took.as_secs()
        );
    }
    ensure!(outcomes.iter().all(|outcome| outcome.is_ok), "a tier has failed");
    bench::try_fleet(sh)
}

#[derive(Clone, Copy)]
enum Priority {
    Normal,
    Idle,
}

/// The tests of a prepared tier.
struct Running {
    tier: &'static str,
    log: PathBuf,
    process: Child,
    began: Instant,
}

impl Running {
    fn start(sh: &Shell, tier: &Tier, priority: Priority) -> Result<Running> {
        let log = sh.create_dir("target/e2e")?.join(format!("{}.log", tier.name));
        println!("running the {} tier; its output goes to {}", tier.name, log.display());
        let file = File::create(&log)?;
        let mut test =
            Command::from(tier.cargo_test(sh).args(["--", "--test-threads", THREADS, "--skip", "released::"]));
        let process = test.stdout(file.try_clone()?).stderr(file).spawn()?;
        if let Priority::Idle = priority {
            // The test binaries inherit this from cargo.
            cmd!(sh, "chrt --all-tasks --idle --pid 0").arg(process.id().to_string()).run()?;
        }
        Ok(Running { tier: tier.name, log, process, began: Instant::now() })
    }

    /// Waits for the tests, and counts them.
    fn finish(mut self) -> Result<Outcome> {
        let is_ok = self.process.wait()?.success();
        let output = String::from_utf8_lossy(&std::fs::read(self.log)?).into_owned();
        println!("\n== {}\n{output}", self.tier);
        let count = |line: &str| line.strip_prefix("test result: ")?.split(' ').nth(1)?.parse::<usize>().ok();
        let passed = output.lines().filter_map(count).sum();
        Ok(Outcome { tier: self.tier, is_ok: is_ok && passed > 0, passed, took: self.began.elapsed() })
    }
}
