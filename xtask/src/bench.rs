//! `cargo xtask bench`: one benchmark, or the three whose rows make the table of
//! docs/performance.md.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use xshell::{Cmd, Shell};

use crate::tools::{self, Tool};
use crate::{build, dist, prerequisites, tiers};

/// The benchmarks of the table, in its order. Each takes `--rows FILE` and `--quick`.
const TABLE: [&str; 3] = ["fleet", "gateway", "cluster"];
/// The benchmarks that need etcd or an API server.
const WITH_SERVERS: [&str; 6] = [
    "gateway",
    "cluster",
    "bridge",
    "growth",
    "status_bytes",
    "pods",
];

#[derive(Args)]
pub struct Bench {
    /// The benchmark's name in benches/Cargo.toml [default: fleet, gateway and cluster, which take
    /// about 45 minutes]
    name: Option<String>,
    /// Measure this holdfast binary instead
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Run fleet, gateway, cluster or growth at small sizes, to see that they work
    #[arg(long)]
    quick: bool,
    /// The benchmark's own arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

impl Bench {
    pub fn run(&self, sh: &Shell) -> Result<()> {
        let Some(name) = self.name.as_deref() else {
            return self.print_table(sh);
        };
        self.prepare(sh, &[name])?;
        self.measure(sh, name, &self.args)
    }

    /// If a benchmark fails, the rows of the others are still printed.
    fn print_table(&self, sh: &Shell) -> Result<()> {
        ensure!(
            self.args.is_empty(),
            "`{}`: name the benchmark before its arguments",
            self.args.join(" ")
        );
        self.prepare(sh, &TABLE)?;
        let rows = build::target_dir().join("tmp/performance-table.txt");
        sh.write_file(&rows, "| case | result |\n|---|---|\n")?;
        let args = ["--rows".to_owned(), rows.display().to_string()];
        let failed: Vec<&str> = TABLE
            .into_iter()
            .filter(|name| self.measure(sh, name, &args).is_err())
            .collect();
        println!("\n{}", sh.read_file(&rows)?);
        ensure!(
            failed.is_empty(),
            "the table is incomplete, because these have failed: {}",
            failed.join(", ")
        );
        Ok(())
    }

    /// Checks, installs and builds everything first, so that no compiler runs between two
    /// measurements.
    fn prepare(&self, sh: &Shell, names: &[&str]) -> Result<()> {
        let has = |name: &str| names.contains(&name);
        if has("gateway") {
            prerequisites::check(tiers::EGRESS.prerequisites)?;
        }
        if has("pods") {
            prerequisites::check(tiers::CLUSTER_PREREQUISITES)?;
            tools::install(sh, &[tiers::KUBELET.tools, &[Tool::Whereabouts]].concat())?;
        }
        if WITH_SERVERS.into_iter().any(has) {
            tools::install(sh, &[Tool::Kubernetes, Tool::Etcd])?;
        } else if !has("fleet") {
            return Ok(());
        }

        let binary = match &self.binary {
            Some(other) => std::path::absolute(other)?,
            None => dist::build_static(sh)?.join("holdfast"),
        };
        select_benchmarks(sh, names)?.arg("--no-run").run()?;
        if has("pods") {
            build::build_image(sh, &binary)?;
        }
        sh.set_var("HOLDFAST_TEST_BINARY", binary);
        Ok(())
    }

    fn measure(&self, sh: &Shell, name: &str, args: &[String]) -> Result<()> {
        let quick = self.quick.then_some("--quick");
        let bench = select_benchmarks(sh, &[name])?;
        Ok(bench.arg("--").args(quick).args(args).run()?)
    }
}

/// Returns `cargo bench` for these benchmarks. They have the profile of the released binaries,
/// because some measure the libraries in their own process, and all then share one build of them.
fn select_benchmarks<'a>(sh: &'a Shell, names: &[&str]) -> Result<Cmd<'a>> {
    let selection = names.iter().flat_map(|name| ["--bench", *name]);
    Ok(dist::configure_cargo(sh, "bench")?
        .arg("--workspace")
        .args(selection))
}
