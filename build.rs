//! Finds the commit that is being built: `HOLDFAST_COMMIT`, or else the checkout's `HEAD`.
//!
//! Each commit compiles this package again, so keep its library and its binary thin.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=HOLDFAST_COMMIT");
    let commit = std::env::var("HOLDFAST_COMMIT")
        .ok()
        .filter(|it| !it.is_empty())
        .or_else(read_head);
    println!(
        "cargo::rustc-env=BUILD_COMMIT={}",
        commit.as_deref().unwrap_or("unknown")
    );
}

fn read_head() -> Option<String> {
    // A commit changes the file of its branch, unless the repository uses reftables.
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = run_git(&["rev-parse", "--git-path", name])?;
        // Cargo counts a missing path as changed in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    run_git(&["rev-parse", "--short=12", "HEAD"])
}

/// Passes `--git-dir`, because a source archive may have been unpacked inside another repository.
fn run_git(args: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("--git-dir=.git")
        .args(args)
        .output()
        .ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
