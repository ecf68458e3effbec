//! Measures the Egress gateway with real agents, in the lab of the Egress tier: its failover, and
//! its data path.
//!
//! `cargo xtask bench gateway`
//!
//! It needs what that tier needs, and the whole lab shares the machine.

mod failover;
mod floating;
mod memory;
#[allow(dead_code, reason = "each benchmark uses a part of it")]
#[path = "../process_usage.rs"]
mod process_usage;
mod rollout;
mod throughput;

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lan::{self, Fixture};

#[derive(Parser)]
struct Options {
    /// Append the results to this file, as rows of a Markdown table
    #[arg(long, value_name = "FILE")]
    rows: Option<PathBuf>,
    /// Take few samples and create few Egresses, only to see that it works
    #[arg(long)]
    quick: bool,
    /// Measure only this part
    #[arg(long, value_parser = ["failover", "connections", "cilium", "load", "floating", "memory", "rollout", "throughput"])]
    only: Option<String>,
    /// Another holdfast, whose agent the part `rollout` measures beside this one
    #[arg(long, value_name = "FILE")]
    reference: Option<PathBuf>,
    /// Cargo passes this
    #[arg(long, hide = true)]
    bench: bool,
}

/// Takes the lab and `--quick`, and returns each case with its result.
type Part<'a> = &'a dyn Fn(&mut Lab, bool) -> Vec<(String, String)>;

fn main() -> ExitCode {
    let options = Options::parse();
    lan::run(async |directory| {
        // The lab blocks on a runtime of its own.
        tokio::task::spawn_blocking(move || measure(&options, directory))
            .await
            .expect("every part succeeds");
    })
}

fn measure(options: &Options, directory: PathBuf) {
    let mut lab = Lab::start(directory);
    let reference = options.reference.as_deref();
    let run_rollout = |lab: &mut Lab, is_quick| rollout::run(lab, is_quick, reference);

    // The last part leaves its Egresses behind.
    let parts: [(&str, Part); 8] = [
        ("failover", &failover::run),
        ("connections", &failover::run_with_connections),
        ("cilium", &failover::run_with_cilium),
        ("load", &failover::run_under_load),
        ("floating", &floating::run),
        ("memory", &memory::run),
        ("rollout", &run_rollout),
        ("throughput", &throughput::run),
    ];
    for (_, part) in parts
        .into_iter()
        .filter(|(name, _)| options.only.as_deref().is_none_or(|only| only == *name))
    {
        lab.heal();
        for (case, result) in part(&mut lab, options.quick) {
            println!("| {case} | {result} |");
            if let Some(path) = &options.rows {
                let mut file = File::options()
                    .append(true)
                    .create(true)
                    .open(path)
                    .expect("--rows can be written");
                writeln!(file, "| {case} | {result} |").expect("--rows can be written");
            }
        }
    }
}
