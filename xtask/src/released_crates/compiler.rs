//! Runs the compiler on a release's crates.

use std::path::Path;

use anyhow::{Result, ensure};
use serde::Deserialize;
use xshell::{Shell, cmd};

const WRAPPER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/released_crates/expand");

/// Also saves the expanded source of each library that it compiles, in `expanded/VERSION`.
pub fn list_errors(release: &Shell, expanded: &Path) -> Result<Vec<String>> {
    let check = cmd!(
        release,
        "cargo check --workspace --lib --keep-going --message-format=json"
    );
    eprintln!("$ {check}");
    let output = check
        .env("RUSTC_WRAPPER", WRAPPER)
        .env("HOLDFAST_EXPANDED", expanded)
        .ignore_status()
        .output()?;
    let log = String::from_utf8_lossy(&output.stderr);

    let mut errors = Vec::new();
    for line in String::from_utf8(output.stdout)?.lines() {
        let line: Line = serde_json::from_str(line)?;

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
            errors.push(error.rendered);
        }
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
    rendered: String,
}
