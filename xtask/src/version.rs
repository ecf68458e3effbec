//! Checks that the workspace's version is new, and the same everywhere.
//!
//! If two builds share a version, they share an image tag. `helm upgrade` then restarts nothing.

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use crate::releases::LAST;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

pub fn check(sh: &Shell) -> Result<()> {
    let changelog = sh.read_file("CHANGELOG.md")?;
    let headings: Vec<&str> = changelog
        .lines()
        .filter_map(|line| line.strip_prefix("## "))
        .collect();
    let released: Vec<(&str, &str)> = headings
        .iter()
        .filter_map(|it| it.split_once(" (commit "))
        .collect();
    ensure!(
        released.iter().any(|(_, commit)| commit.starts_with(LAST)),
        "CHANGELOG.md lacks a heading `## VERSION (commit {LAST})` for the last release"
    );

    let is_new = released.iter().all(|(version, _)| *version != VERSION);
    ensure!(
        is_new,
        "Cargo.toml: version {VERSION} is already released, as CHANGELOG.md says: raise it"
    );
    let newest = headings
        .first()
        .and_then(|heading| heading.split(' ').next());
    ensure!(
        newest == Some(VERSION),
        "CHANGELOG.md must begin with the heading `## {VERSION} (unreleased)`"
    );
    let pattern = "image: (.*/)?holdfast:|^(version|appVersion):";
    for line in cmd!(
        sh,
        "git grep --line-number --extended-regexp {pattern} -- deploy"
    )
    .read()?
    .lines()
    {
        ensure!(
            line.rsplit([' ', ':']).next() == Some(VERSION),
            "{line}: Cargo.toml has version {VERSION}"
        );
    }
    Ok(())
}
