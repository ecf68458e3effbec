//! Builds the binaries that the test tiers run.
//!
//! Every build here but the static one names the whole workspace. So dependencies have the features
//! of `cargo test --workspace`, and are compiled once.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xshell::{Shell, cmd};

/// Cargo's target directory, however it is configured. xtask itself runs from its `debug`
/// directory.
pub fn target_dir() -> PathBuf {
    let xtask = std::env::current_exe().expect("Linux knows the path of a process");
    xtask
        .ancestors()
        .nth(2)
        .expect("cargo has built xtask")
        .to_owned()
}

/// The directory of a profile's binaries.
pub fn profile_dir(profile: &str) -> PathBuf {
    target_dir().join(profile)
}

/// The `holdfast` that the tiers test: the debug build, or a link to `HOLDFAST_TEST_BINARY`.
///
/// Tests look for the CNI plugins, `holdfast-next` and the image beside that path. So the link gets
/// a directory of its own, in which the debug build supplies the programs that the other build
/// lacks.
pub fn binary_under_test(sh: &Shell) -> Result<PathBuf> {
    let Some(other) = sh.var_os("HOLDFAST_TEST_BINARY") else {
        return Ok(profile_dir("debug").join("holdfast"));
    };
    let other = std::path::absolute(other).context("HOLDFAST_TEST_BINARY")?;
    ensure!(
        other.is_file(),
        "HOLDFAST_TEST_BINARY: {} is not a file",
        other.display()
    );
    let mut hasher = DefaultHasher::new();
    other.hash(&mut hasher);
    let links = sh.create_dir(target_dir().join(format!("under-test/{:016x}", hasher.finish())))?;
    let link = |name: &str, to: &Path| {
        cmd!(sh, "ln --symbolic --force {to}")
            .arg(links.join(name))
            .quiet()
            .run()
    };
    link("holdfast", &other)?;
    for name in ["holdfast-ipam", "holdfast-announce", "holdfast-next"] {
        let own = other.with_file_name(name);
        link(
            name,
            &if own.is_file() {
                own
            } else {
                profile_dir("debug").join(name)
            },
        )?;
    }
    Ok(links.join("holdfast"))
}

/// Builds `holdfast`, the CNI plugins and the programs of `tests/e2e`.
pub fn build_binaries(sh: &Shell) -> Result<()> {
    Ok(cmd!(sh, "cargo build --workspace --locked --bins").run()?)
}

/// Builds `holdfast-next`, which simulates a future release.
pub fn build_next_release(sh: &Shell) -> Result<()> {
    Ok(cmd!(
        sh,
        "cargo build --workspace --locked --bin holdfast-next --features next-rules"
    )
    .run()?)
}

/// Builds the image of a binary, as `holdfast.tar` beside it.
pub fn build_image(sh: &Shell, binary: &Path) -> Result<()> {
    Ok(cmd!(sh, "deploy/image {binary}")
        .arg(binary.with_file_name("holdfast.tar"))
        .run()?)
}

/// Builds statically linked CNI plugins with the dev profile, and returns their directory below
/// cargo's `target_dir`.
pub fn build_static_plugins(sh: &Shell, target_dir: &Path) -> Result<PathBuf> {
    // With `--target`, the flags do not apply to procedural macros, which cannot be static.
    let host = read_host_tuple(sh)?;
    cmd!(
        sh,
        "cargo build --locked --target {host} --package holdfast-cni --package holdfast-announce"
    )
    .env(
        "CARGO_ENCODED_RUSTFLAGS",
        "-Ctarget-feature=+crt-static\x1f-Cstrip=symbols",
    )
    .run()?;
    Ok(target_dir.join(host).join("debug"))
}

pub fn read_host_tuple(sh: &Shell) -> Result<String> {
    Ok(cmd!(sh, "rustc --print host-tuple").read()?)
}

/// Whether `cargo run` sets this variable to describe the package that it runs.
pub fn is_cargo_run_variable(variable: &str) -> bool {
    variable.starts_with("CARGO_PKG_") || variable.starts_with("CARGO_MANIFEST_")
}

/// Re-executes this process without these variables. Removing them in place would be `unsafe`.
pub fn exec_without(variables: &[String]) -> Result<()> {
    let mut again = Command::new(std::env::current_exe()?);
    for variable in variables {
        again.env_remove(variable);
    }
    Err(again.args(std::env::args_os().skip(1)).exec().into())
}
