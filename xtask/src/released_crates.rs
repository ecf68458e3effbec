//! Type-checks the crates of a release against today's libraries.
//!
//! Each of those crates uses the others as any program of that time would. So an error is a change
//! that breaks such programs.

mod compiler;
mod definitions;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use toml::Table;
use xshell::Shell;

use crate::{build, releases};
use definitions::Definitions;

/// The version that the release's crates get. A lock file cannot hold two packages with one name
/// and version.
const RELEASED_VERSION: &str = "0.0.0";

pub fn check(sh: &Shell, commit: &str) -> Result<()> {
    let recorded = commit.get(..releases::LAST.len()).unwrap_or(commit);
    let public_paths = sh
        .read_file(format!("tests/compat/releases/{recorded}/paths.rs"))
        .with_context(|| {
            format!(
                "{commit} is no release: expected one of {}",
                releases::list_commits().join(" ")
            )
        })?;

    let release = releases::unpack(sh, commit, &build::target_dir().join("released-crates"))?;
    let breaks = find_breaks(sh, &release, &public_paths)?;
    ensure!(
        breaks.is_empty(),
        "programs for {commit} no longer compile:\n\n{}\n\nAdd a type, a message, a service or a \
         default method instead of changing one.",
        breaks.join("\n")
    );

    println!("the crates of {commit} compile, and none of its exhaustive types has grown");
    Ok(())
}

/// Describes each change that breaks a program. `public_paths` is the release's `paths.rs`.
fn find_breaks(checkout: &Shell, release: &Shell, public_paths: &str) -> Result<Vec<String>> {
    let manifest: Table = checkout.read_file("Cargo.toml")?.parse()?;
    let version = manifest["workspace"]["package"]["version"]
        .as_str()
        .context("Cargo.toml has no version")?;

    // Today's expansions stay, because Cargo compiles only the crates that have changed.
    let expanded = release.current_dir().with_file_name("expanded");
    release.remove_path(expanded.join(RELEASED_VERSION))?;

    redirect_dependencies(release, &checkout.current_dir())?;
    let mut breaks = compiler::list_errors(release, &expanded)?;

    // The compiler misses an addition to a type whose members no other released library names.
    let mut released = Definitions::read(&expanded.join(RELEASED_VERSION))?;
    let current = Definitions::read(&expanded.join(version))?;
    released.retain_public(public_paths);
    breaks.extend(released.list_breaks(&current));
    Ok(breaks)
}

/// Makes each crate of the release depend on the crates of the checkout.
fn redirect_dependencies(release: &Shell, checkout: &Path) -> Result<()> {
    let current: Table = release.read_file(checkout.join("Cargo.toml"))?.parse()?;
    let mut manifest: Table = release.read_file("Cargo.toml")?.parse()?;

    let dependencies = manifest["workspace"]["dependencies"]
        .as_table_mut()
        .context("it has no dependencies")?;
    for (name, dependency) in dependencies.iter_mut() {
        let Some(path) = dependency.get_mut("path") else {
            continue;
        };
        let folder = current["workspace"]["dependencies"]
            .get(name)
            .and_then(|it| it.get("path")?.as_str());
        let folder = folder
            .with_context(|| format!("the released crate {name} is no longer in Cargo.toml"))?;
        *path = checkout.join(folder).display().to_string().into();
    }
    manifest["workspace"]["package"]["version"] = RELEASED_VERSION.into();

    release.write_file("Cargo.toml", manifest.to_string())?;
    Ok(release.copy_file(checkout.join("Cargo.lock"), "Cargo.lock")?)
}

#[cfg(test)]
mod tests;
