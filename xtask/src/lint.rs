//! `cargo xtask lint`: formatting, static analysis, licenses and documentation links.

use anyhow::Result;
use xshell::{Shell, cmd};

use crate::tools::{self, Tool};
use crate::{chart, links, version};

pub fn run(sh: &Shell) -> Result<()> {
    version::check(sh)?;
    chart::check_copies(sh)?;
    tools::install(sh, &[Tool::Linters])?;
    let tools = tools::cache_dir()?;
    let [deny, shellcheck, actionlint] = ["cargo-deny", "shellcheck", "actionlint"].map(|name| tools.join(name));
    cmd!(sh, "cargo fmt --all --check").run()?;
    links::check(sh, &tools.join("lychee"))?;
    let scripts =
        cmd!(sh, "git grep --files-with-matches --extended-regexp '^#!/(usr/bin/env bash|bin/sh)' -- :!*.md").read()?;
    cmd!(sh, "{shellcheck}").args(scripts.lines()).run()?;
    cmd!(sh, "{actionlint} -shellcheck {shellcheck}").run()?;
    // cargo-deny reads the crates of all platforms. The advisories would need a database from the network.
    cmd!(sh, "cargo fetch --locked").run()?;
    cmd!(sh, "{deny} --offline check bans licenses sources").run()?;
    // `--all-targets` would leave out the tests that have `test = false`.
    let targets = "--lib --bins --benches --test * --features scenarios,fuzz-targets".split(' ');
    cmd!(sh, "cargo clippy --workspace {targets...} --locked -- -D warnings").run()?;
    cmd!(sh, "cargo clippy --locked --package holdfast-statemachine --features next-rules -- -D warnings").run()?;
    // With clippy's features, the dependencies are checked already.
    Ok(cmd!(sh, "cargo doc --workspace --no-deps --features scenarios,fuzz-targets --locked")
        .env("RUSTDOCFLAGS", "-D warnings")
        .run()?)
}
