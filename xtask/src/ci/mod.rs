//! `cargo xtask ci`: runs the checks one after the other, and stops at the first failure.
//!
//! | module | has |
//! |---|---|
//! | `steps` | what the main run and the full run do, in their order |
//! | `main_tests` | the system tests of the main run |
//! | `page_tests` | the tests of the first tier that read Markdown pages |
//! | `changes` | which files have changed, and which steps they can affect |
//! | `progress` | the steps that an unfinished full run has passed |
//! | `matrix` | the steps as the jobs of a workflow |
//! | `times` | wall and CPU time |

mod changes;
mod main_tests;
mod matrix;
mod page_tests;
mod progress;
mod steps;
mod times;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::Args;
use xshell::Shell;

use self::changes::Tree;
pub use self::matrix::print_matrix;
use self::progress::{Pass, Progress};
use self::steps::{Scope, Step};
use self::times::{Stopwatch, Table};
use crate::{build, seed};

/// The main run judges every commit by the same random cases.
const MAIN_SEED: u64 = 1;

#[derive(Args)]
pub struct Ci {
    /// Then run all other tests too, and use a fresh seed. This resumes a full run that has failed
    /// or was interrupted
    #[arg(long)]
    full: bool,
    /// Skip the steps that no difference between this commit and the working tree can affect
    #[arg(long, value_name = "COMMIT")]
    since: Option<String>,
    /// Start the full run from its first step, instead of resuming it
    #[arg(long, requires = "full")]
    restart: bool,
    /// Run only this step of the full run, which then counts as passed when the run is resumed
    #[arg(long, value_name = "NAME", requires = "full")]
    step: Option<String>,
    /// Only print which steps would run
    #[arg(long)]
    dry_run: bool,
}

/// Whether a step has to run.
enum Decision<'a> {
    Run,
    /// No change after `--since` can affect it.
    Unaffected,
    /// It has passed, and no later change can affect it.
    Passed(&'a Pass),
}

impl Ci {
    pub fn run(&self, sh: &Shell) -> Result<()> {
        ensure!(
            std::env::var_os("HOLDFAST_TEST_BINARY").is_none(),
            "HOLDFAST_TEST_BINARY is set, but `ci` tests this checkout: unset it, or run a tier by its name"
        );
        let since = self
            .since
            .as_deref()
            .map(|commit| Tree::of_commit(sh, commit).context("--since"))
            .transpose()?;
        let mut progress = self.open_progress(
            &build::target_dir(),
            since.as_ref(),
            seed::read_requested(sh)?,
        )?;
        seed::export(sh, progress.seed());

        let mut table = Table::default();
        let outcome = self.run_steps(
            sh,
            &steps::list(self.choose_scope()),
            since.as_ref(),
            &mut progress,
            &mut table,
        );
        println!("\n{table}");
        outcome
    }

    fn choose_scope(&self) -> Scope {
        if self.full { Scope::Full } else { Scope::Main }
    }

    fn open_progress(
        &self,
        target_dir: &Path,
        since: Option<&Tree>,
        requested_seed: Option<u64>,
    ) -> Result<Progress> {
        if !self.full {
            return Ok(Progress::new(None, requested_seed.unwrap_or(MAIN_SEED)));
        }

        // A run with `--since` must not end one without it.
        let name = since.map_or_else(
            || "full.json".to_owned(),
            |tree| format!("since-{tree}.json"),
        );
        let file = target_dir.join("ci").join(name);
        if !self.restart
            && let Some(saved) = Progress::load(&file)?
            && requested_seed.is_none_or(|seed| seed == saved.seed())
        {
            println!("resuming the full run; --restart starts it again");
            return Ok(saved);
        }
        Ok(Progress::new(
            Some(file),
            requested_seed.unwrap_or_else(seed::generate),
        ))
    }

    fn select_steps<'a>(&self, steps: &'a [Step]) -> Result<&'a [Step]> {
        let Some(name) = &self.step else {
            return Ok(steps);
        };

        let names: Vec<&str> = steps.iter().map(|step| step.name.as_str()).collect();
        let step = steps.iter().find(|step| step.name == *name);
        step.map(std::slice::from_ref)
            .with_context(|| format!("--step {name:?} is unknown: expected one of {names:?}"))
    }

    fn run_steps(
        &self,
        sh: &Shell,
        steps: &[Step],
        since: Option<&Tree>,
        progress: &mut Progress,
        table: &mut Table,
    ) -> Result<()> {
        for step in self.select_steps(steps)? {
            // Files may be edited during a run, so each step records those that it starts with.
            let tree = Tree::of_working_tree(sh)?;
            match decide(sh, step, &tree, since, progress)? {
                Decision::Unaffected => table.add(&step.name, "not affected", None),
                Decision::Passed(pass) => table.add(&step.name, "passed before", Some(pass.times)),
                Decision::Run if self.dry_run => table.add(&step.name, "would run", None),
                Decision::Run => run_step(sh, step, tree, progress, table)?,
            }
        }
        if self.dry_run || self.step.is_some() {
            return Ok(());
        }

        if self.full {
            require_current_passes(sh, steps, since, progress)?;
        }
        progress.finish()
    }
}

/// A release relies on the full run, so it succeeds only if every step has passed with the files as
/// they are now.
fn require_current_passes(
    sh: &Shell,
    steps: &[Step],
    since: Option<&Tree>,
    progress: &Progress,
) -> Result<()> {
    let tree = Tree::of_working_tree(sh)?;
    for step in steps {
        ensure!(
            !matches!(decide(sh, step, &tree, since, progress)?, Decision::Run),
            "files that affect the step `{}` have changed during the run: the same command repeats such steps",
            step.name
        );
    }
    Ok(())
}

fn decide<'a>(
    sh: &Shell,
    step: &Step,
    tree: &Tree,
    since: Option<&Tree>,
    progress: &'a Progress,
) -> Result<Decision<'a>> {
    if let Some(since) = since
        && !changes::can_affect(sh, since, tree, &step.inputs)?
    {
        return Ok(Decision::Unaffected);
    }
    if let Some(pass) = progress.find_pass(&step.name)
        && !changes::can_affect(sh, &pass.tree, tree, &step.inputs)?
    {
        return Ok(Decision::Passed(pass));
    }
    Ok(Decision::Run)
}

fn run_step(
    sh: &Shell,
    step: &Step,
    tree: Tree,
    progress: &mut Progress,
    table: &mut Table,
) -> Result<()> {
    let name = &step.name;
    println!("\n== {name}");
    progress.record_start(name)?;

    let stopwatch = Stopwatch::start()?;
    // The variables that a step sets must not reach later ones, or a resumed run would differ.
    let outcome = (step.run)(&sh.clone());
    let times = stopwatch.read()?;

    let verdict = if outcome.is_ok() { "ok" } else { "FAILED" };
    println!("== {name}: {verdict}, {times}");
    table.add(name, verdict, Some(times));
    outcome.with_context(|| {
        format!(
            "the step `{name}` failed with HOLDFAST_SEED={}",
            progress.seed()
        )
    })?;
    progress.record_pass(name, Pass { tree, times })
}

#[cfg(test)]
mod tests;
