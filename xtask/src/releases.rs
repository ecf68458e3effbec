//! Builds the last release from this repository's history.

use std::path::Path;

use anyhow::{Context, Result};
use xshell::{Shell, cmd};

use crate::build;

/// The commit of the last release.
pub const LAST: &str = "1661134";

/// Unpacks a release into a new directory, and returns a shell there.
///
/// Cargo in that shell uses this checkout's profiles and build directory, so it reuses each
/// dependency whose version and features are unchanged. Its binaries go into the release's own
/// `target`.
fn unpack(sh: &Shell, commit: &str, directory: &Path) -> Result<Shell> {
    sh.remove_path(directory)?;
    let archive = sh.create_dir(directory)?.join("source.tar");
    let exported = cmd!(sh, "git archive --output {archive} {commit}").run();
    exported.with_context(|| {
        format!("cannot read {commit}: `git fetch --unshallow` completes a shallow clone")
    })?;

    let release = sh.clone();
    release.change_dir(directory);
    // With the times of the commit, the release would look as if it were built already.
    cmd!(release, "tar --extract --touch --file {archive}").run()?;

    let current: toml::Table = sh.read_file("Cargo.toml")?.parse()?;
    let mut manifest: toml::Table = release.read_file("Cargo.toml")?.parse()?;
    manifest.insert("profile".to_owned(), current["profile"].clone());
    release.write_file("Cargo.toml", manifest.to_string())?;

    release.set_var("CARGO_BUILD_BUILD_DIR", build::target_dir());
    release.set_var("CARGO_TARGET_DIR", directory.join("target"));
    Ok(release)
}

/// Makes the directory `released/COMMIT` in `tools`, with `holdfast`, its CNI plugins, its image
/// and its `deploy`.
pub fn install(sh: &Shell, commit: &str, work: &Path, tools: &Path) -> Result<()> {
    let release = unpack(sh, commit, &work.join(commit))?;
    release.set_var("HOLDFAST_COMMIT", commit);
    let target = release.current_dir().join("target");
    let out = sh.create_dir(tools.join("released").join(commit))?;

    cmd!(release, "cargo build --locked --package holdfast").run()?;
    sh.copy_file(target.join("debug/holdfast"), &out)?;
    let plugins = build::build_static_plugins(&release, &target)?;
    for plugin in ["holdfast-ipam", "holdfast-announce"] {
        sh.copy_file(plugins.join(plugin), &out)?;
    }

    let values = release.read_file("deploy/chart/values.yaml")?;
    let name = values
        .lines()
        .find_map(|line| line.strip_prefix("image: "))
        .context("the chart names no image")?;
    cmd!(sh, "deploy/image {out}/holdfast {out}/holdfast.tar {name}").run()?;
    Ok(cmd!(release, "cp --recursive --dereference deploy {out}").run()?)
}
