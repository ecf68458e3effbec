//! The lints.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use crate::tools::{self, Tool};

pub fn run(sh: &Shell) -> Result<()> {
    tools::install(sh, &[Tool::Linters])?;
    let tools = tools::directory()?;
    let [deny, shellcheck, actionlint] = ["cargo-deny", "shellcheck", "actionlint"].map(|name| tools.join(name));
    cmd!(sh, "cargo fmt --all --check").run()?;
    let scripts =
        cmd!(sh, "git grep --files-with-matches --extended-regexp '^#!/(usr/bin/env bash|bin/sh)' -- :!*.md").read()?;
    cmd!(sh, "{shellcheck}").args(scripts.lines()).run()?;
    cmd!(sh, "{actionlint} -shellcheck {shellcheck}").run()?;
    // cargo-deny reads the crates of all platforms. The advisories would need a database from the network.
    cmd!(sh, "cargo fetch --locked").run()?;
    cmd!(sh, "{deny} --offline check bans licenses sources").run()?;
    run_and_test_share_artifacts(sh)?;
    // `--all-targets` would leave out the tests that have `test = false`.
    cmd!(sh, "cargo clippy --workspace --lib --bins --benches --test * --features scenarios --locked -- -D warnings")
        .run()?;
    cmd!(sh, "cargo clippy --locked --package holdfast-statemachine --features next-rules -- -D warnings").run()?;
    Ok(cmd!(sh, "cargo doc --workspace --no-deps --locked").env("RUSTDOCFLAGS", "-D warnings").run()?)
}

/// If a test enables one more feature of a dependency, `cargo test` compiles that and all its dependents again.
fn run_and_test_share_artifacts(sh: &Shell) -> Result<()> {
    let units = |selection: &[&str]| -> Result<BTreeSet<String>> {
        let format = "{p} {f}";
        let tree = cmd!(sh, "cargo tree --locked --prefix none --format {format} {selection...}").read()?;
        Ok(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
    };
    let (run, test) = (units(&["--edges", "no-dev"])?, units(&["--workspace"])?);
    let differing: Vec<&String> = run.difference(&test).collect();
    ensure!(differing.is_empty(), "tests give these crates more features: enable those in Cargo.toml: {differing:#?}");
    Ok(())
}
