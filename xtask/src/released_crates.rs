//! Type-checks the crates of a release against today's libraries.
//!
//! Each of those crates uses the others as any program of that time would. So an error is a change
//! that breaks such programs. The only exception is a wire or stored format that has grown, if the
//! changelog lists its type.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use toml::Table;
use xshell::{Shell, cmd};

use crate::{build, releases};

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

pub fn check(sh: &Shell, commit: &str) -> Result<()> {
    let changelog = sh.read_file("CHANGELOG.md")?;
    let extended_types = parse_extended_types(&changelog)?;

    let release = releases::unpack(sh, commit, &build::target_dir().join("released-crates"))?;
    redirect_dependencies(&release, &sh.current_dir())?;
    let errors = collect_errors(&release)?;

    let (listed, breaks): (Vec<_>, Vec<_>) = errors
        .iter()
        .partition(|error| error.is_allowed(&extended_types));
    for error in &breaks {
        eprintln!("{}", error.rendered);
    }
    ensure!(
        breaks.is_empty(),
        "the crates of {commit} no longer compile (errors: {}). Add a method or a type instead of changing one. If a \
         wire or stored format needs a new field, variant or RPC, list its type under `{HEADING}` in CHANGELOG.md",
        breaks.len()
    );
    println!(
        "the crates of {commit} compile, except for {} uses of types that CHANGELOG.md lists",
        listed.len()
    );
    Ok(())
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
    // A lock file cannot hold two packages with one name and version.
    manifest["workspace"]["package"]["version"] = "0.0.0".into();

    release.write_file("Cargo.toml", manifest.to_string())?;
    Ok(release.copy_file(checkout.join("Cargo.lock"), "Cargo.lock")?)
}

fn collect_errors(release: &Shell) -> Result<Vec<Diagnostic>> {
    let check = cmd!(
        release,
        "cargo check --workspace --lib --keep-going --message-format=json"
    );
    eprintln!("$ {check}");
    let output = check.ignore_status().output()?;
    let log = String::from_utf8_lossy(&output.stderr);

    let mut errors = Vec::new();
    for line in String::from_utf8(output.stdout)?.lines() {
        let Line {
            manifest_path,
            message,
        } = serde_json::from_str(line)?;
        let Some(mut error) = message.filter(|message| message.level.starts_with("error")) else {
            continue;
        };
        let is_released = Path::new(&manifest_path).starts_with(release.current_dir());
        ensure!(
            is_released,
            "{manifest_path} does not compile:\n{}",
            error.rendered
        );

        for span in error.spans.iter_mut().filter(|span| span.is_primary) {
            let file = release.read_file(&span.file_name).unwrap_or_default();
            for line in &mut span.text {
                line.text = resolve_trait_alias(&file, &line.text);
            }
        }
        errors.push(error);
    }

    // A build script that fails, or a compiler that is killed, leaves crates unchecked without any
    // diagnostic.
    let is_explained = log
        .lines()
        .filter(|line| line.starts_with("error"))
        .all(|line| line.contains("previous error"));
    ensure!(
        output.status.success() || (is_explained && !errors.is_empty()),
        "cargo check failed:\n{log}"
    );
    Ok(errors)
}

/// Replaces the trait in `impl Alias for Type` with the path that the file imports under that
/// alias.
fn resolve_trait_alias(file: &str, line: &str) -> String {
    let aliases = file.lines().filter_map(|import| {
        import
            .strip_prefix("use ")?
            .strip_suffix(';')?
            .split_once(" as ")
    });
    aliases.fold(line.to_owned(), |line, (path, alias)| {
        line.replace(&format!(" {alias} for "), &format!(" {path} for "))
    })
}

/// A line of cargo's JSON output.
#[derive(Deserialize)]
struct Line {
    #[serde(default)]
    manifest_path: String,
    message: Option<Diagnostic>,
}

#[derive(Deserialize)]
struct Diagnostic {
    level: String,
    code: Option<Code>,
    message: String,
    rendered: String,
    spans: Vec<Span>,
}

#[derive(Deserialize)]
struct Code {
    code: String,
}

#[derive(Deserialize)]
struct Span {
    file_name: String,
    is_primary: bool,
    text: Vec<SourceLine>,
}

#[derive(Deserialize)]
struct SourceLine {
    text: String,
    /// In characters, from 1.
    highlight_start: usize,
}

impl Diagnostic {
    /// Whether only a new field, variant or RPC of one of these types causes the error.
    fn is_allowed(&self, extended_types: &[&str]) -> bool {
        let is_listed = |path: &str| extended_types.iter().any(|listed| refers_to(path, listed));
        let quoted: Vec<&str> = self.message.split('`').skip(1).step_by(2).collect();
        let source = self.read_source();

        match self.code.as_ref().map(|code| code.code.as_str()) {
            // missing field `b` in initializer of `Type`
            Some("E0063") => quoted
                .last()
                .and_then(|name| split_paths(name).next())
                .is_some_and(is_listed),
            // non-exhaustive patterns: `Some(Type::B(_))` and `Some(Type::C)` not covered
            Some("E0004") => {
                !quoted.is_empty()
                    && quoted
                        .iter()
                        .all(|it| split_paths(it).last().is_some_and(is_listed))
            }
            // The pattern `Type { a }` lacks a field.
            Some("E0027") => split_paths(&source).next().is_some_and(is_listed),
            // `impl Type for Service` lacks a method.
            Some("E0046") => source
                .split(" for ")
                .next()
                .and_then(|it| split_paths(it).last())
                .is_some_and(is_listed),
            _ => false,
        }
    }

    /// The source from where the error begins to the end of that line.
    fn read_source(&self) -> String {
        let line = self
            .spans
            .iter()
            .find(|span| span.is_primary)
            .and_then(|span| span.text.first());
        line.map(|line| line.text.chars().skip(line.highlight_start - 1).collect())
            .unwrap_or_default()
    }
}

/// The paths of types and variants in a piece of code, without `None`.
fn split_paths(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':')
        .filter(|word| word.contains(char::is_uppercase) && *word != "None")
}

/// Whether a path names the listed type or one of its variants. rustc prints the crate only if the
/// name is ambiguous.
fn refers_to(path: &str, listed: &str) -> bool {
    let name = path
        .split("::")
        .find(|segment| segment.starts_with(char::is_uppercase));
    // A path through a re-export names two crates.
    let defining_crate = path
        .rsplit("::")
        .find(|segment| segment.starts_with("holdfast_"));
    let is_other_crate = defining_crate.is_some() && defining_crate != listed.split("::").next();
    !is_other_crate && name == listed.rsplit("::").next()
}

#[cfg(test)]
mod tests;
