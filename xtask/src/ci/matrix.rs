//! `cargo xtask matrix`: the steps of the full run as the jobs of a workflow.

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use xshell::Shell;

use super::changes::Inputs;
use super::steps::{self, Scope, Step};
use crate::seed;
use crate::tiers::{REGISTRY, SIMULATION};

#[derive(Args)]
pub struct Matrix {
    /// List the steps of `ci --full --release`
    #[arg(long)]
    release: bool,
}

/// The inputs of `.github/workflows/xtask.yaml`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Job {
    /// A cache's key may have no comma, and an artifact's name no colon or slash.
    pub name: String,
    /// The arguments of `cargo xtask`, quoted as for xargs.
    pub task: String,
    /// Empty for the jobs that read the main run's cache. A cache for each would not fit into a
    /// repository's 10 GB.
    pub cargo_cache: &'static str,
}

impl Matrix {
    /// Prints the step outputs `seed` and `jobs`, in the format of `GITHUB_OUTPUT`.
    pub fn run(&self, sh: &Shell) -> Result<()> {
        let seed = seed::read_requested(sh)?.unwrap_or_else(seed::generate);
        let scope = if self.release {
            Scope::Release
        } else {
            Scope::Full
        };

        println!("seed={seed}");
        println!("jobs={}", serde_json::to_string(&list_jobs(scope))?);
        Ok(())
    }
}

pub fn list_jobs(scope: Scope) -> Vec<Job> {
    let flags = if scope == Scope::Release {
        "--full --release"
    } else {
        "--full"
    };

    // Each job has a machine of its own, so none can prepare anything for another.
    let steps = steps::list(scope);
    let checks = steps.iter().filter(|step| !step.only_prepares);
    checks
        .map(|step| Job {
            name: name_job(&step.name),
            task: format!("ci {flags} --step '{}'", step.name),
            cargo_cache: choose_cargo_cache(step),
        })
        .collect()
}

fn name_job(step: &str) -> String {
    let words = step.split([' ', ',', '-']).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-")
}

/// Two steps compile their dependencies with a profile of their own.
fn choose_cargo_cache(step: &Step) -> &'static str {
    let Inputs::Tiers(tiers) = &step.inputs else {
        return "";
    };
    match tiers[..] {
        _ if step.name == SIMULATION.name => "simulation",
        [tier] if tier.name == REGISTRY.name => "dist",
        _ => "",
    }
}
