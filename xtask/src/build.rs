//! Builds what the tiers run.
//!
//! Every debug build names the whole workspace. So dependencies have the features of `cargo test --workspace`, and are
//! compiled once.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use xshell::{Shell, cmd};

/// The directory of a profile's binaries.
pub fn directory(sh: &Shell, profile: &str) -> PathBuf {
    sh.current_dir().join(sh.var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into())).join(profile)
}

/// Builds `holdfast`, the CNI plugins and the programs of `tests/e2e`.
pub fn binaries(sh: &Shell) -> Result<()> {
    Ok(cmd!(sh, "cargo build --workspace --locked --bins").run()?)
}

/// Builds `holdfast-next`, which stands for a future release.
pub fn next(sh: &Shell) -> Result<()> {
    Ok(cmd!(sh, "cargo build --workspace --locked --bin holdfast-next --features next-rules").run()?)
}

/// Builds `holdfast` for production, and returns its path.
pub fn release(sh: &Shell) -> Result<PathBuf> {
    cmd!(sh, "cargo build --release --locked").run()?;
    Ok(directory(sh, "release").join("holdfast"))
}

/// Builds the image of a binary, as `holdfast.tar` beside it.
pub fn image(sh: &Shell, binary: &Path) -> Result<()> {
    Ok(cmd!(sh, "deploy/image {binary}").arg(binary.with_file_name("holdfast.tar")).run()?)
}

/// Whether `cargo run` sets this variable to describe the package that it runs.
pub fn is_of_cargo_run(variable: &str) -> bool {
    variable.starts_with("CARGO_PKG_") || variable.starts_with("CARGO_MANIFEST_")
}

/// Replaces this process by itself, without these variables. Removing them in place would be `unsafe`.
pub fn exec_without(variables: &[String]) -> Result<()> {
    let mut again = Command::new(std::env::current_exe()?);
    for variable in variables {
        again.env_remove(variable);
    }
    Err(again.args(std::env::args_os().skip(1)).exec().into())
}
