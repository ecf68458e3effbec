//! The sources that `xtask/codegen` generates.

use std::path::Path;

use anyhow::{Context, Result};
use xshell::{Shell, cmd};

/// The arguments by which cargo selects the generators.
const SELECTION: [&str; 2] = ["--package=holdfast-codegen", "--features=generators"];
const FOLDERS: [&str; 2] = ["api/generated", "k8s-bridge/manifests/generated"];

pub fn write(sh: &Shell) -> Result<()> {
    // A package that has lost its `.proto` files must leave no file behind.
    let fresh = sh.create_temp_dir()?;
    run_generators(sh, fresh.path())?;
    for folder in FOLDERS {
        sh.remove_path(folder)?;
        let source = fresh.path().join(folder);
        cmd!(sh, "cp --recursive {source} {folder}").run()?;
    }
    Ok(())
}

/// Lints the generators, and fails if a checked-in file differs from what they write.
pub fn check(sh: &Shell) -> Result<()> {
    cmd!(sh, "cargo clippy --locked {SELECTION...} -- -D warnings").run()?;

    let fresh = sh.create_temp_dir()?;
    run_generators(sh, fresh.path())?;
    for folder in FOLDERS {
        let expected = fresh.path().join(folder);
        cmd!(sh, "diff --recursive --brief {expected} {folder}")
            .run()
            .with_context(|| format!("{folder} is stale: run `cargo xtask generate`"))?;
    }
    Ok(())
}

fn run_generators(sh: &Shell, out: &Path) -> Result<()> {
    Ok(cmd!(sh, "cargo run --locked {SELECTION...} -- {out}").run()?)
}
