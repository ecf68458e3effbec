//! Type-checks the crates of a release against today's libraries.
//!
//! Each of those crates uses the others as any program of that time would. So an error is a change
//! that breaks such programs. The only exception is a wire or stored format that has grown, if the
//! changelog lists its type. A trait, a request and a struct of options are never an exception.

mod compiler;
mod definitions;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use toml::Table;
use xshell::Shell;

use crate::{build, releases};
use compiler::{RELEASED_VERSION, refers_to};
use definitions::{API, Addition, Definitions, Kind};

/// The heading of the list of exceptions, in the changelog's section for the next release.
const HEADING: &str = "### Extended Rust types";
/// The modules that define wire and stored formats.
const FORMAT_MODULES: [&str; 6] = [
    "holdfast_api::v1::",
    "holdfast_api::raft::",
    "holdfast_cni::",
    "holdfast_k8s_objects::",
    "holdfast_raft::types::",
    "holdfast_statemachine::",
];
/// The requests that only our own agent sends.
const AGENT_REQUESTS: [&str; 5] = [
    "AttachRequest",
    "DetachRequest",
    "HeartbeatRequest",
    "LeaveRequest",
    "SessionRequest",
];

pub fn check(sh: &Shell, commit: &str) -> Result<()> {
    let changelog = sh.read_file("CHANGELOG.md")?;
    let extended_types = parse_extended_types(&changelog)?;
    let recorded = commit.get(..releases::LAST.len()).unwrap_or(commit);
    let public_paths = sh
        .read_file(format!("tests/compat/releases/{recorded}/paths.rs"))
        .with_context(|| {
            format!(
                "{commit} is no release: expected one of {} {}",
                releases::LAST,
                releases::OLDER
            )
        })?;

    let release = releases::unpack(sh, commit, &build::target_dir().join("released-crates"))?;
    let breaks = find_breaks(sh, &release, &public_paths, &extended_types)?;
    ensure!(
        breaks.is_empty(),
        "programs for {commit} no longer compile:\n\n{}\n\nAdd a type, a message, a service or a \
         default method instead of changing one. If another wire or stored format than a request \
         needs a new field, or any needs a variant, list its type under `{HEADING}` in CHANGELOG.md",
        breaks.join("\n")
    );

    println!(
        "the crates of {commit} compile, and CHANGELOG.md lists {} extended types",
        extended_types.len()
    );
    Ok(())
}

/// Describes each change that no exception covers. `public_paths` is the release's `paths.rs`.
fn find_breaks(
    checkout: &Shell,
    release: &Shell,
    public_paths: &str,
    extended_types: &[&str],
) -> Result<Vec<String>> {
    let mut released = Definitions::read_workspace(release)?;
    let mut current = Definitions::read_workspace(checkout)?;
    released.retain_public(public_paths);

    redirect_dependencies(release, &checkout.current_dir())?;
    let checked = compiler::check_crates(release)?;
    released.read_generated(&checked.released_generated)?;
    current.read_generated(&checked.current_generated)?;

    let mut breaks: Vec<String> = checked
        .errors
        .into_iter()
        .filter(|error| !error.is_allowed(extended_types))
        .map(|error| error.rendered)
        .collect();

    // The compiler misses an addition to a trait that no other released library implements, and to
    // a struct that they build from its default, or never.
    let requests = released.collect_contents(is_user_request);
    for Addition { path, kind, member } in released.list_additions(&current) {
        let problem = if kind == Kind::Trait {
            "it has no default"
        } else if !may_gain_fields(path, &requests) {
            "programs build this type"
        } else if !extended_types.iter().any(|listed| refers_to(path, listed)) {
            "the changelog does not list this type"
        } else {
            continue;
        };
        breaks.push(format!("`{path}` has gained `{member}`, but {problem}"));
    }
    Ok(breaks)
}

fn is_user_request(path: &str) -> bool {
    // A nested `Request` is a oneof, which counts as a part of its message.
    path.strip_prefix("holdfast_api::v1::")
        .filter(|name| !name.contains("::"))
        .is_some_and(|name| name.ends_with("Request") && !AGENT_REQUESTS.contains(&name))
}

/// Whether a struct is a format that programs only read. docs/reference/rust-crates.md has this
/// rule as a table.
fn may_gain_fields(path: &str, requests: &BTreeSet<&str>) -> bool {
    match path.split_once("::") {
        Some((API, name)) => {
            (name.starts_with("v1::") || name.starts_with("raft::")) && !requests.contains(path)
        }
        Some(("holdfast_statemachine", name)) => name.ends_with("Row"),
        Some(
            ("holdfast_k8s_objects", _)
            | ("holdfast_raft", "Member" | "Proposal")
            | ("holdfast_cni", "Record"),
        ) => true,
        _ => false,
    }
}

/// Returns the path with which each item of the list begins.
fn parse_extended_types(changelog: &str) -> Result<Vec<&str>> {
    let unreleased = changelog
        .split("\n## ")
        .nth(1)
        .context("CHANGELOG.md has no release")?;
    let list = unreleased
        .lines()
        .skip_while(|line| *line != HEADING)
        .skip(1)
        .take_while(|line| !line.starts_with('#'));
    let paths: Vec<&str> = list
        .filter_map(|line| line.strip_prefix("- `")?.split('`').next())
        .collect();

    for path in &paths {
        ensure!(
            FORMAT_MODULES.iter().any(|module| path.starts_with(module)),
            "CHANGELOG.md: `{path}` is no wire or stored format: expected a path that begins with one of {}",
            FORMAT_MODULES.join(", ")
        );
    }
    Ok(paths)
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
