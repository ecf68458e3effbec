//! `cargo xtask matrix`: the steps of the full run as the jobs of a workflow.

use anyhow::Result;
use serde::Serialize;
use xshell::Shell;

use super::changes::Inputs;
use super::steps::{self, Scope, Step};
use crate::seed;
use crate::tiers::{REGISTRY, SIMULATION};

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

/// Prints the step outputs `seed` and `jobs`, in the format of `GITHUB_OUTPUT`.
pub fn print_matrix(sh: &Shell) -> Result<()> {
    let seed = seed::read_requested(sh)?.unwrap_or_else(seed::generate);

    println!("seed={seed}");
    println!("jobs={}", serde_json::to_string(&list_jobs())?);
    Ok(())
}

pub fn list_jobs() -> Vec<Job> {
    // Each job has a machine of its own, so none can prepare anything for another.
    let steps = steps::list(Scope::Full);
    let checks = steps.iter().filter(|step| !step.only_prepares);
    checks
        .map(|step| Job {
            name: name_job(&step.name),
            task: format!("ci --full --step '{}'", step.name),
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
