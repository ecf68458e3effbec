//! The steps of the main run and of the full run.

use std::panic::resume_unwind;
use std::process::Command;
use std::thread;

use anyhow::{Result, ensure};
use xshell::{Cmd, Shell, cmd};

use super::changes::Inputs;
use super::main_tests::{self, MAIN_TESTS};
use super::page_tests;
use crate::dist::Dist;
use crate::tiers::{self, FLEET, KERNEL, REGISTRY, Tier};
use crate::tools::{self, Tool};
use crate::{build, codegen, lint, prerequisites};

/// Two tests or suites at a time leave two cores enough time for leases and election timeouts.
const THREADS: &str = "--test-threads=2";

type Action = dyn Fn(&Shell) -> Result<()>;

/// Any step may be skipped, so each installs and builds what it lacks.
pub struct Step {
    pub name: String,
    pub inputs: Inputs,
    pub run: Box<Action>,
    /// It installs or builds what later steps would otherwise install or build themselves.
    pub only_prepares: bool,
}

impl Step {
    pub fn new(name: &str, inputs: Inputs, run: impl Fn(&Shell) -> Result<()> + 'static) -> Step {
        Step {
            name: name.to_owned(),
            inputs,
            run: Box::new(run),
            only_prepares: false,
        }
    }

    fn mark_as_preparation(self) -> Step {
        Step {
            only_prepares: true,
            ..self
        }
    }
}

/// How much a run tests. The full run begins with the steps of the main run.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Scope {
    Main,
    Full,
}

/// Lists the steps, with the cheap checks first.
pub fn list(scope: Scope) -> Vec<Step> {
    let mut steps = list_main_steps();
    if scope == Scope::Full {
        steps.push(Step::new(
            "first tier, full size",
            Inputs::FirstTier,
            run_first_tier_at_full_size,
        ));
        steps.push(Step::new(
            "generated code",
            Inputs::Libraries,
            codegen::check,
        ));
        steps.push(Step::new("rustdoc", Inputs::Libraries, lint::run_rustdoc));
        steps.extend(tiers::ALL.into_iter().flat_map(list_remaining_steps));
    }
    steps
}

fn list_main_steps() -> Vec<Step> {
    let mut steps = vec![
        Step::new("quick lints", Inputs::AllFiles, lint::run_quick_lints),
        Step::new("clippy", Inputs::Code, lint::run_clippy),
        Step::new("build", Inputs::FirstTier, |sh| {
            Ok(cmd!(sh, "cargo test --workspace --locked --no-run").run()?)
        })
        .mark_as_preparation(),
        Step::new("pages", Inputs::AllFiles, |sh| {
            page_tests::run(configure_first_tier(sh))
        }),
        Step::new("cargo test --workspace", Inputs::FirstTier, run_first_tier),
        Step::new(
            "packages and tools",
            Inputs::Tiers(main_tests::list_tiers()),
            install_main_tools,
        )
        .mark_as_preparation(),
        Step::new(
            "build system tests",
            Inputs::Tiers(main_tests::list_tiers()),
            build_main_tests,
        )
        .mark_as_preparation(),
    ];
    for &(tier, filters) in MAIN_TESTS {
        let name = format!("{}, main", tier.name);
        steps.push(Step::new(&name, Inputs::Tiers(vec![tier]), move |sh| {
            run_main_tests(sh, tier, filters)
        }));
    }
    steps
}

/// The steps that run what the main run leaves of a tier.
fn list_remaining_steps(tier: &'static Tier) -> Vec<Step> {
    let inputs = || Inputs::Tiers(vec![tier]);
    let run = move |sh: &Shell| run_remaining_tests(sh, tier);

    if tier.name == KERNEL.name {
        let run_on = |package: &'static str| {
            move |sh: &Shell| {
                sh.set_var("HOLDFAST_KERNEL_PACKAGE", package);
                run(sh)
            }
        };
        vec![
            Step::new("kernel 6.1", inputs(), run_on(tiers::LINUX_6_1)),
            Step::new("kernel 6.12", inputs(), run_on(tiers::LINUX_6_12)),
        ]
    } else if tier.name == REGISTRY.name {
        vec![Step::new("dist and registry", inputs(), move |sh| {
            Dist::default().run(sh).and_then(|()| run(sh))
        })]
    } else if tier.name == FLEET.name {
        vec![Step::new(tier.name, inputs(), smoke_test_fleet)]
    } else {
        vec![Step::new(tier.name, inputs(), run)]
    }
}

