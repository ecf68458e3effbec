//! Runs the compiler on a release's crates, and interprets its errors.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde::Deserialize;
use xshell::{Shell, cmd};

/// The version that the release's crates get. A lock file cannot hold two packages with one name
/// and version.
pub const RELEASED_VERSION: &str = "0.0.0";

/// The result of `cargo check`.
#[derive(Default)]
pub struct Checked {
    pub errors: Vec<Diagnostic>,
    /// The directory of the code that the release generates from protobuf.
    pub released_generated: PathBuf,
    /// The same of the checkout.
    pub current_generated: PathBuf,
}

pub fn check_crates(release: &Shell) -> Result<Checked> {
    let check = cmd!(
        release,
        "cargo check --workspace --lib --keep-going --message-format=json"
    );
    eprintln!("$ {check}");
    let output = check.ignore_status().output()?;
    let log = String::from_utf8_lossy(&output.stderr);

    let mut checked = Checked::default();
    for line in String::from_utf8(output.stdout)?.lines() {
        let line: Line = serde_json::from_str(line)?;

        if let Some(directory) = line.out_dir {
            match line.package_id.split_once("#holdfast-api@") {
                Some((_, RELEASED_VERSION)) => checked.released_generated = directory,
                Some(_) => checked.current_generated = directory,
                None => {}
            }
        }

        if let Some(error) = line.message
            && error.level.starts_with("error")
        {
            let is_released = Path::new(&line.manifest_path).starts_with(release.current_dir());
            ensure!(
                is_released,
                "{} does not compile:\n{}",
                line.manifest_path,
                error.rendered
            );
            checked.errors.push(error);
        }
    }

    // A build script that fails, or a compiler that is killed, leaves crates unchecked without any
    // diagnostic.
    let is_explained = log
        .lines()
        .filter(|line| line.starts_with("error"))
        .all(|line| line.contains("previous error"));
    ensure!(
        output.status.success() || (is_explained && !checked.errors.is_empty()),
        "cargo check failed:\n{log}"
    );
    Ok(checked)
}

/// A line of cargo's JSON output.
#[derive(Deserialize)]
struct Line {
    #[serde(default)]
    manifest_path: String,
    #[serde(default)]
    package_id: String,
    out_dir: Option<PathBuf>,
    message: Option<Diagnostic>,
}

#[derive(Deserialize)]
pub struct Diagnostic {
    level: String,
    code: Option<Code>,
    message: String,
    pub rendered: String,
    spans: Vec<Span>,
}

#[derive(Deserialize)]
struct Code {
    code: String,
}

#[derive(Deserialize)]
struct Span {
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
    /// Whether only a new field or variant of one of these types causes the error.
    pub fn is_allowed(&self, extended_types: &[&str]) -> bool {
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
pub fn refers_to(path: &str, listed: &str) -> bool {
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
