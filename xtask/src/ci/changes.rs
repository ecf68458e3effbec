//! Which files have changed, and which tiers they can affect. A file that no rule here names
//! affects all of them.

use std::fmt::{self, Display, Formatter};
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use xshell::{Shell, cmd};

use crate::tiers::{self, SIMULATION, Tier};

/// Only the lints and `cargo test --workspace` read these.
const FIRST_TIER_ONLY: &[&str] = &[
    ".git-blame-ignore-revs",
    ".github",
    "clippy.toml",
    "deny.toml",
    "docs/images",
    "fuzz",
    "k8s/manifests/tests",
    "listener/tests",
    "node/announce/tests",
    "node/cni/tests",
    "raft/tests",
    "tests/cli",
    "tests/compat",
];
/// The test code that the system tiers share.
const HARNESS: &[&str] = &["tests/e2e/src", "tests/support"];
/// The simulations run libraries, without the binary or anything around it.
const NOT_SIMULATED: &[&str] = &[
    "build.rs",
    "cli",
    "deploy",
    "server",
    "src",
    "tests/e2e",
    "tests/fake-api",
    "tests/support",
];

/// The hash of a git tree.
#[derive(Deserialize, Serialize)]
pub struct Tree(String);

impl Tree {
    pub fn of_commit(sh: &Shell, commit: &str) -> Result<Tree> {
        let revision = format!("{commit}^{{tree}}");
        let hash = cmd!(
            sh,
            "git rev-parse --verify --quiet --end-of-options {revision}"
        )
        .read()
        .ok();
        hash.map(Tree)
            .with_context(|| format!("{commit:?} is unknown: expected a commit, a branch or a tag"))
    }

    /// Includes changes that are not committed, and new files that are not ignored. It leaves git's
    /// index alone.
    pub fn of_working_tree(sh: &Shell) -> Result<Tree> {
        let directory = sh.create_temp_dir()?;
        let _index = sh.push_env("GIT_INDEX_FILE", directory.path().join("index"));
        cmd!(sh, "git add --all").quiet().run()?;
        Ok(Tree(cmd!(sh, "git write-tree").read()?))
    }
}

impl Display for Tree {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

/// The files on which a step's result depends.
pub enum Inputs {
    AllFiles,
    /// The product, and the tests of these tiers.
    Tiers(Vec<&'static Tier>),
}

/// Whether a step that passes with one tree can fail with another.
pub fn can_affect(
    sh: &Shell,
    Tree(before): &Tree,
    Tree(after): &Tree,
    inputs: &Inputs,
) -> Result<bool> {
    let Inputs::Tiers(tiers) = inputs else {
        return Ok(before != after);
    };
    let changed = cmd!(sh, "git diff-tree -r -z --name-only {before} {after}").read()?;
    for file in changed.split_terminator('\0') {
        for tier in tiers {
            if is_input(sh, Path::new(file), tier)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether a tier may depend on a file.
pub fn is_input(sh: &Shell, file: &Path, tier: &Tier) -> Result<bool> {
    let is_under = |paths: &[&str]| paths.iter().any(|path| file.starts_with(path));

    // Any package can turn on a feature of a dependency for the whole workspace.
    if file.ends_with("Cargo.toml") || is_under(tier.sources) {
        return Ok(true);
    }
    if is_under(FIRST_TIER_ONLY) || tiers::ALL.iter().any(|other| is_under(other.sources)) {
        return Ok(false);
    }

    let is_page = file.extension().is_some_and(|extension| extension == "md");
    if tier.name == SIMULATION.name {
        return Ok(!is_page && !is_under(NOT_SIMULATED));
    }
    if is_page {
        is_named_by_tests(sh, file, tier)
    } else {
        Ok(true)
    }
}

/// System tests run the commands of the manual's pages, which they name by their whole path.
fn is_named_by_tests(sh: &Shell, page: &Path, tier: &Tier) -> Result<bool> {
    const NO_MATCH: i32 = 1;
    let literal = format!("{}\"", page.display());
    let search = cmd!(
        sh,
        "grep --quiet --recursive --fixed-strings -e {literal} -- {HARNESS...}"
    );
    Ok(search
        .args(tier.sources)
        .ignore_status()
        .output()?
        .status
        .code()
        != Some(NO_MATCH))
}