/// Returns the README's test command, which must work without xtask's variables.
fn configure_first_tier(sh: &Shell) -> Cmd<'_> {
    cmd!(sh, "cargo test --workspace --locked")
        .env_remove("HOLDFAST_TOOLS")
        .env_remove("HOLDFAST_TEST_BINARY")
        .env_remove("HOLDFAST_FULL_SIZE")
}

/// Runs the README's test command, and then the slow tests that it leaves out.
fn run_first_tier(sh: &Shell) -> Result<()> {
    while_installing(sh, &[Tool::Etcd, Tool::Containerd], || {
        configure_first_tier(sh).run()?;
        Ok(configure_first_tier(sh).args(["--", "--ignored"]).run()?)
    })
}

/// Runs all cases of the tests of which the main run tries a sample.
fn run_first_tier_at_full_size(sh: &Shell) -> Result<()> {
    Ok(configure_first_tier(sh)
        .env("HOLDFAST_FULL_SIZE", "1")
        .args(["--no-fail-fast", "--", "--include-ignored"])
        .run()?)
}

/// Runs tests, and builds tools for later steps in the CPU time that the tests leave idle.
fn while_installing(
    sh: &Shell,
    tools: &'static [Tool],
    test: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let sh = sh.clone();
    let installer = thread::spawn(move || {
        // A scheduling policy belongs to one thread, and passes to the processes that it starts.
        let thread = std::fs::read_link("/proc/thread-self")?;
        cmd!(sh, "chrt --idle --pid 0")
            .args(thread.file_name())
            .quiet()
            .run()?;
        tools::install(&sh, tools)
    });

    // This waits even after a failure, because a compiler that is left behind would race with the
    // next run.
    let outcome = test();
    outcome.and(
        installer
            .join()
            .unwrap_or_else(|panic| resume_unwind(panic)),
    )
}

fn install_main_tools(sh: &Shell) -> Result<()> {
    let tiers = main_tests::list_tiers();
    let prerequisites: Vec<_> = tiers
        .iter()
        .flat_map(|tier| tier.prerequisites)
        .copied()
        .collect();
    prerequisites::install(sh, &prerequisites)?;

    let needed: Vec<Tool> = tiers.iter().flat_map(|tier| tier.tools).copied().collect();
    tools::install(sh, &needed)
}

/// One call of cargo keeps all cores busy, which one call for each tier would not.
fn build_main_tests(sh: &Shell) -> Result<()> {
    let targets = main_tests::list_tiers()
        .into_iter()
        .flat_map(|tier| tier.selection.split(' '));
    cmd!(sh, "cargo test --workspace --locked --no-run {targets...}").run()?;
    build::build_binaries(sh)
}

fn run_main_tests(sh: &Shell, tier: &Tier, filters: &[&str]) -> Result<()> {
    prerequisites::install(sh, tier.prerequisites)?;
    tier.prepare(sh)?;

    // A test that is renamed must not leave the main run unnoticed.
    let tests = tier.list_tests(sh, &[])?;
    for filter in filters {
        let has_match = tests.iter().any(|test| test.contains(filter));
        ensure!(
            has_match,
            "xtask/src/ci/main_tests.rs: no test of the tier {} matches `{filter}`",
            tier.name
        );
    }

    // libtest-mimic takes only one filter, but any number of tests to skip.
    let others = tests
        .iter()
        .filter(|test| !filters.iter().any(|filter| test.contains(filter)));
    let skipped = others.map(|test| format!("--skip={test}"));
    let test = tier
        .cargo_test(sh)
        .args(["--", THREADS, "--exact"])
        .args(skipped);

    ensure!(
        Command::from(test).status()?.success(),
        "`cargo xtask {} NAME` repeats a test that failed",
        tier.name
    );
    Ok(())
}

fn run_remaining_tests(sh: &Shell, tier: &Tier) -> Result<()> {
    prerequisites::install(sh, tier.prerequisites)?;
    tier.prepare(sh)?;

    let skipped = main_tests::find_filters(tier)
        .iter()
        .map(|filter| format!("--skip={filter}"));
    Ok(tier
        .cargo_test(sh)
        .args(["--", THREADS])
        .args(skipped)
        .run()?)
}

/// Runs every step of the benchmark with 20 agents on the debug build. Its figures are not checked.
fn smoke_test_fleet(sh: &Shell) -> Result<()> {
    FLEET.prepare(sh)?;
    for case in [&["--alone"][..], &["--floating=20", "--outage=5"]] {
        FLEET
            .cargo_test(sh)
            .args(["--", "--quick", "--nodes=20"])
            .args(case)
            .run()?;
    }
    Ok(())
}
