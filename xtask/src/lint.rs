//! `cargo xtask lint`: formatting, static analysis, licenses and documentation links.

use anyhow::Result;
use xshell::{Shell, cmd};

use crate::tools::{self, Tool};
use crate::{chart, codegen, links, version};

/// Clippy and rustdoc use the same features, so that the dependencies are checked once.
const FEATURES: &str = "--features=scenarios,fuzz-targets";

pub fn run(sh: &Shell) -> Result<()> {
    run_quick_lints(sh)?;
    run_clippy(sh)?;
    codegen::check(sh)?;
    run_rustdoc(sh)
}

/// Runs the lints that compile nothing.
pub fn run_quick_lints(sh: &Shell) -> Result<()> {
    version::check(sh)?;
    chart::check_copies(sh)?;
    cmd!(sh, "cargo fmt --all --check").run()?;

    tools::install(sh, &[Tool::Linters])?;
    let tools = tools::cache_dir()?;
    links::check(sh, &tools.join("lychee"))?;

    let scripts = cmd!(
        sh,
        "git grep --files-with-matches --extended-regexp '^#!/(usr/bin/env bash|bin/sh)' -- :!*.md"
    )
    .read()?;
    cmd!(sh, "{tools}/shellcheck").args(scripts.lines()).run()?;
    cmd!(sh, "{tools}/actionlint -shellcheck {tools}/shellcheck").run()?;

    // cargo-deny reads the crates of all platforms. The advisories would need a database from the
    // network.
    cmd!(sh, "cargo fetch --locked").run()?;
    Ok(cmd!(
        sh,
        "{tools}/cargo-deny --offline check bans licenses sources"
    )
    .run()?)
}

/// Downloads the advisory database, so its result can change without a commit.
pub fn check_advisories(sh: &Shell) -> Result<()> {
    tools::install(sh, &[Tool::Linters])?;
    let tools = tools::cache_dir()?;

    Ok(cmd!(sh, "{tools}/cargo-deny --locked check advisories").run()?)
}

pub fn run_clippy(sh: &Shell) -> Result<()> {
    // `--all-targets` would leave out the tests that have `test = false`.
    cmd!(
        sh,
        "cargo clippy --workspace --lib --bins --benches --test * {FEATURES} --locked -- -D warnings"
    )
    .run()?;
    Ok(cmd!(
        sh,
        "cargo clippy --locked --package holdfast-statemachine --features next-rules -- -D warnings"
    )
    .run()?)
}

pub fn run_rustdoc(sh: &Shell) -> Result<()> {
    Ok(
        cmd!(sh, "cargo doc --workspace --no-deps {FEATURES} --locked")
            .env("RUSTDOCFLAGS", "-D warnings")
            .run()?,
    )
}
